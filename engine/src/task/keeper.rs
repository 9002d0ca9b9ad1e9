//! Brings what the steps of a task remember to the store, epoch by epoch, then acknowledges the epoch; and joins old parts beside that.
//!
//! Epochs are served in their order. A state in parts is made of *runs*, each the changes of an epoch or some that were joined, in one object or
//! several. An epoch that was given up takes nothing back: its run stays, and the next ack names it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use conveyor_epoch::Backoff;
use conveyor_model::manifest::TaskAck;
use conveyor_model::plan::Retry;
use conveyor_model::progress::Report;
use conveyor_model::state::StateRef;
use conveyor_model::{Epoch, Error, Kind, Result, TaskId};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};

use super::Shared;
use crate::failpoints::{self, pass};
use crate::operator::StateCopy;
use crate::restore::{Run, part_key};
use crate::state::{Changes, Join, Joiner, Next, oldest_to_join};

/// Runs of one step beside the newest before some are joined.
const RUNS: usize = 8;

/// What a step remembers, as it was at a barrier.
pub(crate) enum State {
    /// All of it.
    Whole(StateCopy),
    /// What has changed since the barrier before.
    Changes(Changes),
}

/// Takes a task's epochs in their order, each with the states of its steps.
pub(super) type Shelf = mpsc::UnboundedSender<(Share, Vec<(String, State)>)>;

/// A task's part of an epoch, as far as it is known before its states are stored.
pub(crate) struct Share {
    pub(crate) epoch: Epoch,
    pub(crate) ack: TaskAck,
    pub(crate) sent: Vec<(usize, u64)>,
    pub(crate) codes: BTreeMap<String, u64>,
}

impl Share {
    /// Acknowledges the epoch.
    ///
    /// # Errors
    /// None but those of an armed crash point.
    pub(crate) fn acknowledge(self, shared: &Shared) -> Result<()> {
        pass(failpoints::ACK_BEFORE)?;
        let Self { epoch, ack, sent, codes } = self;
        shared.tell(Report::Ack { epoch, ack: Box::new(ack), sent, codes });
        Ok(())
    }
}

/// Keeps the states of one task.
pub(crate) struct Keeper {
    store: Store,
    steps: BTreeMap<String, Parts>,
    joins: JoinSet<Joined>,
}

/// The end of a join: its step, how many runs it stands for, from the oldest of them on, and what was made of them.
struct Joined {
    step: String,
    first: u64,
    runs: usize,
    size: u64,
    made: Result<Vec<StateRef>>,
}

/// The parts that a step's state is made of.
#[derive(Default)]
struct Parts {
    /// The oldest first.
    runs: VecDeque<Numbered>,
    /// Changes that are not stored yet, the oldest first.
    waiting: VecDeque<Writing>,
    next_number: u64,
    joining: bool,
    joiner: Option<Joiner>,
}

struct Numbered {
    number: u64,
    run: Run,
}

/// Changes on their way to the store.
struct Writing {
    /// Gone while an object is made of them.
    changes: Option<Changes>,
    /// An object that the store has not taken yet, and whether it is the last one.
    made: Option<(Bytes, bool)>,
    run: Run,
}

impl Keeper {
    /// Keeps the states of `task`; `runs` are those that its steps go on from. Returns the way to it.
    pub(crate) fn start(
        shared: &Arc<Shared>,
        (task, name): (TaskId, Arc<str>),
        runs: BTreeMap<String, Vec<Run>>,
    ) -> Shelf {
        let (sender, shares) = mpsc::unbounded_channel();
        let store = Store { shared: shared.clone(), task, name, compute: Handle::current() };
        let steps = runs.into_iter().map(|(step, runs)| (step, Parts::of(runs))).collect();
        let keeper = Self { store, steps, joins: JoinSet::new() };
        shared.control.spawn(keeper.run(shares));
        sender
    }

