//! Finds a pipeline's progress from its store alone, for use when the log is out of date.

use conveyor_model::manifest::{Manifest, ManifestRef};
use conveyor_model::{PipelineId, Result};

use crate::store::sha256;
use crate::{Store, paths};

impl Store {
    /// The newest epoch of a pipeline that has a manifest in this store.
    ///
    /// A manifest is written only once everything it refers to is durable and the previous epoch is committed
    /// and published. A pipeline can therefore resume from the newest one even if it was never committed: had
    /// a run resumed from another epoch since, there would be a newer manifest.
    ///
    /// # Errors
    /// `Corrupt` if it cannot be read; also if the store is unavailable.
    pub async fn newest(&self, pipeline: &PipelineId) -> Result<Option<(ManifestRef, Manifest)>> {
        let listed = self.objects.list(&paths::manifests(pipeline)).await?.into_iter();
        // Names sort as epochs do.
        let newest = listed.map(|(key, _)| key).filter(|key| paths::manifest_epoch(key).is_some()).max();
        let Some(key) = newest else { return Ok(None) };
        let Some(bytes) = self.objects.get(&key).await? else { return Ok(None) };
        let manifest = self.parse_manifest("manifest", &key, &bytes)?;
        Ok(Some((ManifestRef { key, sha256: sha256(&bytes) }, manifest)))
    }
}
