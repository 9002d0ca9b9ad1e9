//! Restores positions, watermarks and operator state from the committed epoch.

use std::collections::BTreeMap;

use bytes::Bytes;
use conveyor_epoch::{source_records, state_parts};
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Forget, Node};
use conveyor_model::source::SavedRecords;
use conveyor_model::state::{StateRef, StateStore};
use conveyor_model::step::Step;
use conveyor_model::{Positions, Result, Watermark, planted};

use crate::chain::Chain;
use crate::config::EngineComponents;
use crate::inbox::{self, Inbox};
use crate::later_runs::{Continuation, WRITTEN, is_marker};
use crate::member::Portion;
use crate::rewind::Rewind;
use crate::staging::is_rows;
use crate::start_watermarks::StartWatermarks;
use crate::state::{StepState, is_part};

/// A sorted run of state changes, stored as one or more objects.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    /// Approximate in-memory size of its records.
    pub(crate) size: u64,
    /// In the order of their keys.
    pub(crate) objects: Vec<StateRef>,
}

/// One subtask's saved state for a step.
#[derive(Debug)]
struct Saved {
    subtask: u32,
    /// The parallelism at the time; 0 if the state is from another pipeline.
    of: u32,
    head: (StateRef, Bytes),
    /// The oldest first.
    runs: Vec<Run>,
}

impl Saved {
    async fn read(
        state: &dyn StateStore,
        (subtask, of): (u32, u32),
        states: &BTreeMap<String, StateRef>,
        step: &str,
    ) -> Result<Option<Self>> {
        let Some(head) = states.get(step) else { return Ok(None) };
        let bytes = state.get(head).await.map_err(|e| e.at(step))?;
        Ok(Some(Self { subtask, of, head: (head.clone(), bytes), runs: runs(states, step) }))
    }

    /// All objects but the head, those of the newest run first.
    fn parts(&self) -> impl Iterator<Item = &StateRef> {
        let by_age = self.runs.iter().rev().enumerate();
        by_age.flat_map(|(age, run)| &run.objects[..run.objects.len() - usize::from(age == 0)])
    }
}

/// The runs of a step among the state of an ack, the oldest first.
fn runs(states: &BTreeMap<String, StateRef>, step: &str) -> Vec<Run> {
    // Compression roughly halves their size.
    let run =
        |objects: Vec<StateRef>| Run { size: 2 * objects.iter().map(|o| o.bytes).sum::<u64>(), objects };
    state_parts::runs(states, step).into_iter().map(run).collect()
}

/// The state to restore.
#[derive(Debug, Default)]
pub(crate) struct StartState {
    positions: BTreeMap<String, Positions>,
    states: BTreeMap<String, Vec<Saved>>,
    /// By node: a source's records, and the runs that each subtask continues.
    records: BTreeMap<String, (SavedRecords, BTreeMap<u32, Vec<Run>>)>,
    /// One list for all subtasks of sources that have none.
    no_records: SavedRecords,
    /// See [`Rewind::steps`].
    rewound: BTreeMap<String, Watermark>,
    /// Watermarks, and what was idle.
    pub(crate) marks: StartWatermarks,
    pub(crate) continuation: Continuation,
    pub(crate) inboxes: Vec<Inbox>,
}

/// Steps that some task of this member runs.
pub(crate) fn steps_here(part: &Portion) -> impl Iterator<Item = &Step> {
    let here = |node: &&Node| part.tasks.iter().any(|task| task.node == node.id);
    part.plan.nodes.iter().filter(here).flat_map(|n| &n.steps)
}

impl StartState {
    /// Reads the state that this member needs from a manifest, except what its plan version discards.
    /// Fails with `Corrupt` if a state object is damaged.
    pub(crate) async fn load(
        manifest: Option<&Manifest>,
        part: &Portion,
        components: &EngineComponents,
    ) -> Result<Self> {
        let plan = part.plan.as_ref();
        let continuation = Continuation::new(manifest, part, &components.registry)?;
        let inboxes = inbox::restore(manifest, part, components.state.as_ref()).await?;
        let mut all = Self { continuation, inboxes, ..Self::default() };
        let Some(manifest) = manifest else {
            all.seed(part, components).await?;
            return Ok(all);
        };
        let nothing = Forget::default();
        let forget = if manifest.plan_version < part.plan_version { &plan.forget } else { &nothing };
        let rewind = Rewind::of(manifest, plan);
        let manifest = &*rewind.apply(manifest);
        all.rewound = rewind.steps(plan);
        all.marks = StartWatermarks::of(manifest, plan, &forget.sources);
        if let Some(before) = &components.before {
            all.marks.inherit(manifest, &before.plan, plan, &forget.sources, &all.rewound);
        }
        for task in manifest.tasks.iter().filter(|t| !forget.sources.contains(&t.node)) {
            let positions = all.positions.entry(task.node.clone()).or_default();
            positions.extend(task.ack.positions.iter().map(|(id, state)| (id.clone(), state.clone())));
            let heads =
                task.ack.state.keys().filter(|key| state_parts::parse_part(key).is_none() && !is_rows(key));
            for step in heads.filter(|step| *step != source_records::STEP && !forget.steps.contains(*step)) {
                if is_marker(step)
                    || step.starts_with(conveyor_epoch::inbox::PREFIX)
                    || all.continuation.discarded.contains(step)
                {
                    continue;
                }
                let is_of_sink = step.starts_with(WRITTEN);
                if !is_of_sink && !plan.nodes.iter().flat_map(|n| &n.steps).any(|s| s.id == *step) {
                    if task.ack.status.is_none_or(|status| status.rows_held > 0) {
                        tracing::warn!(%step, "the plan no longer has this step; its state is not restored");
                    }
                    continue;
                }
                if !is_of_sink && !steps_here(part).any(|s| s.id == *step) {
                    continue;
                }
                let of = manifest.tasks.iter().filter(|t| t.node == task.node).count() as u32;
                let place = (task.ack.task.subtask, of);
                let saved = Saved::read(components.state.as_ref(), place, &task.ack.state, step).await?;
                all.states.entry(step.clone()).or_default().extend(saved);
            }
        }
        for node in plan.nodes.iter().filter(|node| !forget.sources.contains(&node.name)) {
            if part.tasks.iter().any(|task| task.node == node.id) {
                all.load_records(manifest, node, components.state.as_ref())
                    .await
                    .map_err(|e| e.at(&node.name))?;
            }
        }
        Ok(all)
    }

