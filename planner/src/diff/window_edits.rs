//! The effect of edits around an `aggregate`, `top` or `join`: another input, another mode, or rows that were read before it.

use std::collections::BTreeSet;

use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Edge, Mode, Node, NodeInput, Plan, Port};
use conveyor_model::runs::LaterRuns;
use conveyor_model::step::Step;
use conveyor_model::windows::Emit;

use crate::compile::changes::GUARD;
use crate::compile::tombstones::DELETES;
use crate::diff::meaning::input;
use crate::diff::{ObjectKind, PlanDiff, StateChange, StateVerdict};
use crate::steps::operation;
use crate::steps::windowed::Windowed;

const STARTS_EMPTY: &str = "it starts without the rows read so far, so results that would include them are partial, \
                            and a window that was already written can be written again";
pub(super) const INPUT_CHANGES: &str =
    "its input changes, so results can combine rows of the previous input and the new one";
const REPLACES: &str =
    "it starts without the rows read so far, but with the watermark of the step that it replaces";
const CLOSES_DIFFERENTLY: &str = "its windows now close in another way, so a window that was already written can be \
                                  written again, with only the later rows";
const CONTINUES_JOB: &str = "the job may have written its last windows before they were complete; \
                             the stream upserts them again, and otherwise stops if it gets further rows for them";

impl PlanDiff {
    /// Says which steps can write partial or repeated results, given the last epoch that was committed.
    pub fn note_partial_results(&mut self, old: &Plan, new: &Plan, last: &Manifest) {
        let has_read = |name: &&str| {
            let node = old.nodes.iter().find(|node| source_name(node) == Some(name));
            node.and_then(|node| last.totals.get(&node.name)).is_some_and(|counted| counted.rows_in > 0)
        };
        let is_next_job = last.finished && old.mode == Mode::Job && new.mode == Mode::Job;
        for (node, step) in windowed(new) {
            // It covers only the rows of one run, or `require_earlier_input` decides.
            let starts_anew = is_next_job && step.grouping().is_none_or(|groups| groups.emit == Emit::Final);
            if starts_anew
                || !PORTS.iter().any(|&port| Upstream::of(new, node, port).sources.iter().any(has_read))
            {
                continue;
            }
            let state = self.states.iter_mut().find(|s| s.of == ObjectKind::Step && s.name == step.id);
            let Some(state) = state else {
                self.states.push(StateChange {
                    is_discarded: false,
                    of: ObjectKind::Step,
                    name: step.id.clone(),
                    what: format!("{} of the new step {}", operation(&step.op).state_name(), step.id),
                    verdict: StateVerdict::Migrate,
                    reason: if replaces_step(node, step, old, new) { REPLACES } else { STARTS_EMPTY }
                        .to_owned(),
                });
                continue;
            };
            let before = find(old, &step.id).map_or(step, |(_, before)| before);
            let window = |step: &Step| step.grouping().map(|groups| (groups.window, groups.emit));
            let by_watermark = |step: &Step| Windowed::of(&step.op).map(|step| step.by_watermark());
            if state.verdict == StateVerdict::Drop || window(before) != window(step) {
                add_note(state, STARTS_EMPTY);
            } else if (old.mode, new.mode) == (Mode::Job, Mode::Streaming)
                && matches!(window(step), Some((Some(_), Emit::Final)))
                && LaterRuns::of(new) != Some(LaterRuns::Separate)
            {
                add_note(state, CONTINUES_JOB);
            } else if old.mode != new.mode || by_watermark(before) != by_watermark(step) {
                add_note(state, CLOSES_DIFFERENTLY);
            }
        }
    }
}

/// Corrects the verdict on a step that gets other rows than before.
pub(crate) fn compare_inputs(state: &mut StateChange, old: &Plan, new: &Plan) {
    let Some(((before, _), (after, _))) = find(old, &state.name).zip(find(new, &state.name)) else { return };
    if state.verdict == StateVerdict::Drop {
        return;
    }
    let inputs = PORTS.map(|port| (Upstream::of(old, before, port), Upstream::of(new, after, port)));
    if inputs.iter().any(|(a, b)| !a.sources.is_empty() && a.sources.is_disjoint(&b.sources)) {
        state.verdict = StateVerdict::Drop;
        state.reason =
            "it reads another source, so what it holds would be lost; if windows are open, write them \
                        first with `drain --final` (or `run --final`) under the previous manifest"
                .to_owned();
    } else if PORTS.iter().any(|&port| input(old, before, port) != input(new, after, port)) {
        add_note(state, INPUT_CHANGES);
    }
}

/// Whether a new step takes over the watermark of a removed one, as after a rename.
fn replaces_step(node: &Node, step: &Step, old: &Plan, new: &Plan) -> bool {
    let sources = Upstream::of(new, node, Port::Main).sources;
    (old.mode, new.mode) == (Mode::Streaming, Mode::Streaming)
        && Windowed::of(&step.op).is_some_and(|step| step.by_watermark())
        && windowed(old).any(|(node, former)| {
            former.op == step.op
                && find(new, &former.id).is_none()
                && Upstream::of(old, node, Port::Main).sources == sources
        })
}

pub(super) fn add_note(state: &mut StateChange, note: &str) {
    if state.verdict == StateVerdict::Keep {
        (state.verdict, state.reason) = (StateVerdict::Migrate, note.to_owned());
    } else {
        state.reason = format!("{}; {note}", state.reason);
    }
}

pub(crate) fn windowed(plan: &Plan) -> impl Iterator<Item = (&Node, &Step)> {
    plan.nodes.iter().filter_map(|node| {
        Some((node, node.steps.first().filter(|step| step.folds_rows() && step.op.incremental().is_none())?))
    })
}

pub(crate) fn find<'p>(plan: &'p Plan, id: &str) -> Option<(&'p Node, &'p Step)> {
    windowed(plan).find(|(_, step)| step.id == id)
}

fn source_name(node: &Node) -> Option<&str> {
    Some(&node.source()?.name)
}

pub(crate) const PORTS: [Port; 2] = [Port::Main, Port::Right];

/// What rows pass on their way to one input of a node.
#[derive(Default)]
pub(crate) struct Upstream<'p> {
    pub(crate) sources: BTreeSet<&'p str>,
    /// Of branches, and of filters that sources apply.
    pub(crate) conditions: BTreeSet<String>,
    pub(crate) steps: Vec<&'p Step>,
}

impl<'p> Upstream<'p> {
    pub(crate) fn of(plan: &'p Plan, node: &Node, port: Port) -> Self {
        Self::of_edges(plan, plan.inputs(node.id).filter(|edge| edge.port() == port).collect())
    }

    pub(super) fn of_edges(plan: &'p Plan, mut edges: Vec<&'p Edge>) -> Self {
        let (mut all, mut seen) = (Self::default(), BTreeSet::new());
        while let Some(edge) = edges.pop() {
            all.conditions.extend(edge.when.clone());
            if seen.insert(edge.from) {
                let node = plan.node(edge.from);
                if let NodeInput::Source(source) = &node.input {
                    all.sources.insert(&source.name);
                    all.conditions.insert(source.predicate.to_string());
                }
                all.steps.extend(
                    node.steps.iter().filter(|step| !step.id.ends_with(GUARD) && !step.id.ends_with(DELETES)),
                );
                edges.extend(plan.inputs(node.id));
            }
        }
        all
    }
}
