//! The later runs of a job: their setting, what `plan` says of them, and the edits that would make their results wrong.

use conveyor_model::connector::Registry;
use conveyor_model::facts::{ConfigFact, SchemaFact};
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Mode, Node, NodeOutput, Plan, Port, SourcePlan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::runs::{Input, LaterRuns, Output, Role, Roles, SETTING};
use conveyor_model::step::{Op, Step};
use conveyor_model::transform::RemoteStep;
use conveyor_model::windows::{Aggregate, Emit};

use crate::diagnostic::Diagnostic;
use crate::diff::window_edits::{PORTS, Upstream, find, windowed};
use crate::diff::{ObjectKind, PlanDiff, StateChange, StateVerdict};
use crate::explain::describe;
use crate::objects::Objects;
use crate::steps::operation;
use crate::{codes, edits};

/// Stores the setting, if it is not empty, with the steps that it applies to. Only `lenient` and `separate` apply to streams.
pub(crate) fn store(plan: &mut Plan, setting: &str) {
    if setting.is_empty() || plan.mode != Mode::Job && !["lenient", "separate"].contains(&setting) {
        return;
    }
    for step in plan.nodes.iter_mut().flat_map(|node| &mut node.steps).filter(|step| step.folds_rows()) {
        if let Op::Extension(extension) = &mut step.op {
            extension.settings[SETTING] = setting.into();
        }
    }
}

/// Takes the hash of each script out of its connector's settings, and stores it with the step if the job keeps input.
pub(crate) fn store_code(plan: &mut Plan, registry: &Registry) {
    let keeps_input = Roles::of(plan, registry).keeps_input();
    for step in plan.nodes.iter_mut().flat_map(|node| &mut node.steps) {
        if let Ok(Some(mut remote)) = RemoteStep::of(&step.op)
            && let Some(code) = ConfigFact::CODE_HASH.take(&mut remote.config)
        {
            if keeps_input {
                // Earlier releases reject a new key of the settings themselves.
                SchemaFact::CODE_HASH.set(std::sync::Arc::make_mut(&mut remote.output), &code);
            }
            step.op = remote.into();
        }
    }
}

fn code(step: &Step) -> Option<String> {
    let remote = RemoteStep::of(&step.op).ok().flatten()?;
    SchemaFact::CODE_HASH.get(&remote.output)
}

/// Notes what each step of a job covers, and warns of later runs that will be refused or may surprise.
pub(crate) fn explain(
    plan: &Plan,
    objects: &Objects,
    registry: &Registry,
    notes: &mut Vec<String>,
) -> Option<Diagnostic> {
    let roles = Roles::of(plan, registry);
    if let Some(why) = &roles.conflict {
        let message = format!("a later run of this job will refuse new rows: {why}");
        let help = "give each kind of result its own steps and sink, or set `laterRuns: separate`";
        return objects.warning(&plan.pipeline, codes::RESULTS_REPLACED, message, help.to_owned());
    }
    for (node, step) in windowed(plan).filter(|_| plan.mode == Mode::Job && !is_rebuild(plan)) {
        let role = roles.get(node.id);
        if role.keeps_input() {
            notes.push(format!(
                "{}: it keeps its input, so that a later run of the job covers that too",
                step.id
            ));
        } else if role.output() == Output::NewRows
            && step.grouping().is_none_or(|groups| groups.emit == Emit::Final)
        {
            notes
                .push(format!("{}: a later run of the job uses only the rows that it reads itself", step.id));
        }
    }
    let has_key = |node: &&Node| match &node.output {
        NodeOutput::Sink(sink) => registry
            .sinks
            .get(sink.connector.as_str())
            .is_some_and(|of| !of.target_info(&sink.config).key_columns.is_empty()),
        NodeOutput::Edges => false,
    };
    let sink = plan.nodes.iter().filter(|node| roles.get(node.id).grouped[0]).find(has_key)?;
    let message = format!(
        "the key of `{}` is not that of the groups, so it gets the results of each run's own rows",
        sink.name
    );
    let help = "for totals over all runs, give it the key and window of the `aggregate`, under the same names; `laterRuns: separate` confirms this";
    objects.warning(&plan.pipeline, codes::RESULTS_REPLACED, message, help.to_owned())
}

