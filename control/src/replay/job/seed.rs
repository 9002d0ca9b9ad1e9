//! A local copy of the pipeline's state that a replay starts from.
//!
//! A running pipeline merges the parts of its state and deletes the old ones, possibly faster than a replay can read them all. Copies
//! are kept from one epoch to the next, so each attempt only has to read what is new.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use conveyor_model::state::{ReplayState, StateRef, StateStore};
use conveyor_model::{Error, Incarnation, PipelineId, Result, TaskId};

use crate::codes;

/// A state store that serves the copied objects from a temporary file, and passes everything else on.
pub(super) struct Seed {
    store: Arc<dyn StateStore>,
    file: File,
    length: u64,
    /// Offset and length of each copy, by key.
    copies: BTreeMap<String, (u64, usize)>,
    /// Keys that were found missing.
    missing: BTreeSet<String>,
}

impl Seed {
    /// An empty copy, in an unnamed file in `folder`.
    pub(super) fn new(store: Arc<dyn StateStore>, folder: &Path) -> Result<Self> {
        let file = tempfile::tempfile_in(folder).map_err(|e| unusable(e).in_split(folder.display()))?;
        Ok(Self { store, file, length: 0, copies: BTreeMap::new(), missing: BTreeSet::new() })
    }

    /// Whether a newer epoch may do without the object that could not be read. An object is lost if the epoch that was the newest
    /// after it went missing still refers to it.
    pub(super) fn may_be_superseded(&mut self, key: &str, error: &Error) -> bool {
        error.code() == codes::OBJECT_MISSING && self.missing.insert(key.to_owned())
    }

    /// Copies the objects of an epoch. Returns false if one has been deleted: call it again with those of the newest epoch.
    pub(super) async fn copy(&mut self, objects: Vec<StateRef>) -> Result<bool> {
        for object in objects {
            if self.copies.contains_key(&object.key) {
                continue;
            }
            let bytes = match self.store.get(&object).await {
                Err(error) if self.may_be_superseded(&object.key, &error) => return Ok(false),
                read => read?,
            };
            self.file.write_all_at(&bytes, self.length).map_err(unusable)?;
            self.copies.insert(object.key, (self.length, bytes.len()));
            self.length += bytes.len() as u64;
        }
        Ok(true)
    }
}

#[async_trait]
impl StateStore for Seed {
    async fn put(
        &self,
        pipeline: &PipelineId,
        incarnation: Incarnation,
        task: TaskId,
        step: &str,
        snapshot: Bytes,
    ) -> Result<StateRef> {
        self.store.put(pipeline, incarnation, task, step, snapshot).await
    }

    async fn put_rows(
        &self,
        pipeline: &PipelineId,
        incarnation: Incarnation,
        task: TaskId,
        step: &str,
        rows: Bytes,
    ) -> Result<StateRef> {
        self.store.put_rows(pipeline, incarnation, task, step, rows).await
    }

    async fn replay_state(&self, pipeline: &PipelineId, number: u64) -> Result<Option<ReplayState>> {
        self.store.replay_state(pipeline, number).await
    }

    async fn get(&self, reference: &StateRef) -> Result<Bytes> {
        let Some(&(offset, length)) = self.copies.get(&reference.key) else {
            return self.store.get(reference).await;
        };
        let mut bytes = vec![0; length];
        self.file.read_exact_at(&mut bytes, offset).map_err(unusable)?;
        Ok(bytes.into())
    }
}

fn unusable(error: std::io::Error) -> Error {
    Error::runtime(codes::REPLAY_STATE, "the pipeline's state cannot be copied for the replay")
        .because(error)
        .help("free some space in the data directory or, on a sidecar, in TMPDIR")
}

#[cfg(test)]
mod tests {
    use conveyor_model::NodeId;
    use conveyor_store::Store;

    use super::*;

    async fn put(store: &Store, text: &'static str) -> StateRef {
        let (id, task) = (PipelineId::new("default", "p"), TaskId { node: NodeId(0), subtask: 0 });
        store.put(&id, Incarnation(1), task, "once", Bytes::from(text)).await.unwrap()
    }

    #[tokio::test]
    async fn parts_that_are_deleted_meanwhile_are_replaced_by_those_of_a_newer_epoch() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(dir.path().display().to_string()).unwrap());
        let delete = |object: &StateRef| std::fs::remove_file(dir.path().join(&object.key)).unwrap();
        let (old, merged, new) =
            (put(&store, "old").await, put(&store, "merged").await, put(&store, "new").await);
        let mut seed = Seed::new(store.clone(), dir.path()).unwrap();
        delete(&merged);
        assert!(!seed.copy(vec![old.clone(), merged.clone()]).await.unwrap());
        // What was copied is not read again, and stays available.
        delete(&old);
        assert!(seed.copy(vec![old.clone(), new.clone()]).await.unwrap());
        delete(&new);
        assert_eq!(seed.get(&old).await.unwrap(), "old");
        assert_eq!(seed.get(&new).await.unwrap(), "new");
        let lost = seed.copy(vec![merged]).await.expect_err("a newer epoch still needs it");
        assert_eq!(lost.code(), "object-missing");
    }
}
