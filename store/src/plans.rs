//! Stored plans. Their hash is their identity in the log, so an unedited plan keeps its object, whatever its format.

use bytes::Bytes;
use conveyor_model::manifest::ManifestRef;
use conveyor_model::plan::Plan;
use conveyor_model::{Kind, Result, level};
use conveyor_stored::plan as stored;

use crate::store::sha256;
use crate::{Store, codes, objects, paths};

/// How a plan relates to the one that it would replace.
enum Replacement {
    /// It has these bytes in the format of that object, which may have been lost.
    SameBytes(Bytes),
    /// That object is intact, and has the same plan in an older format.
    SameMeaning,
    Edited,
}

impl Store {
    /// Writes a plan under its content hash, in the format that it names.
    pub async fn put_plan(&self, plan: &Plan) -> Result<ManifestRef> {
        let bytes = Bytes::from(stored::to_bytes(plan)?);
        let sha256 = sha256(&bytes);
        let reference = ManifestRef { key: paths::plan(&plan.pipeline, &sha256), sha256 };
        self.create_plan(&reference, bytes).await.map_err(|error| error.in_pipeline(&plan.pipeline))?;
        Ok(reference)
    }

    /// Writes the plan that follows the one at `current`. If it is the same plan, it keeps that reference.
    pub async fn replace_plan(&self, current: Option<&ManifestRef>, plan: &Plan) -> Result<ManifestRef> {
        let Some(current) = current else { return self.put_plan(plan).await };
        match self.compare_plan(current, plan).await? {
            Replacement::SameBytes(bytes) => {
                self.create_plan(current, bytes).await.map_err(|error| error.in_pipeline(&plan.pipeline))?;
            }
            Replacement::SameMeaning => {}
            Replacement::Edited => return self.put_plan(plan).await,
        }
        Ok(current.clone())
    }

    /// Whether [`Self::replace_plan`] would keep `current`.
    pub async fn is_same_plan(&self, current: Option<&ManifestRef>, plan: &Plan) -> Result<bool> {
        let Some(current) = current else { return Ok(false) };
        Ok(!matches!(self.compare_plan(current, plan).await?, Replacement::Edited))
    }

    /// The plan at `current`, which `new` is to replace. If it is lost or damaged, `new` stands for it if it is the same plan. A reset needs none.
    ///
    /// # Errors
    /// Otherwise those of [`Self::get_plan`].
    pub async fn plan_to_replace(
        &self,
        current: Option<&ManifestRef>,
        new: &Plan,
        is_reset: bool,
    ) -> Result<Option<Plan>> {
        let Some(reference) = current else { return Ok(None) };
        match self.get_plan(reference).await {
            Err(lost) if lost.kind() == Kind::Corrupt => match self.is_same_plan(current, new).await? {
                true => Ok(Some(new.clone())),
                false if is_reset => Ok(None),
                false => Err(lost.in_pipeline(&new.pipeline)),
            },
            read => read.map(Some),
        }
    }

    /// Reads a plan and checks its hash.
    ///
    /// # Errors
    /// `Corrupt` if the hash differs or the object is gone; `format-unknown` if a newer version wrote it.
    pub async fn get_plan(&self, reference: &ManifestRef) -> Result<Plan> {
        let bytes = self.verified("plan", &reference.key, &reference.sha256, None).await.map_err(|e| match e.kind() {
            Kind::Corrupt => e.help(
                "apply the pipeline's manifest again, which rewrites the plan; if the manifest has changed since, \
                 only a reset (`apply --reset`) can continue without it",
            ),
            _ => e,
        })?;
        self.parse_with("plan", &reference.key, &bytes, level::NEWEST, stored::from_bytes)
    }

    async fn compare_plan(&self, current: &ManifestRef, plan: &Plan) -> Result<Replacement> {
        if let Some(bytes) = bytes_with_hash(plan, &current.sha256)? {
            return Ok(Replacement::SameBytes(bytes));
        }
        match self.get_plan(current).await {
            Ok(old) if stored::are_same(&old, plan)? => Ok(Replacement::SameMeaning),
            Ok(_) => Ok(Replacement::Edited),
            // Only the hash is left to tell whether this is the lost plan.
            Err(lost) if lost.kind() == Kind::Corrupt => {
                for format in 1..=level::NEWEST {
                    if let Some(bytes) = bytes_with_hash(&Plan { format, ..plan.clone() }, &current.sha256)? {
                        return Ok(Replacement::SameBytes(bytes));
                    }
                }
                Ok(Replacement::Edited)
            }
            Err(error) => Err(error),
        }
    }

    async fn create_plan(&self, reference: &ManifestRef, bytes: Bytes) -> Result<()> {
        let create = || objects::create_same(self.objects.as_ref(), &reference.key, bytes.clone());
        match create().await {
            // The key is a content hash, so the existing object must be damaged.
            Err(error) if error.code() == codes::OBJECT_EXISTS => {
                self.objects.delete(&reference.key).await?;
                create().await
            }
            created => created,
        }
    }
}

/// The stored bytes of a plan, if they have this hash.
fn bytes_with_hash(plan: &Plan, hash: &str) -> Result<Option<Bytes>> {
    let bytes = stored::to_bytes(plan)?;
    Ok((sha256(&bytes) == hash).then(|| bytes.into()))
}
