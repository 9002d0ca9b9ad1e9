//! The right to replay or purge a pipeline's dead letters, and the log of its replays, both in one record in the store.
//!
//! Every write is a compare-and-set, so a process that takes the record fences the previous holder. Time only decides when
//! it may do so; see `docs/adr/0027-replays-in-the-store.md`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_api::rows::ReplayStatus;
use conveyor_engine::SystemClock;
use conveyor_model::log::{Command, Log, Outcome, PipelineState};
use conveyor_model::{Clock as _, Error, PipelineId, Result};
use conveyor_raft::ClusterState;
use conveyor_store::Store;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use crate::codes;

/// Time between two writes of a holder.
pub(super) const RENEW_EVERY: Duration = Duration::from_secs(2);
/// Time without a write after which the holder counts as dead.
const EXPIRES_AFTER: Duration = Duration::from_secs(10);

pub(super) const RUNNING: &str = "running";
pub(super) const FINISHED: &str = "finished";
pub(super) const FAILED: &str = "failed";

/// The stored form.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    /// A random id of the lease; `None` once it is released.
    holder: Option<String>,
    written_us: i64,
    /// The latest replay.
    status: Option<ReplayStatus>,
    /// The jobs of replays that have not ended.
    jobs: Vec<(PipelineId, PipelineState)>,
}

/// The record and its number, with a lease that has expired by `now_us` released.
async fn load(store: &Store, id: &PipelineId, now_us: i64) -> Result<(u64, Record)> {
    let (number, mut record): (u64, Record) = store.repair_record(id).await?.unwrap_or_default();
    if Duration::from_micros(now_us.abs_diff(record.written_us)) > EXPIRES_AFTER {
        record.holder = None;
        if let Some(status) = record.status.as_mut().filter(|status| status.state == RUNNING) {
            FAILED.clone_into(&mut status.state);
            let why = "the process that ran the replay has ended or lost the store: replay again, which finishes it";
            status.error = Some(why.to_owned());
        }
    }
    Ok((number, record))
}

fn now_us() -> i64 {
    SystemClock::new().wall_us()
}

/// The status of a pipeline's latest replay.
pub(super) async fn status(store: &Store, id: &PipelineId) -> Result<Option<ReplayStatus>> {
    Ok(load(store, id, now_us()).await?.1.status)
}

/// A pipeline's record while this process holds it.
pub(super) struct Lease {
    store: Arc<Store>,
    pipeline: PipelineId,
    /// Serializes reads and writes.
    turn: Semaphore,
    /// The stored record and its number. It stays `None` after a write that failed or was cancelled: that write may have
    /// been a commit, so nothing may be decided from the earlier record.
    known: Mutex<Option<(u64, Record)>>,
}

impl Lease {
    /// A lease that is not held: as a log it refuses everything.
    pub(super) fn unheld(store: &Arc<Store>, id: &PipelineId) -> Arc<Self> {
        Arc::new(Self {
            store: store.clone(),
            pipeline: id.clone(),
            turn: Semaphore::new(1),
            known: Mutex::default(),
        })
    }

    /// Takes the record, and replaces its status if one is given.
    /// Fails with `replay-running` if another lease holds it.
    pub(super) async fn take(
        store: &Arc<Store>,
        id: &PipelineId,
        status: Option<ReplayStatus>,
    ) -> Result<Arc<Self>> {
        Self::take_at(store, id, status, now_us()).await
    }

    async fn take_at(
        store: &Arc<Store>,
        id: &PipelineId,
        status: Option<ReplayStatus>,
        now_us: i64,
    ) -> Result<Arc<Self>> {
        let (number, old) = load(store, id, now_us).await?;
        let holder = Some(uuid::Uuid::new_v4().simple().to_string());
        let record = Record { holder, written_us: now_us, status: status.or(old.status), jobs: old.jobs };
        if old.holder.is_some() || !store.replace_repair_record(id, number, &record).await? {
            let why = "a replay or a purge of the pipeline's dead letters is in progress";
            return Err(Error::fenced(codes::REPLAY_RUNNING, why).in_pipeline(id).help(format!(
                "try again when it has ended, or {EXPIRES_AFTER:?} after its process has died"
            )));
        }
        let lease = Self::unheld(store, id);
        *lease.known.lock() = Some((number + 1, record));
        Ok(lease)
    }

