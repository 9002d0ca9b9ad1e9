//! Detects sources re-added by an edit or rollback, whose positions were discarded when they were removed.

use conveyor_model::plan::Plan;
use conveyor_model::results::{can_recompute, reloadable};

use crate::diff::{Action, ObjectKind, PlanDiff, StateChange, StateVerdict, sources};

impl PlanDiff {
    /// Whether the new plan adds a source.
    pub fn adds_source(&self) -> bool {
        self.objects.iter().any(|o| (o.kind, o.action) == (ObjectKind::Source, Action::Add))
    }

    /// Records the lost positions of added sources that an `earlier` plan of the pipeline also read.
    pub fn returning(&mut self, earlier: &Plan, new: &Plan) {
        let (before, after) = (sources(earlier), sources(new));
        let added = self.objects.iter().filter(|o| (o.kind, o.action) == (ObjectKind::Source, Action::Add));
        let read_again = Vec::from_iter(reloadable(new).into_values().filter(|_| can_recompute(new)));
        let back: Vec<StateChange> = added.filter(|o| !read_again.contains(&o.name.as_str()))
            .filter(|o| !self.states.iter().any(|s| (s.of, &s.name) == (ObjectKind::Source, &o.name)))
            .filter(|o| match (before.get(o.name.as_str()), after.get(o.name.as_str())) {
                (Some(before), Some(after)) => before.connector == after.connector,
                _ => false,
            })
            .map(|o| StateChange { is_discarded: false,
                of: ObjectKind::Source,
                name: o.name.clone(),
                what: format!("positions of the source {}", o.name),
                verdict: StateVerdict::Drop,
                reason: "an earlier version read it, and its positions were discarded when it was removed; it is read \
                 from the start, and its rows are written again"
                    .to_owned(),
            })
            .collect();
        self.states.extend(back);
    }
}
