//! Builds a case in memory, and compares what a command does there with the rows of a table.

use std::collections::BTreeMap;
use std::panic::Location;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use conveyor_model::connector::Registry;
use conveyor_model::life::Holder;
use conveyor_model::log::{Command, Committed, Log, Outcome, Phase, PipelineState, Refusal};
use conveyor_model::manifest::{self, Manifest, Manifests as _, NamedAck, StagedRef, TaskAck};
use conveyor_model::plan::{Node, Plan};
use conveyor_model::{Clock, Epoch, Incarnation, Kind, PipelineId, Result, RowCounters, TaskId};
use conveyor_planner::{Document, Objects};
use conveyor_store::Store;
use serde_json::Value;

use super::case::{Case, LAST, LIFE};
use crate::codes;
use crate::manifests::{self, Selection};
use crate::start::Checks;
use crate::targets::Targets;

type Change = fn(&mut Case);

#[derive(Debug, Clone, Copy)]
pub(super) enum Expected {
    /// With exactly these effects.
    Allowed(&'static str),
    /// With this code, and this phrase in the error.
    Refused(&'static str, &'static str),
    /// Refused until the target answers, with this phrase in the error.
    Retry(&'static str),
}

pub(super) const STARTS: Expected = Expected::Allowed("");

impl Expected {
    fn matches(self, outcome: &Result<String>) -> bool {
        match (self, outcome) {
            (Self::Allowed(expected), Ok(effects)) => effects == expected,
            (Self::Refused(code, phrase), Err(error)) => {
                error.code() == code && error.to_string().contains(phrase)
            }
            (Self::Retry(phrase), Err(error)) => {
                error.kind() == Kind::Unavailable
                    && Self::Refused(codes::TARGET_UNCHECKED, phrase).matches(outcome)
            }
            _ => false,
        }
    }

    #[track_caller]
    pub(super) fn assert<T>(self, outcome: Result<T>) {
        let outcome = outcome.map(|_| String::new());
        assert!(self.matches(&outcome), "expected {self:?}, got {outcome:?}");
    }
}

pub(super) struct Row {
    changes: Vec<Change>,
    expected: Expected,
    location: &'static Location<'static>,
}

#[track_caller]
pub(super) fn row(changes: &[Change], expected: Expected) -> Row {
    Row { changes: changes.to_vec(), expected, location: Location::caller() }
}

/// Runs `command` for each row, on the default case with the `common` changes and those of the row.
pub(super) async fn check(command: impl AsyncFn(&World) -> Result<String>, common: &[Change], rows: &[Row]) {
    let mut failures = Vec::new();
    for Row { changes, expected, location } in rows {
        let world = World::new(&[common, changes.as_slice()].concat()).await;
        let outcome = command(&world).await;
        if !expected.matches(&outcome) {
            failures.push(format!("{location}: expected {expected:?}, got {outcome:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Admits and prepares the new plan, and lists the effects.
pub(super) async fn admit(world: &World) -> Result<String> {
    let Case { state, accept, target, .. } = &world.case;
    let checks = world.checks();
    let admitted = checks.admit(state, Some(&world.old), world.new.clone(), *accept).await;
    let is_cleared = || target.requests.lock().unwrap().contains(&"clear");
    assert!(!is_cleared(), "a check changes nothing");
    let admitted = admitted?;
    checks.prepare(state, &admitted).await?;
    let facts = &admitted.plan.forget;
    let effects = [
        is_cleared().then_some("clears"),
        (!admitted.stale_targets.is_empty()).then_some("lacks rows"),
        (!facts.refills.is_empty()).then_some("refills"),
        (!facts.abandoned_sinks.is_empty()).then_some("abandons a sink"),
        (!world.store.missing_input(&world.new.pipeline).await?.is_empty())
            .then_some("records missing input"),
    ];
    Ok(Vec::from_iter(effects.into_iter().flatten()).join(", "))
}

pub(super) async fn resume(world: &World) -> Result<String> {
    world.checks().resume(&world.case.state, &world.old).await?;
    Ok(String::new())
}

pub(super) struct World {
    pub(super) case: Case,
    pub(super) store: Store,
    pub(super) log: Mutex<BTreeMap<PipelineId, PipelineState>>,
    pub(super) registry: Registry,
    pub(super) old: Plan,
    pub(super) new: Plan,
    /// The manifest of `new`.
    pub(super) objects: Objects,
    clock: Arc<dyn Clock>,
}

impl World {
    pub(super) async fn new(changes: &[Change]) -> Self {
        let mut case = Case::default();
        for change in changes {
            change(&mut case);
        }
        let mut registry = Registry::default();
        registry.add_source(case.source.clone());
        registry.add_sink(case.target.clone());
        let (mut old, _) = compile("orders", &case.old, &registry).await;
        let (mut new, objects) = compile(case.new_name, &case.new, &registry).await;
        (case.edit_plan)(&mut old);
        (case.edit_plan)(&mut new);

        let store = Store::open("memory:///").unwrap();
        let holder = Holder { life: LIFE.to_owned(), incarnation: Incarnation(1), start: String::new() };
        store.hold(&old.pipeline, &holder).await.unwrap();
        case.state.plan = Some(store.put_plan(&old).await.unwrap());
        let clock = Arc::new(StoppedClock);
        let mut world = Self { case, store, log: Mutex::default(), registry, old, new, objects, clock };
        let manifest = world.store.write(&world.checkpoint(LAST, 10)).await.unwrap();
        let state = &mut world.case.state;
        if state.forgotten < Some(LAST) {
            state.committed = Some(Committed { epoch: LAST, incarnation: Incarnation(1), manifest });
        }
        world.log.get_mut().unwrap().insert(world.old.pipeline.clone(), state.clone());
        world
    }

    /// A checkpoint of the stored plan, at which `rows` rows have passed each node.
    pub(super) fn checkpoint(&self, epoch: Epoch, rows: u64) -> Manifest {
        let counters = RowCounters { rows_in: rows, rows_out: rows, ..RowCounters::default() };
        let finished = self.case.state.phase == Phase::Finished;
        let task = |node: &Node| {
            let staged =
                StagedRef { staged: "staged".to_owned(), publish: "part".to_owned(), rows, bytes: 1 };
            let mut ack = TaskAck {
                task: TaskId { node: node.id, subtask: 0 },
                positions: BTreeMap::new(),
                whole: true,
                state: BTreeMap::new(),
                staged: Vec::from_iter(node.sink().map(|_| staged)),
                dead_letters: Vec::new(),
                counters,
                watermark: None,
                idle: None,
                status: None,
                finished,
            };
            (self.case.edit_task)(&mut ack);
            NamedAck { node: node.name.clone(), ack }
        };
        Manifest {
            format: manifest::FORMAT,
            pipeline: self.old.pipeline.clone(),
            plan_version: 1,
            plan: self.case.state.plan.clone(),
            incarnation: Incarnation(1),
            epoch,
            parent: None,
            forgotten: None,
            tasks: self.old.nodes.iter().map(task).collect(),
            watermark: None,
            finished,
            totals: self.old.nodes.iter().map(|node| (node.name.clone(), counters)).collect(),
            rejected: BTreeMap::new(),
            restored: None,
            undone_replays: Default::default(),
            run: None,
            missing_rows: Default::default(),
            written_us: 0,
        }
    }

    /// Another plan of the stored pipeline.
    pub(super) async fn compile(&self, spec: &Value) -> Plan {
        compile("orders", spec, &self.registry).await.0
    }

    pub(super) fn targets(&self) -> Targets<'_> {
        Targets { registry: &self.registry, clock: &self.clock }
    }

    pub(super) fn checks(&self) -> Checks<'_> {
        Checks::new(&self.store, self.targets(), self.case.caller)
    }
}

async fn compile(name: &str, spec: &Value, registry: &Registry) -> (Plan, Objects) {
    let text = format!("apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}\nspec: {spec}");
    let documents = [Document { name: "pipeline.yaml".to_owned(), text }];
    let selection = Selection { look_outside: true, ..Selection::default() };
    let mut loaded = manifests::compile(&documents, &selection, registry).await.unwrap();
    (loaded.compiled.remove(0).plan, loaded.objects)
}

/// Of the commands, this log applies only the version of a new plan.
#[async_trait]
impl Log for World {
    async fn propose(&self, command: Command) -> Result<Outcome> {
        if self.case.log_refuses {
            return Ok(Outcome::Refused(Refusal::StalePlan { got: 1, current: 2 }));
        }
        if let Command::PutPlan { pipeline, .. } = command {
            self.log.lock().unwrap().entry(pipeline).or_default().version += 1;
        }
        Ok(Outcome::Done)
    }

    async fn read(&self, pipeline: &PipelineId) -> Result<Option<PipelineState>> {
        Ok(self.log.lock().unwrap().get(pipeline).cloned())
    }

    async fn list(&self) -> Result<Vec<(PipelineId, PipelineState)>> {
        Ok(self.log.lock().unwrap().clone().into_iter().collect())
    }
}

struct StoppedClock;

impl Clock for StoppedClock {
    fn wall_us(&self) -> i64 {
        0
    }

    fn monotonic_us(&self) -> u64 {
        0
    }
}
