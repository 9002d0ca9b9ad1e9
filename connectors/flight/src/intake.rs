//! The entry point for puts: the sources open in this process, and a queue for each.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use conveyor_formats::digest::{in_order, row_hashes};
use conveyor_model::credit::cost;
use conveyor_model::{Epoch, Error, PipelineId, Positions, Result};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::ledger::{Ledger, Share, Unnamed, Verdict, subtask_of};
use crate::{Config, codes, columns};

/// Batches of at least this many bytes are converted off the async threads.
const LARGE: usize = 256 << 10;
/// Up to this many listeners are kept without checking whether they have disconnected.
const FEW_LISTENERS: usize = 64;

/// A source: its pipeline, and its name in the manifest.
type Key = (PipelineId, String);

/// The `flight` sources in this process. One per process, shared by the Flight service and the connector.
#[derive(Default)]
pub struct Intake {
    /// By source, one queue per local subtask.
    open: Mutex<BTreeMap<Key, Vec<Weak<Mailbox>>>>,
}

/// A batch sent by a client.
#[derive(Debug, Clone)]
pub struct Offered {
    /// Name of the source in the manifest.
    pub source: String,
    /// The producer's name, if the client numbers its batches.
    pub producer: Option<String>,
    /// The producer's sequence number for it, from 1; `None` without a producer.
    pub sequence: Option<u64>,
    /// The rows, with the columns that the manifest declares.
    pub rows: RecordBatch,
}

/// An accepted batch.
pub struct Accepted {
    /// Resolves to the rows' epoch once they are committed, or to `None` if the batch is a resend that was
    /// already committed.
    pub committed: BoxFuture<'static, Result<Option<Epoch>>>,
}

impl Intake {
    /// Queues a batch, waiting while the queue is full. `None` if its subtask is in another process.
    /// Cancel-safe: a batch is queued whole or not at all.
    ///
    /// # Errors
    /// `BadInput` if the rows do not fit the source; `Unavailable` if it has ended or is draining.
    pub async fn put(&self, pipeline: &PipelineId, offered: Offered) -> Result<Option<Accepted>> {
        let key = (pipeline.clone(), offered.source.clone());
        let Some(desk) = self.desk(&key, offered.producer.as_deref()) else { return Ok(None) };
        desk.put(offered).await.map(Some).map_err(|e| e.in_pipeline(pipeline).at(&key.1))
    }

    /// The number of a producer's last batch, or 0, once all its batches are committed. `None` if its subtask is in another
    /// process.
    ///
    /// # Errors
    /// `BadInput` for an invalid name; `Unavailable` if the source ends first.
    pub async fn last_sequence(
        &self,
        pipeline: &PipelineId,
        source: &str,
        producer: &str,
    ) -> Result<Option<u64>> {
        let Some(desk) = self.desk(&(pipeline.clone(), source.to_owned()), Some(producer)) else {
            return Ok(None);
        };
        let (last, accepted) = {
            let mut inner = desk.inner.lock();
            if inner.closed {
                return Err(ended());
            }
            let split = inner.ledger.split(Some(producer))?;
            let last = inner.ledger.last(&split);
            (last, inner.listen(&split, last))
        };
        accepted.committed.await.map(|_| Some(last))
    }

    /// The queue of the producer's subtask. All batches without a producer go to one queue, so that they stay in order.
    fn desk(&self, key: &Key, producer: Option<&str>) -> Option<Arc<Mailbox>> {
        let sources = self.open.lock();
        let desks = sources.get(key)?.iter().filter_map(Weak::upgrade);
        let open: Vec<_> = desks.filter(|desk| !desk.inner.lock().closed).collect();
        if let Some(name) = producer {
            return open.into_iter().find(|desk| subtask_of(name, desk.share.subtasks) == desk.share.subtask);
        }
        let chosen = open.iter().min_by_key(|desk| (desk.inner.lock().ledger.unnamed, desk.share.subtask))?;
        for desk in &open {
            desk.inner.lock().ledger.unnamed =
                if Arc::ptr_eq(desk, chosen) { Unnamed::Taken } else { Unnamed::Unused };
        }
        Some(chosen.clone())
    }

