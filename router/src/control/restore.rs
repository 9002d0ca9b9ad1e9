//! Restores a backup: first simulates the log's response for each pipeline, then checks that each can resume,
//! and only then adds them to the log.

mod dry_run;
pub(crate) mod intent;
pub mod newest;
mod objects;
mod targets;
pub mod under_way;

use std::collections::BTreeSet;

use conveyor_model::{Error, PipelineId, Result};
use tokio::sync::watch;

use self::dry_run::DryRun;
use self::intent::RestoreIntent;
use self::under_way::RestoreStatus;
use super::Control;
use super::backup::{Backup, Restored, SavedPipeline};
use crate::codes;

/// Which pipelines of a backup to restore; all by default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Choice {
    /// Only these, unless empty.
    pub only: BTreeSet<PipelineId>,
    /// All but these.
    pub except: BTreeSet<PipelineId>,
}

impl Choice {
    fn picks(&self, id: &PipelineId) -> bool {
        (self.only.is_empty() || self.only.contains(id)) && !self.except.contains(id)
    }

    /// Rejects names that are not in the backup, as likely typos.
    fn check(&self, backup: &Backup) -> Result<()> {
        let planned = backup.pipelines.iter().filter(|p| p.state.plan.is_some());
        let mut there: BTreeSet<PipelineId> = planned.map(SavedPipeline::id).collect();
        there.extend(objects::recorded(backup).map(|(id, _)| id));
        match self.only.iter().chain(&self.except).find(|id| !there.contains(id)) {
            None => Ok(()),
            Some(id) => {
                let names: Vec<_> = there.iter().map(PipelineId::to_string).collect();
                Err(Error::bad_input(codes::NOT_IN_BACKUP, format!("the backup has no pipeline {id}"))
                    .help(format!("it has: {}", names.join(", "))))
            }
        }
    }
}

impl Control {
    /// Restores some or all of a backup's pipelines into a new cluster or one restored from the same backup.
    /// All is checked before anything changes, and the leader completes the restore if this router is lost.
    ///
    /// # Errors
    /// `backup-other-cluster`, `cluster-not-empty`, `not-in-backup`, `name-taken`; errors about referenced
    /// objects; `ledger-ahead` if a target has a later epoch than the backup, so that restoring would
    /// duplicate rows.
    pub async fn restore(&self, backup: Backup, choice: &Choice, validate_only: bool) -> Result<Restored> {
        let (status, _) = watch::channel(RestoreStatus::new(&backup, validate_only, self.0.clock.wall_us()));
        self.restore_with_progress(backup, choice, validate_only, &status).await
    }

    /// The same, reporting progress to `status`.
    async fn restore_with_progress(
        &self,
        backup: Backup,
        choice: &Choice,
        validate_only: bool,
        status: &watch::Sender<RestoreStatus>,
    ) -> Result<Restored> {
        let own = &self.replicated_log()?.identity().cluster;
        if backup.cluster != *own {
            let why = format!("the backup is from the cluster {}, but this one is {own}", backup.cluster);
            return Err(Error::fenced(codes::BACKUP_OTHER_CLUSTER, why)
                .help("restore it into routers that have the same --cluster-name"));
        }
        choice.check(&backup)?;
        self.backend().wait_until_writable().await?;
        let (name, known) = (backup.name(), self.log().list().await?);
        let saved = objects::Saved::new(&backup, choice);
        let DryRun { entries, mut restored } = DryRun::new(known, backup, choice)?;
        status.send_modify(|s| s.pipelines = entries.len() as u64);
        let entries = self.check_all(entries, || status.send_modify(|s| s.checked += 1)).await?;
        self.check_objects(&saved).await?;
        restored.pipelines.extend(saved.unplanned());
        if validate_only {
            return Ok(restored);
        }
        self.restore_objects(&saved).await?;
        let entered: Vec<PipelineId> = entries.iter().map(intent::Entry::id).collect();
        if !entries.is_empty() {
            status.send_modify(RestoreStatus::enter);
            let order = RestoreIntent::new(name, self.0.clock.wall_us(), entries);
            let kept = self.0.store.begin_restore(order.to_json()?).await?;
            order.execute(self.log(), || status.send_modify(|s| s.entered += 1)).await?;
            if let Err(error) = self.0.store.end_restore(&kept).await {
                // The leader will find nothing left to do.
                tracing::warn!(%error, "the record of a finished restore could not be deleted");
            }
        }
        self.restore_records(&saved, &entered).await?;
        Ok(restored)
    }
}
