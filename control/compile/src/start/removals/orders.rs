//! Lists the targets whose earlier output a start may remove (ADR 52). This file gathers the facts, and `decide` has the rules.

mod decide;

use std::collections::BTreeSet;

use conveyor_epoch::reset::one_time_source;
use conveyor_model::log::PipelineState;
use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_model::rebuild::{Clearable, EarlierOutput, earlier_output};
use conveyor_model::reset::ResetTargets;
use conveyor_model::state::StateStore as _;
use conveyor_model::{Epoch, Kind, PipelineId, Result};

use self::decide::{Facts, Start};
use crate::answer::{Answer, ask, if_usable};
use crate::start::{Checks, Request};

/// The targets for which a reset of an incremental pipeline holds.
#[derive(Debug, Default)]
pub(in crate::start) struct Orders {
    /// The sinks that may replace their output from before the reset.
    pub(super) permitted: ResetTargets,
    /// The names of the sinks whose targets may have rows that no earlier reset was to replace. Empty if the pipeline continues.
    pub(super) with_kept_rows: BTreeSet<String>,
    /// The reset whose stored targets differ from `permitted`.
    pub(super) unrecorded: Option<Epoch>,
}

impl Orders {
    /// Stores them. Call it before the log takes the plan.
    pub(in crate::start) async fn record(&self, checks: &Checks<'_>, id: &PipelineId) -> Result<()> {
        let Some(reset) = self.unrecorded else { return Ok(()) };
        checks.store.put_reset_targets(id, reset, self.permitted.clone()).await
    }
}

pub(super) async fn find(checks: &Checks<'_>, request: Request<'_>) -> Result<Orders> {
    let Request { state, plan, registry, .. } = request;
    let stored = stored_targets(checks, request).await?;
    let mut facts = known_facts(request, stored.as_ref());
    let Facts { start, was_rebuild, .. } = facts;
    if start != Start::Continues && state.forgotten.is_some() {
        let earlier = facts.earlier_reset(registry);
        for (node, sink) in plan.sinks() {
            let was_reset = !was_rebuild && earlier.covers(sink, registry);
            if was_reset || one_time_source(plan, node, registry).is_some() {
                continue;
            }
            let is_rebuilt = was_rebuild && facts.had_target(sink, registry);
            let limit =
                checks.time_limit_unless(request.can_replace(sink) && facts.needs_answer(sink, registry));
            match ask(limit, has_kept_rows(checks, state, plan, (node, sink), is_rebuilt)).await {
                Answer::Given(true) => {
                    facts.with_kept_rows.insert(sink.name.clone());
                }
                Answer::Missing(why) if request.can_replace(sink) => facts.unanswered.push((sink, why)),
                // Only a sink that can replace its rows can count them.
                Answer::Given(false) | Answer::Missing(_) => {}
            }
        }
    }
    let permitted = facts.permitted(registry)?;
    let reset = if start == Start::Continues { state.forgotten } else { state.newest_published() };
    let recorded = stored.as_ref().filter(|_| reset == state.forgotten);
    let differs = facts.sinks.iter().any(|sink| {
        recorded.is_none_or(|targets| targets.covers(sink, registry)) != permitted.covers(sink, registry)
    });
    let mut with_kept_rows = facts.with_kept_rows;
    with_kept_rows.extend(facts.unanswered.iter().map(|(sink, _)| sink.name.clone()));
    Ok(Orders { permitted, with_kept_rows, unrecorded: reset.filter(|_| differs) })
}

/// The targets that [`find`] may permit. No target is asked.
pub(super) async fn at_most(checks: &Checks<'_>, request: Request<'_>) -> Result<ResetTargets> {
    let stored = if_usable(stored_targets(checks, request).await)?.flatten();
    known_facts(request, stored.as_ref()).permitted(request.registry)
}

/// The facts that need no answer from a target.
fn known_facts<'a>(request: Request<'a>, stored: Option<&'a ResetTargets>) -> Facts<'a> {
    let Request { state, old, plan, accept: given, .. } = request;
    let was_rebuild = request.was_rebuild();
    let start = if given.reset || old.is_none() {
        Start::Reset
    } else if was_rebuild {
        Start::AfterRebuild
    } else if state.committed.is_none() {
        Start::FromBeginning
    } else {
        Start::Continues
    };
    Facts {
        start,
        accepts_loss: given.state_loss,
        old_sinks: old.into_iter().flat_map(Plan::sinks).map(|(_, sink)| sink).collect(),
        sinks: plan.sinks().map(|(_, sink)| sink).collect(),
        stored,
        with_kept_rows: BTreeSet::new(),
        unanswered: Vec::new(),
        was_rebuild,
    }
}

async fn stored_targets(checks: &Checks<'_>, request: Request<'_>) -> Result<Option<ResetTargets>> {
    let Some(reset) = request.state.forgotten else { return Ok(None) };
    match checks.store.reset_targets(&request.plan.pipeline, reset).await {
        // A reset is the way out of a damaged record.
        Err(error) if request.accept.reset && error.kind() == Kind::Corrupt => {
            Ok(Some(ResetTargets::default()))
        }
        stored => stored,
    }
}

/// Whether a target has rows that the sink wrote as part of an incremental pipeline, before the last reset.
async fn has_kept_rows(
    checks: &Checks<'_>,
    state: &PipelineState,
    plan: &Plan,
    sink: (&Node, &SinkPlan),
    is_rebuilt: bool,
) -> Result<bool> {
    let earlier =
        EarlierOutput { must_stay: !is_rebuilt, ..earlier_output(plan, sink.1, checks.targets.registry) };
    let mut committer = checks.targets.open_with(plan, sink, state, earlier).await?;
    if let Some(held) = committer.holdings().await? {
        return Ok(held.rows > held.new);
    }
    // The ledger of a table outlives the rows that a rebuild has replaced.
    let has_written = !is_rebuilt && committer.ledger().await? > Some(Epoch(0));
    Ok(has_written && matches!(committer.clearable().await?, Some(Clearable::Table(1..))))
}
