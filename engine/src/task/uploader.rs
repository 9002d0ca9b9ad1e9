//! Uploads a task's state for each epoch and then acknowledges it. Compacts old parts in the background.
//!
//! Epochs are handled in order. Incremental state consists of *runs*, each holding the changes of one epoch
//! or a compaction of several, in one or more objects. An aborted epoch's run is listed in the next ack.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use conveyor_epoch::{Backoff, store_wait};
use conveyor_model::facts::{StateKey, TaskCounts};
use conveyor_model::manifest::TaskAck;
use conveyor_model::plan::Retry;
use conveyor_model::progress::Report;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::state::StateRef;
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Kind, Result, TaskId};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};

use super::Shared;
use crate::codes;
use crate::failpoints::{self, pass};
use crate::operator::StateCopy;
use crate::restore::Run;
use crate::state::{Changes, Compaction, Compactor, Next, oldest_to_compact};

/// Number of runs per step, besides the newest, above which some are compacted.
const RUNS: usize = 8;
/// All runs are compacted once they are this many times the size of the state, plus this many bytes.
const GARBAGE: (u64, u64) = (4, 64 << 10);
/// An object may be stored in the manifest up to this size, which the subtasks of a node share.
const INLINE_BYTES: usize = 8 << 10;
/// The same in a rebuild. It has room for a join that has ended, whose state only describes its columns.
const REBUILD_INLINE_BYTES: usize = 32 << 10;
/// Changes of at most this size are written in less time than it takes to wake another thread.
const TINY_BYTES: u64 = 4 << 10;

/// A step's state at a barrier.
pub(crate) enum State {
    /// All of it.
    Whole(StateCopy),
    /// The changes since the previous barrier.
    Changes(Box<Changes>),
    /// The runs of the previous barrier, if any, are all of it.
    Unchanged,
}

/// The queue of a task's epochs, each with the states of its steps.
pub(super) type UploadQueue = mpsc::UnboundedSender<(PendingAck, Vec<(StateKey, State)>)>;

/// A task's ack for an epoch, before its state is uploaded.
pub(crate) struct PendingAck {
    pub(crate) epoch: Epoch,
    pub(crate) ack: TaskAck,
    pub(crate) sent: Vec<(usize, u64)>,
    pub(crate) codes: BTreeMap<String, u64>,
    pub(crate) counts: TaskCounts,
}

impl PendingAck {
    /// Acknowledges the epoch.
    ///
    /// # Errors
    /// None but those of an armed crash point.
    pub(crate) fn acknowledge(self, shared: &Shared) -> Result<()> {
        pass(failpoints::ACK_BEFORE)?;
        let Self { epoch, ack, sent, codes, counts } = self;
        shared.report(Report::Ack { epoch, ack: Box::new(ack), sent, codes, counts });
        Ok(())
    }
}

/// Uploads the state of one task.
pub(crate) struct StateUploader {
    store: Store,
    steps: BTreeMap<StateKey, StepRuns>,
    compactions: JoinSet<Compacted>,
}

/// A finished compaction: the step, the runs that it replaces, and the resulting run.
struct Compacted {
    step: StateKey,
    first: u64,
    runs: usize,
    made: Result<Run>,
}

/// The parts that a step's state is made of.
#[derive(Default)]
struct StepRuns {
    /// The oldest first.
    runs: VecDeque<NumberedRun>,
    /// Changes that are not stored yet, the oldest first.
    waiting: VecDeque<PendingUpload>,
    next_number: u64,
    compacting: bool,
    compactor: Option<Compactor>,
    /// The size of the state at the last two barriers, if the step knows it.
    live: [Option<u64>; 2],
}

struct NumberedRun {
    number: u64,
    run: Run,
}

/// Changes being uploaded.
struct PendingUpload {
    /// `None` while an object is being serialized.
    changes: Option<Changes>,
    /// An object that is not yet uploaded, and whether it is the last one.
    made: Option<(Bytes, bool)>,
    /// It supersedes all earlier runs, as a compaction does.
    replaces: bool,
    run: Run,
}

