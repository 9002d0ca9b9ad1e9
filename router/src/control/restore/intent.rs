//! The record of a restore in progress, kept in the cluster's store so that any leader can complete it.

use conveyor_model::log::{Command, Log, Outcome, PipelineState};
use conveyor_model::{Error, Incarnation, Kind, PipelineId, Result};
use conveyor_store::Store;
use futures::{StreamExt as _, stream};
use serde::{Deserialize, Serialize};

use std::time::Duration;

use crate::codes;

/// The only supported format version.
const FORMAT: u64 = 1;
/// Pipelines restored concurrently.
const AT_ONCE: usize = 32;
/// Retry delay when the log is unavailable.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// A pipeline to restore.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Entry {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) state: PipelineState,
    /// The incarnation of the deleted pipeline whose name it takes. One that was deleted later keeps the name.
    pub(super) over_deleted: Option<Incarnation>,
}

/// All pipelines to restore.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RestoreIntent {
    format: u64,
    /// The backup's name in pipeline histories.
    backup: String,
    at_us: i64,
    pipelines: Vec<Entry>,
}

impl Entry {
    pub(super) fn id(&self) -> PipelineId {
        PipelineId::new(&self.namespace, &self.name)
    }

    /// The log command that restores it.
    pub(super) fn command(&self, backup: &str, at_us: i64) -> Command {
        Command::RestorePipeline {
            pipeline: self.id(),
            state: Box::new(self.state.clone()),
            backup: backup.to_owned(),
            over_deleted: self.over_deleted,
            at_us,
        }
    }
}

impl RestoreIntent {
    pub(super) fn new(backup: String, at_us: i64, pipelines: Vec<Entry>) -> Self {
        Self { format: FORMAT, backup, at_us, pipelines }
    }

    pub(super) fn to_json(&self) -> Result<Vec<u8>> {
        serde_json::to_vec(self)
            .map_err(|e| Error::runtime(codes::NOT_JSON, "a restore cannot be written as JSON").because(e))
    }

    fn read(bytes: &[u8]) -> Result<Self> {
        let order: Self = serde_json::from_slice(bytes).map_err(|e| unreadable().because(e))?;
        if order.format == FORMAT { Ok(order) } else { Err(unreadable()) }
    }

    /// Restores all pipelines, retrying indefinitely while the log is unavailable. Idempotent.
    ///
    /// # Errors
    /// `restore-overtaken`, listing names that were taken after the checks; the other pipelines are restored.
    pub(crate) async fn execute(&self, log: &dyn Log, entered: impl Fn()) -> Result<()> {
        let propose =
            |entry: &Entry| propose_with_retry(log, entry.id(), entry.command(&self.backup, self.at_us));
        let commands: Vec<_> = self.pipelines.iter().map(propose).collect();
        let mut answers = stream::iter(commands).buffered(AT_ONCE);
        let mut overtaken = Vec::new();
        while let Some((id, answer)) = answers.next().await {
            match answer? {
                Outcome::Done => entered(),
                _ => overtaken.push(id.to_string()),
            }
        }
        if overtaken.is_empty() {
            return Ok(());
        }
        let why = format!(
            "other pipelines took these names while the backup was being restored: {}",
            overtaken.join(", ")
        );
        Err(Error::fenced(codes::RESTORE_OVERTAKEN, why).help(
            "all other pipelines are restored; delete the pipelines with these names and restore them with \
             --only, or leave them as they are",
        ))
    }
}

/// Proposes an idempotent command, retrying until a leader responds.
async fn propose_with_retry(
    log: &dyn Log,
    id: PipelineId,
    command: Command,
) -> (PipelineId, Result<Outcome>) {
    loop {
        match log.propose(command.clone()).await {
            Err(error) if error.kind() == Kind::Unavailable => {
                tracing::warn!(pipeline = %id, %error, "the log does not answer; the restore continues when it does");
                tokio::time::sleep(AGAIN_AFTER).await;
            }
            answer => return (id, answer),
        }
    }
}

/// Completes restores that other routers left unfinished.
pub(crate) async fn finish_pending(log: &dyn Log, store: &Store) -> Result<()> {
    for (name, bytes) in store.open_restores().await? {
        let done = match RestoreIntent::read(&bytes) {
            Ok(order) => {
                tracing::info!(backup = order.backup, "finishing an interrupted restore");
                order.execute(log, || ()).await
            }
            Err(error) => Err(error),
        };
        if let Err(error) = done {
            tracing::error!(name, %error, "an interrupted restore could not be finished completely");
        }
        store.end_restore(&name).await?;
    }
    Ok(())
}

fn unreadable() -> Error {
    Error::corrupt(codes::RESTORE_UNREADABLE, "the record of what to restore cannot be read")
        .help("restore the backup again: what is already restored stays as it is")
}

#[cfg(test)]
#[path = "intent/tests.rs"]
mod tests;
