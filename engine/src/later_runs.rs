//! Lets a job's later run continue from the input of earlier ones, or refuses it (ADR 37).
//!
//! The facts of a checkpoint record what a task has done, so that nothing is inferred from an earlier plan.

mod kept;
mod written;

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::connector::Registry;
use conveyor_model::facts::NodeFact;
use conveyor_model::facts::StateKey;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Mode, Node, NodeOutput, Plan, Port, SinkPlan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::relational::is_script;
use conveyor_model::runs::{Input, LaterRuns, Output, Role, Roles, WriteMode, write_mode};
use conveyor_model::step::Step;
use conveyor_model::{Error, NodeId, Result};

use self::kept::{AtEnd, Kept};
use crate::codes;
use crate::member::Portion;
use crate::operator::{BuildContext, Operator, StepInfo};
use crate::operators::{Upserts, check_lookups, may_repeat};
use crate::topology::{has_windows, reaches};

const START_OVER: &str = "if the sources still have all input, `--reset` reads it again (remove appended output first); \
                          or set `laterRuns: separate`, with which each run uses only its own rows";

const PORTS: [Port; 2] = [Port::Main, Port::Right];

/// The fact that a step has kept this input.
fn kept_fact(port: Port) -> NodeFact {
    if port == Port::Right { NodeFact::KeptRight } else { NodeFact::KeptLeft }
}

/// Whether a step had kept all of this input at a commit.
pub fn has_kept(manifest: &Manifest, node: &str, port: Port) -> bool {
    manifest.has_fact(node, kept_fact(port))
}

/// Whether a node of a stream continues from the windows that a job has kept at a commit. It does if it only upserts them.
#[doc(hidden)]
pub fn completes_windows(manifest: &Manifest, plan: &Plan, node: &Node, registry: &Registry) -> bool {
    let cannot_repeat = |node: &Node| {
        is_join(node) || write_mode(plan, node, registry).is_some_and(|mode| mode != WriteMode::Upsert)
    };
    plan.mode == Mode::Streaming
        && has_windows(node)
        && has_kept(manifest, &node.name, Port::Main)
        && !reaches(plan, node.id, cannot_repeat)
}

/// What the last commit says of an `aggregate`, `top` or `join`.
#[derive(Debug, Clone, Copy, Default)]
struct Past {
    inputs: [Input; 2],
    results: Results,
    released: Released,
}

/// Whether a step has written the results of the rows that it holds.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum Results {
    #[default]
    Written,
    Pending,
}

/// Whether a step has turned input into results. That input is gone, unless it is [`Input::Kept`].
#[derive(Debug, Clone, Copy, Default, PartialEq)]
enum Released {
    #[default]
    Nothing,
    ByWatermark,
    AtEndOfInput,
}

impl Past {
    fn of(manifest: &Manifest, node: &Node) -> Option<Self> {
        let tasks = manifest.tasks.iter().filter(|task| task.node == node.name);
        let status = tasks.filter_map(|task| task.ack.status).reduce(|a, b| a.plus(b, false))?;
        let totals = manifest.totals.get(&node.name)?;
        let has_released = if is_join(node) { status.rows_held < totals.folded } else { totals.produced > 0 };
        let input = |port| if has_kept(manifest, &node.name, port) { Input::Kept } else { Input::OfThisRun };
        Some(Self {
            inputs: PORTS.map(input),
            results: if status.open_windows > 0 { Results::Pending } else { Results::Written },
            released: match (has_released, status.watermark) {
                (false, _) => Released::Nothing,
                (true, Some(_)) => Released::ByWatermark,
                (true, None) => Released::AtEndOfInput,
            },
        })
    }

    fn lacks_input(self, role: Role) -> bool {
        let mut now_and_then = role.inputs().into_iter().zip(self.inputs);
        self.released != Released::Nothing && now_and_then.any(|both| both == (Input::Kept, Input::OfThisRun))
    }
}

