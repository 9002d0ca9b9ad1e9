//! What a restore will come to: the state machine of the log itself is asked, on a copy of what the log knows.

use std::collections::BTreeMap;

use conveyor_model::log::{Change, Command, Outcome, PipelineState, What};
use conveyor_model::{Error, Kind, PipelineId, Result};
use conveyor_raft::ClusterState;

use super::Choice;
use super::intent::Entry;
use crate::control::backup::{Backup, Restored, SavedPipeline};

/// A restore before it begins.
#[derive(Debug)]
pub(super) struct DryRun {
    /// What has to be entered. Nothing that is there already, and nothing that the log would refuse.
    pub(super) entries: Vec<DryRunEntry>,
    /// What the cluster will have then of what the backup has.
    pub(super) restored: Restored,
}

/// A pipeline that is to be entered.
#[derive(Debug)]
pub(super) struct DryRunEntry {
    pub(super) entry: Entry,
    /// What the log will know of it then.
    pub(super) after: PipelineState,
}

impl DryRun {
    /// Finds out what becomes of each pipeline of a backup in a log that has these. `fit` does to a command what the log does to it.
    ///
    /// # Errors
    /// `cluster-not-empty` if the log has pipelines of its own and nothing of this backup; `name-taken` or `name-used` if another pipeline
    /// has, or had, the name of one that is wanted.
    pub(super) fn new(
        known: Vec<(PipelineId, PipelineState)>,
        backup: Backup,
        choice: &Choice,
        fit: impl Fn(&mut Command),
    ) -> Result<Self> {
        let name = backup.name();
        let known: BTreeMap<PipelineId, PipelineState> = known.into_iter().collect();
        accepts_backup(&known, &name)?;
        let mut log = ClusterState::new(known.clone());
        let mut restored = Restored { pipelines: Vec::new(), left_out: Vec::new(), backup: name.clone() };
        let (mut entries, mut taken, mut used) = (Vec::new(), Vec::new(), Vec::new());
        for saved in backup.pipelines {
            let id = saved.id();
            let planned = saved.state.plan.is_some();
            let wanted = planned && choice.picks(&id);
            match (planned, wanted) {
                (true, true) => restored.pipelines.push(id.to_string()),
                (true, false) => restored.left_out.push(id.to_string()),
                (false, _) => {}
            }
            let there = known.get(&id);
            if let Some(there) = there.filter(|there| there.plan.is_some()) {
                // What is there has gone on since. Of what is not wanted nothing is needed: its name has numbers.
                if wanted && !descends_from(there, &saved.state) {
                    taken.push(id.to_string());
                }
                continue;
            }
            let entry = Entry::new(saved, wanted, there);
            let mut command = entry.command(&name, 0);
            fit(&mut command);
            match log.apply(&command) {
                Outcome::Done => {
                    let after = log.pipelines()[&id].clone();
                    // It was left out before, and is so again.
                    if there != Some(&after) {
                        entries.push(DryRunEntry { entry, after });
                    }
                }
                // Its name was used here and deleted: the numbers go on from there.
                _ if !wanted => {}
                _ => used.push(id.to_string()),
            }
        }
        names_are_free(&taken, &used)?;
        Ok(Self { entries, restored })
    }
}

/// Whether a log can take pipelines of a backup: it has none, or has come from this one. Others would mix two histories.
fn accepts_backup(known: &BTreeMap<PipelineId, PipelineState>, backup: &str) -> Result<()> {
    let restored = |c: &Change| c.what == What::Restore && c.reason == backup;
    if known.values().any(|state| state.history.iter().any(restored)) {
        return Ok(());
    }
    match known.iter().find(|(_, state)| state.plan.is_some()) {
        None => Ok(()),
        Some((id, _)) => {
            let why = format!("the cluster has the pipeline {id} already");
            Err(Error::new(Kind::Fenced, "cluster-not-empty", why).help(
                "a backup is restored into a new cluster, whose routers begin with empty data directories",
            ))
        }
    }
}

/// Whether a pipeline has gone on from what a backup has of it: another one that was applied under its name shares no plan with it.
fn descends_from(there: &PipelineState, saved: &PipelineState) -> bool {
    there.plan == saved.plan || there.plans.iter().any(|version| saved.plans.contains(version))
}

fn names_are_free(taken: &[String], used: &[String]) -> Result<()> {
    let leave_out =
        |names: &[String]| names.iter().map(|name| format!("--except {name}")).collect::<Vec<_>>().join(" ");
    if !taken.is_empty() {
        let why = format!("the cluster has other pipelines of these names by now: {}", taken.join(", "));
        return Err(Error::new(Kind::Fenced, "name-taken", why)
            .help(format!("nothing was restored; delete them, or leave them out: {}", leave_out(taken))));
    }
    if !used.is_empty() {
        let why = format!("pipelines of these names were deleted in this cluster: {}", used.join(", "));
        return Err(Error::new(Kind::Fenced, "name-used", why).help(format!(
            "nothing was restored; the names are free again once no router of an earlier version takes part, or leave them out: {}",
            leave_out(used)
        )));
    }
    Ok(())
}

impl Entry {
    /// What is to be entered of a saved pipeline: all of it, or its numbers alone. `there` is what the log has under its name, without a plan.
    fn new(saved: SavedPipeline, wanted: bool, there: Option<&PipelineState>) -> Self {
        let state = if wanted { saved.state } else { numbers_of(&saved.state) };
        let over_deleted = there.map(|there| there.incarnation);
        Self { namespace: saved.namespace, name: saved.name, state, over_deleted }
    }
}

/// What is kept of a pipeline that is left out: its numbers, as of a deleted one.
fn numbers_of(saved: &PipelineState) -> PipelineState {
    PipelineState {
        version: saved.version,
        incarnation: saved.incarnation,
        next_epoch: saved.next_epoch,
        forgotten: saved.newest_published(),
        life: saved.life.clone(),
        life_began: saved.life_began,
        start: saved.start.clone(),
        ..PipelineState::default()
    }
}

#[cfg(test)]
#[path = "dry_run/tests.rs"]
mod tests;
