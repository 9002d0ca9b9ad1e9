//! Exports in progress. A router fetches their bytes part by part, so that none delays a heartbeat and memory stays bounded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::{Error, Result};
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::timeout;

use crate::answer::MAX_BYTES;
use crate::codes;

/// A part that is not ready by then is empty.
const PART_WITHIN: Duration = Duration::from_secs(10);
/// An export that nobody asks for in this time is abandoned.
const IDLE: Duration = Duration::from_secs(60);

type Cursors = Arc<Mutex<BTreeMap<String, Cursor>>>;

pub(super) struct Exports {
    pub(super) permits: Arc<Semaphore>,
    cursors: Cursors,
}

struct Cursor {
    /// `None` marks the end, so that a producer that has died is not taken for one that has finished.
    parts: mpsc::Receiver<Result<Option<Vec<u8>>>>,
    next: u64,
    asked: Arc<Notify>,
}

pub(super) struct Producer {
    parts: mpsc::Sender<Result<Option<Vec<u8>>>>,
    asked: Arc<Notify>,
    cursors: Cursors,
}

impl Exports {
    pub(super) fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(4)), cursors: Cursors::default() }
    }

    pub(super) fn open(&self, id: &str) -> Producer {
        let ((sender, parts), asked) = (mpsc::channel(2), Arc::new(Notify::new()));
        self.cursors.lock().insert(id.to_owned(), Cursor { parts, next: 0, asked: asked.clone() });
        Producer { parts: sender, asked, cursors: self.cursors.clone() }
    }

    /// Answers `RowOperation::ExportPart`.
    pub(super) async fn part(&self, id: &str, number: Option<u64>) -> Result<Vec<u8>> {
        let cursor = self.cursors.lock().remove(id);
        let Some(number) = number else { return Ok(vec![0]) };
        let mut cursor = cursor.filter(|cursor| cursor.next == number).ok_or_else(interrupted)?;
        cursor.asked.notify_one();
        let part = timeout(PART_WITHIN, cursor.parts.recv()).await.unwrap_or(Some(Ok(Some(Vec::new()))));
        let Some(mut bytes) = part.ok_or_else(interrupted)?? else { return Ok(vec![0]) };
        cursor.next += 1;
        self.cursors.lock().insert(id.to_owned(), cursor);
        bytes.push(1);
        Ok(bytes)
    }
}

impl Producer {
    /// Sends the pieces, and returns once the cursor is closed or abandoned.
    pub(super) async fn run(self, start: impl Future<Output = Result<BoxStream<'static, Result<Vec<u8>>>>>) {
        let send_all = async {
            let mut pieces = start.await?;
            while let Some(piece) = pieces.try_next().await? {
                for part in piece.chunks(MAX_BYTES) {
                    self.parts.send(Ok(Some(part.to_vec()))).await.map_err(|_| interrupted())?;
                }
            }
            Ok(None)
        };
        let produce = async {
            drop(self.parts.send(send_all.await).await);
            std::future::pending().await
        };
        // Cancel-safe: an export changes nothing.
        tokio::select! {
            () = produce => {}
            () = self.parts.closed() => {}
            () = async { while timeout(IDLE, self.asked.notified()).await.is_ok() {} } => {}
        }
        self.cursors.lock().retain(|_, cursor| !Arc::ptr_eq(&cursor.asked, &self.asked));
    }
}

fn interrupted() -> Error {
    Error::unavailable(
        codes::EXPORT_FAILED,
        "the export was interrupted: its sidecar has changed, or it was not read for a minute",
    )
    .help("start it again")
}
