//! A subtask of the source. A task reads the server; after a failure a new one starts from the last position that was delivered.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::backlog::PolledBacklog;
use conveyor_model::plan::Mode;
use conveyor_model::results::SourceTable;
use conveyor_model::source::{Backlog, BacklogGauge, Read, Source, SourceContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Error, Position, Positions, Result, SplitState};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use super::Settings;
use super::feed::{Event, Feed, Stored};
use crate::rows::project;
use crate::server::{Outage, Server};
use crate::{changes, codes, query};

/// How long a read waits for rows.
const IDLE: Duration = Duration::from_millis(50);

/// The first subtask reads everything, because changes have one order; the others end at once.
pub(super) struct Reader {
    settings: Settings,
    server: Arc<Server>,
    context: Arc<SourceContext>,
    schema: SchemaRef,
    batch_rows: Arc<AtomicUsize>,
    state: Option<SplitState>,
    /// The LSN up to which everything is committed.
    confirmed: watch::Sender<u64>,
    task: Option<(AbortOnDropHandle<()>, mpsc::Receiver<Event>)>,
    backlog: PolledBacklog,
    warned: Arc<Mutex<BTreeSet<String>>>,
    outage: Outage,
    /// Backoff before the next task starts.
    pause: Duration,
    ended: bool,
    in_snapshot: bool,
    is_between_commits: bool,
    planned: Vec<SourceTable>,
    /// The tables to read again, until a position has recorded that.
    missing: Vec<String>,
}

impl Reader {
    pub(super) fn new(settings: Settings, server: Arc<Server>, context: SourceContext) -> Result<Self> {
        let state = context.restore.get(settings.split()).filter(|_| context.subtask == 0).cloned();
        let mut reader = Self {
            in_snapshot: false,
            is_between_commits: false,
            planned: match context.usage.missing_tables {
                Some(_) => SourceTable::all(&context.full_schema),
                None => Vec::new(),
            },
            missing: context.usage.missing_tables.clone().unwrap_or_default(),
            server,
            schema: project(&context.full_schema, &context.projection)?,
            batch_rows: Arc::new(context.batch_rows.into()),
            confirmed: watch::Sender::new(0),
            task: None,
            warned: Arc::default(),
            backlog: PolledBacklog::new(context.clock.clone()),
            outage: Outage::default(),
            pause: Duration::ZERO,
            ended: context.subtask > 0,
            context: Arc::new(context),
            settings,
            state,
        };
        let progress = reader.confirm(&reader.positions())?;
        reader.in_snapshot = !reader.ended
            && !matches!(reader.settings, Settings::Query(_))
            && progress.is_none_or(|progress| progress.in_snapshot());
        reader.in_snapshot |= !reader.ended && !reader.missing.is_empty();
        Ok(reader)
    }

    /// Lets the stream of changes confirm committed positions.
    fn confirm(&self, positions: &Positions) -> Result<Option<changes::Progress>> {
        let (Settings::Changes(_), Some(state)) = (&self.settings, positions.get(self.settings.split()))
        else {
            return Ok(None);
        };
        let progress = Stored::<changes::Progress>::of(Some(&state.position))?.at;
        self.confirmed.send_replace(progress.lsn);
        Ok(Some(progress))
    }

    fn start(&self) -> (AbortOnDropHandle<()>, mpsc::Receiver<Event>) {
        let (events, receiver) = mpsc::channel(1);
        let mut feed = Feed {
            server: self.server.clone(),
            context: self.context.clone(),
            backlog: self.backlog.clone(),
            rows: 0,
            applied_by: self.context.usage.applied_by.clone(),
            in_snapshot: self.in_snapshot,
            is_between_commits: self.is_between_commits,
            planned: self.planned.clone(),
            migration: self.context.usage.migration,
            may_repeat: self.context.usage.allows_repeats,
            warned: self.warned.clone(),
            schema: self.schema.clone(),
            split: self.settings.split().into(),
            batch_rows: self.batch_rows.clone(),
            events,
        };
        let (settings, confirmed, pause) = (self.settings.clone(), self.confirmed.subscribe(), self.pause);
        let from = self.state.as_ref().map(|state| state.position.clone());
        let missing = self.missing.clone();
        let task = tokio::spawn(async move {
            tokio::time::sleep(pause).await;
            let ended = read_from(from, &missing, &settings, &mut feed, confirmed).await;
            feed.tell(Event::Ended(ended)).await;
        });
        (AbortOnDropHandle::new(task), receiver)
    }
}

