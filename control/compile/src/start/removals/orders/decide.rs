//! The rules for which targets a reset holds. They are pure.

use std::collections::BTreeSet;

use conveyor_model::connector::Registry;
use conveyor_model::plan::SinkPlan;
use conveyor_model::reset::ResetTargets;
use conveyor_model::{Error, Result};

use crate::answer::NoAnswer;
use crate::codes;

/// How an incremental pipeline starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Start {
    /// The current command resets or creates the pipeline.
    Reset,
    /// The pipeline was a rebuild until now, so it has no positions.
    AfterRebuild,
    /// The pipeline has committed nothing since an earlier command reset or created it.
    FromBeginning,
    /// The pipeline continues from its checkpoint.
    Continues,
}

pub(super) struct Facts<'a> {
    pub(super) start: Start,
    pub(super) accepts_loss: bool,
    /// The sinks of the stored plan.
    pub(super) old_sinks: Vec<&'a SinkPlan>,
    pub(super) sinks: Vec<&'a SinkPlan>,
    /// The recorded targets of the last reset. Without a record, they are those of the stored plan.
    pub(super) stored: Option<&'a ResetTargets>,
    /// The names of the sinks whose targets have rows that no earlier reset was to replace.
    pub(super) with_kept_rows: BTreeSet<String>,
    /// The sinks whose targets have not said whether they have such rows.
    pub(super) unanswered: Vec<(&'a SinkPlan, NoAnswer)>,
    /// The stored plan is a rebuild.
    pub(super) was_rebuild: bool,
}

impl Facts<'_> {
    /// The sinks that may replace their earlier output.
    ///
    /// # Errors
    /// `rows-again` if all input would be added to a target that keeps its rows, or `target-unchecked` if that is unknown.
    pub(super) fn permitted(&self, registry: &Registry) -> Result<ResetTargets> {
        let sinks = self.sinks.iter().copied();
        let has_kept_rows = |sink: &SinkPlan| self.with_kept_rows.contains(&sink.name);
        let doubled = sinks.clone().filter(|sink| has_kept_rows(sink)).find(|sink| match self.start {
            Start::AfterRebuild => true,
            // The targets of the stored plan have passed this check.
            Start::FromBeginning => !self.had_target(sink, registry),
            Start::Reset | Start::Continues => false,
        });
        if let Some(sink) = doubled.filter(|_| !self.accepts_loss) {
            return Err(rows_again().at(&sink.name));
        }
        if let Some((sink, why)) = self.unanswered.iter().find(|(sink, _)| self.needs_answer(sink, registry))
        {
            let alternative = (!self.had_target(sink, registry))
                .then_some("if it has none, --accept-state-loss continues without its answer");
            return Err(why.refusal(&sink.name, "it has earlier rows of this pipeline", alternative));
        }
        Ok(match self.start {
            Start::Reset => sinks.collect(),
            Start::AfterRebuild => {
                sinks.filter(|sink| self.had_target(sink, registry) && !has_kept_rows(sink)).collect()
            }
            Start::FromBeginning | Start::Continues => self.earlier_reset(registry),
        })
    }

    /// Whether the start would double or delete rows that the target has kept. No task checks for them.
    pub(super) fn needs_answer(&self, sink: &SinkPlan, registry: &Registry) -> bool {
        let had_target = self.had_target(sink, registry);
        match self.start {
            // In the rebuild's target, the answer decides between keeping and replacing, so no flag can stand for it.
            Start::AfterRebuild => had_target || !self.accepts_loss,
            Start::FromBeginning => !had_target && !self.accepts_loss,
            // In other resets, `only_copy` assumes that there are such rows, and asks the sources.
            Start::Reset => self.was_rebuild && !self.accepts_loss,
            Start::Continues => false,
        }
    }

    /// The targets for which the last reset still holds. A target that the pipeline has left may lack rows that were read since then.
    pub(super) fn earlier_reset(&self, registry: &Registry) -> ResetTargets {
        let is_listed = |sink: &&SinkPlan| self.stored.is_none_or(|stored| stored.covers(sink, registry));
        self.old_sinks.iter().copied().filter(is_listed).collect()
    }

    /// Whether the stored plan writes to the target of this sink.
    pub(super) fn had_target(&self, sink: &SinkPlan, registry: &Registry) -> bool {
        self.old_sinks.iter().any(|old| registry.same_target(old, sink))
    }
}

fn rows_again() -> Error {
    Error::bad_input(
        codes::ROWS_AGAIN,
        "the pipeline would read all input again, but the target has its earlier rows",
    )
    .because("a rebuild of the same name, or a reset for another target, has discarded its progress")
    .help(
        "nothing was changed. To keep those rows, move the input that they came from away, and add \
             --accept-state-loss; to replace them, add --reset",
    )
}

#[cfg(test)]
mod tests {
    use conveyor_model::plan::{Delivery, Retry};

    use super::*;

    fn sink(name: &str, target: &str) -> SinkPlan {
        SinkPlan {
            name: name.to_owned(),
            connector: "any".to_owned(),
            config: target.into(),
            delivery: Delivery::ExactlyOnce,
            retry: Retry { max_retries: 0, base_ms: 1, max_ms: 1 },
        }
    }

    #[test]
    fn only_an_order_for_a_target_permits_removals_there() {
        use Start::{AfterRebuild, Continues, FromBeginning, Reset};
        let archive = &sink("out", "archive");
        let trial = &sink("out", "trial");
        let renamed = &sink("other", "archive");
        let refused = Err(codes::ROWS_AGAIN);
        // The start, the stored plan's sink, the recorded sink, whether the archive has kept rows, and whether it may be replaced.
        let cases = [
            (Reset, trial, Some(trial), true, Ok(true)),
            (Continues, archive, None, false, Ok(true)),
            (Continues, archive, Some(archive), false, Ok(true)),
            (Continues, archive, Some(trial), false, Ok(false)),
            (Continues, trial, None, false, Ok(false)),
            (Continues, trial, Some(archive), false, Ok(false)),
            (Continues, renamed, None, false, Ok(false)),
            (FromBeginning, archive, None, false, Ok(true)),
            (FromBeginning, archive, Some(trial), true, Ok(false)),
            (FromBeginning, trial, None, false, Ok(false)),
            (FromBeginning, trial, None, true, refused),
            (AfterRebuild, renamed, None, false, Ok(true)),
            (AfterRebuild, archive, None, true, refused),
            (AfterRebuild, trial, None, false, Ok(false)),
            (AfterRebuild, trial, None, true, refused),
        ];
        let registry = Registry::default();
        for (number, (start, old, recorded, has_kept_rows, expected)) in cases.into_iter().enumerate() {
            let stored = recorded.map(|sink| ResetTargets::from_iter([sink]));
            let decide = |accepts_loss| {
                let facts = Facts {
                    start,
                    accepts_loss,
                    old_sinks: vec![old],
                    sinks: vec![archive],
                    stored: stored.as_ref(),
                    with_kept_rows: BTreeSet::from_iter(has_kept_rows.then(|| archive.name.clone())),
                    unanswered: Vec::new(),
                    was_rebuild: start == AfterRebuild,
                };
                let permitted = facts.permitted(&registry).map_err(|error| error.code());
                permitted.map(|targets| targets.covers(archive, &registry))
            };
            assert_eq!(decide(false), expected, "case {number}");
            assert_eq!(
                decide(true),
                Ok(expected == Ok(true)),
                "the flag permits no removal in case {number}"
            );
        }
    }
}
