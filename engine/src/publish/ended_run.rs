//! Describes the end of a rebuild's run to the dead-letter queue, from what its commits have replaced.

use std::collections::BTreeMap;

use conveyor_model::connector::Registry;
use conveyor_model::hash::fnv1a;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::Plan;
use conveyor_model::rebuild::{EndedRun, Replacement, Support, is_rebuild, run_identity};
use conveyor_model::trash::{Cause, Record, Retention};

use super::{Publisher, Target};

/// What is known about a run from its plan.
pub(super) struct PlannedRun {
    /// Only a rebuild has one.
    identity: Option<u64>,
    /// A hash of each target that keeps the partitions that get no rows, by the name of the sink's node.
    partitioned: BTreeMap<String, u64>,
}

impl PlannedRun {
    pub(super) fn of(plan: &Plan, registry: &Registry) -> Self {
        let sinks = plan.sinks().filter(|(_, sink)| Support::of(sink, registry) == Support::Partitions);
        let hashes = sinks.filter_map(|(node, sink)| {
            let target = registry.sinks.get(sink.connector.as_str())?.target(&sink.config);
            Some((node.name.clone(), fnv1a(target.to_string())))
        });
        Self {
            identity: is_rebuild(plan).then(|| run_identity(plan, registry)),
            partitioned: hashes.collect(),
        }
    }
}

impl Publisher {
    /// Call it after the run's last checkpoint is published.
    pub(super) fn ended_run(&mut self, last: &Manifest) -> EndedRun {
        let mut run = EndedRun::default();
        run.since = self.since;
        run.last = last.epoch;
        run.at_us = self.clock.wall_us();
        run.has_dead_letters = last.totals.values().any(|rows| rows.dead_letters > 0);
        run.retention = Retention::of(&self.plan);
        run.identity = self.planned.identity;
        let owner = (&last.pipeline, self.life.id.as_str());
        let removal = format!("dead letters {}", self.since);
        run.trash = Record::new(owner, Cause::Rebuild, &removal, run.retention, run.at_us);
        run.has_failed = conveyor_epoch::rebuild::failure_at(&self.plan, last).is_some();
        if run.has_failed {
            return run;
        }
        for (node, target) in &self.planned.partitioned {
            let sink = self.sinks.iter_mut().find(|sink| sink.node == *node);
            match sink.and_then(Target::replacement) {
                Some(Replacement::Partitions { replaced, .. }) => run
                    .partitions
                    .extend(replaced.iter().map(|partition| format!("{target:016x} {partition}"))),
                // Another member has published them. No later run replaces this name, so the dead letters stay.
                _ => run.partitions.extend([format!("{target:016x} unknown {}", last.epoch)]),
            }
        }
        run.uses_trash =
            self.sinks.iter_mut().filter_map(Target::replacement).any(|replacement| replacement.uses_trash());
        run
    }
}
