//! Lets a job's later run continue from the input of earlier ones, or refuses it (ADR 37).
//!
//! Markers among the state of an ack record what a task has done, so that nothing is inferred from an earlier plan.

mod kept;
mod written;

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::connector::Registry;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Node, NodeOutput, Port};
use conveyor_model::relational::is_script;
use conveyor_model::runs::{FULL_RESULT, LaterRuns, Role, Roles, WriteMode};
use conveyor_model::step::Step;
use conveyor_model::{Error, NodeId, Result, level};

use self::kept::{AtEnd, Kept};
pub(crate) use self::written::STATE as WRITTEN;
use crate::codes;
use crate::member::Portion;
use crate::operator::{BuildContext, Operator, StepInfo};
use crate::operators::{Upserts, check_lookups, may_repeat};

/// The step holds all that this input has had since its state began.
const KEPT: [&str; 2] = ["#kept-left", "#kept-right"];
/// An earlier run has finished.
const LATER: &str = "#later-run";

const START_OVER: &str = "if the sources still have all input, `--reset` reads it again (remove appended output first); \
                          or set `laterRuns: separate`, with which each run uses only its own rows";

/// Whether a key of an ack's state is a marker.
pub(crate) fn is_marker(key: &str) -> bool {
    KEPT.contains(&key) || [LATER, FULL_RESULT].contains(&key)
}

/// Whether a node had this marker at a commit.
pub(crate) fn has_marker(manifest: &Manifest, node: &str, marker: &str) -> bool {
    manifest.tasks.iter().any(|task| task.node == node && task.ack.state.contains_key(marker))
}

/// Whether a step had kept all of this input at a commit.
pub fn has_kept(manifest: &Manifest, node: &str, port: Port) -> bool {
    has_marker(manifest, node, KEPT[usize::from(port == Port::Right)])
}

/// What the last commit says of an `aggregate`, `top` or `join`.
#[derive(Debug, Clone, Copy, Default)]
struct Past {
    kept: [bool; 2],
    /// It holds rows whose results are not written.
    is_pending: bool,
    /// Unless it has kept its input, some of that is gone.
    has_released: bool,
    has_watermark: bool,
}

impl Past {
    fn of(manifest: &Manifest, node: &Node) -> Option<Self> {
        let tasks = manifest.tasks.iter().filter(|task| task.node == node.name);
        let status = tasks.filter_map(|task| task.ack.status).reduce(|a, b| a.plus(b, false))?;
        let totals = manifest.totals.get(&node.name)?;
        Some(Self {
            kept: KEPT.map(|marker| has_marker(manifest, &node.name, marker)),
            is_pending: status.open_windows > 0,
            has_released: if is_join(node) { status.rows_held < totals.folded } else { totals.produced > 0 },
            has_watermark: status.watermark.is_some(),
        })
    }

    fn lacks_input(self, role: Role) -> bool {
        self.has_released && role.keeps.iter().zip(self.kept).any(|(keeps, kept)| *keeps && !kept)
    }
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
        if part.level < level::FOURTH {
            return Ok(Self::default());
        }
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
        all.is_later =
            manifest.finished || manifest.tasks.iter().any(|task| task.ack.state.contains_key(LATER));
        match all.past.iter().find(|(node, past)| past.lacks_input(all.roles.get(**node))) {
            // A run that has begun to close windows by the watermark ends as it began.
            Some((_, past)) if past.has_watermark && !all.is_later => all.roles = Roles::default(),
            Some((node, _)) => {
                all.refusal =
                    Some(format!("`{}` has not kept the rows of earlier runs", plan.node(*node).name));
            }
            None if all.is_later => all.refusal.clone_from(&all.roles.conflict),
            None => {}
        }
        match &all.refusal {
            Some(why) if all.past.values().any(|past| past.is_pending) => return Err(refused(why)),
            Some(_) => {}
            None => plan.nodes.iter().try_for_each(|node| all.discard_obsolete(node))?,
        }
        Ok(all)
    }

    fn past(&self, node: &Node) -> Past {
        self.past.get(&node.id).copied().unwrap_or_default()
    }

    fn discard_obsolete(&mut self, node: &Node) -> Result<()> {
        let (role, past) = (self.roles.get(node.id), self.past(node));
        if role.keeps.contains(&true) {
            return Ok(());
        }
        let has_kept = past.kept.contains(&true);
        if role.full_output || (has_kept && !past.is_pending) {
            self.discarded.extend(node.steps.iter().map(|step| step.id.clone()));
        } else if has_kept && past.has_released && !is_join(node) {
            let why = "the step has added the rows of an unfinished run to those of earlier runs, and cannot separate them";
            return Err(Error::bad_input(codes::LATER_RUN_REFUSED, why)
                .at(&node.name)
                .help("let the job finish under the previous manifest, or start again with `--reset`"));
        }
        Ok(())
    }

    /// Adapts the operators of a task before their state is restored, and returns the markers of its acks.
    /// Fails if the state of a sink cannot be created.
    pub(crate) fn adapt(
        &self,
        operators: &mut Vec<(StepInfo, Box<dyn Operator>)>,
        node: &Node,
        (part, registry): (&Portion, &Registry),
        context: &BuildContext<'_>,
    ) -> Result<Vec<&'static str>> {
        check_lookups(&part.plan, node, context)?;
        if let Some((_, first)) = operators.first_mut() {
            first.set_upserts(Upserts::of(&part.plan, node, registry, context)?);
        }
        let (mut role, past) = (self.roles.get(node.id), self.past(node));
        if let NodeOutput::Sink(sink) = &node.output
            && role.full_output
            && self.refusal.is_none()
        {
            if role.write_mode == WriteMode::Upsert {
                operators.extend(written::build((node, sink), part, registry, context)?);
            }
            return Ok(vec![FULL_RESULT]);
        }
        if past.has_released && is_script(&part.plan) {
            let (info, inner) = operators.remove(0);
            let grown = || {
                Some(
                    Error::bad_input(
                        codes::LATER_RUN_REFUSED,
                        "the input has grown since the script was interrupted",
                    )
                    .help("run it with `--reset`"),
                )
            };
            operators
                .insert(0, (info, Box::new(Kept::new(inner, AtEnd::Nothing, [grown(), grown()], false))));
            return Ok(Vec::new());
        }
        if !node.steps.first().is_some_and(Step::folds_rows)
            || (self.refusal.is_none() && role.keeps == [false; 2])
        {
            return Ok(Vec::new());
        }
        let refusals = [0, 1].map(|side| {
            let is_unclear =
                self.is_later && self.setting.is_none() && role.keeps[side] && role.may_repeat[side];
            let unclear =
                || may_repeat("a source of the step can deliver rows again, as with `onReplace: read`");
            self.refusal.as_deref().map(refused).or_else(|| is_unclear.then(unclear))
        });
        let mut at_end = if is_join(node) { AtEnd::Delegate } else { AtEnd::SaveFirst };
        if self.refusal.is_some() {
            (role.keeps, role.full_input, at_end) = (past.kept, [false; 2], AtEnd::Nothing);
        }
        let (info, mut inner) = operators.remove(0);
        inner.keep_input(role, self.setting);
        operators.insert(0, (info, Box::new(Kept::new(inner, at_end, refusals, past.is_pending))));
        let kept = KEPT.into_iter().zip(role.keeps).filter_map(|(marker, keeps)| keeps.then_some(marker));
        Ok(kept.chain(self.is_later.then_some(LATER)).collect())
    }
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