    async fn run(mut self, mut shares: mpsc::UnboundedReceiver<(Share, Vec<(String, State)>)>) {
        while let Some((mut share, states)) = shares.recv().await {
            let (mut whole, shared) = (self.sort(states), self.store.shared.clone());
            // The control loop asks for one epoch after the other: those that others wait behind were given up.
            while let Ok((newer, states)) = shares.try_recv() {
                (share, whole) = (newer, self.sort(states));
            }
            let (epoch, task) = (share.epoch, self.store.task);
            let done = match self.keep(&mut share.ack, whole).await {
                Ok(()) => share.acknowledge(&shared),
                Err(error) => Err(error),
            };
            match done {
                Ok(()) => self.begin_joins(),
                Err(error) if error.kind() == Kind::Unavailable => {
                    shared.tell(Report::Refused { epoch, task, why: error.to_string() });
                }
                Err(error) => shared.tell(Report::Failed(error)),
            }
        }
    }

    /// Notes changes behind those of before; returns the states that are written as a whole.
    fn sort(&mut self, states: Vec<(String, State)>) -> Vec<(String, StateCopy)> {
        let mut whole = Vec::new();
        for (step, state) in states {
            match state {
                State::Whole(frozen) => whole.push((step, frozen)),
                State::Changes(changes) => self.steps.entry(step).or_default().note(changes),
            }
        }
        whole
    }

    /// Stores all that is there, and names it in the ack.
    async fn keep(&mut self, ack: &mut TaskAck, whole: Vec<(String, StateCopy)>) -> Result<()> {
        pass(failpoints::STATE_BEFORE)?;
        self.take_joined()?;
        for (step, state) in whole {
            let bytes = self.store.work(move || state.write()).await?;
            ack.state.insert(step.clone(), self.store.put(&step, bytes).await?);
        }
        for (step, parts) in &mut self.steps {
            parts.store(step, &self.store).await?;
            for (age, run) in parts.runs.iter().rev().enumerate() {
                for (number, object) in run.run.objects.iter().enumerate() {
                    let is_head = age == 0 && number + 1 == run.run.objects.len();
                    let key = if is_head { step.clone() } else { part_key(step, age, number) };
                    ack.state.insert(key, object.clone());
                }
            }
        }
        pass(failpoints::STATE_AFTER)
    }

    /// Puts what was joined in the place of what it was made of.
    fn take_joined(&mut self) -> Result<()> {
        while let Some(ended) = self.joins.try_join_next() {
            let joined = ended.map_err(stopped)?;
            let parts = self.steps.entry(joined.step).or_default();
            parts.joining = false;
            let objects = match joined.made {
                Ok(objects) => objects,
                Err(error) if error.kind() == Kind::Unavailable => {
                    tracing::warn!(%error, "parts of a state could not be joined; they will be tried again");
                    continue;
                }
                Err(error) => return Err(error),
            };
            let at = parts.runs.iter().position(|run| run.number == joined.first);
            let at = at.expect("only a join takes runs away, and there is one at a time");
            parts.runs.drain(at..at + joined.runs);
            if !objects.is_empty() {
                let run = Run { size: joined.size, objects };
                parts.runs.insert(at, Numbered { number: joined.first, run });
            }
        }
        Ok(())
    }

    /// Begins to join runs where there are many.
    fn begin_joins(&mut self) {
        for (step, parts) in self.steps.iter_mut().filter(|(_, parts)| !parts.joining) {
            let older = parts.runs.len().saturating_sub(1);
            let sizes: Vec<u64> = parts.runs.iter().take(older).map(|run| run.run.size).collect();
            let (Some(oldest), Some(joiner)) = (oldest_to_join(&sizes, RUNS), parts.joiner.clone()) else {
                continue;
            };
            parts.joining = true;
            let size = sizes[oldest..].iter().sum();
            let first = parts.runs[oldest].number;
            let newest_first = parts.runs.range(oldest..older).rev().map(|run| run.run.objects.clone());
            let join = joiner.join(newest_first, oldest == 0);
            let (store, step, runs) = (self.store.clone(), step.clone(), older - oldest);
            self.joins.spawn(async move {
                let made = store.join(join, &series(&step, 'j', size)).await;
                Joined { step, first, runs, size, made }
            });
        }
    }
}

