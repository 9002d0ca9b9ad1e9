//! A source of one split that is read in a task of its own, so that a slow system delays no checkpoint.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_formats::read::Piece;
use conveyor_model::source::{Backlog, BacklogGauge, Read, Source, SourceContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Position, Positions, Result, SplitState};
use serde::Serialize;
use serde::de::{Deserialize as _, DeserializeOwned};
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::codes;

const IDLE: Duration = Duration::from_millis(100);

/// The part of such a source that talks to the system.
#[async_trait]
pub trait Poll: Sized + Send + 'static {
    /// The stored position. Its default is the beginning.
    type Position: Default + PartialEq + Serialize + DeserializeOwned + Send + Sync;

    /// The id of the split.
    const SPLIT: &str;

    /// Sends rows to its [`Output`] until a job ends, and returns the position at that end. It starts at the first read.
    async fn run(self) -> Result<Self::Position>;

    /// See [`Source::set_waiting`].
    fn set_waiting(&mut self, waiting: Waiting);

    /// Whether no rows can follow a position, not even in a later run.
    fn is_done(_position: &Self::Position) -> bool {
        false
    }

    /// See [`Source::is_in_snapshot`].
    fn is_in_snapshot(_position: &Self::Position) -> bool {
        false
    }
}

/// The saved position, or the beginning.
///
/// # Errors
/// `position-unreadable`.
pub fn restored<P: Poll>(context: &SourceContext) -> Result<P::Position> {
    let Some(saved) = context.restore.get(P::SPLIT) else { return Ok(P::Position::default()) };
    P::Position::deserialize(&saved.position.0).map_err(|error| {
        Error::corrupt(codes::POSITION_UNREADABLE, "the saved position is not that of this kind of source")
            .because(error)
    })
}

/// Opens the source. `poller` gets the restored position. Its rows must have this schema.
///
/// # Errors
/// As for [`restored`].
pub fn open<P: Poll>(
    context: &SourceContext,
    schema: SchemaRef,
    poller: impl FnOnce(P::Position, Output<P::Position>) -> P,
) -> Result<Box<dyn Source>> {
    let ((sender, items), batch_rows) = (mpsc::channel(2), Arc::new(AtomicUsize::new(context.batch_rows)));
    let task = Task::New(poller(restored::<P>(context)?, Output { sender, batch_rows: batch_rows.clone() }));
    let (name, position) = (context.name.clone(), restored::<P>(context)?);
    Ok(Box::new(Reader { name, schema, position, unread: watch::Sender::new(None), batch_rows, items, task }))
}

/// Where a [`Poll`] sends its rows.
pub struct Output<T> {
    sender: mpsc::Sender<Item<T>>,
    batch_rows: Arc<AtomicUsize>,
}

impl<T> Output<T> {
    /// Waits for room. `origin` is the split in the rows' identity, `position` the one after them, and `unread` the number of rows
    /// that are known to follow. The position must change unless there are no rows.
    pub async fn send(&self, rows: Piece, origin: Arc<str>, position: T, unread: Option<u64>) {
        // The task is aborted when the receiver is dropped.
        _ = self.sender.send(Item { rows, origin, position, unread }).await;
    }

    /// How many rows the engine wants at a time.
    pub fn batch_rows(&self) -> usize {
        self.batch_rows.load(Relaxed).max(1)
    }
}

struct Item<T> {
    rows: Piece,
    origin: Arc<str>,
    position: T,
    unread: Option<u64>,
}

enum Task<P: Poll> {
    New(P),
    Running(AbortOnDropHandle<Result<P::Position>>),
    Ended(Option<Error>),
}

struct Reader<P: Poll> {
    name: Arc<str>,
    schema: SchemaRef,
    position: P::Position,
    unread: watch::Sender<Option<u64>>,
    batch_rows: Arc<AtomicUsize>,
    items: mpsc::Receiver<Item<P::Position>>,
    task: Task<P>,
}

#[async_trait]
impl<P: Poll> Source for Reader<P> {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        self.task = match std::mem::replace(&mut self.task, Task::Ended(None)) {
            Task::New(poller) => Task::Running(AbortOnDropHandle::new(tokio::spawn(poller.run()))),
            other => other,
        };
        if let Task::Running(task) = &mut self.task {
            let Ok(item) = tokio::time::timeout(IDLE, self.items.recv()).await else { return Ok(Read::Idle) };
            if let Some(Item { rows, origin, position, unread }) = item {
                self.unread.send_replace(unread);
                return match std::mem::replace(&mut self.position, position) == self.position {
                    true => Ok(Read::Idle),
                    false => rows.delivered(&self.name, &P::SPLIT.into(), &origin).map(Read::Rows),
                };
            }
            let stopped =
                |error| Error::runtime(codes::READ_STOPPED, "the reading task has stopped").because(error);
            let ended = task.await.map_err(stopped).flatten();
            self.task = Task::Ended(ended.map(|position| self.position = position).err());
        }
        if let Task::Ended(Some(error)) = &self.task { Err(error.duplicate()) } else { Ok(Read::End) }
    }

    fn read_is_cancel_safe(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        let (position, done) = (Position(serde_json::json!(self.position)), P::is_done(&self.position));
        [(P::SPLIT.to_owned(), SplitState { position, done, event_time_max_us: None })].into()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn backlog(&mut self) -> Option<BacklogGauge> {
        let unread = self.unread.subscribe();
        Some(Arc::new(move || Backlog { records: *unread.borrow(), ..Backlog::default() }))
    }

    fn is_behind(&self, _: &str) -> bool {
        *self.unread.borrow() != Some(0)
    }

    fn is_in_snapshot(&self) -> bool {
        P::is_in_snapshot(&self.position)
    }

    fn unopened_event_time_us(&self) -> Option<i64> {
        self.is_in_snapshot().then_some(i64::MIN)
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        if let Task::New(poller) = &mut self.task {
            poller.set_waiting(waiting);
        }
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.batch_rows.store(rows, Relaxed);
    }

    fn drain(&mut self) {
        self.task = Task::Ended(None);
    }
}
