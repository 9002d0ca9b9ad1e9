//! Metrics of a running pipeline: counters that tasks update and that can be read at any time.

mod edge;
mod latency;
mod sampler;
mod span;
mod stage;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use arrow::array::RecordBatch;
use conveyor_epoch::{EpochMetrics, EpochSnapshot};
use conveyor_model::plan::{Node, NodeInput, NodeOutput, Plan};
use conveyor_model::source::SetAside;
use conveyor_model::waits::{Wait, Waits};
use conveyor_model::{Clock, Epoch, NodeId, RowCounters, TaskId, Watermark};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};

pub(crate) use self::edge::ChannelMetrics;
use self::edge::EdgeMetrics;
pub(crate) use self::span::OpenSpan;
pub(crate) use self::stage::StageMeter;
pub use self::stage::StageSnapshot;
use self::stage::{StageMetrics, TaskClock};
use crate::error_ratio::ErrorRatio;
use crate::task::uncommitted::add_codes;

/// Marks a number that is not known.
const UNKNOWN: u64 = u64::MAX;

/// Counters of one pipeline since its start in this process.
#[derive(Debug)]
pub struct Metrics {
    nodes: Vec<Arc<NodeMetrics>>,
    edges: Vec<EdgeMetrics>,
    epoch: Arc<EpochMetrics>,
    /// The failure monitor of the member that reports here.
    ratio: OnceLock<Arc<ErrorRatio>>,
    now_us: AtomicU64,
    clock: TaskClock,
}

impl Metrics {
    /// Counters for the nodes and edges of a plan, all zero.
    pub fn new(plan: &Plan) -> Self {
        let clock = TaskClock::default();
        Self {
            nodes: plan.nodes.iter().map(|node| Arc::new(NodeMetrics::new(plan, node, &clock))).collect(),
            edges: plan.edges.iter().map(|edge| EdgeMetrics::new(edge, plan)).collect(),
            epoch: Arc::default(),
            ratio: OnceLock::new(),
            now_us: AtomicU64::new(0),
            clock,
        }
    }

    /// The current values.
    pub fn snapshot(&self) -> Snapshot {
        let now_us = self.now_us.load(Relaxed);
        let mut nodes: Vec<NodeSnapshot> = self.nodes.iter().map(|n| n.snapshot()).collect();
        if let Some(first) = nodes.first_mut().filter(|first| first.waits.is_none()) {
            first.waits = self.epoch.wait();
        }
        Snapshot {
            discarded_intentional: nodes.iter().map(|n| n.counters.filtered).sum(),
            discarded_unintentional: nodes.iter().map(|n| n.counters.dead_letters).sum(),
            edges: self.edges.iter().map(|e| e.snapshot(self.clock.now_us())).collect(),
            epoch: self.epoch.snapshot(now_us),
            nodes,
        }
    }

    /// The current values of the stages that have a subtask in this process, in plan order.
    pub fn stages(&self) -> Vec<StageSnapshot> {
        let nodes = self.nodes.iter();
        nodes.flat_map(|node| node.stages.iter().filter_map(|stage| stage.snapshot(node.local()))).collect()
    }

    /// The next `rows` rows on a link, or those that came `within` this time; at most 1,000 rows and about 1 MiB.
    /// `link` is the name of an edge, or the id of a stage for its output. The output of a filter has only the
    /// columns of a projection that directly follows it. `None` if this process sends nothing on such a link.
    ///
    /// Cancel-safe. The pipeline never waits for a caller, and each caller gets all rows.
    pub async fn sample(&self, link: &str, rows: usize, within: Duration) -> Option<Vec<RecordBatch>> {
        let sampler = match self.edges.iter().find(|edge| edge.name == link) {
            Some(edge) => self.node(edge.from).is_local().then_some(&edge.sampler)?,
            None if link.starts_with("sink:") => return None,
            None => {
                let local = self.nodes.iter().filter(|node| node.is_local());
                &local.flat_map(|node| &node.stages).find(|stage| stage.id == link)?.sampler
            }
        };
        Some(sampler.sample(rows, within).await)
    }

