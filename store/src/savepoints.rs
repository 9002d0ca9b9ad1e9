//! Savepoints: copies of a checkpoint's manifest, whose objects garbage collection retains (ADR 49).

use bytes::Bytes;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::manifest::{Manifest, ManifestRef, Manifests as _};
use conveyor_model::{Error, PipelineId, Result, Watermark};
use serde::{Deserialize, Serialize};

use crate::objects::Created;
use crate::store::{sha256, to_json};
use crate::{Store, codes, paths};

/// The start of the names of automatic savepoints, and how many of them are retained.
const BEFORE_EDIT: (&str, usize) = ("before-v", 5);
const DAILY: (&str, usize) = ("daily-", 3);
const RUN_END: (&str, usize) = ("run-end-", 10);
/// Further savepoints of edits are retained for this long after the newest, up to this number.
const EDITS_BY_AGE: (i64, usize) = (7 * 24 * 3_600_000_000, 50);
/// The most savepoints of one pipeline that users have named.
const NAMED: usize = 20;

/// A retained checkpoint.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Savepoint {
    /// Its name within the pipeline.
    pub name: String,
    /// Its object, which can be read like any manifest.
    pub reference: ManifestRef,
    /// The checkpoint.
    pub manifest: Manifest,
}

impl Savepoint {
    /// A checkpoint that is restored without having been saved.
    pub fn of_checkpoint(reference: ManifestRef, manifest: Manifest) -> Self {
        Self { name: format!("epoch-{}", manifest.epoch), reference, manifest }
    }
}

/// A restore that has been made, so that the same request does not make it again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct LastRestore {
    /// A hash of the request.
    pub request: String,
    /// The savepoint's name, as the request gave it.
    pub savepoint: String,
    /// The savepoint's epoch.
    pub epoch: u64,
    /// The version of the pipeline's plan after it. After an edit, the same request is a new restore.
    pub version: u64,
}

fn is_automatic(name: &str) -> bool {
    [BEFORE_EDIT, DAILY, RUN_END]
        .iter()
        .filter_map(|(prefix, _)| name.strip_prefix(prefix))
        .any(|rest| rest.bytes().all(|b| b.is_ascii_digit() || b == b'-'))
}

impl Store {
    /// The savepoints of a pipeline, oldest first.
    pub async fn savepoints(&self, id: &PipelineId) -> Result<Vec<Savepoint>> {
        let (folder, mut all) = (paths::savepoints(id), Vec::new());
        for (key, _) in self.objects.list(&folder).await? {
            let Some(name) = key[folder.len()..].strip_suffix(".json").map(paths::decode) else { continue };
            let Some(bytes) = self.objects.get(&key).await? else { continue };
            let manifest =
                self.parse_manifest("savepoint", &key, &bytes).map_err(|e| e.help("delete this object"))?;
            all.push(Savepoint { name, reference: ManifestRef { key, sha256: sha256(&bytes) }, manifest });
        }
        all.cold_sort_by_key(|one| one.manifest.epoch);
        Ok(all)
    }

    /// One savepoint.
    ///
    /// # Errors
    /// `unknown-savepoint`.
    pub async fn savepoint(&self, id: &PipelineId, name: &str) -> Result<Savepoint> {
        self.savepoints(id).await?.into_iter().find(|one| one.name == name).ok_or_else(|| {
            Error::bad_input(
                codes::UNKNOWN_SAVEPOINT,
                format!("{id} has no savepoint `{}`", name.escape_debug()),
            )
            .help(format!("`conveyorctl savepoint list {id}` shows its savepoints"))
        })
    }

    /// Checks that a user may create a savepoint of this name.
    pub async fn check_savepoint_name(&self, id: &PipelineId, name: &str) -> Result<()> {
        let all = self.savepoints(id).await?;
        let (why, help) = if is_automatic(name) {
            (format!("`{name}` is the name of an automatic savepoint"), "choose another name")
        } else if all.iter().any(|one| one.name == name) {
            (format!("the savepoint `{name}` already exists"), "choose another name, or delete it first")
        } else if all.iter().filter(|one| !is_automatic(&one.name)).count() >= NAMED {
            (
                format!("a pipeline can have at most {NAMED} named savepoints"),
                "delete one with `conveyorctl savepoint delete`",
            )
        } else {
            return Ok(());
        };
        Err(Error::bad_input(codes::SAVEPOINT_REFUSED, why).in_pipeline(id).help(help))
    }

    /// Retains a checkpoint under a name, unless that is taken. Returns false if the checkpoint was deleted meanwhile.
    pub async fn save(&self, id: &PipelineId, name: &str, checkpoint: &ManifestRef) -> Result<bool> {
        let manifest = match self.read(id, checkpoint).await {
            Err(error) if error.code() == codes::OBJECT_MISSING => return Ok(false),
            manifest => manifest?,
        };
        let bytes = conveyor_stored::checkpoint::to_bytes(&manifest)?;
        let created = self.objects.create(&paths::savepoint(id, name), bytes.into()).await?;
        // Garbage collection deletes a manifest, then lists the savepoints, then deletes state. If the manifest is still here, it sees this one.
        if created == Created::New && self.objects.size(&checkpoint.key).await?.is_none() {
            return self.delete_savepoint(id, name).await.map(|()| false);
        }
        Ok(true)
    }

