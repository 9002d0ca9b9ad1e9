//! Small helpers: a subtask without splits, a no-op committer, a shared output stream and a rate limiter.

use std::io::Write;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::Mode;
use conveyor_model::sink::Committer;
use conveyor_model::source::{Backlog, BacklogGauge, Read, Source};
use conveyor_model::{Epoch, Error, Positions, Result};

use crate::codes;

/// A further subtask of a source that has only one split.
pub struct NoSplits {
    schema: SchemaRef,
    has_ended: bool,
}

impl NoSplits {
    /// In a stream it stays idle until it is drained.
    pub fn new(schema: SchemaRef, mode: Mode) -> Self {
        Self { schema, has_ended: mode == Mode::Job }
    }
}

#[async_trait]
impl Source for NoSplits {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        if self.has_ended {
            return Ok(Read::End);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok(Read::Idle)
    }

    fn read_is_cancel_safe(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        Positions::new()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn backlog(&mut self) -> Option<BacklogGauge> {
        Some(Arc::new(|| Backlog { records: Some(0), bytes: Some(0), files: Some(0) }))
    }

    fn drain(&mut self) {
        self.has_ended = true;
    }
}

/// The committer for a write-through sink: it only remembers the newest epoch.
#[derive(Debug, Default)]
pub struct NoLedger {
    newest: Option<Epoch>,
}

#[async_trait]
impl Committer for NoLedger {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        Ok(self.newest)
    }

    async fn commit(&mut self, epoch: Epoch, _staged: &[StagedRef], _last: bool) -> Result<()> {
        self.newest = self.newest.max(Some(epoch));
        Ok(())
    }
}

/// A stream shared by subtasks, each writing whole pieces: standard output, or a buffer in a test.
#[derive(Clone)]
pub struct Output(Arc<Mutex<Box<dyn Write + Send>>>);

impl Output {
    /// Wraps a stream.
    pub fn new(stream: impl Write + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Box::new(stream))))
    }

    /// Writes one piece without interleaving.
    ///
    /// # Errors
    /// `output-closed` if the reader has gone.
    pub fn write(&self, bytes: &[u8]) -> Result<()> {
        let mut stream = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stream.write_all(bytes).and_then(|()| stream.flush()).map_err(|e| {
            Error::runtime(codes::OUTPUT_CLOSED, "standard output cannot be written")
                .because(e)
                .help("keep the reader of the pipe open, or write to a file")
        })
    }
}

/// A limit on bytes per second.
#[derive(Debug, Default)]
pub struct Pace {
    rate: Option<u64>,
    due: Option<tokio::time::Instant>,
    /// Time that was already waited for bytes that were refunded.
    credit: Duration,
}

impl Pace {
    /// At most `rate` bytes per second; `None` for no limit.
    pub fn new(rate: Option<u64>) -> Self {
        Self { rate, due: None, credit: Duration::ZERO }
    }

    /// Waits until earlier writes are within the rate, then charges `bytes`.
    pub async fn spend(&mut self, bytes: u64) {
        self.ready().await;
        self.note(bytes as f64);
    }

    /// Waits until the bytes charged so far are within the rate.
    pub async fn ready(&self) {
        if let Some(due) = self.due {
            tokio::time::sleep_until(due).await;
        }
    }

    /// Charges bytes without waiting. A negative amount refunds an overestimate.
    pub fn note(&mut self, bytes: f64) {
        let Some(rate) = self.rate else { return };
        let now = tokio::time::Instant::now();
        let due = self.due.map_or(now, |due| due.max(now));
        let time = Duration::from_secs_f64(bytes.abs() / rate.max(1) as f64);
        let (owed, credit) =
            if bytes < 0.0 { (due - now, self.credit + time) } else { (due - now + time, self.credit) };
        self.due = Some(now + owed.saturating_sub(credit));
        self.credit = credit.saturating_sub(owed);
    }
}
