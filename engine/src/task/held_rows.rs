//! A write-ahead log of the rows in a sink's open objects, which lets those objects span checkpoints (ADR 49).
//!
//! The log is part of the task's state. It is only read after a restart, and is dropped when the sink stages its objects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use bytes::Bytes;
use conveyor_epoch::{Backoff, store_wait};
use conveyor_model::dead_letter::RowError;
use conveyor_model::facts::StateKey;
use conveyor_model::origin::RowIds;
use conveyor_model::progress::Report;
use conveyor_model::sink::Sink;
use conveyor_model::state::StateRef;
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Error, Origin, Result, TaskId, credit};
use tokio_util::task::AbortOnDropHandle;

use super::Shared;
use crate::{codes, staging};

/// Rows are uploaded between checkpoints once they have this many bytes.
const BUFFER_BYTES: u64 = 16 << 20;
/// A smaller object is written again with the next rows, so that the manifests of a slow stream stay short.
const SMALL_BYTES: u64 = 128 << 10;
/// The sink's objects end when the log has this many.
const MOST_OBJECTS: usize = 1000;
/// Garbage collection knows from this suffix that objects are first referenced in the order of their upload.
const SERIES: &str = "held-rows#n0";

pub(crate) struct HeldRows {
    shared: Arc<Shared>,
    task: TaskId,
    waiting: Waiting,
    /// `None` once the sink has rows that are not logged, so that it must stage them at the next checkpoint.
    log: Option<Log>,
}

#[derive(Default)]
struct Log {
    objects: Vec<StateRef>,
    /// The rows after those of `objects`, and their size.
    rows: Vec<RecordBatch>,
    bytes: u64,
    /// An object with exactly these rows.
    tail: Option<StateRef>,
    /// Requests a checkpoint when the sink's objects are due, since a quiet pipeline has none.
    timer: Option<AbortOnDropHandle<()>>,
}

impl HeldRows {
    pub(crate) fn new(shared: Arc<Shared>, task: TaskId, waiting: Waiting) -> Self {
        Self { shared, task, waiting, log: Some(Log::default()) }
    }

    /// Writes the rows that an earlier incarnation has logged. The next checkpoint stages them.
    pub(crate) async fn restore(&mut self, objects: Vec<StateRef>, sink: &mut dyn Sink) -> Result<()> {
        for object in objects {
            self.log = None;
            for rows in staging::read(self.shared.state.get(&object).await?.into()).map_err(unusable)? {
                let origin =
                    Origin::new("".into(), "".into(), RowIds::Range { start: 0, len: rows.num_rows() });
                if let Some((_, error)) = sink.write(Batch::new(rows, origin)).await?.pop() {
                    return Err(unusable(error.message).help(
                        "start the pipeline with its previous manifest, and drain it before this edit",
                    ));
                }
            }
        }
        Ok(())
    }

    /// Logs the rows that the sink has just taken.
    pub(super) async fn add(
        &mut self,
        rows: &RecordBatch,
        refused: &[(usize, RowError)],
        stays_open: bool,
    ) -> Result<()> {
        let Some(log) = self.log.as_mut().filter(|log| stays_open && log.objects.len() < MOST_OBJECTS) else {
            self.log = None;
            return Ok(());
        };
        let mut from = 0;
        for end in refused.iter().map(|(row, _)| *row).chain([rows.num_rows()]) {
            if end > from {
                let taken = credit::detached(rows, from..end).map_err(unusable)?;
                (log.bytes, log.tail) = (log.bytes + credit::cost(&taken), None);
                log.rows.push(taken);
            }
            from = end + 1;
        }
        if log.bytes >= BUFFER_BYTES { self.upload().await } else { Ok(()) }
    }

    /// At a checkpoint: makes the log durable, and returns whether the sink's objects can stay open for this long.
    pub(super) async fn save(&mut self, open_for: Option<Duration>) -> Result<bool> {
        let Some((log, open_for)) = self.log.as_mut().zip(open_for) else {
            self.log = None;
            return Ok(false);
        };
        let shared = self.shared.clone();
        log.timer = Some(AbortOnDropHandle::new(self.shared.control.spawn(async move {
            tokio::time::sleep(open_for).await;
            shared.report(Report::Changed);
        })));
        self.upload().await.map(|()| true)
    }

    /// The sink has staged all its rows.
    pub(super) fn clear(&mut self) {
        self.log = Some(Log::default());
    }

    /// The log, for the state of an ack.
    pub(super) fn objects(&self) -> BTreeMap<StateKey, StateRef> {
        let all = self.log.iter().flat_map(|log| log.objects.iter().chain(&log.tail));
        all.enumerate().map(|(number, object)| (StateKey::HeldRows(number), object.clone())).collect()
    }

    async fn upload(&mut self) -> Result<()> {
        let Some(log) = self.log.as_mut().filter(|log| log.tail.is_none() && !log.rows.is_empty()) else {
            return Ok(());
        };
        let rows = concat_batches(&log.rows[0].schema(), &log.rows).map_err(unusable)?;
        log.rows = vec![rows];
        let (bytes, mut backoff) =
            (Bytes::from(staging::written(&log.rows).map_err(unusable)?), Backoff::patient());
        let Shared { plan, incarnation, state, .. } = self.shared.as_ref();
        let object = loop {
            match store_wait::watch(
                &self.waiting,
                state.put_rows(&plan.pipeline, *incarnation, self.task, SERIES, bytes.clone()),
            )
            .await
            {
                Ok(object) => break object,
                Err(error) => tokio::time::sleep(backoff.after(error)?).await,
            }
        };
        if object.bytes < SMALL_BYTES {
            (log.bytes, log.tail) = (object.bytes, Some(object));
        } else {
            log.objects.push(object);
            (log.rows, log.bytes) = (Vec::new(), 0);
        }
        Ok(())
    }
}

fn unusable(cause: impl ToString) -> Error {
    Error::runtime(codes::STAGED_ROWS, "the rows of a sink's open files cannot be saved or written again")
        .because(cause.to_string())
}
