//! Warns of rows that a reset writes twice, or that an edit does not reach.

use conveyor_epoch::reset::one_time_source;
use conveyor_model::Result;
use conveyor_model::log::Phase;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Mode, Plan};
use conveyor_model::rebuild::{depends_on_reset_setting, is_rebuild};
use conveyor_model::runs::{Output, Roles, WriteMode};

use super::{Caller, Checks, Request, Warning, sink_edits};
use crate::answer::{Answer, ask};
use crate::{codes, migration, targets};

pub(super) async fn list(checks: &Checks<'_>, request: Request<'_>) -> Result<Vec<Warning>> {
    let Request { state, old, plan, accept, .. } = request;
    if is_rebuild(plan) {
        return Ok(Vec::from_iter(unfinished_run(request)));
    }
    if accept.for_plan(checks.store, request.registry, state, old, plan).await?.reset {
        let question = async { Ok(checks.targets.doubled(plan, old, state).await) };
        let doubled = match ask(checks.time_limit(), question).await {
            Answer::Given(doubled) => doubled,
            // No answer could stop this reset.
            Answer::Missing(_) => Vec::new(),
        };
        let warning = |(message, help)| Warning { code: codes::ROWS_STAY, message, help };
        return Ok(doubled.into_iter().map(warning).collect());
    }
    let plan = &migration::aligned(old, plan.clone());
    let request = Request { plan, ..request };
    let mut warnings = Vec::new();
    if earlier_rows_matter(request)
        && let Some((last, before)) = checks.checkpoint(state, old).await?
    {
        warnings.extend(earlier_rows(request, &last, &before));
    }
    if let Some(old) = old.filter(|_| state.committed.is_some()) {
        warnings.extend(ignored_settings(request, old));
        warnings.extend(sink_edits::dead_sinks(checks, state, old, plan).await.into_iter().map(abandoned));
    }
    Ok(warnings)
}

/// Warns that a rebuild takes the place of a run with other values, whose output is then not written.
fn unfinished_run(Request { state, old, plan, caller, .. }: Request<'_>) -> Option<Warning> {
    let is_running = matches!(state.visible_phase(), Phase::Pending | Phase::Running | Phase::Degraded);
    let has_other_values =
        old.is_some_and(|old| is_rebuild(old) && old.facts.parameters != plan.facts.parameters);
    (caller == Caller::Server && is_running && has_other_values).then(|| Warning {
        code: codes::RUN_UNFINISHED,
        message:
            "this replaces a run with other values that has not finished, so its output may not be written"
                .to_owned(),
        help: "`apply --wait` waits for that run first".to_owned(),
    })
}

fn earlier_rows_matter(Request { plan, registry, caller, .. }: Request<'_>) -> bool {
    let roles = Roles::of(plan, registry);
    let mut sinks = plan.sinks().map(|(node, _)| roles.get(node.id));
    let replaces_all =
        sinks.all(|role| role.output() == Output::FullResult && role.write_mode != WriteMode::Append);
    // The edit of a deployed stream is expected to apply from then on.
    let is_routine = caller == Caller::Server && plan.mode == Mode::Streaming;
    !replaces_all && !is_routine
}

/// Warns of an edit that does not reach the rows that `before` has read up to the checkpoint `last`.
fn earlier_rows(request: Request<'_>, last: &Manifest, before: &Plan) -> Option<Warning> {
    let Request { plan, registry, .. } = request;
    let totals = before.sources().filter_map(|(node, _)| last.totals.get(&node.name));
    let rows = totals.map(|counters| counters.rows_in).sum();
    let edits = conveyor_planner::edits(before, plan, registry);
    let (message, mut help) = targets::edited(&plan.pipeline, rows, &edits)?;
    if let Some(source) = plan.sinks().find_map(|(node, _)| one_time_source(plan, node, registry)) {
        help = format!("the source {source} cannot read those rows again, not even with `--reset`");
    } else if !request.reset_replaces() && depends_on_reset_setting(plan, registry) {
        help += ". Set `onReset: replace` in the spec first, so that they replace the earlier ones";
    }
    Some(Warning { code: codes::EDITED, message, help })
}

/// Warns of edited settings that saved positions overrule.
fn ignored_settings(request: Request<'_>, old: &Plan) -> Vec<Warning> {
    let warnings = request.plan.sources().filter_map(|(_, now)| {
        let (_, was) =
            old.sources().find(|(_, was)| was.name == now.name && was.connector == now.connector)?;
        let settings = request.registry.sources.get(now.connector.as_str())?.start_settings();
        let setting = settings.iter().find(|setting| was.config[setting] != now.config[setting])?;
        let message = format!(
            "the source {} continues from its saved positions; the new `{setting}` applies only where it \
             has none",
            now.name
        );
        let help = format!(
            "`rollback --savepoint` returns to earlier positions, and `--reset` begins at `{setting}`"
        );
        Some(Warning { code: codes::EDITED, message, help })
    });
    warnings.collect()
}

fn abandoned(sink: &str) -> Warning {
    Warning {
        code: codes::SINK_ABANDONED,
        message: format!(
            "the removed sink {sink} does not answer, so the rows of its last checkpoint may never reach it"
        ),
        help: "if its target has moved, keep the sink and edit its address".to_owned(),
    }
}
