//! The store of one cluster or one `run`: manifests, plans and operator state.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use base64::prelude::{BASE64_URL_SAFE, Engine as _};
use bytes::Bytes;
use conveyor_model::life::Holder;
use conveyor_model::manifest::{Manifest, ManifestRef, Manifests};
use conveyor_model::plan::Plan;
use conveyor_model::rebuild::Receipt;
use conveyor_model::reset::{ResetTargets, Superseded};
use conveyor_model::source::InputFiles;
use conveyor_model::state::{ReplayState, StateRef, StateStore};
use conveyor_model::{Epoch, Error, Incarnation, PipelineId, Result, TaskId, nested};
use conveyor_objects::StoreLocation;
use conveyor_stored::checkpoint;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

use crate::objects::{self, Objects};
use crate::{clean, codes, holder, paths};

/// Prefix of a checksum that is a CRC-32 rather than SHA-256.
const CRC32: &str = "crc32:";
/// Prefix of a key that contains its object in Base64.
const INLINE: &str = "inline:";

/// Orders the uploads of this process; a task of one incarnation lives in one process.
static UPLOADS: AtomicU64 = AtomicU64::new(1);

/// Manifests, plans and state in a directory or an object store. Cheap to clone.
#[derive(Clone)]
pub struct Store {
    pub(crate) objects: Arc<dyn Objects>,
    id: Arc<Mutex<Option<String>>>,
    pub(crate) plans: Arc<crate::known_plans::KnownPlans>,
}

impl Store {
    /// Opens a directory (creating it if needed) or an `s3://`, `gs://` or `az://` URL. If the directory is
    /// later replaced by another, reads and writes fail.
    ///
    /// # Errors
    /// `store-url` for an invalid location; a file system error for a directory.
    pub fn open(place: impl Into<StoreLocation>) -> Result<Self> {
        Ok(Self { objects: objects::open_held(&place.into())?, id: Arc::default(), plans: Arc::default() })
    }

    /// Opens a location to read from: a directory that does not exist has no objects, and is not created.
    pub fn open_existing(place: impl Into<StoreLocation>) -> Result<Self> {
        Ok(Self {
            objects: objects::open_existing(&place.into())?,
            id: Arc::default(),
            plans: Arc::default(),
        })
    }

    #[cfg(test)]
    pub(crate) fn new(objects: Arc<dyn Objects>) -> Self {
        Self { objects, id: Arc::default(), plans: Arc::default() }
    }

    /// The store's id, if it has one.
    pub async fn id(&self) -> Result<Option<String>> {
        if let Some(known) = self.known_id().clone() {
            return Ok(Some(known));
        }
        let Some(bytes) = self.objects.get(paths::STORE_ID).await? else { return Ok(None) };
        let found = String::from_utf8_lossy(&bytes).trim().to_owned();
        Ok(Some(self.known_id().get_or_insert(found).clone()))
    }

    /// Makes [`Store::id`] read the id again, in case the store was emptied for a new cluster.
    pub fn forget_id(&self) {
        *self.known_id() = None;
    }

    fn known_id(&self) -> MutexGuard<'_, Option<String>> {
        self.id.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The store's id, set to `new` if it has none.
    pub async fn make_id(&self, new: &str) -> Result<String> {
        if let Some(found) = self.id().await? {
            return Ok(found);
        }
        self.objects.create(paths::STORE_ID, Bytes::from(format!("{new}\n"))).await?;
        // Another process may have won the race.
        Ok(self.id().await?.unwrap_or_default())
    }

    pub(crate) fn parse_manifest(&self, what: &str, key: &str, bytes: &[u8]) -> Result<Manifest> {
        self.parse_with(what, key, bytes, conveyor_model::manifest::FORMAT, checkpoint::from_bytes)
    }

    /// The plan under which a committed epoch of a pipeline was made, if that was another version than `version`.
    ///
    /// # Errors
    /// As for [`Store::get_plan`], and those of reading the epoch's manifest.
    pub async fn plan_before(
        &self,
        pipeline: &PipelineId,
        epoch: &ManifestRef,
        version: u64,
    ) -> Result<Option<Plan>> {
        let manifest = self.read(pipeline, epoch).await?;
        match manifest.plan.filter(|_| manifest.plan_version != version) {
            Some(reference) => Ok(Some(self.get_plan(&reference).await?)),
            None => Ok(None),
        }
    }