    /// Sets the monotonic time, in microseconds, from which the age of the last commit is computed.
    pub fn set_now(&self, now_us: u64) {
        self.now_us.store(now_us, Relaxed);
    }

    /// Sets the clock that times waits and busy stages.
    pub(crate) fn set_clock(&self, clock: &Arc<dyn Clock>) {
        self.clock.set(clock);
        self.nodes.iter().for_each(|node| node.waits.set_clock(clock));
    }

    /// The waits of the named node, which may exist only in an earlier plan.
    pub(crate) fn waits(&self, node: &str) -> Waits {
        self.nodes.iter().find(|n| n.name == node).map_or_else(Waits::default, |node| node.waits.clone())
    }

    /// The meters of all subtasks of the named sink node, which may exist only in an earlier plan.
    pub(crate) fn sink_meters(&self, node: &str) -> Vec<StageMeter> {
        let sink = self.nodes.iter().find(|n| n.name == node).and_then(|node| node.stages.last());
        sink.map_or_else(Vec::new, |sink| sink.meters.clone())
    }

    /// A task's meters, in the order of its stages. There is at least one.
    pub(crate) fn meters(&self, task: TaskId) -> Vec<StageMeter> {
        self.node(task.node).stages.iter().map(|stage| stage.meters[task.subtask as usize].clone()).collect()
    }

    /// Records the newest committed epoch, for the latency of sources. Their tasks may be waiting for credit.
    pub(crate) fn committed(&self, epoch: Epoch) {
        let (sources, now_us) = (self.nodes.iter().filter(|node| node.kind == "source"), self.clock.now_us());
        sources.flat_map(|node| &node.stages[0].meters).for_each(|meter| meter.committed(epoch, now_us));
    }

    /// Sets the monitor that counts failed rows.
    pub(crate) fn count_failed_by(&self, ratio: &Arc<ErrorRatio>) {
        self.ratio.get_or_init(|| ratio.clone());
    }

    /// Number of distinct failed rows.
    pub(crate) fn failed_rows(&self) -> u64 {
        self.ratio.get().map_or(0, |ratio| ratio.ever_failed())
    }

    pub(crate) fn node(&self, id: NodeId) -> Arc<NodeMetrics> {
        self.nodes[id.0 as usize].clone()
    }

    pub(crate) fn channel(&self, edge: usize, channel: usize) -> Arc<ChannelMetrics> {
        self.edges[edge].channels[channel].clone()
    }

    /// The metrics of its epochs.
    pub fn epoch(&self) -> &Arc<EpochMetrics> {
        &self.epoch
    }
}

/// A pipeline's counters at one moment.
#[derive(Debug, Clone, PartialEq)]
pub struct Snapshot {
    /// Nodes in plan order.
    pub nodes: Vec<NodeSnapshot>,
    /// Edges in plan order.
    pub edges: Vec<EdgeSnapshot>,
    /// Epochs.
    pub epoch: EpochSnapshot,
    /// Rows dropped on purpose.
    pub discarded_intentional: u64,
    /// Rows that are missing from the output because they failed; they are kept as dead letters.
    pub discarded_unintentional: u64,
}

impl Snapshot {
    /// Total rows read by all sources.
    pub fn source_rows(&self) -> u64 {
        self.nodes.iter().filter(|n| n.kind == "source").map(|n| n.counters.rows_in).sum()
    }

    /// Whether every source has found nothing more to read.
    pub fn sources_idle(&self) -> bool {
        self.nodes.iter().filter(|n| n.kind == "source").all(|n| n.idle)
    }
}

