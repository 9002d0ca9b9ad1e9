//! Refuses `--apart` where its partial results would be wrong.

use std::collections::BTreeMap;

use conveyor_engine::carries_dead_letters;
use conveyor_model::Error;
use conveyor_model::connector::Registry;
use conveyor_model::plan::{NodeOutput, Plan};
use conveyor_model::relational::OVER;
use conveyor_model::runs::{Output, Roles};
use conveyor_model::step::{Op, Step};
use conveyor_model::windows::{Aggregate, Emit, Top};

use crate::codes;

/// Why the plan of a replay from `operator` must not group its rows among themselves.
pub(super) fn refusal(pipeline: &Plan, replay: &Plan, operator: &str, registry: &Registry) -> Option<Error> {
    let steps = || replay.nodes.iter().flat_map(|node| &node.steps);
    let step = steps().find(|step| step.is_join()).or_else(|| steps().find(|step| step.folds_rows()))?;
    let roles = Roles::of(pipeline, registry);
    let mut reports = pipeline
        .nodes
        .iter()
        .filter(|node| roles.get(node.id).output() == Output::FullResult)
        .flat_map(|node| &node.steps);
    let otherwise =
        "replay without it, correct the input and read it again with `--reset`, or purge these dead letters";
    let is_report = reports.any(|of| steps().any(|step| step.id == of.id));
    let (step, help) = match (keyed_sink(replay, registry), steps().find(|step| emits_updates(step))) {
        _ if step.is_join() => {
            (step, format!("`--apart` cannot pass a join, which needs its other input: {otherwise}"))
        }
        _ if let Some(step) = steps().find(|step| step.op.keyword() == OVER) => {
            (step, format!("with `--apart` window functions would start again from no rows: {otherwise}"))
        }
        (Some((step, sink)), _) => (
            step,
            format!(
                "with `--apart` their results would replace complete ones in the sink `{sink}`, which has keys: {otherwise}"
            ),
        ),
        (_, Some(step)) => (
            step,
            format!(
                "with `--apart` their results would replace complete ones, because of `emit: updates`: {otherwise}"
            ),
        ),
        _ if is_report => {
            (step, format!("with `--apart` the job's next run would replace their results: {otherwise}"))
        }
        _ => return None,
    };
    let why = format!(
        "the dead letters of `{operator}` lead through the {} step `{}`, whose state `--apart` does not change",
        step.op.keyword(),
        step.name
    );
    Some(Error::bad_input(codes::REPLAY_INTO_STATE, why).help(help))
}

/// Whether each result of a step replaces the earlier one of its key.
fn emits_updates(step: &Step) -> bool {
    let Op::Extension(extension) = &step.op else { return false };
    let aggregate = extension.settings::<Aggregate>().map(|step| step.grouping);
    let grouping = aggregate.or_else(|_| extension.settings::<Top>().map(|step| step.grouping));
    grouping.is_ok_and(|grouping| grouping.emit == Emit::Updates)
}

/// A step that groups rows, and a sink with keys that gets its results.
fn keyed_sink<'a>(plan: &'a Plan, registry: &Registry) -> Option<(&'a Step, &'a str)> {
    let mut grouped_by = BTreeMap::new();
    plan.nodes.iter().find_map(|node| {
        let mut inputs = plan.inputs(node.id).filter(|edge| !carries_dead_letters(edge));
        let earlier = inputs.find_map(|edge| grouped_by.get(&edge.from).copied());
        let step = node.steps.iter().find(|step| step.folds_rows()).or(earlier)?;
        grouped_by.insert(node.id, step);
        let NodeOutput::Sink(sink) = &node.output else { return None };
        let keys = registry.sinks.get(sink.connector.as_str())?.target_info(&sink.config).key_columns;
        (!keys.is_empty()).then_some((step, sink.name.as_str()))
    })
}
