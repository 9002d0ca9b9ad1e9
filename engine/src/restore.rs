//! Restores positions, watermarks and operator state from the committed epoch.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use conveyor_epoch::{source_records, state_parts};
use conveyor_model::connector::Registry;
use conveyor_model::facts::StateKey;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Forget, Mode, Node, Partition, Plan};
use conveyor_model::runs::WriteMode;
use conveyor_model::source::SavedRecords;
use conveyor_model::state::{StateRef, StateStore};
use conveyor_model::step::Step;
use conveyor_model::windows::{Aggregate, Join, Top};
use conveyor_model::{Positions, Result, TaskId, Watermark, planted};

use crate::chain::Chain;
use crate::config::EngineComponents;
use crate::inbox::{self, Inbox};
use crate::later_runs::Continuation;
use crate::member::Portion;
use crate::operator::Operator;
use crate::reload::EmptySteps;
use crate::rewind::Rewind;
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
        states: &BTreeMap<StateKey, StateRef>,
        key: &StateKey,
    ) -> Result<Option<Self>> {
        let Some(head) = states.get(key) else { return Ok(None) };
        let bytes = state.get(head).await.map_err(|e| e.at(key.to_string()))?;
        Ok(Some(Self { subtask, of, head: (head.clone(), bytes), runs: runs(states, key) }))
    }

    /// All objects but the head, those of the newest run first.
    fn parts(&self) -> impl Iterator<Item = &StateRef> {
        let by_age = self.runs.iter().rev().enumerate();
        by_age.flat_map(|(age, run)| &run.objects[..run.objects.len() - usize::from(age == 0)])
    }
}

/// The runs of a step among the state of an ack, the oldest first.
fn runs(states: &BTreeMap<StateKey, StateRef>, key: &StateKey) -> Vec<Run> {
    // Compression roughly halves their size.
    let run =
        |objects: Vec<StateRef>| Run { size: 2 * objects.iter().map(|o| o.bytes).sum::<u64>(), objects };
    state_parts::runs(states, key).into_iter().map(run).collect()
}

/// The steps of a task, and the stored runs that each resumes from.
pub(crate) struct TaskChain {
    pub(crate) task: TaskId,
    pub(crate) chain: Chain,
    pub(crate) runs: BTreeMap<StateKey, Vec<Run>>,
}

/// The state to restore.
#[derive(Debug, Default)]
pub(crate) struct StartState {
    positions: BTreeMap<String, Positions>,
    states: BTreeMap<StateKey, Vec<Saved>>,
    /// By node: a source's records, and the runs that each subtask continues.
    records: BTreeMap<String, (SavedRecords, BTreeMap<u32, Vec<Run>>)>,
    /// One list for all subtasks of sources that have none.
    no_records: SavedRecords,
    /// See [`Rewind::steps`].
    rewound: BTreeMap<String, Watermark>,
    held: BTreeMap<TaskId, Vec<StateRef>>,
    /// The steps that emit all their totals again.
    repeated: BTreeSet<String>,
    /// The steps whose subtasks each hold the keys of one range of hashes.
    partitioned: BTreeSet<String>,
    /// Watermarks, and what was idle.
    pub(crate) marks: StartWatermarks,
    pub(crate) continuation: Continuation,
    pub(crate) empty: EmptySteps,
    pub(crate) inboxes: Vec<Inbox>,
}

/// Steps that some task of this member runs.
pub(crate) fn steps_here(part: &Portion) -> impl Iterator<Item = &Step> {
    let here = |node: &&Node| part.tasks.iter().any(|task| task.node == node.id);
    part.plan.nodes.iter().filter(here).flat_map(|n| &n.steps)
}

/// The keyed steps of a stream that get all their rows by the hash of their key.
fn partitioned(plan: &Plan) -> BTreeSet<String> {
    let is_hashed = |node: &&Node| {
        plan.inputs(node.id).all(|edge| matches!(&edge.partition, Partition::Hash(key) if !key.is_empty()))
    };
    let is_keyed = |step: &&Step| {
        ["dedupe", Aggregate::KEYWORD, Top::KEYWORD, Join::KEYWORD].contains(&step.op.keyword())
    };
    let nodes = plan.nodes.iter().filter(|node| plan.mode == Mode::Streaming && node.source().is_none());
    let steps = nodes.filter(is_hashed).filter_map(|node| node.steps.first()).filter(is_keyed);
    steps.filter(|step| step.op.incremental().is_none()).map(|step| step.id.clone()).collect()
}