    /// Opens a subtask of a source.
    pub(super) fn open(&self, pipeline: &PipelineId, source: &str, desk: &Arc<Mailbox>) {
        let mut open = self.open.lock();
        for desks in open.values_mut() {
            desks.retain(|desk| desk.strong_count() > 0);
        }
        open.retain(|_, desks| !desks.is_empty());
        open.entry((pipeline.clone(), source.to_owned())).or_default().push(Arc::downgrade(desk));
    }
}

/// The queue of one subtask of a source.
pub(super) struct Mailbox {
    share: Share,
    schema: SchemaRef,
    optional: Arc<[String]>,
    compare_resends: bool,
    /// Capacity in bytes.
    room: u64,
    inner: Mutex<Inner>,
    /// Notified when space is freed or the queue closes.
    emptied: Notify,
    /// Notified when a batch arrives or the queue closes.
    filled: Notify,
}

struct Inner {
    ledger: Ledger,
    queue: VecDeque<Waiting>,
    bytes: u64,
    listeners: Listeners,
    draining: bool,
    closed: bool,
}

impl Inner {
    /// Waits for the commit of a batch that was taken.
    fn listen(&mut self, split: &Arc<str>, sequence: u64) -> Accepted {
        if sequence <= self.ledger.committed(split) {
            return Accepted { committed: Box::pin(async { Ok(None) }) };
        }
        let (tell, told) = oneshot::channel();
        self.listeners.add(Listener { split: split.clone(), sequence, tell });
        Accepted { committed: Box::pin(async move { told.await.map(Some).map_err(|_| ended()) }) }
    }
}

/// A queued batch.
pub(super) struct Waiting {
    /// Its split.
    pub(super) split: Arc<str>,
    /// Position of its first row.
    pub(super) start: u64,
    /// All declared columns.
    pub(super) rows: RecordBatch,
    /// Bytes charged against the queue's capacity.
    pub(super) cost: u64,
}

/// Clients waiting for a batch to commit.
#[derive(Default)]
struct Listeners {
    all: Vec<Listener>,
    /// Disconnected listeners are pruned at this count, since a client that keeps reconnecting resends the
    /// same batches each time.
    look_at: usize,
}

struct Listener {
    split: Arc<str>,
    sequence: u64,
    tell: oneshot::Sender<Epoch>,
}

impl Listeners {
    fn add(&mut self, listener: Listener) {
        if self.all.len() >= self.look_at {
            self.all.retain(|listener| !listener.tell.is_closed());
            self.look_at = FEW_LISTENERS.max(2 * self.all.len());
        }
        self.all.push(listener);
    }
}

impl Mailbox {
    pub(super) fn new(schema: SchemaRef, config: &Config, ledger: Ledger) -> Self {
        let share = ledger.share();
        let inner = Inner {
            ledger,
            queue: VecDeque::new(),
            bytes: 0,
            listeners: Listeners::default(),
            draining: false,
            closed: false,
        };
        Self {
            share,
            schema,
            optional: config.optional.clone().unwrap_or_default().into(),
            compare_resends: config.compare_resends.unwrap_or(true),
            room: config.buffer_bytes,
            inner: Mutex::new(inner),
            emptied: Notify::new(),
            filled: Notify::new(),
        }
    }

    async fn put(&self, offered: Offered) -> Result<Accepted> {
        let (rows, checksum) =
            self.fit(offered.rows, self.compare_resends && offered.producer.is_some()).await?;
        let split = self.inner.lock().ledger.split(offered.producer.as_deref())?;
        loop {
            let emptied = self.emptied.notified();
            tokio::pin!(emptied);
            // Register first, so that no notification is missed.
            emptied.as_mut().enable();
            if let Some(accepted) = self.try_put(&split, offered.sequence, checksum, &rows)? {
                return Ok(accepted);
            }
            emptied.await;
        }
    }