    /// Like [`Self::save`], before the pipeline gets this version of its plan.
    pub async fn save_before_edit(
        &self,
        id: &PipelineId,
        version: u64,
        checkpoint: &ManifestRef,
    ) -> Result<bool> {
        let name = format!("{}{version}", BEFORE_EDIT.0);
        // It is from an edit that did not complete.
        self.delete_savepoint(id, &name).await?;
        let is_saved = self.save(id, &name, checkpoint).await?;
        self.expire(id, BEFORE_EDIT).await.map(|()| is_saved)
    }

    /// Like [`Self::save`], for the checkpoint that has ended a run of a job. A run that has read nothing gets no savepoint,
    /// and one that is followed by an edit gets no second one.
    pub async fn save_run_end(
        &self,
        id: &PipelineId,
        checkpoint: &ManifestRef,
        last: &Manifest,
    ) -> Result<()> {
        let rows = |of: &Manifest| (of.forgotten, of.totals.values().map(|rows| rows.rows_in).sum::<u64>());
        let all = self.savepoints(id).await?;
        let newest = all.iter().rfind(|one| is_automatic(&one.name) && one.name.starts_with(RUN_END.0));
        let precedes_edit =
            all.iter().any(|one| one.name.starts_with(BEFORE_EDIT.0) && one.manifest.epoch == last.epoch);
        if precedes_edit || newest.is_some_and(|one| rows(&one.manifest) == rows(last)) {
            return Ok(());
        }
        self.save(id, &format!("{}{}", RUN_END.0, last.epoch), checkpoint).await?;
        self.expire(id, RUN_END).await
    }

    pub(crate) async fn save_daily(&self, id: &PipelineId, checkpoint: &ManifestRef) -> Result<()> {
        let time = Watermark(self.read(id, checkpoint).await?.written_us).to_string();
        self.save(id, &format!("{}{time:.10}", DAILY.0), checkpoint).await?;
        self.expire(id, DAILY).await
    }

    async fn expire(&self, id: &PipelineId, (prefix, keep): (&str, usize)) -> Result<()> {
        let mut of_kind = self.savepoints(id).await?;
        of_kind.retain(|one| is_automatic(&one.name) && one.name.starts_with(prefix));
        let (age_us, most) = if prefix == BEFORE_EDIT.0 { EDITS_BY_AGE } else { (0, keep) };
        let since_us = of_kind.last().map_or(0, |newest| newest.manifest.written_us - age_us);
        let newest_first = of_kind.into_iter().rev().enumerate().skip(keep);
        let expired = newest_first.filter(|(rank, one)| *rank >= most || one.manifest.written_us < since_us);
        self.objects.delete_all(expired.map(|(_, one)| one.reference.key).collect()).await
    }

    /// The last restore that came with a manifest. A record that cannot be parsed counts as none.
    pub async fn last_restore(&self, id: &PipelineId) -> Result<Option<LastRestore>> {
        let bytes = self.objects.get(&paths::last_restore(id)).await?;
        Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Replaces that record.
    pub async fn record_restore(&self, id: &PipelineId, restore: &LastRestore) -> Result<()> {
        let key = paths::last_restore(id);
        self.objects.delete(&key).await?;
        self.objects.create(&key, to_json("restore", restore)?).await.map(drop)
    }

    /// Records that the request of the last restore has led to this version, which is therefore no edit.
    pub async fn extend_restore(&self, id: &PipelineId, version: u64) -> Result<()> {
        match self.last_restore(id).await?.filter(|last| last.version != version) {
            Some(last) => self.record_restore(id, &LastRestore { version, ..last }).await,
            None => Ok(()),
        }
    }

    /// Deletes a savepoint. The next garbage collection deletes the state that only it has used.
    pub async fn delete_savepoint(&self, id: &PipelineId, name: &str) -> Result<()> {
        self.objects.delete(&paths::savepoint(id, name)).await
    }

    /// Fails with `object-missing` unless the plan and all state of a savepoint exist.
    pub async fn check_savepoint(&self, Savepoint { manifest, .. }: &Savepoint) -> Result<()> {
        self.check_complete(manifest, &self.state_keys(&manifest.pipeline).await?).await
    }

    /// Whether a replay of the pipeline's dead letters has begun after this time.
    pub async fn has_replayed_since(&self, id: &PipelineId, at_us: i64) -> Result<bool> {
        let newest = self.objects.list(&paths::replay_times(id)).await?.pop();
        Ok(newest.is_some_and(|(key, _)| key > replay_time(id, at_us)))
    }

    /// Records the time of the first checkpoint of a replay.
    pub(crate) async fn mark_replay(&self, checkpoint: &Manifest) -> Result<()> {
        if checkpoint.pipeline.is_replay() && checkpoint.parent.is_none() {
            self.objects
                .create(&replay_time(&checkpoint.pipeline.original(), checkpoint.written_us), Bytes::new())
                .await?;
        }
        Ok(())
    }
}

fn replay_time(id: &PipelineId, at_us: i64) -> String {
    format!("{}{at_us:020}", paths::replay_times(id))
}