/// What a node does in this incarnation because of earlier and later runs.
enum Behaviour<'a> {
    /// The same as in a stream.
    Ordinary,
    /// A sink that gets a full result.
    WritesFullResult(&'a SinkPlan),
    /// A step that combines new rows with those of earlier runs.
    KeepsInput,
    /// A step whose state stays as it is. A new row fails for this reason.
    RefusesRows(&'a str),
    /// A step that has sent its result, in the stored plan of a script of 0.3.0, which is no rebuild. A new row fails.
    EndedInScript,
}

/// How an incarnation continues. All members come to the same result.
#[derive(Debug, Default)]
pub(crate) struct Continuation {
    roles: Roles,
    setting: Option<LaterRuns>,
    past: BTreeMap<NodeId, Past>,
    is_later: bool,
    /// Why no step can take new rows. A run that has none changes nothing.
    refusal: Option<String>,
    /// The steps whose saved state is not restored.
    pub(crate) discarded: BTreeSet<String>,
}

impl Continuation {
    /// Fails if rows that were read can no longer get the right result.
    pub(crate) fn new(manifest: Option<&Manifest>, part: &Portion, registry: &Registry) -> Result<Self> {
        let plan = part.plan.as_ref();
        let mut all =
            Self { roles: Roles::of(plan, registry), setting: LaterRuns::of(plan), ..Self::default() };
        let Some(manifest) = manifest else { return Ok(all) };
        let is_restored = |step: &Step| {
            step.folds_rows()
                && step.op.incremental().is_none()
                && !(manifest.plan_version < part.plan_version && plan.forget.steps.contains(&step.id))
        };
        let nodes = plan.nodes.iter().filter(|node| node.steps.first().is_some_and(is_restored));
        all.past = nodes.filter_map(|node| Some((node.id, Past::of(manifest, node)?))).collect();
        // A join that has begun to keep its input continues to, although a new one would close by the watermark.
        let has_begun = |(node, past): (&NodeId, &Past)| {
            is_join(plan.node(*node))
                && past.inputs.contains(&Input::Kept)
                && !all.roles.get(*node).keeps_input()
        };
        if all.setting.is_none() && all.past.iter().any(has_begun) {
            all.roles = Roles::under(Some(LaterRuns::Combined), plan, registry);
        }
        all.is_later = manifest.finished
            || manifest
                .tasks
                .iter()
                .any(|task| task.ack.state.contains_key(&StateKey::Fact(NodeFact::LaterRun)));
        match all.past.iter().find(|(node, past)| past.lacks_input(all.roles.get(**node))) {
            // A run that has begun to close windows by the watermark ends as it began.
            Some((_, past)) if past.released == Released::ByWatermark && !all.is_later => {
                all.roles = Roles::default()
            }
            Some((node, _)) => {
                all.refusal =
                    Some(format!("`{}` has not kept the rows of earlier runs", plan.node(*node).name));
            }
            None if all.is_later => all.refusal.clone_from(&all.roles.conflict),
            None => {}
        }
        match &all.refusal {
            Some(why) if all.past.values().any(|past| past.results == Results::Pending) => {
                return Err(refused(why));
            }
            Some(_) => {}
            None => {
                plan.nodes.iter().try_for_each(|node| all.discard_obsolete(node))?;
                let continued =
                    plan.nodes.iter().filter(|node| completes_windows(manifest, plan, node, registry));
                continued.for_each(|node| all.keep_windows(plan, node.id));
            }
        }
        Ok(all)
    }

    /// Keeps the state of a node that [`completes_windows`]. It writes all its windows again, so the steps after it start empty.
    fn keep_windows(&mut self, plan: &Plan, node: NodeId) {
        let later = plan.nodes.iter().filter(|later| reaches(plan, node, |of| of.id == later.id));
        self.discarded.extend(later.flat_map(|later| &later.steps).map(|step| step.id.clone()));
        self.discarded.remove(&plan.node(node).steps[0].id);
    }

    fn past(&self, node: &Node) -> Past {
        self.past.get(&node.id).copied().unwrap_or_default()
    }

    fn discard_obsolete(&mut self, node: &Node) -> Result<()> {
        let (role, past) = (self.roles.get(node.id), self.past(node));
        if role.keeps_input() {
            return Ok(());
        }
        let has_kept = past.inputs.contains(&Input::Kept);
        if role.output() == Output::FullResult || (has_kept && past.results == Results::Written) {
            self.discarded.extend(node.steps.iter().map(|step| step.id.clone()));
        } else if has_kept && past.released != Released::Nothing && !is_join(node) {
            let why = "the step has added the rows of an unfinished run to those of earlier runs, and cannot separate them";
            return Err(Error::bad_input(codes::LATER_RUN_REFUSED, why)
                .at(&node.name)
                .help("let the job finish under the previous manifest, or start again with `--reset`"));
        }
        Ok(())
    }

    fn behaviour<'a>(&'a self, plan: &Plan, node: &'a Node) -> Behaviour<'a> {
        let role = self.roles.get(node.id);
        match (&node.output, &self.refusal) {
            (NodeOutput::Sink(sink), None) if role.output() == Output::FullResult => {
                Behaviour::WritesFullResult(sink)
            }
            _ if !node.steps.first().is_some_and(Step::folds_rows) => Behaviour::Ordinary,
            _ if is_script(plan) && !is_rebuild(plan) && self.past(node).released != Released::Nothing => {
                Behaviour::EndedInScript
            }
            (_, Some(why)) => Behaviour::RefusesRows(why),
            (_, None) if role.keeps_input() => Behaviour::KeepsInput,
            (_, None) => Behaviour::Ordinary,
        }
    }

    /// Adapts the operators of a task before their state is restored, and returns the facts of its acks.
    /// Fails if the state of a sink cannot be created.
    pub(crate) fn adapt(
        &self,
        operators: &mut Vec<(StepInfo, Box<dyn Operator>)>,
        node: &Node,
        part: &Portion,
        registry: &Registry,
        context: &BuildContext<'_>,
    ) -> Result<Vec<NodeFact>> {
        check_lookups(&part.plan, node, context)?;
        if let Some((_, first)) = operators.first_mut() {
            first.set_upserts(Upserts::of(&part.plan, node, registry, context)?);
        }
        let (role, past) = (self.roles.get(node.id), self.past(node));
        let facts = match self.behaviour(&part.plan, node) {
            Behaviour::Ordinary => {
                let may_repeat_windows = match part.plan.mode {
                    Mode::Job => role.output() == Output::FullResult,
                    Mode::Streaming => self.setting == Some(LaterRuns::Separate),
                };
                if let Some((_, first)) = operators.first_mut().filter(|_| !may_repeat_windows) {
                    first.set_mode(part.plan.mode);
                }
                Vec::new()
            }
            Behaviour::WritesFullResult(sink) => {
                if role.write_mode == WriteMode::Upsert {
                    operators.extend(written::build(node, sink, part, registry, context)?);
                }
                vec![NodeFact::FullResult]
            }
            Behaviour::KeepsInput => {
                let facts = self.keep_input(operators[0].1.as_mut(), role);
                let at_end = if is_join(node) { AtEnd::Delegate } else { AtEnd::SaveFirst };
                wrap_first(operators, at_end, self.repeated_rows(role), past.results);
                facts
            }
            Behaviour::RefusesRows(why) => {
                let facts = self.keep_input(operators[0].1.as_mut(), role.with_inputs(past.inputs));
                wrap_first(operators, AtEnd::Nothing, PORTS.map(|_| Some(refused(why))), past.results);
                facts
            }
            Behaviour::EndedInScript => {
                wrap_first(operators, AtEnd::Nothing, PORTS.map(|_| Some(input_grown())), Results::Written);
                Vec::new()
            }
        };
        Ok(facts)
    }

    /// Tells a step which inputs to keep, and returns the facts that record this.
    fn keep_input(&self, step: &mut dyn Operator, role: Role) -> Vec<NodeFact> {
        step.keep_input(role, self.setting);
        let kept = PORTS.into_iter().zip(role.inputs()).filter(|(_, input)| *input == Input::Kept);
        kept.map(|(port, _)| kept_fact(port)).chain(self.is_later.then_some(NodeFact::LaterRun)).collect()
    }

    /// For each input, the error of a new row that may be a repetition of a kept one.
    fn repeated_rows(&self, role: Role) -> [Option<Error>; 2] {
        [0, 1].map(|side| {
            let may_double = self.is_later && role.inputs()[side] == Input::Kept && role.may_repeat[side];
            (may_double && self.setting.is_none())
                .then(|| may_repeat("a source of the step can deliver rows again, as with `onReplace: read`"))
        })
    }
}

fn wrap_first(
    operators: &mut Vec<(StepInfo, Box<dyn Operator>)>,
    at_end: AtEnd,
    refusals: [Option<Error>; 2],
    results: Results,
) {
    let (info, inner) = operators.remove(0);
    operators.insert(0, (info, Box::new(Kept::new(inner, at_end, refusals, results == Results::Pending))));
}

fn input_grown() -> Error {
    Error::bad_input(codes::LATER_RUN_REFUSED, "the input has grown since the script was interrupted")
        .help("run it with `--reset`")
}

fn is_join(node: &Node) -> bool {
    node.steps.first().is_some_and(Step::is_join)
}

fn refused(why: &str) -> Error {
    Error::bad_input(
        codes::LATER_RUN_REFUSED,
        format!("new rows cannot be combined with earlier input: {why}"),
    )
    .help(START_OVER)
}
