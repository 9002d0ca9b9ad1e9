//! What the steps of a job keep for its later runs. This follows from the plan, so stored plans need no change (ADR 37).
//!
//! An edge carries either the new rows of a run, or a *full result*: all rows that follow from all input so far. Each
//! incarnation that reaches the end of the input sends a full result exactly once.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::connector::Registry;
use crate::facts::{PlanKind, Upserts};
use crate::plan::{Edge, Mode, Node, NodeInput, NodeOutput, Plan, Port};
use crate::step::{Op, Step};
use crate::windows::{Aggregate, Emit, Join, JoinType, TimeCondition, WINDOW_END, WINDOW_START};

/// The key of [`LaterRuns`] in a manifest, and in the stored settings of each `aggregate`, `top` and `join`.
pub const SETTING: &str = "laterRuns";

/// What a user has said about the later runs of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LaterRuns {
    /// New rows add to the earlier ones, even if they look like a repeated delivery.
    Combined,
    /// As `Combined`, and written rows may stay although they are no longer in the result.
    Lenient,
    /// Each run uses only the rows that it reads.
    Separate,
}

impl LaterRuns {
    /// The setting of a plan.
    pub fn of(plan: &Plan) -> Option<Self> {
        plan.nodes.iter().flat_map(|node| &node.steps).find_map(|step| match &step.op {
            Op::Extension(extension) => Self::deserialize(extension.settings.get(SETTING)?).ok(),
            _ => None,
        })
    }
}

/// What a sink does with rows of earlier runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WriteMode {
    /// They stay.
    #[default]
    Append,
    /// A row replaces the one with the same key.
    Upsert,
    /// It can replace all of them: see [`Revertible::replace_before`](crate::sink::Revertible::replace_before).
    Replace,
}

/// What a later run does, if an incremental job reads only [plain queries](crate::connector::Abilities::is_plain_query).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Queries {
    /// It asks them again, because it upserts their rows through stateless steps.
    AskedAgain,
    /// It does not ask them, because their rows would count twice.
    AskedOnce,
}

impl Queries {
    /// `None` for any other plan. Next to another source, a query may be a backfill, which must not overwrite newer rows.
    pub fn of(plan: &Plan, registry: &Registry) -> Option<Self> {
        let has_only_queries = plan.sources().all(|(_, source)| {
            let connector = registry.sources.get(source.connector.as_str());
            connector
                .is_some_and(|connector| (connector.descriptor().abilities.is_plain_query)(&source.config))
        });
        if plan.mode != Mode::Job || plan.facts.kind != PlanKind::Incremental || !has_only_queries {
            return None;
        }
        Some(if Upserts::of(plan, registry).is_some() { Self::AskedAgain } else { Self::AskedOnce })
    }
}

impl Upserts {
    /// `None` for any other plan, and for a rebuild.
    pub fn of(plan: &Plan, registry: &Registry) -> Option<Self> {
        let modes = Vec::from_iter(plan.nodes.iter().filter_map(|node| write_mode(plan, node, registry)));
        let upserts = !modes.is_empty() && modes.iter().all(|mode| *mode == WriteMode::Upsert);
        if !upserts || !is_stateless(plan) || plan.facts.kind != PlanKind::Incremental {
            return None;
        }
        Some(if plan.sources().count() == 1 { Self::FromOneSource } else { Self::FromSeveralSources })
    }
}

/// Whether no step of a plan remembers anything of earlier rows.
pub fn is_stateless(plan: &Plan) -> bool {
    plan.nodes.iter().flat_map(|node| &node.steps).all(|step| !step.op.properties().stateful)
}

/// The part of one node, which [`Role::inputs`] and [`Role::output`] summarize. Arrays have the main or left input, then the right one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Role {
    /// Its first step keeps this input after the end of a run.
    pub keeps: [bool; 2],
    /// This input is a full result, so state that an earlier incarnation made from it is discarded.
    pub full_input: [bool; 2],
    /// It sends or writes a full result.
    pub full_output: bool,
    /// A source of this input may deliver earlier rows again.
    pub may_repeat: [bool; 2],
    /// This input has groups of the rows of single runs.
    pub grouped: [bool; 2],
    /// A source leads to both inputs.
    pub is_self_join: bool,
    /// Of its sink.
    pub write_mode: WriteMode,
}

/// What an input of a node consists of, when a job runs more than once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Input {
    /// The new rows of this run, which are dropped at its end.
    #[default]
    OfThisRun,
    /// The new rows of this run, which are added to those that the node has kept from earlier runs.
    Kept,
    /// A full result, which replaces what earlier incarnations have sent.
    FullResult,
}