impl PlanDiff {
    /// Counts it as a loss if a step of a job needs earlier input that it does not have in the form of the `new` plan.
    pub fn require_earlier_input(&mut self, old: &Plan, new: &Plan, last: &Manifest, registry: &Registry) {
        let roles = Roles::of(new, registry);
        let has_read = |source: &&str| last.totals.get(*source).is_some_and(|counted| counted.rows_in > 0);
        for (node, step) in windowed(new) {
            let role = roles.get(node.id);
            if !kept_ports(role).any(|port| Upstream::of(new, node, port).sources.iter().any(has_read)) {
                continue;
            }
            let known = self.states.iter().position(|s| s.of == ObjectKind::Step && s.name == step.id);
            let is_dropped = known.is_some_and(|index| self.states[index].verdict == StateVerdict::Drop);
            let why = match find(old, &step.id).filter(|_| !is_dropped) {
                None => Some("it starts without the rows read so far, so its results would leave them out"),
                Some(before) => difference((old, before), (new, (node, step)), role),
            };
            let Some(why) = why else { continue };
            let state = StateChange {
                is_discarded: false,
                of: ObjectKind::Step,
                name: step.id.clone(),
                what: format!("earlier input of the step {}", step.id),
                verdict: if is_dropped { StateVerdict::Drop } else { StateVerdict::Rebuild },
                reason: format!("{why}; a reset reads them again"),
            };
            match known {
                Some(index) => self.states[index] = state,
                None => self.states.push(state),
            }
        }
        let has_full_result = new.nodes.iter().any(|node| roles.get(node.id).output() == Output::FullResult);
        for state in self.states.iter_mut().filter(|s| has_full_result && s.of == ObjectKind::Sink) {
            if matches!(state.verdict, StateVerdict::Drop | StateVerdict::Rebuild) {
                state.reason +=
                    "; a report is written in full, next to any files that a sink of another name has left";
            }
        }
    }
}

fn kept_ports(role: Role) -> impl Iterator<Item = Port> {
    PORTS.into_iter().zip(role.inputs()).filter_map(|(port, input)| (input == Input::Kept).then_some(port))
}

type Placed<'p> = (&'p Plan, (&'p Node, &'p Step));

/// Why the rows that a step holds are not those that it would hold under the new plan.
fn difference((old, before): Placed<'_>, (new, after): Placed<'_>, role: Role) -> Option<&'static str> {
    let verdict = operation(&before.1.op).state_after_edit(before.1, Some(after.1)).0;
    let is_complete = verdict == StateVerdict::Migrate && only_input_has_grown((old, before), (new, after));
    if verdict != StateVerdict::Keep && !is_complete {
        return Some("it has not kept all that it now needs of the rows read so far");
    }
    if LaterRuns::of(new) != Some(LaterRuns::Lenient) && loses_a_column(old, before.0, new) {
        return Some(
            "it holds rows with a column that the edited source's current input lacks, and would lose its values \
             unless the source's `schema` declares it",
        );
    }
    let path = |plan: &Plan, node: &Node, port| {
        let Upstream { conditions, steps, .. } = Upstream::of(plan, node, port);
        let steps: Vec<_> =
            steps.into_iter().filter(|step| edits::written(step)).map(|step| describe(&step.op)).collect();
        (conditions, steps)
    };
    let has_new_code = |port| {
        let [had, has] = [(old, before.0), (new, after.0)]
            .map(|(plan, node)| Upstream::of(plan, node, port).steps.into_iter().filter_map(code));
        had.zip(has).any(|(had, has)| had != has)
    };
    let differs = kept_ports(role)
        .any(|port| path(old, before.0, port) != path(new, after.0, port) || has_new_code(port));
    (differs && LaterRuns::of(new) != Some(LaterRuns::Lenient)).then_some(
        "the steps before it change, but it holds the rows read so far as the previous steps made them",
    )
}

/// Whether all that a `join` or `top` newly needs is columns that earlier input did not have, so that null is their value.
fn only_input_has_grown((old, before): Placed<'_>, (new, after): Placed<'_>) -> bool {
    let is_new = |sources: &[&str], column: &str| {
        let both = || sources.iter().filter_map(|name| source(old, name).zip(source(new, name)));
        let has = |source: &SourcePlan| source.full_schema.index_of(column).is_ok();
        both().all(|(old, new)| !has(old) && (&old.config, &old.omitted) == (&new.config, &new.omitted))
            && both().any(|(_, new)| has(new))
    };
    let mut added = Vec::new();
    for edge in new.inputs(after.0.id) {
        let sources = Vec::from_iter(Upstream::of(new, after.0, edge.port()).sources);
        let earlier = old.inputs(before.0.id).find(|earlier| earlier.port() == edge.port());
        let names = edge.schema.fields().iter().map(|field| field.name());
        let names = names.filter(|name| earlier.is_none_or(|earlier| earlier.schema.index_of(name).is_err()));
        added.extend(names.map(|name| is_new(&sources, name)));
    }
    after.1.op.keyword() != Aggregate::KEYWORD && !added.is_empty() && !added.contains(&false)
}

/// Whether a node of the `old` plan gets a column that its source no longer has.
fn loses_a_column(old: &Plan, node: &Node, new: &Plan) -> bool {
    old.inputs(node.id).any(|edge| {
        let sources = Upstream::of(old, node, edge.port()).sources.into_iter();
        sources.filter_map(|name| source(old, name).zip(source(new, name))).any(|(old, new)| {
            let is_gone = |name: &str| {
                old.full_schema.index_of(name).is_ok() && new.full_schema.index_of(name).is_err()
            };
            edge.schema.fields().iter().any(|field| is_gone(field.name()))
        })
    })
}

fn source<'p>(plan: &'p Plan, name: &str) -> Option<&'p SourcePlan> {
    plan.nodes.iter().find(|node| node.name == name)?.source()
}
