//! Builds a plan's tasks: opens sources and sinks, builds operator chains, and connects them with channels.

mod source;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use conveyor_epoch::Backoff;
use conveyor_model::credit::{FIRST_WINDOW, MIN_COST, Window};
use conveyor_model::dead_letter::DeadLetterContext;
use conveyor_model::edge::{ChannelId, ChannelSpec, Exchange, Inlet, Outlet};
use conveyor_model::facts::{EdgeName, StateKey, with_dialect};
use conveyor_model::plan::Mode;
use conveyor_model::plan::{Edge, EventTime, Node, NodeInput, NodeOutput, Partition, Plan, Port, Retry};
use conveyor_model::progress::FIRST_EPOCH_ROWS;
use conveyor_model::rebuild::Corrections;
use conveyor_model::step::Step;
use conveyor_model::transform::RemoteStep;
use conveyor_model::{Error, Result, TaskId};

use crate::batch_size::BatchSizer;
use crate::chain::Chain;
use crate::config::EngineComponents;
use crate::corrections::RowCorrector;
use crate::dead_letter_rows::carries_dead_letters;
use crate::edge::combine::Combining;
use crate::edge::fan_out::FanOut;
use crate::edge::inlet_set::InletSet;
use crate::edge::labels::Labels;
use crate::edge::local::channel;
use crate::edge::out_edge::{OutChannel, OutEdge};
use crate::event_time::{Downstream, EventTimes};
use crate::lookups::LookupTables;
use crate::member::Portion;
use crate::metrics::{ChannelMetrics, Metrics, StageMeter};
use crate::operator::{BuildContext, StepInfo};
use crate::operators::time_reader::TimeReader;
use crate::publish;
use crate::read_limit::ReadLimit;
use crate::remote::Remote;
use crate::restore::{Run, StartState, TaskChain};
use crate::staging::Rows;
use crate::task::Shared;
use crate::task::dead_letters::DeadLetterOutput;
use crate::task::held_rows::HeldRows;
use crate::task::quiet::QuietTimer;
use crate::task::sink::{Output, SinkOutput, named};
use crate::task::source::SourceTask;
use crate::task::source::dropped::DroppedValues;
use crate::task::stage::StageTask;
use crate::task::time_order::TimeOrder;
use crate::task::worker::{Parts, Worker};
use crate::{codes, operators, topology};

pub(crate) enum Task {
    /// Reads a source.
    Source(Box<SourceTask>),
    /// Reads edges.
    Stage(Box<StageTask>),
}

pub(crate) struct Builder<'a> {
    pub(crate) shared: Arc<Shared>,
    pub(crate) components: &'a EngineComponents,
    pub(crate) part: &'a Portion,
    pub(crate) metrics: &'a Metrics,
    pub(crate) lookups: &'a LookupTables,
    pub(crate) restored: &'a StartState,
    pub(crate) corrections: Option<Arc<dyn Corrections>>,
}

/// The ends of a channel that are in this process.
type Ends = (Option<Box<dyn Outlet>>, Option<Box<dyn Inlet>>);

/// A receiving end with the name of its channel.
type NamedInlet = (String, Box<dyn Inlet>);

/// Both ends of all channels, until the tasks take theirs.
struct Channels {
    outlets: BTreeMap<(usize, u32), Vec<OutChannel>>,
    inlets: BTreeMap<TaskId, Vec<NamedInlet>>,
    labels: Labels,
}

