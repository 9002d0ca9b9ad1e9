//! What continuing from a savepoint means for the input and the output since then.

use std::collections::BTreeSet;

use conveyor_api::savepoints::{RewindBody, Rewound, SavepointInfo};
use conveyor_epoch::reset::upstream;
use conveyor_model::connector::Registry;
use conveyor_model::log::PipelineState;
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_model::rebuild::Support;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::results::{can_recompute, version};
use conveyor_model::runs::{Output, Roles, WriteMode};
use conveyor_model::step::Step;
use conveyor_model::trash::Retention;
use conveyor_model::{Error, Result, RowCounters};
use conveyor_store::Savepoint;

use super::replays::Replays;
use super::{is_running, refusal};
use crate::answer::{Answer, NoAnswer, ask};
use crate::codes;
use crate::start::{Checks, input};

/// Ends the effect on output whose input is missing.
const ONLY_COPY: &str = "; they may be the only copy of rows that the sources no longer have";

/// What the savepoint's pipeline has done since.
struct Since<'a> {
    saved: &'a Manifest,
    last: Manifest,
    /// The savepoint's plan, then the later ones.
    plans: Vec<Plan>,
    /// It may write more rows before it is stopped.
    is_running: bool,
    is_deleted: bool,
}

impl Since<'_> {
    fn count(&self, node: &str, of: fn(&RowCounters) -> u64) -> u64 {
        self.last.totals.get(node).map_or(0, of).saturating_sub(self.saved.totals.get(node).map_or(0, of))
    }
}

/// `state` is that of the savepoint's pipeline, `base` the savepoint's plan, and `plan` the one to continue with.
/// The sinks in `refilled` get their whole result.
pub(super) async fn report(
    checks: &Checks<'_>,
    state: &PipelineState,
    savepoint: &Savepoint,
    base: &Plan,
    (plan, refilled): (&Plan, &[String]),
    replays: &Replays,
) -> Result<Rewound> {
    let store = checks.store;
    let saved = &savepoint.manifest;
    let id = &base.pipeline;
    let last = match &state.committed {
        Some(last) => store.read(id, &last.manifest).await?,
        None => store.newest(id).await?.map_or_else(|| saved.clone(), |(_, last)| last),
    };
    let mut plans = vec![base.clone()];
    for later in &state.plans {
        if later.version > saved.plan_version {
            plans.push(store.get_plan(&later.plan).await?);
        }
    }
    let is_deleted = state.plan.is_none();
    let since = Since { saved, last, plans, is_running: is_running(checks, state), is_deleted };
    let mut report = Rewound::default();
    report.savepoint = SavepointInfo::of(&savepoint.name, saved);
    report.missing_input = missing_input(checks, &since, plan).await;
    for sink in plan.sinks() {
        let is_shared = plan.pipeline != *id
            && since
                .plans
                .iter()
                .flat_map(Plan::sinks)
                .any(|(_, was)| checks.targets.registry.same_target(was, sink.1));
        if refilled.contains(&sink.1.name) && !is_shared {
            report
                .effects
                .push(format!("sink {}: it gets the whole result as of the savepoint", sink.1.name));
        } else {
            add_sink(&mut report, &since, plan, sink, checks.targets.registry)?;
        }
        if plan.pipeline == *id {
            report.duplicates.extend(moved_files(checks, state, saved, plan, sink).await?);
        }
    }
    if plan.pipeline != *id {
        return Ok(report);
    }
    let others = since.plans[1..].iter().flat_map(Plan::sinks).filter(|(_, old)| {
        !plan.sinks().chain(base.sinks()).any(|(_, now)| checks.targets.registry.same_target(old, now))
    });
    report.effects.extend(BTreeSet::from_iter(others.map(|(_, old)| {
        format!("sink {}: rows that a later version has written to another target stay there", old.name)
    })));
    let left = base
        .sinks()
        .filter(|(_, old)| !plan.sinks().any(|(_, now)| checks.targets.registry.same_target(old, now)));
    report
        .effects
        .extend(left.map(|(_, old)| format!("sink {}: its target is left, and keeps its rows", old.name)));
    report.effects.extend(replays.effect());
    if !report.missing_input.is_empty() {
        report.effects.extend(lost_state(&since));
    }
    let failed: u64 =
        since.last.rejected.keys().map(|node| since.count(node, |rows| rows.dead_letters)).sum();
    if failed > 0 {
        let disposal = if Retention::of(plan).is_off() { "deleted" } else { "moved to the trash" };
        let then =
            if report.missing_input.is_empty() { ", and their rows are read again" } else { ONLY_COPY };
        report.effects.push(format!(
            "dead letters: the {failed} since the savepoint are {disposal} when it starts{then}"
        ));
        if since.plans.iter().any(|later| later.dlq.path != base.dlq.path) {
            let elsewhere = "dead letters: those that a later version has written to another path stay there";
            report.effects.push(elsewhere.to_owned());
        }
        if replays.undone().is_empty() && store.has_replayed_since(id, saved.written_us).await? {
            report.duplicates.push(
                "dead letters: rows that were replayed since the savepoint are written a second time, \
                 unless they fail again"
                    .to_owned(),
            );
        }
    }
    let later = Vec::from_iter(
        store
            .savepoints(id)
            .await?
            .into_iter()
            .filter(|one| one.manifest.epoch > saved.epoch)
            .map(|one| one.name),
    );
    report
        .effects
        .extend((!later.is_empty()).then(|| format!("later savepoints are deleted: {}", later.join(", "))));
    Ok(report)
}