    /// Converts rows to the source's columns, and computes their checksum if asked. Large batches are kept off the threads
    /// that serve connections.
    async fn fit(&self, rows: RecordBatch, with_checksum: bool) -> Result<(RecordBatch, Option<u32>)> {
        let is_small = rows.get_array_memory_size() < LARGE;
        let (schema, optional) = (self.schema.clone(), self.optional.clone());
        let work = move || -> Result<_> {
            let rows = columns::declared(&schema, &optional, &rows)?;
            let checksum = with_checksum.then(|| in_order(&row_hashes(&rows)) as u32);
            Ok((rows, checksum))
        };
        if is_small {
            return work();
        }
        let fitted = tokio::task::spawn_blocking(work).await;
        fitted.unwrap_or_else(|e| {
            Err(Error::runtime(codes::ROWS_UNFIT, "converting what a client put ended in a panic").because(e))
        })
    }

    /// Queues a batch if there is space.
    fn try_put(
        &self,
        split: &Arc<str>,
        sequence: Option<u64>,
        checksum: Option<u32>,
        rows: &RecordBatch,
    ) -> Result<Option<Accepted>> {
        let mut inner = self.inner.lock();
        if inner.closed || inner.draining {
            return Err(ended());
        }
        let count = rows.num_rows() as u64;
        let number = match inner.ledger.judge(split, sequence)? {
            Verdict::Committed | Verdict::Pending => {
                let sequence = sequence.unwrap_or_default();
                checksum.map_or(Ok(()), |checksum| inner.ledger.compare(split, sequence, checksum))?;
                sequence
            }
            Verdict::Next { sequence, start } => {
                let cost = cost(rows);
                // An empty queue accepts a batch larger than its capacity.
                if inner.bytes > 0 && inner.bytes + cost > self.room {
                    return Ok(None);
                }
                inner.bytes += cost;
                inner.ledger.take(split, count, checksum);
                inner.queue.push_back(Waiting { split: split.clone(), start, rows: rows.clone(), cost });
                self.filled.notify_one();
                sequence
            }
        };
        Ok(Some(inner.listen(split, number)))
    }

    /// The next batch; `None` at the end. Cancel-safe.
    pub(super) async fn next(&self) -> Option<Waiting> {
        loop {
            {
                let mut inner = self.inner.lock();
                if let Some(next) = inner.queue.pop_front() {
                    inner.bytes -= next.cost;
                    inner.ledger.read(&next.split, next.rows.num_rows() as u64);
                    self.emptied.notify_waiters();
                    return Some(next);
                }
                if inner.draining {
                    return None;
                }
            }
            self.filled.notified().await;
        }
    }

    /// Number of clients waiting for a commit.
    #[cfg(test)]
    pub(super) fn listeners(&self) -> usize {
        self.inner.lock().listeners.all.len()
    }

    /// Whether every batch is read, and one is not acknowledged.
    pub(super) fn is_awaited(&self) -> bool {
        let inner = self.inner.lock();
        inner.queue.is_empty() && !inner.listeners.all.is_empty()
    }

    /// Positions after what was read.
    pub(super) fn positions(&self) -> Positions {
        self.inner.lock().ledger.positions()
    }

    /// Notifies waiting clients that an epoch is committed.
    pub(super) fn commit(&self, epoch: Epoch, positions: &Positions) {
        let done: Vec<Listener> = {
            let mut inner = self.inner.lock();
            inner.ledger.commit(positions);
            let Inner { ledger, listeners, .. } = &mut *inner;
            listeners.all.extract_if(.., |l| l.sequence <= ledger.committed(&l.split)).collect()
        };
        for listener in done {
            // A disconnected client resends the batch, and is acknowledged then.
            listener.tell.send(epoch).ok();
        }
    }

    /// Stops accepting batches; those already queued are still read.
    pub(super) fn drain(&self) {
        self.inner.lock().draining = true;
        self.emptied.notify_waiters();
        self.filled.notify_one();
    }

    /// Called when the task is gone: drops uncommitted batches and notifies their clients.
    pub(super) fn close(&self) {
        let listeners = {
            let mut inner = self.inner.lock();
            inner.closed = true;
            inner.queue.clear();
            std::mem::take(&mut inner.listeners)
        };
        drop(listeners);
        self.emptied.notify_waiters();
    }
}

fn ended() -> Error {
    Error::unavailable(codes::SOURCE_ENDED, "the source no longer accepts rows here")
        .help("resend what was not acknowledged once the pipeline runs; GetFlightInfo says where")
}
