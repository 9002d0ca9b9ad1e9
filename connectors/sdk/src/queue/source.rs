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
use super::message::{Attribute, Decoder, Message};
use super::saved::{self, Saved};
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
    /// The checkpoint has [`Saved`] messages, which a reset would lose.
    #[serde(skip)]
    holds_messages: bool,
}

impl QueuePosition {
    fn of(positions: &Positions) -> Result<Self> {
        let Some(SplitState { position, .. }) = positions.get(SPLIT) else { return Ok(Self::default()) };
        let own = position.clone().with_held_messages(false);
        let place = Self::deserialize(&own.0).map_err(|_| unreadable())?;
        Ok(Self { holds_messages: position.holds_messages(), ..place })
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
    /// The bodies of the last read, by position.
    originals: Vec<(u64, bytes::Bytes)>,
    /// `None` for a log.
    seen: Option<Seen>,
    failures: u64,
    saved: Option<Saved>,
    attributes: Vec<Attribute>,
    withholds_groups: bool,
    /// The last read was within the backlog of a queue without an order, which holds back the watermark.
    is_catching_up: bool,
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
    let kept = saved.entries.iter().find(|(key, _)| key.as_ref() == saved::KEY);
    let saved = kept.map(|(_, json)| serde_json::from_slice(json)).transpose().map_err(|_| unreadable())?;
    let (attributes, withholds_groups, is_catching_up) =
        (format.attributes(), settings.withholds_groups(), ordered && settings.is_unordered());
    shared.update(|inbox| {
        (inbox.is_paused, inbox.caught_up) = (saved.is_some(), (!is_catching_up).then_some(0))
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
        originals: Vec::new(),
        seen,
        failures: 0,
        saved,
        attributes,
        withholds_groups,
        is_catching_up,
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
        if self.seen.is_some() && messages.iter().any(|message| message.is_near_limit) {
            self.set_saved(Some(Saved::new(first, messages, &self.attributes)));
            return Ok(Read::Idle);
        }
        self.rows(&messages, first)
    }

    fn rows(&mut self, messages: &[Message], first: u64) -> Result<Read> {
        let split = SPLIT.into();
        self.originals =
            (first..).zip(messages).filter_map(|(at, message)| Some((at, message.body.clone()?))).collect();
        self.decoder.decode(messages, first)?.delivered(&self.name, &split, &split).map(Read::Rows)
    }

    fn set_saved(&mut self, saved: Option<Saved>) {
        let json = saved.as_ref().map(|saved| serde_json::to_vec(saved).expect("its keys are text"));
        if let Some(seen) = &mut self.seen {
            seen.changes.push((saved::KEY.into(), json));
        }
        (self.place.holds_messages, self.saved) = (saved.is_some(), saved);
        self.uncommitted_since.get_or_insert_with(Instant::now);
    }

    /// Delivers the saved messages once they have left the queue.
    async fn read_saved(&mut self) -> Result<Read> {
        let read = self.place.read;
        // A drain has no further checkpoint before the source ends.
        let is_ready = |inbox: &Inbox| {
            inbox.committed.min(inbox.acknowledged) >= read || inbox.is_closed || inbox.error.is_some()
        };
        let is_ready = timeout(IDLE, self.shared.until(is_ready)).await.is_ok();
        let Some(saved) = self.saved.as_ref().filter(|_| is_ready) else { return Ok(Read::Idle) };
        let (messages, first) = (saved.messages(&self.attributes), saved.first);
        self.decoder.prepare(&messages).await?;
        self.set_saved(None);
        self.rows(&messages, first)
    }
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.decoder.schema()
    }

    async fn read(&mut self) -> Result<Read> {
        if self.saved.is_some() {
            return self.read_saved().await;
        }
        self.is_catching_up &= self.shared.inbox.lock().caught_up.is_none_or(|end| self.place.read < end);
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
        let is_stalled = self.is_idle
            && (inbox.is_dry || !inbox.is_receiving)
            && (inbox.is_behind || self.mode == Mode::Job);
        let blocks_groups = self.withholds_groups && inbox.is_behind && since.elapsed() >= IDLE;
        is_stalled
            || blocks_groups
            || inbox.is_paused
            || self.saved.is_some()
            || 2 * (self.place.read - inbox.committed) >= self.flow.max_unacknowledged as u64
            || since.elapsed() >= self.flow.commit_delay
    }

    fn positions(&self) -> Positions {
        let position = Position(serde_json::json!(self.place)).with_held_messages(self.place.holds_messages);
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
        let QueuePosition { read, holds_messages, .. } = QueuePosition::of(positions)?;
        self.uncommitted_since =
            (self.place.read > read || holds_messages != self.place.holds_messages).then(Instant::now);
        let is_last = self.shared.update(|inbox| {
            inbox.committed = inbox.committed.max(read);
            inbox.is_paused &= holds_messages;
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
        inbox.is_behind || inbox.has_unread() || self.saved.is_some()
    }

    fn is_in_snapshot(&self) -> bool {
        self.is_catching_up
    }

    fn unopened_event_time_us(&self) -> Option<i64> {
        self.is_catching_up.then_some(i64::MIN)
    }

    fn has_record_changes(&self) -> bool {
        self.seen.as_ref().is_some_and(|seen| !seen.changes.is_empty())
    }

    fn take_originals(&mut self) -> Vec<(u64, bytes::Bytes)> {
        std::mem::take(&mut self.originals)
    }

    async fn close(&mut self) {
        self.shared.update(|inbox| (inbox.is_closed, inbox.is_stopped) = (true, true));
        drop((&mut self.session).await);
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
