//! Sources that an edit or a rollback brings back: where they had been read to was given up when they went.

use conveyor_model::plan::Plan;

use crate::diff::{Action, ObjectKind, PlanDiff, StateChange, StateVerdict, sources};

impl PlanDiff {
    /// Whether a source is added that the plan before has not.
    pub fn adds_source(&self) -> bool {
        self.objects.iter().any(|o| (o.kind, o.action) == (ObjectKind::Source, Action::Add))
    }

    /// Names what is lost of the added sources that an `earlier` plan of the pipeline has read as well.
    pub fn returning(&mut self, earlier: &Plan, new: &Plan) {
        let (before, after) = (sources(earlier), sources(new));
        let added = self.objects.iter().filter(|o| (o.kind, o.action) == (ObjectKind::Source, Action::Add));
        let back: Vec<StateChange> = added
            .filter(|o| !self.states.iter().any(|s| (s.of, &s.name) == (ObjectKind::Source, &o.name)))
            .filter(|o| match (before.get(o.name.as_str()), after.get(o.name.as_str())) {
                (Some(before), Some(after)) => before.connector == after.connector,
                _ => false,
            })
            .map(|o| StateChange {
                of: ObjectKind::Source,
                name: o.name.clone(),
                what: format!("positions of the source {}", o.name),
                verdict: StateVerdict::Drop,
                reason: "an earlier version has read it, and they were given up when it went; it is read from the start, and its rows are written \
                         once more"
                    .to_owned(),
            })
            .collect();
        self.states.extend(back);
    }
}