    /// Extends the lease, and replaces the status if one is given.
    pub(super) async fn renew(&self, status: Option<ReplayStatus>) -> Result<()> {
        self.write(|record| record.status = status.or(record.status.take())).await
    }

    /// Ends the lease, and replaces the status if one is given.
    pub(super) async fn release(&self, status: Option<ReplayStatus>) -> Result<()> {
        self.write(|record| (record.holder, record.status) = (None, status.or(record.status.take()))).await
    }

    async fn write<T>(&self, change: impl FnOnce(&mut Record) -> T) -> Result<T> {
        let _turn = self.turn.acquire().await;
        let (number, mut record) = self.known.lock().take().ok_or_else(lost)?;
        let result = change(&mut record);
        record.written_us = now_us();
        match self.store.replace_repair_record(&self.pipeline, number, &record).await {
            Ok(true) => *self.known.lock() = Some((number + 1, record)),
            Ok(false) => return Err(lost()),
            Err(error) => return Err(lost().because(error)),
        }
        Ok(result)
    }
}

pub(super) fn lost() -> Error {
    let why = "the work on the dead letters has stopped, because the store failed or another process has taken it over";
    Error::fenced(codes::REPLAY_FENCED, why).help("repeat the request, which finishes the work")
}

#[async_trait]
impl Log for Lease {
    async fn propose(&self, command: Command) -> Result<Outcome> {
        let apply = |record: &mut Record| {
            let mut state = ClusterState::new(record.jobs.drain(..).collect());
            let outcome = state.apply(&command);
            // A job's name is never used again, so a deleted one needs no entry.
            record.jobs.extend(state.pipelines().clone().into_iter().filter(|(_, job)| job.plan.is_some()));
            outcome
        };
        self.write(apply).await
    }

    async fn read(&self, pipeline: &PipelineId) -> Result<Option<PipelineState>> {
        Ok(self.list().await?.into_iter().find(|(id, _)| id == pipeline).map(|(_, state)| state))
    }

    async fn list(&self) -> Result<Vec<(PipelineId, PipelineState)>> {
        let _turn = self.turn.acquire().await;
        self.known.lock().as_ref().map(|(_, record)| record.jobs.clone()).ok_or_else(lost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store() -> (tempfile::TempDir, Arc<Store>, PipelineId) {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(folder.path().display().to_string()).unwrap());
        (folder, store, PipelineId::new("default", "p"))
    }

    #[tokio::test]
    async fn a_holder_that_was_replaced_can_neither_write_nor_read() {
        // After many writes, the version that the old holder would write next has been deleted.
        for writes in [0, 20] {
            let (_folder, store, id) = store();
            let old = Lease::take_at(&store, &id, None, 0).await.unwrap();
            let early = Lease::take_at(&store, &id, None, 9_000_000).await;
            assert_eq!(early.err().unwrap().code(), "replay-running");
            let new = Lease::take_at(&store, &id, None, 11_000_000).await.unwrap();
            for _ in 0..writes {
                new.renew(None).await.unwrap();
            }
            assert_eq!(old.renew(None).await.unwrap_err().code(), "replay-fenced");
            assert_eq!(old.list().await.unwrap_err().code(), "replay-fenced");
            new.release(None).await.unwrap();
            Lease::take(&store, &id, None).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_record_of_a_killed_replay_in_format_1_is_taken_over() {
        let (folder, store, id) = store();
        let repairs = folder.path().join("pipelines/default/p/repairs");
        std::fs::create_dir_all(&repairs).unwrap();
        std::fs::write(repairs.join(format!("{:020}.json", 7)), include_str!("../../testdata/repair-1.json"))
            .unwrap();
        let jobs = Lease::take(&store, &id, None).await.unwrap().list().await.unwrap();
        assert_eq!(jobs[0].1.committed.as_ref().unwrap().epoch.0, 2);
        let status = status(&store, &id).await.unwrap().unwrap();
        assert_eq!((status.state.as_str(), status.selected), (FAILED, 5));
    }
}