    /// A reference that contains its object.
    pub fn inline_object(bytes: &[u8]) -> StateRef {
        StateRef {
            key: format!("{INLINE}{}", BASE64_URL_SAFE.encode(bytes)),
            sha256: crc32(bytes),
            bytes: bytes.len() as u64,
        }
    }

    /// Writes an object of a task under a new name.
    async fn upload(
        &self,
        pipeline: &PipelineId,
        incarnation: Incarnation,
        task: TaskId,
        step: &str,
        checksum: String,
        bytes: Bytes,
    ) -> Result<StateRef> {
        let sequence = UPLOADS.fetch_add(1, Ordering::Relaxed);
        let random = uuid::Uuid::new_v4().simple().to_string();
        let key = paths::state(pipeline, incarnation, task, step, sequence, &random);
        let reference = StateRef { key, sha256: checksum, bytes: bytes.len() as u64 };
        objects::create_same(self.objects.as_ref(), &reference.key, bytes)
            .await
            .map_err(|e| e.in_pipeline(pipeline))?;
        Ok(reference)
    }

    /// Reads an object and checks it against what its reference says.
    pub(crate) async fn verified(
        &self,
        what: &str,
        key: &str,
        hash: &str,
        length: Option<u64>,
    ) -> Result<Bytes> {
        let found = match key.strip_prefix(INLINE) {
            Some(text) => BASE64_URL_SAFE.decode(text).ok().map(Bytes::from),
            None => self.objects.get(key).await?,
        };
        let Some(bytes) = found else {
            return Err(self.corrupt(
                codes::OBJECT_MISSING,
                key,
                format!("a {what} that is still needed is gone"),
            ));
        };
        let checksum = if hash.starts_with(CRC32) { crc32 } else { sha256 };
        if length.is_some_and(|l| l != bytes.len() as u64) || checksum(&bytes) != hash {
            return Err(self.corrupt(
                codes::HASH_MISMATCH,
                key,
                format!("a {what} differs from what was written"),
            ));
        }
        Ok(bytes)
    }

    pub(crate) fn parse<T: DeserializeOwned + Send>(
        &self,
        what: &str,
        key: &str,
        bytes: &[u8],
        known: u32,
    ) -> Result<T> {
        self.parse_with(what, key, bytes, known, nested::from_json)
    }

    /// Checks that an object has a format up to `known`, and reads it.
    pub(crate) fn parse_with<T>(
        &self,
        what: &str,
        key: &str,
        bytes: &[u8],
        known: u32,
        read: fn(&[u8]) -> serde_json::Result<T>,
    ) -> Result<T> {
        #[derive(serde::Deserialize)]
        struct Format {
            format: u32,
        }
        let bad =
            |e| self.corrupt(codes::OBJECT_MALFORMED, key, format!("a {what} cannot be read")).because(e);
        let Format { format } = nested::from_json(bytes).map_err(bad)?;
        if !(1..=known).contains(&format) {
            let why = format!("a {what} has the unknown format version {format}");
            return Err(Error::corrupt(codes::FORMAT_UNKNOWN, why)
                .in_split(format!("{}/{key}", self.objects.location()))
                .help("it was written by another version of conveyor: run that version or a later one"));
        }
        read(bytes).map_err(bad)
    }

    fn corrupt(&self, code: &'static str, key: &str, why: String) -> Error {
        Error::corrupt(code, why).in_split(format!("{}/{key}", self.objects.location())).help(
            "restore the object from a backup, or reset the pipeline explicitly: there is no silent fallback",
        )
    }
}

#[async_trait]
impl Manifests for Store {
    async fn write(&self, manifest: &Manifest) -> Result<ManifestRef> {
        self.mark_failures(manifest).await.map_err(|e| e.in_pipeline(&manifest.pipeline))?;
        self.mark_replay(manifest).await?;
        let bytes = Bytes::from(checkpoint::to_bytes(manifest)?);
        let sha256 = sha256(&bytes);
        let key = paths::manifest(&manifest.pipeline, manifest.epoch, manifest.incarnation);
        let written = objects::create_same(self.objects.as_ref(), &key, bytes).await;
        written.map_err(|e| e.in_pipeline(&manifest.pipeline))?;
        Ok(ManifestRef { key, sha256 })
    }

    async fn read(&self, pipeline: &PipelineId, reference: &ManifestRef) -> Result<Manifest> {
        let read = async {
            let bytes = self.verified("manifest", &reference.key, &reference.sha256, None).await?;
            let manifest = self.parse_manifest("manifest", &reference.key, &bytes)?;
            if manifest.pipeline != *pipeline {
                let why = format!("a manifest belongs to the pipeline {}", manifest.pipeline);
                return Err(self.corrupt(codes::MANIFEST_FOREIGN, &reference.key, why));
            }
            Ok(manifest)
        };
        read.await.map_err(|e: Error| e.in_pipeline(pipeline))
    }