    async fn load_records(&mut self, manifest: &Manifest, node: &Node, state: &dyn StateStore) -> Result<()> {
        let tasks: Vec<_> = manifest.tasks.iter().filter(|task| task.node == node.name).collect();
        let kept = tasks.len() == node.parallelism as usize;
        let (mut entries, mut continued) = (Vec::new(), BTreeMap::new());
        for task in tasks {
            entries.extend(source_records::read(state, &task.ack.state).await?);
            let runs = runs(&task.ack.state, source_records::STEP);
            if kept && !runs.is_empty() {
                continued.insert(task.ack.task.subtask, runs);
            }
        }
        self.records.insert(node.name.clone(), (SavedRecords::new(entries, kept), continued));
        Ok(())
    }

    /// The records of a source node.
    pub(crate) fn records(&self, node: &str) -> SavedRecords {
        self.records.get(node).map_or_else(|| self.no_records.clone(), |(saved, _)| saved.clone())
    }

    /// The stored runs of records that a source's subtask continues.
    pub(crate) fn record_runs(&self, node: &str, subtask: u32) -> Option<Vec<Run>> {
        self.records.get(node)?.1.get(&subtask).cloned()
    }

    /// Seeds `dedupe` keys from another pipeline's epoch. Its buffered rows, positions and watermarks are not
    /// copied.
    async fn seed(&mut self, part: &Portion, components: &EngineComponents) -> Result<()> {
        let Some(seed) = &components.seed else { return Ok(()) };
        let steps = steps_here(part).filter(|s| s.op.properties().seeds_replay);
        for step in steps {
            for task in &seed.tasks {
                let saved = Saved::read(components.state.as_ref(), (0, 0), &task.ack.state, &step.id);
                self.states.entry(step.id.clone()).or_default().extend(saved.await?);
            }
        }
        Ok(())
    }

    /// Whether there is state for a step.
    pub(crate) fn has(&self, step: &str) -> bool {
        self.states.get(step).is_some_and(|saved| !saved.is_empty())
    }

    /// Progress of all splits of a source node.
    pub(crate) fn positions(&self, node: &str) -> Positions {
        self.positions.get(node).cloned().unwrap_or_default()
    }

    /// Restores a subtask's steps. Returns, by step, the stored runs that stay in use: with unchanged
    /// parallelism each subtask keeps its own. Otherwise the first checkpoint rewrites the state.
    /// Fails with `Corrupt` if an object is damaged, or the step's error.
    pub(crate) async fn give(
        &self,
        chain: &mut Chain,
        subtask: u32,
        parallelism: u32,
        state: &dyn StateStore,
    ) -> Result<BTreeMap<String, Vec<Run>>> {
        let mut runs = BTreeMap::new();
        for (step, operator) in chain.operators() {
            let Some(all) = self.states.get(step.id.as_ref()) else { continue };
            let is_own = |s: &&Saved| (s.subtask, s.of) == (subtask, parallelism) && is_part(&s.head.1);
            let own = all.iter().find(is_own);
            let mut saved: Vec<&Saved> = own.map_or_else(|| all.iter().collect(), |own| vec![own]);
            if planted("edit-drops-state") {
                saved.truncate(1);
            }
            let heads: Vec<Bytes> = match own.is_some_and(|own| StepState::is_head(&own.head.1)) {
                true => all.iter().map(|s| s.head.1.clone()).collect(),
                false => saved.iter().map(|s| s.head.1.clone()).collect(),
            };
            operator.restore(&heads).map_err(|e| e.at(&step.name))?;
            for object in Vec::from_iter(saved.iter().flat_map(|s| s.parts())) {
                let bytes = state.get(object).await.map_err(|e| e.at(&step.name))?;
                operator.restore_part(&bytes).map_err(|e| e.at(&step.name))?;
            }
            if let Some(own) = own {
                operator.mark_clean();
                runs.insert(step.id.to_string(), own.runs.clone());
            } else if all.iter().all(|seed| seed.of == 0) {
                // A replay saves only what it adds, for the pipeline to merge. It reads no rows after a restart.
                operator.mark_clean();
            }
            operator.on_restored().map_err(|e| e.at(&step.name))?;
            if let Some(&limit) = self.rewound.get(step.id.as_ref()) {
                operator.rewind(limit);
            }
        }
        Ok(runs)
    }
}