impl StateUploader {
    /// Starts the uploader of `task`, whose steps resume from `runs`, and returns its queue.
    pub(crate) fn start(
        shared: &Arc<Shared>,
        task: TaskId,
        name: Arc<str>,
        waiting: Waiting,
        runs: BTreeMap<StateKey, Vec<Run>>,
    ) -> UploadQueue {
        let (sender, queue) = mpsc::unbounded_channel();
        let store = Store {
            shared: shared.clone(),
            task,
            name,
            waiting: Arc::new(waiting),
            compute: Handle::current(),
        };
        let steps = runs.into_iter().map(|(step, runs)| (step, StepRuns::of(runs))).collect();
        let uploader = Self { store, steps, compactions: JoinSet::new() };
        shared.control.spawn(uploader.run(queue));
        sender
    }

    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<(PendingAck, Vec<(StateKey, State)>)>) {
        while let Some((mut pending, states)) = queue.recv().await {
            let (mut whole, shared) = (self.enqueue(states), self.store.shared.clone());
            // Only one epoch is pending at a time, so any with a newer one queued after it was aborted.
            while let Ok((newer, states)) = queue.try_recv() {
                (pending, whole) = (newer, self.enqueue(states));
            }
            let (epoch, task) = (pending.epoch, self.store.task);
            let done = match self.upload(&mut pending.ack, whole).await {
                Ok(()) => pending.acknowledge(&shared),
                Err(error) => Err(error),
            };
            match done {
                Ok(()) => self.start_compactions(),
                Err(error) if error.kind() == Kind::Unavailable => {
                    shared.report(Report::Refused { epoch, task, why: error.to_string() });
                }
                Err(error) => shared.report(Report::Failed(error)),
            }
        }
    }

    /// Queues incremental changes for upload and returns the full snapshots.
    fn enqueue(&mut self, states: Vec<(StateKey, State)>) -> Vec<(StateKey, StateCopy)> {
        let mut whole = Vec::new();
        for (step, state) in states {
            match state {
                State::Whole(frozen) => whole.push((step, frozen)),
                State::Changes(changes) => self.steps.entry(step).or_default().note(*changes),
                State::Unchanged => {}
            }
        }
        whole
    }

    /// Uploads all pending state and lists it in the ack.
    async fn upload(&mut self, ack: &mut TaskAck, whole: Vec<(StateKey, StateCopy)>) -> Result<()> {
        pass(failpoints::STATE_BEFORE)?;
        self.apply_compactions()?;
        for (step, state) in whole {
            let bytes = self.store.compute(move || state.write()).await?;
            ack.state.insert(step.clone(), self.store.put(&step.to_string(), bytes).await?);
        }
        for (step, parts) in &mut self.steps {
            parts.store(step, &self.store).await?;
            for (age, run) in parts.runs.iter().rev().enumerate() {
                for (number, object) in run.run.objects.iter().enumerate() {
                    let is_head = age == 0 && number + 1 == run.run.objects.len();
                    let key = if is_head { step.clone() } else { step.part(age, number) };
                    ack.state.insert(key, object.clone());
                }
            }
        }
        pass(failpoints::STATE_AFTER)
    }

    /// Replaces compacted runs with the result of their compaction.
    fn apply_compactions(&mut self) -> Result<()> {
        while let Some(ended) = self.compactions.try_join_next() {
            let compacted = ended.map_err(stopped)?;
            let parts = self.steps.entry(compacted.step).or_default();
            parts.compacting = false;
            // Its runs may have been replaced meanwhile, and even deleted.
            let Some(at) = parts.runs.iter().position(|run| run.number == compacted.first) else { continue };
            let run = match compacted.made {
                Ok(run) => run,
                Err(error) if error.kind() == Kind::Unavailable => {
                    tracing::warn!(%error, "state files could not be compacted; will retry");
                    continue;
                }
                Err(error) => return Err(error),
            };
            parts.runs.drain(at..at + compacted.runs);
            if !run.objects.is_empty() {
                parts.runs.insert(at, NumberedRun { number: compacted.first, run });
            }
        }
        Ok(())
    }

    /// Starts compactions for steps with many runs.
    fn start_compactions(&mut self) {
        for (step, parts) in self.steps.iter_mut().filter(|(_, parts)| !parts.compacting) {
            let older = parts.runs.len().saturating_sub(1);
            let sizes: Vec<u64> = parts.runs.iter().take(older).map(|run| run.run.size).collect();
            let (Some(oldest), Some(compactor)) = (parts.oldest_to_compact(&sizes), parts.compactor.clone())
            else {
                continue;
            };
            parts.compacting = true;
            let size = sizes[oldest..].iter().sum();
            let first = parts.runs[oldest].number;
            let newest_first = parts.runs.range(oldest..older).rev().map(|run| run.run.objects.clone());
            let compaction = compactor.compact(newest_first, oldest == 0);
            let (store, step, runs) = (self.store.clone(), step.clone(), older - oldest);
            self.compactions.spawn(async move {
                let made = store.compact(compaction, &series(&step, 'j', size)).await;
                Compacted { step, first, runs, made }
            });
        }
    }
}

impl StepRuns {
    fn of(runs: Vec<Run>) -> Self {
        let mut parts = Self::default();
        runs.into_iter().for_each(|run| parts.add(run));
        parts
    }

    fn add(&mut self, run: Run) {
        self.runs.push_back(NumberedRun { number: self.next_number, run });
        self.next_number += 1;
    }

    /// The index from which to compact runs of these sizes, which are all but the newest.
    fn oldest_to_compact(&self, sizes: &[u64]) -> Option<usize> {
        // Tombstones of large chunks are small, so the sizes of runs do not show how much they have removed.
        match self.live {
            [Some(live), _]
                if sizes.len() > 1 && sizes.iter().sum::<u64>() > GARBAGE.0 * live + GARBAGE.1 =>
            {
                Some(0)
            }
            _ => oldest_to_compact(sizes, RUNS),
        }
    }

    fn note(&mut self, changes: Changes) {
        let replaces = changes.replaces;
        if replaces {
            self.runs.clear();
            self.waiting.clear();
        }
        self.live = [self.live[1], changes.live];
        self.compactor = Some(changes.compactor());
        let run = Run { size: changes.size(), objects: Vec::new() };
        self.waiting.push_back(PendingUpload { changes: Some(changes), made: None, replaces, run });
    }

