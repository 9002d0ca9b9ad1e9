//! A dry run of a restore, using the log's own state machine on a copy of its state.

use std::collections::BTreeMap;

use conveyor_model::log::{Change, Outcome, PipelineState, What};
use conveyor_model::{Error, PipelineId, Result};
use conveyor_raft::ClusterState;

use super::Choice;
use super::intent::Entry;
use crate::codes;
use crate::control::backup::{Backup, Restored, SavedPipeline};
use crate::control::refused;

/// The result of a dry run.
#[derive(Debug)]
pub(super) struct DryRun {
    /// The pipelines to add, excluding any that already exist.
    pub(super) entries: Vec<DryRunEntry>,
    /// The expected result.
    pub(super) restored: Restored,
}

/// A pipeline to add.
#[derive(Debug)]
pub(super) struct DryRunEntry {
    pub(super) entry: Entry,
    /// Its resulting state in the log.
    pub(super) after: PipelineState,
}

impl DryRun {
    /// Simulates restoring a backup into a log with these pipelines.
    /// Fails with `cluster-not-empty` if the log has pipelines but none from this backup; `name-taken` if
    /// another pipeline has the name of a selected one.
    pub(super) fn new(
        known: Vec<(PipelineId, PipelineState)>,
        backup: Backup,
        choice: &Choice,
    ) -> Result<Self> {
        let name = backup.name();
        let known: BTreeMap<PipelineId, PipelineState> = known.into_iter().collect();
        accepts_backup(&known, &name)?;
        let mut log = ClusterState::new(known.clone());
        let mut restored = Restored { pipelines: Vec::new(), left_out: Vec::new(), backup: name.clone() };
        let mut entries = Vec::new();
        let mut taken = Vec::new();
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
                // An existing pipeline may have advanced since. An excluded one needs nothing, as its name
                // already has counters.
                if wanted && !descends_from(there, &saved.state) {
                    taken.push(id.to_string());
                }
                continue;
            }
            let entry = Entry::new(saved, wanted, there);
            let outcome = log.apply(&entry.command(&name, 0));
            if outcome != Outcome::Done {
                return Err(refused(&id, "the restore", &outcome));
            }
            let after = log.pipelines()[&id].clone();
            // It was left out before, and is so again.
            if there != Some(&after) {
                entries.push(DryRunEntry { entry, after });
            }
        }
        names_are_free(&taken)?;
        Ok(Self { entries, restored })
    }
}

/// Whether a log is empty or was restored from this backup. Restoring into any other would mix two histories.
fn accepts_backup(known: &BTreeMap<PipelineId, PipelineState>, backup: &str) -> Result<()> {
    let restored = |c: &Change| c.what == What::Restore && c.reason == backup;
    if known.values().any(|state| state.history.iter().any(restored)) {
        return Ok(());
    }
    match known.iter().find(|(_, state)| state.plan.is_some()) {
        None => Ok(()),
        Some((id, _)) => {
            let why = format!("the cluster already has the pipeline {id}");
            Err(Error::fenced(codes::CLUSTER_NOT_EMPTY, why).help(
                "a backup is restored into a new cluster, whose routers begin with empty data directories",
            ))
        }
    }
}

/// Whether a pipeline descends from its backed-up state. A mere namesake shares no plan with it.
fn descends_from(there: &PipelineState, saved: &PipelineState) -> bool {
    there.plan == saved.plan || there.plans.iter().any(|version| saved.plans.contains(version))
}

fn names_are_free(taken: &[String]) -> Result<()> {
    if taken.is_empty() {
        return Ok(());
    }
    let flags: Vec<String> = taken.iter().map(|name| format!("--except {name}")).collect();
    let why = format!("the cluster now has other pipelines with these names: {}", taken.join(", "));
    Err(Error::fenced(codes::NAME_TAKEN, why)
        .help(format!("nothing was restored; delete them, or leave them out: {}", flags.join(" "))))
}

impl Entry {
    /// What to restore of a pipeline: everything, or only its counters. `there` is the log's plan-less entry
    /// for it.
    fn new(saved: SavedPipeline, wanted: bool, there: Option<&PipelineState>) -> Self {
        let state = if wanted { saved.state } else { numbers_of(&saved.state) };
        let over_deleted = there.map(|there| there.incarnation);
        Self { namespace: saved.namespace, name: saved.name, state, over_deleted }
    }
}

/// What is kept of an excluded pipeline: its counters, as for a deleted one.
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
