//! Restores a backup's stored objects. Every step may be repeated.

use conveyor_model::stored::{ObjectWrite, StoredObjects};
use conveyor_model::{Error, PipelineId, Result};

use super::Choice;
use crate::codes;
use crate::control::Control;
use crate::control::backup::{Backup, SavedObject};
use crate::control::objects::record;
use crate::control::owners;

/// The objects of a backup, and the records and owners of the chosen pipelines.
pub(super) struct Saved {
    objects: Vec<SavedObject>,
    records: Vec<SavedRecord>,
}

struct SavedRecord {
    id: PipelineId,
    object: SavedObject,
    /// The hash of the pipeline's plan in the backup.
    plan: Option<String>,
}

/// The pipelines of a backup that have a record.
pub(super) fn recorded(backup: &Backup) -> impl Iterator<Item = (PipelineId, &SavedObject)> {
    let records = backup.objects.iter().filter(|saved| saved.key.kind == record::KIND);
    records.map(|saved| (PipelineId::new(&saved.key.namespace, &saved.key.name), saved))
}

impl Saved {
    pub(super) fn new(backup: &Backup, choice: &Choice) -> Self {
        let of_pipeline =
            |saved: &&SavedObject| [record::KIND, owners::OF_PIPELINE].contains(&saved.key.kind.as_str());
        let records = backup.objects.iter().filter(of_pipeline);
        let records = records.map(|saved| (PipelineId::new(&saved.key.namespace, &saved.key.name), saved));
        let chosen = records.filter(|(id, _)| choice.picks(id)).map(|(id, object)| {
            let pipeline = backup.pipelines.iter().find(|saved| saved.id() == id);
            let plan = pipeline.and_then(|saved| Some(saved.state.plan.as_ref()?.sha256.clone()));
            SavedRecord { id, object: object.clone(), plan }
        });
        let objects = backup.objects.iter().filter(|saved| !of_pipeline(saved));
        Self { objects: objects.cloned().collect(), records: chosen.collect() }
    }

    /// The chosen pipelines that had no plan yet.
    pub(super) fn unplanned(&self) -> impl Iterator<Item = String> {
        self.records
            .iter()
            .filter(|saved| saved.plan.is_none() && saved.object.key.kind == record::KIND)
            .map(|saved| saved.id.to_string())
    }
}

/// The write of the next version that the log lacks; `None` if it has the newest one, or the same text.
///
/// # Errors
/// `name-taken` if the log has an unrelated object of this name.
fn next_write(stored: &StoredObjects, saved: &SavedObject) -> Result<Option<ObjectWrite>> {
    let (there, Some(last)) = (stored.versions(&saved.key), saved.versions.last()) else { return Ok(None) };
    let at = match there.last() {
        None => 0,
        Some(newest) => match saved.versions.iter().position(|version| version == newest) {
            Some(at) => at + 1,
            None if there.contains(last) || newest.text == last.text => return Ok(None),
            None => {
                let why = format!("the cluster now has another {}", saved.key);
                return Err(Error::fenced(codes::NAME_TAKEN, why).help("delete it, and restore again"));
            }
        },
    };
    let put = |version| ObjectWrite::Put { key: saved.key.clone(), version, keep: 0 };
    Ok(saved.versions.get(at).cloned().map(put))
}

impl Control {
    /// Checks that the objects can be restored.
    pub(super) async fn check_objects(&self, saved: &Saved) -> Result<()> {
        if saved.objects.is_empty() && saved.records.is_empty() {
            return Ok(());
        }
        self.check_objects_supported()?;
        let stored = self.stored().await?;
        saved.objects.iter().try_for_each(|object| next_write(&stored, object).map(drop))
    }

    /// Restores the objects, a version at a time, since an entry's size is limited.
    pub(super) async fn restore_objects(&self, saved: &Saved) -> Result<()> {
        for object in &saved.objects {
            let step = |stored: &StoredObjects| -> Result<(Vec<ObjectWrite>, bool)> {
                let writes: Vec<_> = next_write(stored, object)?.into_iter().collect();
                let wrote = !writes.is_empty();
                Ok((writes, wrote))
            };
            while self.change_stored(step).await? {}
        }
        Ok(())
    }

    /// Restores the records. This comes after the pipelines, or the leader would plan one that waits as if it were new.
    pub(super) async fn restore_records(&self, saved: &Saved, entered: &[PipelineId]) -> Result<()> {
        for SavedRecord { id, object, plan } in &saved.records {
            let current = self.log().read(id).await?.and_then(|state| state.plan).map(|plan| plan.sha256);
            // One that has been applied again since an earlier restore stays as it is.
            if current != *plan && !entered.contains(id) {
                continue;
            }
            self.change_stored(|stored| match stored.newest(&object.key) {
                Some(_) => Ok((Vec::new(), ())),
                None => Ok((next_write(stored, object)?.into_iter().collect(), ())),
            })
            .await?;
        }
        Ok(())
    }
}