/// Whether two subtasks, each with its parallelism, have hashes in common. Each has one range of them.
fn share_keys((one, of_one): (u32, u32), (other, of_other): (u32, u32)) -> bool {
    let [one, of_one, other, of_other] = [one, of_one, other, of_other].map(u64::from);
    one * of_other < (other + 1) * of_one && other * of_one < (one + 1) * of_other
}

/// An operator that is restored.
struct Taker<'o> {
    /// The former subtask whose runs it continues.
    own: Option<u32>,
    /// Its subtask and the parallelism.
    place: (u32, u32),
    operator: &'o mut Box<dyn Operator>,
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
        let empty = EmptySteps::new(manifest, plan, part.plan_version);
        let mut all =
            Self { continuation, empty, inboxes, partitioned: partitioned(plan), ..Self::default() };
        let Some(manifest) = manifest else {
            all.seed(part, components).await?;
            return Ok(all);
        };
        let nothing = Forget::default();
        let forget = if manifest.plan_version < part.plan_version { &plan.forget } else { &nothing };
        let rewind = Rewind::of(manifest, plan);
        let manifest = &*rewind.apply(manifest);
        all.rewound = rewind.steps(plan);
        all.load_sinks(manifest, plan, forget, &components.registry);
        all.marks = StartWatermarks::of(manifest, plan, &forget.sources);
        if let Some(before) = &components.before {
            all.marks.inherit(manifest, &before.plan, plan, &forget.sources, &all.rewound);
        }
        for task in manifest.tasks.iter().filter(|t| !forget.sources.contains(&t.node)) {
            let positions = all.positions.entry(task.node.clone()).or_default();
            positions.extend(task.ack.positions.iter().map(|(id, state)| (id.clone(), state.clone())));
            for key in task.ack.state.keys() {
                match key {
                    StateKey::Step(step) if forget.steps.contains(step) => continue,
                    StateKey::Step(step) if all.continuation.discarded.contains(step) => continue,
                    StateKey::Step(step)
                        if !plan.nodes.iter().flat_map(|n| &n.steps).any(|s| s.id == *step) =>
                    {
                        if task.ack.status.is_none_or(|status| status.rows_held > 0) {
                            tracing::warn!(%step, "the plan no longer has this step; its state is not restored");
                        }
                        continue;
                    }
                    StateKey::Step(step) if steps_here(part).any(|s| s.id == *step) => {}
                    StateKey::Written(_) => {}
                    _ => continue,
                }
                let of = manifest.tasks.iter().filter(|t| t.node == task.node).count() as u32;
                let place = (task.ack.task.subtask, of);
                let saved = Saved::read(components.state.as_ref(), place, &task.ack.state, key).await?;
                all.states.entry(key.clone()).or_default().extend(saved);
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
            let runs = runs(&task.ack.state, &StateKey::SourceRecords);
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
                let key = StateKey::step(&step.id);
                let saved = Saved::read(components.state.as_ref(), (0, 0), &task.ack.state, &key).await?;
                self.states.entry(key).or_default().extend(saved);
            }
        }
        Ok(())
    }

    /// Whether there is state for a step.
    pub(crate) fn has(&self, step: &str) -> bool {
        self.states.get(&StateKey::step(step)).is_some_and(|saved| !saved.is_empty())
    }

    /// Progress of all splits of a source node.
    pub(crate) fn positions(&self, node: &str) -> Positions {
        self.positions.get(node).cloned().unwrap_or_default()
    }

    /// The objects with the rows that a sink's task has to write again.
    pub(crate) fn held_rows(&self, task: TaskId) -> Vec<StateRef> {
        self.held.get(&task).cloned().unwrap_or_default()
    }

    /// Restores the steps of a node's tasks. With unchanged parallelism each keeps its own stored runs. Otherwise each object that may
    /// have their keys is read once for all of them, and the first checkpoint rewrites the state.
    /// Fails with `Corrupt` if an object is damaged, or the step's error.
    pub(crate) async fn give(
        &self,
        tasks: &mut [TaskChain],
        parallelism: u32,
        state: &dyn StateStore,
    ) -> Result<()> {
        let mut steps = BTreeMap::<_, Vec<_>>::new();
        for TaskChain { task, chain, runs } in tasks {
            for (step, operator) in chain.operators() {
                let key = operator.state_key(&step.id);
                let Some(all) = self.states.get(&key) else { continue };
                let all = if planted("edit-drops-state") && all[0].of != parallelism {
                    &all[..1]
                } else {
                    &all[..]
                };
                let own = all
                    .iter()
                    .find(|s| (s.subtask, s.of) == (task.subtask, parallelism) && is_part(&s.head.1));
                let heads = match own.filter(|own| !StepState::is_head(&own.head.1)) {
                    Some(own) => vec![own.head.1.clone()],
                    None => all.iter().map(|s| s.head.1.clone()).collect(),
                };
                operator.restore(&heads).map_err(|e| e.at(&step.name))?;
                runs.extend(own.map(|own| (key.clone(), own.runs.clone())));
                steps.entry((key, step.name.clone())).or_default().push(Taker {
                    own: own.map(|own| own.subtask),
                    place: (task.subtask, parallelism),
                    operator,
                });
            }
        }
        for ((key, name), operators) in steps {
            self.give_parts(&key, operators, state).await.map_err(|e| e.at(&name))?;
        }
        Ok(())
    }

    /// An operator that continues no runs takes the parts of all former subtasks that may have its keys.
    async fn give_parts(
        &self,
        key: &StateKey,
        mut operators: Vec<Taker<'_>>,
        state: &dyn StateStore,
    ) -> Result<()> {
        let all = &self.states[key];
        let step = key.step_id().unwrap_or_default();
        for saved in all {
            let has_range = self.partitioned.contains(step) && saved.of > 0;
            let mut takers = Vec::from_iter(operators.iter_mut().filter(|taker| match taker.own {
                Some(own) => own == saved.subtask,
                None => !has_range || share_keys((saved.subtask, saved.of), taker.place),
            }));
            for object in Vec::from_iter(saved.parts().filter(|_| !takers.is_empty())) {
                let bytes = state.get(object).await?;
                takers.iter_mut().try_for_each(|taker| taker.operator.restore_part(&bytes))?;
            }
        }
        for Taker { own, operator, .. } in operators {
            // A replay saves only what it adds, for the pipeline to merge. It reads no rows after a restart.
            if own.is_some() || all.iter().all(|seed| seed.of == 0) {
                operator.mark_clean();
            }
            operator.on_restored()?;
            if let Some(&limit) = self.rewound.get(step) {
                operator.rewind(limit);
            }
            if self.repeated.contains(step) {
                operator.repeat_results()?;
            }
        }
        Ok(())
    }

    /// Finds what the sinks have to get again: the rows of their open files and, after a savepoint was restored, the totals that they upsert.
    fn load_sinks(&mut self, manifest: &Manifest, plan: &Plan, forget: &Forget, registry: &Registry) {
        for (node, sink) in plan.sinks() {
            for task in manifest
                .tasks
                .iter()
                .filter(|task| task.node == node.name && !forget.steps.contains(&node.name))
            {
                let objects = task
                    .ack
                    .state
                    .iter()
                    .filter(|(key, _)| matches!(key, StateKey::HeldRows(_)))
                    .map(|(_, object)| object.clone());
                self.held
                    .entry(TaskId { node: node.id, subtask: task.ack.task.subtask % node.parallelism })
                    .or_default()
                    .extend(objects);
            }
            let upserts = || {
                registry
                    .sinks
                    .get(sink.connector.as_str())
                    .is_some_and(|of| of.write_mode(&sink.config, sink.delivery) == WriteMode::Upsert)
            };
            if manifest.restored.is_some() && upserts() {
                self.repeated.extend(
                    conveyor_epoch::reset::upstream(plan, node)
                        .iter()
                        .flat_map(|node| &node.steps)
                        .map(|step| step.id.clone()),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::partition::subtask_of;

    #[test]
    fn subtasks_share_keys_exactly_if_a_hash_belongs_to_both() {
        for (before, after) in (1..=7).flat_map(|before| (1..=7).map(move |after| (before, after))) {
            let hashes = (0..=1000).map(|part| u64::MAX / 1000 * part);
            let pairs =
                Vec::from_iter(hashes.map(|hash| (subtask_of(hash, before), subtask_of(hash, after))));
            for (old, new) in (0..before).flat_map(|old| (0..after).map(move |new| (old, new))) {
                assert_eq!(super::share_keys((old, before), (new, after)), pairs.contains(&(old, new)));
            }
        }
    }
}