impl Parts {
    fn of(runs: Vec<Run>) -> Self {
        let mut parts = Self::default();
        runs.into_iter().for_each(|run| parts.add(run));
        parts
    }

    fn add(&mut self, run: Run) {
        self.runs.push_back(Numbered { number: self.next_number, run });
        self.next_number += 1;
    }

    fn note(&mut self, changes: Changes) {
        self.joiner = Some(changes.joiner());
        let run = Run { size: changes.size(), objects: Vec::new() };
        self.waiting.push_back(Writing { changes: Some(changes), made: None, run });
    }

    /// Stores the changes that wait. What the store does not take waits on.
    async fn store(&mut self, step: &str, store: &Store) -> Result<()> {
        while let Some(writing) = self.waiting.front_mut() {
            let series = series(step, 'n', writing.run.size);
            while !writing.store(&series, store).await? {}
            if let Some(Writing { run, .. }) = self.waiting.pop_front() {
                self.add(run);
            }
        }
        Ok(())
    }
}

impl Writing {
    /// Stores the next object; returns whether it was the last one.
    async fn store(&mut self, series: &str, store: &Store) -> Result<bool> {
        let (bytes, last) = match &self.made {
            Some(made) => made.clone(),
            None => {
                let Some(mut changes) = self.changes.take() else {
                    return Err(Error::runtime("state-lost", "changes of a state are gone"));
                };
                let (changes, made) = store
                    .work(move || {
                        let made = changes.next_object()?;
                        Ok((changes, made))
                    })
                    .await?;
                self.changes = Some(changes);
                self.made.insert(made).clone()
            }
        };
        self.run.objects.push(store.put(series, bytes).await?);
        self.made = None;
        Ok(last)
    }
}

/// Where the objects of runs of about this size lie. Those of one size are joined in the order in which they were made, which is the order in which what
/// nobody names any more can be told from what is not named yet (`store/src/clean.rs`).
fn series(step: &str, kind: char, size: u64) -> String {
    format!("{step}#{kind}{}", size.max(1).ilog2())
}

fn stopped(cause: JoinError) -> Error {
    let kind = if cause.is_cancelled() { Kind::Unavailable } else { Kind::Runtime };
    Error::new(kind, "state-not-written", "writing the state down was stopped").because(cause)
}

/// The way to the store.
#[derive(Clone)]
struct Store {
    shared: Arc<Shared>,
    task: TaskId,
    name: Arc<str>,
    compute: Handle,
}

impl Store {
    /// Does what takes long where rows are worked on.
    async fn work<T: Send + 'static>(&self, what: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        self.compute.spawn(async { what() }).await.map_err(stopped)?.map_err(|e| e.at(&self.name))
    }

    async fn put(&self, series: &str, bytes: Bytes) -> Result<StateRef> {
        let mut backoff = Backoff::new(Retry::default());
        let Shared { plan, incarnation, state, .. } = self.shared.as_ref();
        loop {
            match state.put(&plan.pipeline, *incarnation, self.task, series, bytes.clone()).await {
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

    /// Joins parts, an object at a time.
    async fn join(&self, mut join: Join, series: &str) -> Result<Vec<StateRef>> {
        pass(failpoints::JOIN_BEFORE)?;
        let mut made = Vec::new();
        loop {
            let next;
            (join, next) = self.work(move || join.go_on().map(|next| (join, next))).await?;
            match next {
                Next::Read(input, object) => {
                    let bytes = self.get(&object).await?;
                    join = self.work(move || join.give(input, &bytes).map(|()| join)).await?;
                }
                Next::Write(bytes) => {
                    made.push(self.put(series, bytes).await?);
                    pass(failpoints::JOIN_WRITTEN)?;
                }
                Next::Done => break,
            }
        }
        Ok(made)
    }
}