    /// Uploads the queued changes. Those that fail stay queued.
    async fn store(&mut self, step: &StateKey, store: &Store) -> Result<()> {
        while let Some(upload) = self.waiting.front_mut() {
            let series = series(step, if upload.replaces { 'j' } else { 'n' }, upload.run.size);
            while !upload.store(&series, store).await? {}
            if let Some(PendingUpload { run, .. }) = self.waiting.pop_front() {
                self.add(run);
            }
        }
        Ok(())
    }
}

impl PendingUpload {
    /// Stores the next object; returns whether it was the last one.
    async fn store(&mut self, series: &str, store: &Store) -> Result<bool> {
        let (bytes, last) = match &self.made {
            Some(made) => made.clone(),
            None => {
                let Some(mut changes) = self.changes.take() else {
                    return Err(Error::runtime(codes::STATE_LOST, "state changes are missing"));
                };
                let is_tiny = changes.size() <= TINY_BYTES;
                let write = move || changes.next_object().map(|made| (changes, made));
                let (changes, made) = if is_tiny {
                    write().map_err(|e| e.at(&store.name))?
                } else {
                    store.compute(write).await?
                };
                self.changes = Some(changes);
                self.made.insert(made).clone()
            }
        };
        self.run.objects.push(store.put(series, bytes).await?);
        self.made = None;
        Ok(last)
    }
}

/// The name series for runs of about this size. The objects of one `kind` are first referenced in the order of
/// their creation, which lets clean-up distinguish those that are no longer referenced from those not yet
/// referenced (`store/src/clean.rs`). Earlier releases rely on runs of one size being compacted in that order.
fn series(step: &StateKey, kind: char, size: u64) -> String {
    format!("{step}#{kind}{}", size.max(1).ilog2())
}

fn stopped(cause: JoinError) -> Error {
    let kind = if cause.is_cancelled() { Kind::Unavailable } else { Kind::Runtime };
    Error::new(kind, codes::STATE_NOT_WRITTEN, "saving the state was cancelled").because(cause)
}

/// A handle to the state store.
#[derive(Clone)]
struct Store {
    shared: Arc<Shared>,
    task: TaskId,
    name: Arc<str>,
    waiting: Arc<Waiting>,
    compute: Handle,
}

impl Store {
    /// Runs CPU-heavy work beside the compute threads, where it would hold up batches. A single-threaded runtime, as in
    /// simulations, keeps it, so that its runs are reproducible.
    async fn compute<T: Send + 'static>(
        &self,
        what: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let work = match self.compute.runtime_flavor() {
            RuntimeFlavor::CurrentThread => self.compute.spawn(async { what() }),
            _ => self.compute.spawn_blocking(what),
        };
        work.await.map_err(stopped)?.map_err(|e| e.at(&self.name))
    }

    async fn put(&self, series: &str, bytes: Bytes) -> Result<StateRef> {
        let mut backoff = Backoff::new(Retry::default());
        let Shared { plan, incarnation, state, .. } = self.shared.as_ref();
        let of_node = bytes.len() * plan.node(self.task.node).parallelism as usize;
        let inline = || match is_rebuild(plan) {
            true => (of_node <= REBUILD_INLINE_BYTES).then(|| state.inline_in_rebuild(&bytes))?,
            false => (of_node <= INLINE_BYTES).then(|| state.inline(&bytes))?,
        };
        if !plan.pipeline.is_replay()
            && let Some(object) = inline()
        {
            self.waiting.end();
            return Ok(object);
        }
        loop {
            let put = state.put_rows(&plan.pipeline, *incarnation, self.task, series, bytes.clone());
            match store_wait::watch(&self.waiting, put).await {
                Ok(reference) => return Ok(reference),
                Err(error) => tokio::time::sleep(backoff.after(error.at(&self.name))?).await,
            }
        }
    }

    async fn get(&self, object: &StateRef) -> Result<Bytes> {
        let mut backoff = Backoff::new(Retry::default());
        loop {
            match self.shared.state.get(object).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => tokio::time::sleep(backoff.after(error.at(&self.name))?).await,
            }
        }
    }

    /// Runs a compaction, one object at a time.
    async fn compact(&self, mut compaction: Compaction, series: &str) -> Result<Run> {
        pass(failpoints::COMPACT_BEFORE)?;
        let mut made = Vec::new();
        loop {
            let next;
            (compaction, next) =
                self.compute(move || compaction.resume().map(|next| (compaction, next))).await?;
            match next {
                Next::Read(input, object) => {
                    let bytes = self.get(&object).await?;
                    compaction =
                        self.compute(move || compaction.feed(input, &bytes).map(|()| compaction)).await?;
                }
                Next::Write(bytes) => {
                    made.push(self.put(series, bytes).await?);
                    pass(failpoints::COMPACT_WRITTEN)?;
                }
                Next::Done => break,
            }
        }
        Ok(Run { size: compaction.size, objects: made })
    }
}