/// One node's counters at one moment.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeSnapshot {
    /// Name in the plan.
    pub name: String,
    /// Unreadable input that a source has skipped.
    pub aside: SetAside,
    /// Requests that a source has answered with an error, by its code.
    pub refused: BTreeMap<&'static str, u64>,
    /// `source`, `stage` or `sink`.
    pub kind: &'static str,
    /// Rows and bytes.
    pub counters: RowCounters,
    /// Watermark of its subtasks in this process.
    pub watermark: Option<Watermark>,
    /// Total bytes that a source has to read, if known.
    pub bytes_total: Option<u64>,
    /// Bytes of those that it has read.
    pub bytes_read: Option<u64>,
    /// Dead letters by code.
    pub rejected: BTreeMap<String, u64>,
    /// For a source: the last read of every subtask found no data.
    pub idle: bool,
    /// Whether any of its subtasks runs in this process.
    pub here: bool,
    /// Why it is stalled; the oldest reason if there are several.
    pub waits: Option<Wait>,
}

/// One edge's counters at one moment.
#[derive(Debug, Clone, PartialEq)]
pub struct EdgeSnapshot {
    /// Name in the plan.
    pub name: String,
    /// Rows sent.
    pub rows: u64,
    /// Bytes of credit spent.
    pub bytes: u64,
    /// Batches sent.
    pub batches: u64,
    /// Credit left, over all channels.
    pub credits_available: u64,
    /// Credit granted and not yet refunded, over all channels: what is left and what is in flight.
    pub window: u64,
    /// Backpressure: seconds spent waiting for credit, summed over channels. The slowest edge has the most.
    pub starved_seconds: f64,
}

#[derive(Debug)]
pub(crate) struct NodeMetrics {
    name: String,
    kind: &'static str,
    counters: Mutex<RowCounters>,
    rejected: Mutex<BTreeMap<String, u64>>,
    subtasks: Vec<SubtaskMetrics>,
    stages: Vec<StageMetrics>,
    waits: Waits,
    /// The greatest event time that a source's subtasks in this process have read.
    newest_event_us: AtomicI64,
}

#[derive(Debug)]
struct SubtaskMetrics {
    watermark: AtomicI64,
    /// It is idle and does not hold back the watermark.
    rests: AtomicBool,
    total: AtomicU64,
    read: AtomicU64,
    idle: AtomicBool,
    /// Whether it runs in this process.
    here: AtomicBool,
    aside: Mutex<SetAside>,
    refused: Mutex<BTreeMap<&'static str, u64>>,
}

impl NodeMetrics {
    fn new(plan: &Plan, node: &Node, clock: &TaskClock) -> Self {
        let kind = match (&node.input, &node.output) {
            (NodeInput::Source(_), _) => "source",
            (_, NodeOutput::Sink(_)) => "sink",
            _ => "stage",
        };
        let stages =
            node.stage_ids().into_iter().map(|id| StageMetrics::new(id, &plan.pipeline, node, clock));
        let subtasks = (0..node.parallelism).map(|_| SubtaskMetrics {
            watermark: AtomicI64::new(i64::MIN),
            rests: AtomicBool::new(false),
            total: AtomicU64::new(UNKNOWN),
            read: AtomicU64::new(0),
            idle: AtomicBool::new(false),
            here: AtomicBool::new(false),
            aside: Mutex::default(),
            refused: Mutex::default(),
        });
        Self {
            name: node.name.clone(),
            kind,
            counters: Mutex::default(),
            rejected: Mutex::default(),
            subtasks: subtasks.collect(),
            stages: stages.collect(),
            waits: Waits::default(),
            newest_event_us: AtomicI64::new(i64::MIN),
        }
    }

    /// Records that a subtask runs in this process.
    pub(crate) fn begin(&self, task: TaskId) {
        self.subtasks[task.subtask as usize].here.store(true, Relaxed);
    }

    /// The subtasks that run in this process.
    fn local(&self) -> impl Iterator<Item = usize> {
        (0..self.subtasks.len()).filter(|&subtask| self.subtasks[subtask].here.load(Relaxed))
    }