    async fn holder(&self, pipeline: &PipelineId) -> Result<Option<Holder>> {
        holder::holder(self, pipeline).await.map_err(|e| e.in_pipeline(pipeline))
    }

    async fn hold(&self, pipeline: &PipelineId, by: &Holder) -> Result<Holder> {
        self.mark_earlier_failures(pipeline).await.map_err(|e| e.in_pipeline(pipeline))?;
        holder::hold(self, pipeline, by).await.map_err(|e| e.in_pipeline(pipeline))
    }

    fn place(&self, pipeline: &PipelineId) -> Option<String> {
        Some(format!("{}/{}", self.objects.location().trim_end_matches('/'), paths::home(pipeline)))
    }

    fn is_remote(&self) -> bool {
        self.objects.is_remote()
    }

    async fn retain_daily(&self, pipeline: &PipelineId, checkpoint: &ManifestRef) -> Result<()> {
        self.save_daily(pipeline, checkpoint).await
    }

    async fn clean_up(&self, pipeline: &PipelineId, committed: &ManifestRef, keep: usize) -> Result<()> {
        clean::clean_up(self, self.objects.as_ref(), pipeline, committed, keep).await
    }
}

#[async_trait]
impl StateStore for Store {
    async fn put(
        &self,
        pipeline: &PipelineId,
        incarnation: Incarnation,
        task: TaskId,
        step: &str,
        snapshot: Bytes,
    ) -> Result<StateRef> {
        self.upload(pipeline, incarnation, task, step, sha256(&snapshot), snapshot).await
    }

    async fn put_rows(
        &self,
        pipeline: &PipelineId,
        incarnation: Incarnation,
        task: TaskId,
        step: &str,
        rows: Bytes,
    ) -> Result<StateRef> {
        self.upload(pipeline, incarnation, task, step, crc32(&rows), rows).await
    }

    fn inline(&self, bytes: &[u8]) -> Option<StateRef> {
        self.objects.is_remote().then(|| Self::inline_object(bytes))
    }

    fn inline_in_rebuild(&self, bytes: &[u8]) -> Option<StateRef> {
        Some(Self::inline_object(bytes))
    }

    async fn run_start(&self, pipeline: &PipelineId) -> Result<Option<i64>> {
        self.get_run_start(pipeline).await
    }

    async fn reset_targets(&self, pipeline: &PipelineId, reset: Epoch) -> Result<Option<ResetTargets>> {
        self.get_reset_targets(pipeline, reset).await
    }

    async fn superseded(&self, pipeline: &PipelineId) -> Result<Option<Superseded>> {
        self.get_superseded(pipeline).await
    }

    async fn has_lost_files(&self, pipeline: &PipelineId, sink: &str) -> Result<bool> {
        Ok(self.objects.get(&paths::lost_files(pipeline, sink)).await?.is_some())
    }

    async fn input_files(&self, pipeline: &PipelineId) -> Result<InputFiles> {
        self.read_input_files(pipeline).await
    }

    async fn forget_lost_files(&self, pipeline: &PipelineId, sink: &str) -> Result<()> {
        self.objects.delete(&paths::lost_files(pipeline, sink)).await
    }

    async fn receipt(&self, pipeline: &PipelineId, target: u64) -> Result<Option<Receipt>> {
        self.read_receipt(pipeline, target).await
    }

    async fn put_receipt(&self, pipeline: &PipelineId, target: u64, receipt: &Receipt) -> Result<()> {
        self.replace_receipt(pipeline, target, receipt).await
    }

    async fn replay_state(&self, pipeline: &PipelineId, number: u64) -> Result<Option<ReplayState>> {
        self.read_replay_state(pipeline, number).await
    }

    async fn get(&self, reference: &StateRef) -> Result<Bytes> {
        self.verified("state snapshot", &reference.key, &reference.sha256, Some(reference.bytes)).await
    }
}

pub(crate) fn to_json(what: &str, value: &impl serde::Serialize) -> Result<Bytes> {
    nested::to_json(what, value).map(Bytes::from)
}

fn crc32(bytes: &[u8]) -> String {
    format!("{CRC32}{:08x}", crc32fast::hash(bytes))
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    conveyor_model::text::hex(&Sha256::digest(bytes))
}
