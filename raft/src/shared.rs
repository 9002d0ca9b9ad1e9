//! A single-voter log that several processes write in turn, each for pipelines of its own.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use conveyor_model::hash::fnv1a;
use conveyor_model::log::{Command, Log, Outcome, PipelineState};
use conveyor_model::{PipelineId, Result};
use parking_lot::{Mutex, RwLock};

use crate::disk::{DirLock, Disk, RealDisk, create_dir};
use crate::replicated::refuse_replicated;
use crate::single::{proposal, stopped};
use crate::writer::Writer;
use crate::{ClusterState, Options, error, recover};

/// The folder of the lock files, within that of the log.
const LOCKS: &str = "locks";

/// A [`SingleVoterLog`](crate::SingleVoterLog) that other processes may open in the same way, for other pipelines.
///
/// Each command takes a lock on the file `locks/turns`, which counts the commands. A process reads the log again if the count has
/// changed since its last command. So reads are current for its own pipelines, and may be outdated for the others.
pub struct SharedLog(Arc<Shared>);

struct Shared {
    dir: PathBuf,
    options: Options,
    state: Arc<RwLock<ClusterState>>,
    turns: File,
    /// The writer, with the count of commands that it knows.
    writer: Mutex<Option<(Writer, u64)>>,
    _locks: Vec<DirLock>,
}

impl SharedLog {
    /// Opens the log in `dir` for these pipelines. It is created if it does not exist.
    ///
    /// # Errors
    /// `data-dir-locked` if another process has one of the pipelines or the whole log, and those of
    /// [`SingleVoterLog::open`](crate::SingleVoterLog::open).
    pub fn open(dir: &Path, options: Options, pipelines: &[PipelineId]) -> Result<Self> {
        create_dir(dir)?;
        let mut locks = vec![DirLock::share(dir)?];
        refuse_replicated(&RealDisk, dir)?;
        let folder = dir.join(LOCKS);
        std::fs::create_dir_all(&folder).map_err(|e| error::io("create its directory", &folder, e))?;
        for pipeline in pipelines {
            let file = folder.join(format!("{:016x}", fnv1a(pipeline.to_string())));
            locks.push(DirLock::take_file(dir, &file).map_err(|error| error.in_pipeline(pipeline))?);
        }
        let path = folder.join("turns");
        let turns = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        let shared = Shared {
            dir: dir.to_owned(),
            options,
            state: Arc::default(),
            turns: turns.map_err(|e| error::io("open its lock file", &path, e))?,
            writer: Mutex::new(None),
            _locks: locks,
        };
        shared.in_turn(|_| ())?;
        Ok(Self(Arc::new(shared)))
    }
}

impl Shared {
    /// Works with a writer that is at the end of the log, while no other process writes.
    fn in_turn(&self, work: impl FnOnce(&mut Writer)) -> Result<()> {
        let failed = |e| error::io("lock it for a command", &self.dir, e);
        let mut writer = self.writer.lock();
        self.turns.lock().map_err(failed)?;
        let done = self.catch_up(&mut writer).map(work);
        self.turns.unlock().map_err(failed)?;
        done
    }

    /// The count is raised before anything is written, so that the others also notice a write that a crash has torn.
    fn catch_up<'w>(&self, known: &'w mut Option<(Writer, u64)>) -> Result<&'w mut Writer> {
        let failed = |e| error::io("count a command", &self.dir, e);
        let mut bytes = [0; 8];
        self.turns.read_at(&mut bytes, 0).map_err(failed)?;
        let count = u64::from_le_bytes(bytes);
        let next = count.wrapping_add(1);
        self.turns.write_all_at(&next.to_le_bytes(), 0).map_err(failed)?;
        let writer = match known.take() {
            Some((writer, seen)) if seen == count || writer.is_broken() => writer,
            _ => {
                let disk: Arc<dyn Disk> = Arc::new(RealDisk);
                let found = recover::recover(&disk, &self.dir)?;
                Writer::new(disk, &self.dir, self.state.clone(), found, self.options.snapshot_every.max(1))
            }
        };
        Ok(&mut known.insert((writer, next)).0)
    }
}

#[async_trait]
impl Log for SharedLog {
    async fn propose(&self, command: Command) -> Result<Outcome> {
        let (proposal, answered) = proposal(command)?;
        let shared = self.0.clone();
        let written =
            tokio::task::spawn_blocking(move || shared.in_turn(|writer| writer.process(vec![proposal])));
        written.await.map_err(|_| stopped())??;
        answered.await.map_err(|_| stopped())?
    }

    async fn read(&self, pipeline: &PipelineId) -> Result<Option<PipelineState>> {
        Ok(self.0.state.read().pipelines().get(pipeline).cloned())
    }

    async fn list(&self) -> Result<Vec<(PipelineId, PipelineState)>> {
        Ok(self.0.state.read().pipelines().iter().map(|(id, state)| (id.clone(), state.clone())).collect())
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::manifest::ManifestRef;

    use super::*;
    use crate::{SingleVoterLog, codes};

    fn put_plan(pipeline: &PipelineId, version: u64) -> Command {
        Command::PutPlan {
            pipeline: pipeline.clone(),
            plan: ManifestRef { key: format!("plan-{version}"), sha256: version.to_string() },
            expect_version: version,
            expect_epoch: None,
            reset: false,
            at_us: 0,
        }
    }

    #[tokio::test]
    async fn writers_of_different_pipelines_lose_no_command_across_snapshots() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        let ids = ["a", "b"].map(|name| PipelineId::new("default", name));
        let open =
            |id: &PipelineId| SharedLog::open(dir, Options { snapshot_every: 7 }, std::slice::from_ref(id));
        let logs = ids.each_ref().map(|id| open(id).unwrap());
        assert_eq!(open(&ids[0]).err().unwrap().code(), codes::DATA_DIR_LOCKED);
        assert_eq!(SingleVoterLog::open(dir).err().unwrap().code(), codes::DATA_DIR_LOCKED);

        let write = async |at: usize| {
            for version in 0..40 {
                let outcome = logs[at].propose(put_plan(&ids[at], version)).await.unwrap();
                assert_eq!(outcome, Outcome::PlanVersion(version + 1));
            }
        };
        futures::join!(write(0), write(1));
        drop(logs);

        let whole = SingleVoterLog::open(dir).unwrap();
        assert_eq!(
            Vec::from_iter(whole.list().await.unwrap().iter().map(|(_, state)| state.version)),
            [40, 40]
        );
        assert_eq!(open(&ids[0]).err().unwrap().code(), codes::DATA_DIR_LOCKED);
    }
}