    fn is_local(&self) -> bool {
        self.local().next().is_some()
    }

    pub(crate) fn waits(&self) -> &Waits {
        &self.waits
    }

    /// Records the greatest event time of one subtask, and returns that of all in this process.
    pub(crate) fn newest_event_us(&self, own_us: Option<i64>) -> i64 {
        let own_us = own_us.unwrap_or(i64::MIN);
        self.newest_event_us.fetch_max(own_us, Relaxed).max(own_us)
    }

    pub(crate) fn kind(&self) -> &'static str {
        self.kind
    }

    pub(crate) fn add(&self, delta: &RowCounters) {
        self.counters.lock().add(delta);
    }

    pub(crate) fn reject(&self, codes: &BTreeMap<String, u64>) {
        add_codes(&mut self.rejected.lock(), codes);
    }

    pub(crate) fn watermark(&self, task: TaskId, watermark: Watermark) {
        self.subtasks[task.subtask as usize].watermark.store(watermark.0, Relaxed);
    }

    pub(crate) fn rests(&self, task: TaskId, rests: bool) {
        self.subtasks[task.subtask as usize].rests.store(rests, Relaxed);
    }

    pub(crate) fn progress(&self, task: TaskId, total: u64, read: u64) {
        let subtask = &self.subtasks[task.subtask as usize];
        subtask.total.store(total, Relaxed);
        subtask.read.store(read, Relaxed);
    }

    /// Records the input that a source subtask has skipped.
    pub(crate) fn aside(&self, task: TaskId, aside: &SetAside) {
        self.subtasks[task.subtask as usize].aside.lock().clone_from(aside);
    }

    /// Records the requests that a source subtask has refused so far.
    pub(crate) fn refused(&self, task: TaskId, refused: BTreeMap<&'static str, u64>) {
        *self.subtasks[task.subtask as usize].refused.lock() = refused;
    }

    /// Records whether a source subtask's last read found no data.
    pub(crate) fn idle(&self, task: TaskId, idle: bool) {
        self.subtasks[task.subtask as usize].idle.store(idle, Relaxed);
    }

    fn snapshot(&self) -> NodeSnapshot {
        let counters = *self.counters.lock();
        let here = || self.subtasks.iter().filter(|s| s.here.load(Relaxed));
        let marks = here().map(|s| (Watermark(s.watermark.load(Relaxed)), !s.rests.load(Relaxed)));
        let mut open = marks.filter(|(mark, _)| *mark < Watermark::MAX).peekable();
        let ended = open.peek().is_none() && here().count() > 0;
        let watermark = if ended { Watermark::MAX } else { Watermark::of_all(open) };
        let known: Vec<_> = self.subtasks.iter().filter(|s| s.total.load(Relaxed) != UNKNOWN).collect();
        let sum = |of: fn(&SubtaskMetrics) -> &AtomicU64| {
            (!known.is_empty()).then(|| known.iter().map(|s| of(s).load(Relaxed)).sum())
        };
        let mut aside = SetAside::default();
        self.subtasks.iter().for_each(|s| aside.add(&s.aside.lock()));
        let mut refused = BTreeMap::new();
        for (code, count) in self.subtasks.iter().flat_map(|s| s.refused.lock().clone()) {
            *refused.entry(code).or_default() += count;
        }
        NodeSnapshot {
            aside,
            refused,
            name: self.name.clone(),
            kind: self.kind,
            counters,
            watermark: Some(watermark).filter(|&w| w > Watermark::MIN),
            bytes_total: sum(|s| &s.total),
            bytes_read: sum(|s| &s.read),
            rejected: self.rejected.lock().clone(),
            idle: here().count() > 0 && here().all(|s| s.idle.load(Relaxed)),
            here: here().count() > 0,
            waits: self.waits.longest(),
        }
    }
}
