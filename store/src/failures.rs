//! What a pipeline's store knows about its dead letters: the plans under which rows failed, and the state of replays.

use std::collections::BTreeMap;

use bytes::Bytes;
use conveyor_model::manifest::{Manifest, ManifestRef};
use conveyor_model::state::{ReplayState, StateRef};
use conveyor_model::{Epoch, Kind, PipelineId, Result};
use conveyor_stored::state_key;
use serde::{Deserialize, Serialize};

use crate::objects::{self, Created};
use crate::{Store, paths, store};

/// Format version of a [`Replayed`].
const FORMAT: u32 = 1;

/// A plan under which rows have failed. It tells where their dead letters are, and what their sources were.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct FailedUnder {
    /// The pipeline, or one of its replays.
    pub writer: PipelineId,
    /// The plan.
    pub plan: ManifestRef,
    /// The last epoch before the reset that preceded it, or 0.
    pub since: Epoch,
    /// The location of the object that records this.
    pub marker: String,
}

#[derive(Serialize, Deserialize)]
struct Replayed {
    format: u32,
    state: BTreeMap<String, Vec<StateRef>>,
}

impl Store {
    /// The plans under which rows of a pipeline or its replays have failed, ordered by `since`.
    pub async fn failed_under(&self, id: &PipelineId) -> Result<Vec<FailedUnder>> {
        let mut keys = self.markers(id).await?;
        keys.extend(self.missing_marker(id, &keys).await?);
        let parse = |key: &String| {
            let (since, sha256, writer) = paths::parse_failure(key)?;
            let writer = PipelineId::new(&id.namespace, writer);
            let plan = ManifestRef { key: paths::plan(&writer, sha256), sha256: sha256.to_owned() };
            Some(FailedUnder { writer, plan, since, marker: format!("{}/{key}", self.objects.location()) })
        };
        Ok(keys.iter().filter_map(parse).collect())
    }

    /// Records the state that a replay has added, for the pipeline and later replays to merge.
    ///
    /// # Errors
    /// If the store is unavailable. An equal record is added only once.
    pub async fn add_replay_state(&self, id: &PipelineId, state: ReplayState) -> Result<()> {
        let state = state.into_iter().map(|(key, objects)| (state_key::text(&key), objects)).collect();
        let bytes = store::to_json("state of a replay", &Replayed { format: FORMAT, state })?;
        let mut number = 0;
        loop {
            let key = paths::replay_state(id, number);
            match self.objects.get(&key).await? {
                Some(found) if found == bytes => return Ok(()),
                Some(_) => number += 1,
                None if self.objects.create(&key, bytes.clone()).await? == Created::New => return Ok(()),
                // Another writer was first, possibly with the same record.
                None => {}
            }
        }
    }

    /// Stores rows for the record of a replay to refer to.
    pub async fn put_replayed_rows(&self, id: &PipelineId, rows: Bytes) -> Result<StateRef> {
        let key = paths::replayed_rows(id, &uuid::Uuid::new_v4().simple().to_string());
        let object = StateRef { key, sha256: store::sha256(&rows), bytes: rows.len() as u64 };
        objects::create_same(self.objects.as_ref(), &object.key, rows).await?;
        Ok(object)
    }

    pub(crate) async fn read_replay_state(
        &self,
        id: &PipelineId,
        number: u64,
    ) -> Result<Option<ReplayState>> {
        let key = paths::replay_state(&id.original(), number);
        let Some(bytes) = self.objects.get(&key).await? else { return Ok(None) };
        let Replayed { state, .. } = self.parse("state of a replay", &key, &bytes, FORMAT)?;
        Ok(Some(state.into_iter().map(|(text, objects)| (state_key::parse(&text), objects)).collect()))
    }

    /// Marks the plan of an epoch that has dead letters, before it commits.
    pub(crate) async fn mark_failures(&self, epoch: &Manifest) -> Result<()> {
        let has_letters = epoch.tasks.iter().any(|task| !task.ack.dead_letters.is_empty());
        self.mark(marker(epoch).filter(|_| has_letters)).await
    }

    /// Marks the plan of an earlier release, before a start replaces its epochs.
    pub(crate) async fn mark_earlier_failures(&self, id: &PipelineId) -> Result<()> {
        self.mark(self.missing_marker(id, &self.markers(id).await?).await?).await
    }

    async fn mark(&self, key: Option<String>) -> Result<()> {
        if let Some(key) = key
            && self.objects.size(&key).await?.is_none()
        {
            self.objects.create(&key, Bytes::new()).await?;
        }
        Ok(())
    }

    async fn markers(&self, id: &PipelineId) -> Result<Vec<String>> {
        Ok(self.objects.list(&paths::failures(id)).await?.into_iter().map(|(key, _)| key).collect())
    }

    /// Earlier releases wrote no markers. The totals of their newest epoch show whether rows have failed.
    async fn missing_marker(&self, id: &PipelineId, markers: &[String]) -> Result<Option<String>> {
        if markers.iter().filter_map(|key| paths::parse_failure(key)).any(|(.., writer)| writer == id.name) {
            return Ok(None);
        }
        match self.newest(id).await {
            Ok(Some((_, epoch))) if epoch.totals.values().any(|rows| rows.dead_letters > 0) => {
                Ok(marker(&epoch))
            }
            Err(error) if error.kind() == Kind::Unavailable => Err(error),
            // A start reports a damaged epoch if it needs it.
            _ => Ok(None),
        }
    }
}

fn marker(epoch: &Manifest) -> Option<String> {
    let (id, since) = (&epoch.pipeline, epoch.forgotten.unwrap_or_default());
    Some(paths::failure(&id.original(), since, &epoch.plan.as_ref()?.sha256, &id.name))
}
