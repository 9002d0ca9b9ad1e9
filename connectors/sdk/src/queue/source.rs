//! The reader of a queue. Only the first subtask reads, because it must know the ids of all messages.

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::plan::Mode;
use conveyor_model::source::{BacklogGauge, Read, RecordChange, SavedRecords, Source, SourceContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Position, Positions, Result, SplitState};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::broker::{Flow, Guarantee, Subscription};
use super::inbox::{Inbox, Shared};
use super::message::{Decoder, Message};
use super::seen::Seen;
use super::session::Session;
use crate::backlog::PolledBacklog;
use crate::codes;
use crate::plain::NoSplits;
use crate::retry::Retry;

const SPLIT: &str = "messages";
const IDLE: Duration = Duration::from_millis(100);
/// How long a read waits for more messages, once it has one.
const LINGER: Duration = Duration::from_millis(5);
/// How long the last commit waits for its acknowledgements.
const LAST_ACKNOWLEDGEMENTS: Duration = Duration::from_secs(20);

/// The stored position.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct QueuePosition {
    /// Number of deliveries that were read, including repeated ones.
    read: u64,
    /// The id of the last, as its high and low half.
    last: Option<(u64, u64)>,
}

impl QueuePosition {
    fn of(positions: &Positions) -> Result<Self> {
        positions
            .get(SPLIT)
            .map_or(Ok(Self::default()), |at| Self::deserialize(&at.position.0).map_err(|_| unreadable()))
    }
}

fn unreadable() -> Error {
    Error::corrupt(codes::POSITION_UNREADABLE, "the saved position is not that of a queue")
        .help("use the release that wrote it, or rename the source")
}

struct Reader {
    name: Arc<str>,
    mode: Mode,
    flow: Flow,
    decoder: Box<dyn Decoder>,
    place: QueuePosition,
    /// Taken from the inbox, and not yet delivered.
    taken: Vec<Message>,
    /// `None` for a log.
    seen: Option<Seen>,
    failures: u64,
    uncommitted_since: Option<Instant>,
    is_idle: bool,
    shared: Arc<Shared>,
    backlog: PolledBacklog,
    retry: Arc<Mutex<Retry>>,
    session: AbortOnDropHandle<()>,
}

pub(super) async fn open<S: Subscription>(
    settings: S,
    context: SourceContext,
    saved: &SavedRecords,
) -> Result<Box<dyn Source>> {
    let (queue, format, flow) = settings.parts();
    let (decoder, flow) = (format.decoder(queue, &context)?, flow.clone());
    if context.subtask > 0 {
        return Ok(Box::new(NoSplits::new(decoder.schema(), context.mode)));
    }
    let SourceContext { name, mode, clock, restore, batch_rows, ordered, .. } = context;
    let place = QueuePosition::of(&restore)?;
    let is_log = settings.guarantee() == Guarantee::Position;
    let seen = if is_log { None } else { Some(Seen::restore(saved).ok_or_else(unreadable)?) };
    let last_id = place.last.map(|(high, low)| u128::from(high) << 64 | u128::from(low));
    let shared = Arc::new(Shared {
        inbox: Mutex::new(Inbox::new(place.read, last_id, batch_rows)),
        changed: Notify::new(),
    });
    let (backlog, retry) = (PolledBacklog::new(clock), Arc::new(Mutex::new(flow.retry())));
    let session = Session {
        settings,
        has_event_time: ordered,
        mode,
        shared: shared.clone(),
        backlog: backlog.clone(),
        retry: retry.clone(),
        handles: Mutex::default(),
    };
    let first = session.connect().await?;
    let session = AbortOnDropHandle::new(tokio::spawn(session.run(first)));
    Ok(Box::new(Reader {
        name,
        mode,
        flow,
        decoder,
        place,
        taken: Vec::new(),
        seen,
        failures: 0,
        uncommitted_since: None,
        is_idle: false,
        shared,
        backlog,
        retry,
        session,
    }))
}