/// A line for each step that may hold rows from after the savepoint, as in an open window. No trash has them.
fn lost_state(since: &Since<'_>) -> BTreeSet<String> {
    let holding =
        since.last.tasks.iter().filter(|task| task.ack.status.is_some_and(|held| held.rows_held > 0));
    holding
        .filter(|task| since.is_running || since.count(&task.node, |rows| rows.rows_in) > 0)
        .map(|task| {
            format!(
                "step {}: the rows that it has held back since the savepoint are discarded without the trash",
                task.node
            )
        })
        .collect()
}

async fn missing_input(checks: &Checks<'_>, since: &Since<'_>, plan: &Plan) -> Vec<String> {
    let registry = checks.targets.registry;
    let is_fork = plan.pipeline != since.saved.pipeline;
    // The names of the nodes whose output since the savepoint is removed, also those of sources that later versions have added.
    let mut removed = BTreeSet::new();
    let mut sources = Vec::from_iter(plan.sources());
    for version in since.plans.iter().rev().filter(|_| !is_fork) {
        for node in with_removed_output(version, plan, registry) {
            removed.insert(node.name.as_str());
            let is_listed = sources.iter().any(|(listed, _)| listed.name == node.name);
            if !is_listed && since.count(&node.name, |rows| rows.rows_in) > 0 {
                sources.extend(node.source().map(|source| (node, source)));
            }
        }
    }
    let mut all = Vec::new();
    for (node, source) in sources {
        let Some(connector) = registry.sources.get(source.connector.as_str()) else { continue };
        let asked = async {
            let then = input::saved(checks, since.saved, plan.mode, node, source).await?;
            let mut now = input::saved(checks, &since.last, plan.mode, node, source).await?;
            now.1.is_output_removed = removed.contains(node.name.as_str());
            now.1.is_order_required = overwrites_in_order(plan, node, registry);
            connector.find_missing_since(&then, &now).await
        };
        let found = match ask(checks.time_limit(), asked).await {
            Answer::Given(found) => found,
            // A source that cannot be asked may lack anything.
            Answer::Missing(NoAnswer::TimedOut) => Some("it does not answer".to_owned()),
            Answer::Missing(NoAnswer::Failed(error)) => Some(format!("it cannot be checked: {error}")),
        };
        all.extend(found.map(|what| format!("source {}: {what}", source.name)));
    }
    all
}

/// Whether the rows of a source reach a sink in which the last row of each key wins.
fn overwrites_in_order(plan: &Plan, source: &Node, registry: &Registry) -> bool {
    plan.sinks().any(|(node, sink)| {
        let connector = registry.sinks.get(sink.connector.as_str());
        let before = upstream(plan, node);
        connector.is_some_and(|of| of.write_mode(&sink.config, sink.delivery) == WriteMode::Upsert)
            && before.iter().any(|node| node.name == source.name)
            && !before.iter().flat_map(|node| &node.steps).any(Step::folds_rows)
    })
}

/// The nodes of `version` that lead to a target from which a rollback to `plan` removes files.
fn with_removed_output<'p>(version: &'p Plan, plan: &Plan, registry: &Registry) -> Vec<&'p Node> {
    let mut nodes = Vec::new();
    for (node, sink) in version.sinks() {
        if plan.sinks().any(|(_, now)| can_roll_back(now, registry) && registry.same_target(sink, now)) {
            nodes.extend(upstream(version, node));
        }
    }
    nodes
}

fn can_roll_back(sink: &SinkPlan, registry: &Registry) -> bool {
    registry.sinks.get(sink.connector.as_str()).is_some_and(|connector| connector.can_roll_back(&sink.config))
}

/// What becomes of the files that a rollback removes from a sink's target. It continues "they are ".
fn disposal(plan: &Plan, sink: &SinkPlan, registry: &Registry) -> &'static str {
    let connector = registry.sinks.get(sink.connector.as_str());
    let has_trash = connector.is_some_and(|connector| connector.descriptor().abilities.trash.is_some());
    if has_trash && !Retention::of(plan).is_off() { "moved to the trash" } else { "deleted" }
}