/// What a node sends or writes in each run of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Output {
    /// The rows that follow from the new input of this run.
    NewRows,
    /// The rows that follow from all input so far.
    FullResult,
}

impl Role {
    /// The main or left input, then the right one.
    pub fn inputs(self) -> [Input; 2] {
        [0, 1].map(|side| match (self.full_input[side], self.keeps[side]) {
            (true, _) => Input::FullResult,
            (false, true) => Input::Kept,
            (false, false) => Input::OfThisRun,
        })
    }

    /// This role with other inputs.
    #[must_use]
    pub fn with_inputs(self, inputs: [Input; 2]) -> Self {
        let are = |kind| inputs.map(|input| input == kind);
        Self { keeps: are(Input::Kept), full_input: are(Input::FullResult), ..self }
    }

    /// Whether any input is [`Input::Kept`].
    pub fn keeps_input(self) -> bool {
        self.inputs().contains(&Input::Kept)
    }

    /// What the node sends or writes.
    pub fn output(self) -> Output {
        if self.full_output { Output::FullResult } else { Output::NewRows }
    }
}

/// The roles of a plan's nodes.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Roles {
    nodes: Vec<Role>,
    /// Why a later run cannot be right. No node has a role then.
    pub conflict: Option<String>,
}

/// What is known of the rows on an edge.
#[derive(Clone, Default)]
struct Content {
    sources: BTreeSet<NodeId>,
    has_full: bool,
    has_new: bool,
    may_repeat: bool,
    is_grouped: bool,
}

/// The kinds of sinks that a node leads to.
#[derive(Clone, Copy, Default)]
struct Reach {
    report: bool,
    append: bool,
    /// It or a later node groups rows.
    groups: bool,
}

impl Roles {
    /// Streams, replays and jobs with separate runs have no roles.
    pub fn of(plan: &Plan, registry: &Registry) -> Self {
        Self::under(LaterRuns::of(plan), plan, registry)
    }

    /// The roles that a plan would have with this setting.
    pub fn under(setting: Option<LaterRuns>, plan: &Plan, registry: &Registry) -> Self {
        let is_separate = setting == Some(LaterRuns::Separate);
        if plan.mode != Mode::Job || is_separate || plan.pipeline.is_replay() {
            return Self::default();
        }
        let (mut nodes, mut outputs) = (Vec::new(), Vec::new());
        for (node, reach) in plan.nodes.iter().zip(reaches(plan, registry)) {
            let input = |port| merged(inputs(plan, node).filter(|edge| edge.port() == port), &outputs);
            let both = [input(Port::Main), input(Port::Right)];
            let write_mode = write_mode(plan, node, registry).unwrap_or_default();
            let role = Role { write_mode, ..role(node, &both, reach, setting) };
            let conflict = if both.iter().any(|input| input.has_full && input.has_new) {
                Some("gets both a result over all input and the new rows of each run")
            } else {
                (role.full_output && reach.append)
                    .then_some("leads both to a sink that replaces its results and to one that appends them")
            };
            if let Some(why) = conflict {
                return Self { nodes: Vec::new(), conflict: Some(format!("`{}` {why}", node.name)) };
            }
            let mut output = merged(inputs(plan, node), &outputs);
            (output.has_full, output.has_new) = (role.full_output, !role.full_output);
            output.is_grouped = !role.full_output && (output.is_grouped || has_final_groups(node));
            if let NodeInput::Source(source) = &node.input {
                let connector = registry.sources.get(source.connector.as_str());
                output.may_repeat =
                    connector.is_some_and(|connector| connector.may_repeat_rows(&source.config));
                output.sources.insert(node.id);
            }
            nodes.push(role);
            outputs.push(output);
        }
        Self { nodes, conflict: None }
    }

    /// The role of a node.
    pub fn get(&self, node: NodeId) -> Role {
        self.nodes.get(node.0 as usize).copied().unwrap_or_default()
    }

    /// Whether any step keeps input.
    pub fn keeps_input(&self) -> bool {
        self.nodes.iter().any(|role| role.keeps_input())
    }
}