async fn read_from(
    from: Option<Position>,
    missing: &[String],
    settings: &Settings,
    feed: &mut Feed,
    confirmed: watch::Receiver<u64>,
) -> Result<()> {
    feed.rows = Stored::<serde::de::IgnoredAny>::of(from.as_ref())?.rows;
    match settings {
        Settings::Changes(of) => {
            let mut at: changes::Progress = Stored::of(from.as_ref())?.at;
            if !feed.planned.is_empty() {
                at.reload(missing);
            }
            changes::read(of, feed, at, confirmed).await
        }
        Settings::Preview(of) => changes::preview(of, feed).await,
        Settings::Query(of) => query::read(of, feed, Stored::of(from.as_ref())?.at).await,
    }
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        if self.ended {
            return Ok(Read::End);
        }
        let task = self.task.take().unwrap_or_else(|| self.start());
        let Ok(event) = tokio::time::timeout(IDLE, self.task.insert(task).1.recv()).await else {
            return Ok(Read::Idle);
        };
        match event.ok_or_else(|| {
            Error::runtime(codes::POSTGRES_READER, "the task that reads PostgreSQL has panicked")
        })? {
            Event::Rows { rows, update, in_snapshot, is_between_commits } => {
                (self.in_snapshot, self.is_between_commits) = (in_snapshot, is_between_commits);
                self.missing.clear();
                if in_snapshot && !self.planned.is_empty() {
                    // The slot may be a new one on another server.
                    self.confirmed.send_replace(0);
                }
                let position = update.after(self.state.take().map(|state| state.position));
                self.outage.end(&self.server);
                self.state = Some(SplitState { position, done: false, event_time_max_us: None });
                return Ok(Read::Rows(rows));
            }
            Event::Quiet => self.outage.end(&self.server),
            Event::Ended(Ok(())) => {
                self.state.iter_mut().for_each(|state| state.done = true);
                self.in_snapshot = false;
                self.drain();
                return Ok(Read::End);
            }
            // A preview cannot resume.
            Event::Ended(Err(error)) if matches!(self.settings, Settings::Preview(_)) => return Err(error),
            Event::Ended(Err(error)) if error.code() == codes::POSTGRES_TABLE_ALTERED => {
                (self.task, self.pause) = (None, IDLE);
            }
            Event::Ended(Err(error)) => {
                self.task = None;
                // Handle retries here: a new task first reports `Idle`, which the engine takes as success.
                self.pause = self.outage.pause(&self.server, error).map_err(given_up)?;
            }
        }
        Ok(Read::Idle)
    }

    fn positions(&self) -> Positions {
        self.state.iter().map(|state| (self.settings.split().to_owned(), state.clone())).collect()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    async fn committed(&mut self, _epoch: Epoch, positions: &Positions) -> Result<()> {
        match self.confirm(positions)? {
            Some(progress) if self.ended => changes::advance(&self.server, &progress).await,
            _ => Ok(()),
        }
    }

    fn backlog(&mut self) -> Option<BacklogGauge> {
        match (&self.settings, self.context.subtask) {
            (Settings::Query(_) | Settings::Preview(_), _) => None,
            (Settings::Changes(_), 0) => Some(self.backlog.gauge()),
            (Settings::Changes(_), _) => Some(Arc::new(|| Backlog { bytes: Some(0), ..Backlog::default() })),
        }
    }

    fn is_in_snapshot(&self) -> bool {
        self.in_snapshot
    }

    fn unopened_event_time_us(&self) -> Option<i64> {
        self.in_snapshot.then_some(i64::MIN)
    }

    fn is_in_transaction(&self) -> bool {
        !self.ended
            && (self.is_between_commits && self.context.usage.applied_by.is_some()
                || self.in_snapshot && !self.planned.is_empty())
    }

    fn has_input(&self) -> bool {
        self.context.mode == Mode::Job
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.server.set_waiting(waiting);
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.batch_rows.store(rows, Relaxed);
    }

    fn drain(&mut self) {
        (self.task, self.ended) = (None, true);
        self.server.proceeds();
    }
}

fn given_up(error: Error) -> Error {
    if error.kind() != conveyor_model::Kind::Unavailable {
        return error;
    }
    Error::runtime(codes::POSTGRES_GIVEN_UP, "PostgreSQL could not be read before `retryTimeout` expired")
        .because(error)
}