impl Builder<'_> {
    fn plan(&self) -> &Plan {
        &self.shared.plan
    }

    /// Builds all tasks of this member, in plan order.
    ///
    /// # Errors
    /// What a connector, a step or an edge reports, with its name.
    pub(crate) async fn tasks(&self) -> Result<Vec<(TaskId, Task)>> {
        let mut channels = self.channels().await?;
        let mut tasks = Vec::new();
        for node in &self.plan().nodes {
            for restored in self.chains(node).await? {
                let id = restored.task;
                let inlets = channels.inlets.remove(&id).unwrap_or_default();
                tasks.push((id, self.task(node, restored, inlets, &mut channels.outlets).await?));
            }
        }
        Ok(tasks)
    }

    /// All channels that begin or end here.
    async fn channels(&self) -> Result<Channels> {
        let plan = self.plan();
        let mut all =
            Channels { outlets: BTreeMap::new(), inlets: BTreeMap::new(), labels: Labels::of(plan) };
        let most = topology::largest_window(plan, &self.part.tasks, self.shared.config.room.limit_bytes());
        for (index, edge) in plan.edges.iter().enumerate() {
            let mut number = 0;
            for from in 0..plan.node(edge.from).parallelism {
                let to = match edge.partition {
                    Partition::Forward => from..from + 1,
                    _ => 0..plan.node(edge.to).parallelism,
                };
                for to in to {
                    self.channel(index, (from, to), number, most, &mut all).await?;
                    number += 1;
                }
            }
        }
        Ok(all)
    }

    /// The ends of a channel that are in this process.
    async fn channel(
        &self,
        index: usize,
        (from, to): (u32, u32),
        number: usize,
        most_bytes: u64,
        all: &mut Channels,
    ) -> Result<()> {
        let edge = &self.plan().edges[index];
        let (sender, receiver) =
            (TaskId { node: edge.from, subtask: from }, TaskId { node: edge.to, subtask: to });
        let metrics = self.metrics.channel(index, number);
        let spec = ChannelSpec {
            id: ChannelId {
                pipeline: self.plan().pipeline.clone(),
                incarnation: self.shared.incarnation,
                edge: index as u32,
                from,
                to,
            },
            schema: edge.schema.clone(),
            window_bytes: edge.window_bytes.clamp(1, most_bytes),
            first_window: if self.shared.starts_small { MIN_COST } else { FIRST_WINDOW },
            drain_time: self.shared.drain_time,
            meter: metrics.clone(),
        };
        let here = |task| self.part.tasks.contains(task);
        let (outlet, inlet): Ends = match (here(&sender), here(&receiver)) {
            (true, true) => {
                let window = Window::new(spec.window_bytes, spec.drain_time).starting_at(spec.first_window);
                let (outlet, inlet) = channel(window, self.shared.clock.clone(), metrics.clone());
                (Some(Box::new(outlet)), Some(Box::new(inlet)))
            }
            (true, false) => {
                let peer = self.part.peers.get(&receiver).ok_or_else(|| unplaced(receiver))?;
                (Some(self.exchange()?.outlet(spec, peer).await?), None)
            }
            (false, true) => {
                // Only the sender's process reports the channel's credit; otherwise sums over processes would
                // count it twice.
                let unread = Arc::<ChannelMetrics>::default();
                (None, Some(self.exchange()?.inlet(ChannelSpec { meter: unread, ..spec }).await?))
            }
            (false, false) => (None, None),
        };
        if let Some(outlet) = outlet {
            all.outlets.entry((index, from)).or_default().push(OutChannel { outlet, metrics });
        }
        if let Some(inlet) = inlet {
            let name = format!("{} {from}->{to}", edge.name);
            let inlet = self.shared.branch_order.apply(index, inlet);
            all.inlets.entry(receiver).or_default().push((name, all.labels.apply(index, inlet)));
        }
        Ok(())
    }

    fn exchange(&self) -> Result<&Arc<dyn Exchange>> {
        self.components.exchange.as_ref().ok_or_else(|| {
            Error::runtime(
                codes::NO_EXCHANGE,
                "a task is placed elsewhere, but this process has no edges to others",
            )
        })
    }

    async fn task(
        &self,
        node: &Node,
        TaskChain { task: id, chain, mut runs }: TaskChain,
        inlets: Vec<NamedInlet>,
        outlets: &mut BTreeMap<(usize, u32), Vec<OutChannel>>,
    ) -> Result<Task> {
        let output = self.output(node, id, outlets).await?;
        let meter = self.metrics.meters(id).swap_remove(0);
        let remote = self.remote(node, id, meter.clone()).await?;
        let opened = match &node.input {
            NodeInput::Source(source) => Some((source, self.source(node, source, id).await?)),
            NodeInput::Edges => None,
        };
        if opened.as_ref().is_some_and(|(_, source)| source.keeps_records()) {
            let continued = self.restored.record_runs(&node.name, id.subtask);
            runs.extend(continued.map(|runs| (StateKey::SourceRecords, runs)));
        }
        let worker = self.worker(node, id, output, self.copies(node, id, outlets)?, chain, runs);
        match opened {
            None => {
                let upstream = topology::upstream(self.plan(), id);
                let inlets = InletSet::new(inlets, &upstream, self.restored.marks.task(id));
                let senders = self.plan().inputs(node.id).map(|e| e.from);
                let from_afar = senders.into_iter().any(|from| {
                    let mut subtasks = 0..self.plan().node(from).parallelism;
                    subtasks.any(|subtask| !self.part.tasks.contains(&TaskId { node: from, subtask }))
                });
                let merge = (node.steps.is_empty() && node.output == NodeOutput::Edges).then_some(meter);
                let quiet = QuietTimer::new(topology::timeout_of_versions(self.plan(), id));
                let task = StageTask { worker, inlets, remote, whole: false, from_afar, merge, quiet };
                Ok(Task::Stage(Box::new(task)))
            }
            Some((source, mut opened)) => {
                let batch_size = BatchSizer::new(self.shared.config.batch_rows, self.shared.drain_time)
                    .starting_small(self.shared.starts_small)
                    .at_least(self.shared.least_rows);
                opened.set_batch_rows(batch_size.rows());
                let turn = self.shared.source_order.turn_of(node.id, worker.metrics.waits().place());
                Ok(Task::Source(Box::new(SourceTask {
                    worker,
                    source: opened,
                    batch_rows: batch_size.rows(),
                    batch_size,
                    limit: ReadLimit::new(self.first_epoch_rows()),
                    schedule: self.shared.joins.of_source(node.id, &turn),
                    turn,
                    numbering: self.shared.branch_order.numbering(self.plan(), id),
                    epoch_requested: false,
                    last: (0, 0),
                    info: named(&source.name),
                    meter,
                    events: source.event_time.clone().map(|settings| self.event_times(settings, node, id)),
                    time_reader: TimeReader::with_clock(self.plan(), node, Some(&self.shared.clock))?,
                    dropped: DroppedValues::new(self.plan(), source, &self.components.registry),
                    corrector: self.record_corrector(node, source, id),
                    input_corrector: self.source_context(node, source, id).1,
                    retry: source.retry,
                    positions: VecDeque::new(),
                    draining: false,
                    extended_us: 0,
                    quiet: false,
                    split: None,
                    holding: None,
                    has_logged_holding: false,
                })))
            }
        }
    }

    fn event_times(&self, settings: EventTime, node: &Node, id: TaskId) -> EventTimes {
        let (marks, plan) = (&self.restored.marks, self.plan());
        let restored = (&self.restored.positions(&node.name), &marks.idle_splits(&node.name));
        let downstream = Downstream {
            windows: topology::reaches(plan, node.id, topology::has_windows),
            other_input: topology::reaches(plan, node.id, |node| {
                topology::has_windows_over_inputs(plan, node)
            }),
        };
        let mut times = EventTimes::new(settings, restored, marks.task(id), plan.mode, self.shared.now_us());
        if node.parallelism > 1 && restored.0.values().any(|split| !split.done) {
            times.note_open_split();
        }
        times.before(downstream)
    }

    async fn output(
        &self,
        node: &Node,
        id: TaskId,
        outlets: &mut BTreeMap<(usize, u32), Vec<OutChannel>>,
    ) -> Result<Output> {
        let meter = self.metrics.meters(id).pop().expect("every node has a stage");
        match &node.output {
            NodeOutput::Edges => Ok(Output::Edges(self.fan_out(node, id, outlets, false)?, meter)),
            NodeOutput::Sink(_) => self.sink(node, id, meter).await,
        }
    }

    /// `None` unless a sink writes at the commit. A control loop of an earlier release would never raise the limit.
    fn first_epoch_rows(&self) -> Option<u64> {
        let rows = self.plan().sinks().filter_map(|(_, sink)| {
            let connector = publish::connector(&self.components.registry, sink).ok()?;
            let rows =
                if self.plan().mode == Mode::Job { connector.first_epoch_rows() } else { FIRST_EPOCH_ROWS };
            connector.writes_at_commit(&sink.config, sink.delivery).then_some(rows)
        });
        rows.min().filter(|_| !conveyor_model::rebuild::is_rebuild(self.plan()))
    }

    fn worker(
        &self,
        node: &Node,
        id: TaskId,
        output: Output,
        copies: Option<(FanOut, SchemaRef)>,
        chain: Chain,
        runs: BTreeMap<StateKey, Vec<Run>>,
    ) -> Worker {
        let metrics = self.metrics.node(node.id);
        metrics.begin(id);
        let context = DeadLetterContext {
            pipeline: self.plan().pipeline.clone(),
            plan_version: self.part.plan_version,
            incarnation: self.shared.incarnation,
            task: id,
            life: self.part.life.id.clone(),
        };
        let writer = self.components.dlq.writer(context);
        Worker::new(Parts {
            id,
            name: node.name.as_str().into(),
            shared: self.shared.clone(),
            dead: DeadLetterOutput::new(writer, node.id, self.shared.clone(), metrics.clone(), copies),
            metrics,
            chain,
            runs,
            time_order: topology::time_order(self.plan(), node, &self.components.registry)
                .map(TimeOrder::new),
            output,
            inboxes: self.restored.inboxes.iter().filter(|inbox| inbox.task == id).cloned().collect(),
            floor: self.restored.marks.task(id),
        })
    }

    /// Opens the remote transform that a node starts with, if any.
    async fn remote(&self, node: &Node, id: TaskId, meter: StageMeter) -> Result<Option<Remote>> {
        let (NodeInput::Edges, Some(step)) = (&node.input, node.steps.first()) else { return Ok(None) };
        let waiting = self.metrics.node(node.id).waits().place();
        let opened = Remote::open(step, id.subtask, &self.components.registry, &self.shared, waiting, meter);
        opened.await.map_err(|e| e.at(&step.name))
    }

    /// Builds the operator chains of a node's tasks in this member, and restores their state.
    async fn chains(&self, node: &Node) -> Result<Vec<TaskChain>> {
        let is_remote = node.input == NodeInput::Edges
            && node.steps.first().is_some_and(|step| step.op.keyword() == RemoteStep::KEYWORD);
        let (mut all, state) = (Vec::new(), self.components.state.as_ref());
        for &task in self.part.tasks.iter().filter(|task| task.node == node.id) {
            all.push(TaskChain {
                task,
                chain: self.chain(node, &node.steps[usize::from(is_remote)..], task)?,
                runs: BTreeMap::new(),
            });
        }
        self.restored.give(&mut all, node.parallelism, state).await?;
        for one in &mut all {
            crate::replayed::merge(&mut one.chain, state, &self.plan().pipeline, |step| {
                !self.restored.has(step)
            })
            .await?;
        }
        Ok(all)
    }

    fn chain(&self, node: &Node, steps: &[Step], id: TaskId) -> Result<Chain> {
        let lookups = self.lookups.for_task(
            self.metrics.node(node.id).waits(),
            &self.shared.progress,
            &self.shared.remote_calls,
        );
        let context = BuildContext {
            subtask: id.subtask,
            parallelism: node.parallelism,
            lookups: &lookups,
            secrets: self.components.secrets.as_ref(),
            clock: self.shared.clock.clone(),
            room: self.shared.config.room.clone(),
        };
        let (mut operators, registry) = (operators::build_chain(steps, &context)?, &self.components.registry);
        let mut facts =
            self.restored.continuation.adapt(&mut operators, node, self.part, registry, &context)?;
        let mut chain = Chain::new(operators);
        let whole = self.restored.empty.whole_result(self.plan(), node);
        facts.extend(whole);
        chain.set_facts(facts, id.subtask);
        chain.corrector = self
            .corrections
            .clone()
            .map(|corrections| RowCorrector { corrections, plan: self.shared.plan.clone() });
        let before = usize::from(node.input != NodeInput::Edges) + node.steps.len() - steps.len();
        chain.measure(steps, &self.metrics.meters(id)[before..]);
        Ok(chain)
    }

    /// The edge on which a task's dead letters go to the sink of `dlq.sink`, with its columns.
    fn copies(
        &self,
        node: &Node,
        id: TaskId,
        outlets: &mut BTreeMap<(usize, u32), Vec<OutChannel>>,
    ) -> Result<Option<(FanOut, SchemaRef)>> {
        let Some(edge) = self.plan().outputs(node.id).find(|edge| carries_dead_letters(edge)) else {
            return Ok(None);
        };
        Ok(Some((self.fan_out(node, id, outlets, true)?, edge.schema.clone())))
    }

    /// The edges for a task's output, or for its dead letters.
    fn fan_out(
        &self,
        node: &Node,
        id: TaskId,
        outlets: &mut BTreeMap<(usize, u32), Vec<OutChannel>>,
        dead_letters: bool,
    ) -> Result<FanOut> {
        let plan = self.plan();
        let mut open = |index: usize, edge: &Edge| -> Result<OutEdge> {
            let sent = if dead_letters { &edge.schema } else { &node.schema };
            let channels = outlets.remove(&(index, id.subtask)).unwrap_or_default();
            let exchange = self.components.exchange.as_ref();
            let watchers = exchange.and_then(|x| {
                x.watchers(&plan.pipeline, &edge.name, &with_dialect(&edge.schema, &plan.facts))
            });
            Ok(OutEdge::new(index, edge, plan.node(edge.to), sent, channels, self.shared.least_rows)?
                .hashing_directly(
                    conveyor_model::rebuild::is_rebuild(plan)
                        && plan.node(edge.to).steps.first().is_some_and(Step::folds_rows),
                )
                .watched_by(watchers))
        };
        let all = plan.edges.iter().enumerate();
        let all = all.filter(|(_, e)| e.from == node.id && carries_dead_letters(e) == dead_letters);
        let mut edges = Vec::new();
        for (index, edge) in all.clone().filter(|(_, edge)| edge.port() != Port::Partial) {
            let mut out = open(index, edge)?;
            let name = EdgeName::parse(&edge.name);
            if let Some((index, partial)) =
                all.clone().find(|(_, e)| EdgeName::parse(&e.name).accompanies(&name))
            {
                let (partial, start) = (open(index, partial)?, self.restored.marks.greatest(edge.to));
                let combining = Combining::new(plan, plan.node(edge.to), partial, start)?;
                out = out.combined_by(combining.enabled(self.shared.config.combine));
            }
            edges.push(out);
        }
        Ok(FanOut::new(edges))
    }

    async fn sink(&self, node: &Node, id: TaskId, meter: StageMeter) -> Result<Output> {
        let NodeOutput::Sink(sink) = &node.output else {
            return Err(Error::runtime(codes::PLAN_BROKEN, format!("node {} has no sink", node.name)));
        };
        let connector = publish::connector(&self.components.registry, sink)?;
        let waits = self.metrics.node(node.id).waits().clone();
        let mut backoff = Backoff::new(sink.retry).told(waits.place());
        let mut opened = loop {
            let clock = self.shared.clock.clone();
            let context = publish::context(
                &self.components.registry,
                self.plan(),
                node,
                sink,
                self.part,
                id.subtask,
                clock,
            );
            let staging = Rows {
                store: self.components.state.clone(),
                pipeline: self.plan().pipeline.clone(),
                incarnation: self.shared.incarnation,
                task: id,
            };
            match connector.open(context, Arc::new(staging)).await {
                Ok(opened) => break opened,
                Err(error) => tokio::time::sleep(backoff.after(error.at(&sink.name))?).await,
            }
        };
        opened.set_waiting(waits.place());
        opened.set_row_retry(Retry { max_retries: self.plan().dlq.max_retries, ..sink.retry });
        // The node is not named after the sink if a source or step already has that name.
        let waiting = waits.place();
        let info = StepInfo { id: node.name.as_str().into(), name: sink.name.as_str().into() };
        let (progress, retry) = (self.shared.progress.clone(), sink.retry);
        let mut held = Box::new(HeldRows::new(self.shared.clone(), id, waits.place()));
        held.restore(self.restored.held_rows(id), opened.as_mut()).await.map_err(|e| e.at(&sink.name))?;
        Ok(Output::Sink(SinkOutput { sink: opened, held, info, progress, retry, waiting, counted: 0, meter }))
    }
}

fn unplaced(task: TaskId) -> Error {
    Error::runtime(codes::TASK_UNPLACED, format!("no member runs task {task}"))
}