fn role(node: &Node, inputs: &[Content; 2], reach: Reach, setting: Option<LaterRuns>) -> Role {
    let full_input = inputs.each_ref().map(|input| input.has_full);
    let mut role = Role {
        full_input,
        full_output: full_input.contains(&true),
        may_repeat: inputs.each_ref().map(|input| input.may_repeat),
        grouped: inputs.each_ref().map(|input| input.is_grouped),
        is_self_join: !inputs[0].sources.is_disjoint(&inputs[1].sources),
        ..Role::default()
    };
    if let Some(join) = join(node) {
        if setting.is_none() && !role.full_output && closes_by_watermark(&join, reach) {
            return role;
        }
        // A run's rows with their own totals belong to that run.
        let is_of_one_run = role.is_self_join && role.grouped.contains(&true);
        role.keeps = full_input.map(|is_full| !is_full && !is_of_one_run);
        let is_as_of = join.times.is_some_and(|times| matches!(times.condition, TimeCondition::AsOf { .. }));
        let results_can_change = is_as_of || join.join_type != JoinType::Inner;
        role.full_output |= results_can_change && reach.report && !reach.append;
    } else if has_final_groups(node) && reach.report {
        (role.keeps[0], role.full_output) = (!full_input[0], true);
    }
    role
}

/// Whether a join has appended results that wait for the watermark: its rows without a match, or the windows after it. If it kept its
/// input, they would wait for the end of the job.
fn closes_by_watermark(join: &Join, reach: Reach) -> bool {
    let is_bounded =
        join.times.as_ref().is_some_and(|times| !matches!(times.condition, TimeCondition::AsOf { .. }));
    is_bounded
        && join.retention.by_watermark
        && !reach.report
        && (reach.groups || join.join_type != JoinType::Inner)
}

fn join(node: &Node) -> Option<Join> {
    let Op::Extension(extension) =
        &node.steps.first().filter(|step| step.is_join() && step.op.incremental().is_none())?.op
    else {
        return None;
    };
    extension.settings().ok()
}

fn has_final_groups(node: &Node) -> bool {
    node.steps.first().and_then(Step::grouping).is_some_and(|grouping| grouping.emit == Emit::Final)
}

/// The edges that bring a node its rows.
fn inputs<'p>(plan: &'p Plan, node: &Node) -> impl Iterator<Item = &'p Edge> + use<'p> {
    plan.inputs(node.id).filter(|edge| !edge.carries_dead_letters())
}

fn merged<'p>(edges: impl Iterator<Item = &'p Edge>, outputs: &[Content]) -> Content {
    let mut all = Content::default();
    for one in edges.filter_map(|edge| outputs.get(edge.from.0 as usize)) {
        all.sources.extend(&one.sources);
        all.has_full |= one.has_full;
        all.has_new |= one.has_new;
        all.may_repeat |= one.may_repeat;
        all.is_grouped |= one.is_grouped;
    }
    all
}

fn reaches(plan: &Plan, registry: &Registry) -> Vec<Reach> {
    let mut all = vec![Reach::default(); plan.nodes.len()];
    for (index, node) in plan.nodes.iter().enumerate().rev() {
        if let Some(mode) = write_mode(plan, node, registry) {
            all[index] =
                Reach { report: mode != WriteMode::Append, append: mode == WriteMode::Append, groups: false };
        }
        all[index].groups |= has_final_groups(node);
        let own = all[index];
        for edge in inputs(plan, node) {
            all[edge.from.0 as usize].report |= own.report;
            all[edge.from.0 as usize].append |= own.append;
            all[edge.from.0 as usize].groups |= own.groups;
        }
    }
    all
}

/// How a node's sink writes. `None` without a sink, and for standard output, which shows whatever the other sinks need.
pub fn write_mode(plan: &Plan, node: &Node, registry: &Registry) -> Option<WriteMode> {
    let NodeOutput::Sink(sink) = &node.output else { return None };
    let connector = registry.sinks.get(sink.connector.as_str()).filter(|sink| !sink.takes_stdout())?;
    // A key of a topic or an API may only order rows. It identifies them if it has the key of their groups.
    let key = connector.target_info(&sink.config).key_columns;
    let identifies = |edge: &Edge| {
        let step = plan.node(edge.from).steps.first().filter(|step| step.op.keyword() == Aggregate::KEYWORD);
        step.and_then(Step::grouping).is_some_and(|groups| {
            let has_bound = key.iter().any(|column| column == WINDOW_START || column == WINDOW_END);
            groups.key.iter().all(|column| key.contains(column)) && (has_bound || groups.window.is_none())
        })
    };
    Some(match connector.write_mode(&sink.config, sink.delivery) {
        WriteMode::Append if !key.is_empty() && inputs(plan, node).all(identifies) => WriteMode::Upsert,
        declared => declared,
    })
}
