//! Moves running pipelines to even out the load after the set of sidecars has changed.
//!
//! Each change starts one round, in which each pipeline moves at most once and only if that improves the balance.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use conveyor_model::log::Phase;
use conveyor_model::plan::Mode;
use conveyor_model::{Incarnation, NodeId, PipelineId};
use conveyor_planner::{Placement, Site};

use super::Controller;

/// Pipelines examined in one step, so that the control loop stays responsive.
const AT_ONCE: usize = 32;
/// The default of [`crate::Options::rebalance_after`].
const AFTER: Duration = Duration::from_secs(30);
/// The longest wait for a moved pipeline to run again before the next one moves.
const RESUME_WITHIN: Duration = Duration::from_secs(60);

/// The state of a round.
#[derive(Default)]
pub(super) struct Round {
    /// Name and boot id of the sidecars that accept tasks.
    sidecars: Vec<(String, String)>,
    /// When the round begins, unless they change again.
    begins_us: Option<u64>,
    /// Pipelines that are still to be examined.
    left: VecDeque<PipelineId>,
    /// The incarnation that was moved last, and until when to wait for its successor.
    moved: Option<(PipelineId, Incarnation, u64)>,
}

impl Round {
    /// Returns true once after the sidecars have been the same for `after_us`.
    fn begins(&mut self, now_us: u64, after_us: u64, sidecars: Vec<(String, String)>) -> bool {
        if sidecars != self.sidecars {
            (self.sidecars, self.begins_us) = (sidecars, Some(now_us.saturating_add(after_us)));
            self.left.clear();
        }
        self.begins_us.take_if(|at_us| *at_us <= now_us).is_some()
    }
}

impl Controller {
    /// Moves at most one pipeline.
    pub(super) fn rebalance(&mut self) {
        let after = self.world.rebalance_after.unwrap_or(AFTER);
        let (now_us, after_us) = (self.now_us(), self.us(after));
        let sidecars = self.fleet.available().map(|s| (s.hello.sidecar.clone(), s.hello.boot.clone()));
        if self.round.begins(now_us, after_us, sidecars.collect()) {
            self.round.left = self.entries.keys().filter(|id| self.wanted(id)).cloned().collect();
        }
        let resuming = self.round.moved.as_ref().is_some_and(|(id, before, until_us)| {
            now_us < *until_us && self.wanted(id) && self.steady(id) <= Some(*before)
        });
        if resuming || self.fleet.iter().any(|(_, sidecar)| sidecar.draining) {
            return;
        }
        for _ in 0..self.round.left.len().min(AT_ONCE) {
            let Some(id) = self.round.left.pop_front().filter(|id| self.wanted(id)) else { continue };
            let Some(incarnation) = self.steady(&id) else {
                self.round.left.push_back(id);
                continue;
            };
            if let (Some(better), Some(entry)) = (self.better_placement(&id), self.entries.get_mut(&id)) {
                entry.target = Some(better);
                self.dirty.insert(id.clone());
                self.round.moved = Some((id, incarnation, now_us + self.us(RESUME_WITHIN)));
                return;
            }
        }
    }

    /// A pipeline's incarnation, if it runs normally and so is likely to drain in time.
    fn steady(&self, id: &PipelineId) -> Option<Incarnation> {
        let entry = self.entries.get(id).filter(|e| e.state.phase == Phase::Running && !e.is_blocked())?;
        let run = entry.run.as_ref().filter(|run| !run.drain.is_cancelled() && !run.stop.is_cancelled())?;
        let deployment = run.deployment.as_ref().filter(|deployment| deployment.has_started())?;
        Some(deployment.incarnation)
    }

    fn better_placement(&self, id: &PipelineId) -> Option<Placement> {
        let run = self.entries.get(id)?.run.as_ref()?;
        // A better balance does not justify repeated rows.
        if run.plan.mode == Mode::Job || run.holds_rows() && run.repeats_rows() {
            return None;
        }
        let (sites, current) = (self.sites(id), run.deployment.as_ref()?.assignment.placement());
        // By default, a pipeline stays where its clients expect it, and where it has its sidecars to itself.
        let is_alone = sites.iter().all(|site| site.tasks == 0 || !run.load.contains_key(&site.id));
        let serves_clients = |connector: &str| {
            let source = self.world.registry.sources.get(connector);
            source.is_some_and(|source| source.descriptor().abilities.serves_clients)
        };
        let has_clients = !self.entries[id].ports.is_empty()
            || run.plan.sources().any(|(_, source)| serves_clients(&source.connector));
        if self.world.rebalance_after.is_none() && (is_alone || has_clients) {
            return None;
        }
        let fresh = self.place(&run.plan, &sites, None).ok()?;
        (imbalance(&fresh, &sites) < imbalance(&current, &sites)).then_some(fresh)
    }
}

/// Lower is better: first how much the subtasks of a node share sidecars, then how unevenly all tasks are spread over
/// cores. Both are sums of squares that every move lowers for the whole cluster, so moves cannot form a cycle.
fn imbalance(placement: &Placement, sites: &[Site]) -> (u64, u64) {
    /// Divisible by the usual numbers of cores.
    const SCALE: u64 = 720_720 * 16;
    let mut siblings: BTreeMap<(NodeId, &str), u64> = BTreeMap::new();
    let mut own: BTreeMap<&str, u64> = BTreeMap::new();
    for (task, sidecar) in placement {
        *siblings.entry((task.node, sidecar)).or_default() += 1;
        *own.entry(sidecar).or_default() += 1;
    }
    let load = |site: &Site| {
        let tasks = u64::from(site.tasks) + own.get(site.id.as_str()).unwrap_or(&0);
        tasks * tasks * (SCALE / u64::from(site.cores.max(1)))
    };
    (siblings.values().map(|n| n * n).sum(), sites.iter().map(load).sum())
}

#[cfg(test)]
mod tests {
    use conveyor_model::TaskId;

    use super::*;

    /// The imbalance of one node with a subtask on each letter, on sidecars `a` and `b` with other tasks and cores.
    fn of(subtasks: &str, a: (u32, u32), b: (u32, u32)) -> (u64, u64) {
        let site = |id: &str, (tasks, cores)| Site { id: id.into(), tasks, cores, ..Site::default() };
        let task = |(subtask, on): (u32, char)| (TaskId { node: NodeId(0), subtask }, on.to_string());
        imbalance(&(0..).zip(subtasks.chars()).map(task).collect(), &[site("a", a), site("b", b)])
    }

    #[test]
    fn only_a_better_balance_counts() {
        assert!(of("b", (1, 1), (0, 1)) < of("a", (1, 1), (0, 1)), "an empty sidecar");
        assert_eq!(of("b", (1, 1), (1, 1)), of("a", (1, 1), (1, 1)), "three tasks on two sidecars");
        assert!(of("a", (2, 8), (0, 1)) < of("b", (2, 8), (0, 1)), "cores count");
        assert!(of("ab", (0, 1), (9, 1)) < of("aa", (0, 1), (9, 1)), "subtasks spread first");
    }

    #[test]
    fn a_round_begins_once_after_the_last_change() {
        let mut round = Round::default();
        let mut begins = |now_us, names: &str| {
            round.begins(now_us, 10, names.chars().map(|name| (name.to_string(), String::new())).collect())
        };
        assert!(!begins(0, "a") && !begins(9, "ab") && !begins(18, "ab"));
        assert!(begins(19, "ab"));
        assert!(!begins(99, "ab"));
    }
}