/// The rows since the savepoint that a sink cannot remove, because a loader or a compaction has taken their files.
async fn moved_files(
    checks: &Checks<'_>,
    state: &PipelineState,
    saved: &Manifest,
    plan: &Plan,
    (node, sink): (&Node, &SinkPlan),
) -> Result<Option<String>> {
    if !can_roll_back(sink, checks.targets.registry) {
        return Ok(None);
    }
    // A target counts only the rows after the forgotten epoch as gone.
    let state = PipelineState { forgotten: Some(saved.epoch), ..state.clone() };
    let held = checks.targets.holdings_of(plan, (node, sink), &state).await?;
    Ok(held.filter(|held| held.gone > 0).map(|held| {
        format!(
            "sink {}: the files with {} rows since the savepoint are no longer in {}, \
             so they cannot be deleted",
            sink.name, held.gone, held.place
        )
    }))
}

fn add_sink(
    report: &mut Rewound,
    since: &Since<'_>,
    plan: &Plan,
    (node, sink): (&Node, &SinkPlan),
    registry: &Registry,
) -> Result<()> {
    let Some(connector) = registry.sinks.get(sink.connector.as_str()) else { return Ok(()) };
    let writers = |of: &[Plan]| {
        BTreeSet::from_iter(
            of.iter()
                .flat_map(Plan::sinks)
                .filter(|(_, old)| registry.same_target(old, sink))
                .map(|(node, _)| node.name.clone()),
        )
    };
    let all = writers(&since.plans);
    let first = writers(&since.plans[..1]);
    let rows: u64 = all.iter().map(|node| since.count(node, |rows| rows.rows_out)).sum();
    let written = format!(
        "the {rows}{} rows written since the savepoint",
        if since.is_running { " or more" } else { "" }
    );
    let is_fork = plan.pipeline != since.saved.pipeline;
    let (list, effect) = if all.is_empty() || Support::of(sink, registry) == Support::KeepsNothing {
        (&mut report.effects, "it gets the rows from the savepoint on".to_owned())
    } else if is_fork && !since.is_deleted {
        (&mut report.duplicates, format!("{} writes the same rows to this target", since.saved.pipeline))
    } else if Roles::of(plan, registry).get(node.id).output() == Output::FullResult {
        (&mut report.effects, "the next run replaces its report".to_owned())
    } else if !is_fork && all == first && connector.can_roll_back(&sink.config) {
        let disposal = disposal(plan, sink, registry);
        let then = match report.missing_input.is_empty() {
            true => ", and written again",
            false => ONLY_COPY,
        };
        (&mut report.effects, format!("the files with {written} are {disposal} when it starts{then}"))
    } else if rows == 0 && !since.is_running {
        (&mut report.effects, "nothing was written since the savepoint".to_owned())
    } else if is_keyed_result(&node.schema)
        && can_recompute(plan)
        && since.plans.iter().any(|later| version(later) != version(&since.plans[0]))
    {
        let help = format!(
            "use `rollback --to {}`, or `run` the earlier manifest without a savepoint: \
             that computes the result again from the current rows",
            since.saved.plan_version
        );
        return Err(refusal(
            "a later version has replaced the whole result, and the savepoint would only \
             correct the rows that change",
            &help,
        )
        .at(&sink.name));
    } else if is_keyed_result(&node.schema)
        || connector.write_mode(&sink.config, sink.delivery) == WriteMode::Upsert
    {
        (
            &mut report.effects,
            format!("{written} are overwritten by key; a key that is not written again keeps its row"),
        )
    } else {
        (&mut report.duplicates, format!("{written} stay, and are written a second time"))
    };
    list.push(format!("sink {}: {effect}", sink.name));
    Ok(())
}

pub(super) fn require_consent(report: &Rewound, request: &RewindBody) -> Result<()> {
    if !report.missing_input.is_empty() && !request.accept_state_loss {
        let mut help = "nothing was changed. Restore the input or choose a later savepoint. \
                        --accept-state-loss continues with what the sources have"
            .to_owned();
        if !report.effects.is_empty() {
            help += &format!(", with these effects:\n  - {}", report.effects.join("\n  - "));
        }
        return Err(refusal("the input since the savepoint cannot be read again", &help)
            .because(report.missing_input.join("; ")));
    }
    if !report.duplicates.is_empty() && !request.accept_duplicates {
        let help = "nothing was changed. Add --accept-duplicates if readers tolerate that, or \
                    after you have paused the pipeline and deleted those rows; or start a new \
                    pipeline with its own targets, with `--from-savepoint`";
        return Err(Error::bad_input(
            codes::ROWS_AGAIN,
            "continuing from the savepoint would duplicate rows",
        )
        .because(report.duplicates.join("; "))
        .help(help));
    }
    Ok(())
}