impl Reader {
    fn deliver(&mut self) -> Result<Read> {
        let (mut messages, first) = (std::mem::take(&mut self.taken), self.place.read);
        self.place.read += messages.len() as u64;
        self.place.last = messages.last().and_then(|last| last.id).map(|id| ((id >> 64) as u64, id as u64));
        messages.retain(|message| message.body.is_some());
        if let Some(seen) = &mut self.seen {
            seen.keep_new(&mut messages, self.place.read);
            let inbox = self.shared.inbox.lock();
            if std::mem::replace(&mut self.failures, inbox.failures) != inbox.failures {
                seen.doubt();
            }
            seen.expire(inbox.acknowledged);
        }
        self.uncommitted_since.get_or_insert_with(Instant::now);
        let split = SPLIT.into();
        self.decoder.decode(&messages, first)?.delivered(&self.name, &split, &split).map(Read::Rows)
    }
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.decoder.schema()
    }

    async fn read(&mut self) -> Result<Read> {
        if self.taken.is_empty() {
            self.is_idle = timeout(IDLE, self.shared.until(|inbox| inbox.has_unread() || inbox.is_closed))
                .await
                .is_err();
            let (read, limit) = (self.place.read, self.flow.max_unacknowledged);
            let is_full =
                |inbox: &Inbox| inbox.received - read >= inbox.batch_rows as u64 || inbox.room(limit) == 0;
            if !self.is_idle && !is_full(&self.shared.inbox.lock()) {
                tokio::time::sleep(LINGER).await;
            }
            self.taken = self.shared.update(Inbox::take);
        }
        if self.taken.is_empty() {
            let (has_ended, inbox) = (self.session.is_finished(), self.shared.inbox.lock());
            assert!(!has_ended || inbox.error.is_some(), "the queue's client has panicked");
            let read = if inbox.is_closed && !inbox.has_unread() { Read::End } else { Read::Idle };
            return inbox.error.as_ref().map_or(Ok(read), |error| Err(error.duplicate()));
        }
        self.decoder.prepare(&self.taken).await?;
        self.deliver()
    }

    fn read_is_cancel_safe(&self) -> bool {
        self.taken.is_empty()
    }

    fn wants_epoch(&self) -> bool {
        let (Some(since), inbox) = (self.uncommitted_since, self.shared.inbox.lock()) else { return false };
        if self.seen.is_none() {
            // Where a log begins may depend on the time.
            return inbox.committed == 0;
        }
        // A broker may withhold messages until earlier ones are acknowledged.
        let is_stalled = self.is_idle && (inbox.is_behind || self.mode == Mode::Job);
        is_stalled
            || 2 * (self.place.read - inbox.committed) >= self.flow.max_unacknowledged as u64
            || since.elapsed() >= self.flow.commit_delay
    }

    fn positions(&self) -> Positions {
        let position = Position(serde_json::json!(self.place));
        [(SPLIT.to_owned(), SplitState { position, done: false, event_time_max_us: None })].into()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn keeps_records(&self) -> bool {
        self.seen.is_some()
    }

    fn take_record_changes(&mut self) -> Vec<RecordChange> {
        self.seen.as_mut().map(|seen| std::mem::take(&mut seen.changes)).unwrap_or_default()
    }

    async fn committed(&mut self, _: Epoch, positions: &Positions) -> Result<()> {
        let read = QueuePosition::of(positions)?.read;
        self.uncommitted_since = (self.place.read > read).then(Instant::now);
        let is_last = self.shared.update(|inbox| {
            inbox.committed = inbox.committed.max(read);
            inbox.is_closed && inbox.received == read
        });
        // The process may exit as soon as this returns.
        if is_last
            && timeout(
                LAST_ACKNOWLEDGEMENTS,
                self.shared.until(|inbox| inbox.acknowledged >= read && !inbox.is_receiving),
            )
            .await
            .is_err()
        {
            tracing::warn!(source = %self.name, "the last messages were not acknowledged, and will be delivered again");
        }
        Ok(())
    }

    fn backlog(&mut self) -> Option<BacklogGauge> {
        Some(self.backlog.gauge())
    }

    fn is_behind(&self, _: &str) -> bool {
        let inbox = self.shared.inbox.lock();
        inbox.is_behind || inbox.has_unread()
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.retry.lock().set_waiting(waiting);
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.shared.update(|inbox| inbox.batch_rows = rows);
    }

    fn drain(&mut self) {
        self.shared.update(|inbox| inbox.is_closed = true);
    }
}
