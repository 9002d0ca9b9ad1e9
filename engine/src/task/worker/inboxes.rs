//! Sends the rows of a task's inboxes: at its start, before its end, and at a barrier after new ones were found.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use arrow::datatypes::Schema;
use conveyor_epoch::Backoff;
use conveyor_model::dead_letter::RowError;
use conveyor_model::facts::StateKey;
use conveyor_model::progress::Report;
use conveyor_model::{Result, RowCounters};
use tokio_util::task::AbortOnDropHandle;

use super::Worker;
use crate::codes;
use crate::inbox::Inbox;
use crate::inbox_rows::InboxRows;
use crate::operator::{Failed, StateCopy};
use crate::task::Shared;
use crate::task::sink::Output;
use crate::task::uploader::State;

/// The pause between polls is a hundredth of the time since the last replay or start, within these bounds.
const PAUSE: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(15));

/// The inboxes that one task reads.
#[derive(Default)]
pub(super) struct Inboxes {
    all: Vec<Inbox>,
    has_record: Arc<AtomicBool>,
    poller: Option<AbortOnDropHandle<()>>,
}

impl Inboxes {
    pub(super) fn new(all: Vec<Inbox>) -> Self {
        Self { all, ..Self::default() }
    }

    pub(super) fn has_record(&self) -> bool {
        self.has_record.load(Relaxed)
    }

    /// The positions, for a checkpoint.
    pub(super) fn snapshot(&self) -> impl Iterator<Item = (StateKey, State)> {
        let cursors = self.all.iter().map(|inbox| inbox.cursor.clone()).filter(|cursor| cursor.next > 0);
        cursors.map(|cursor| {
            (cursor.key, State::Whole(StateCopy::new(move || Ok(cursor.next.to_string().into()))))
        })
    }
}

/// Requests an epoch when the record with this number appears, since a quiet pipeline has no barriers.
async fn poll(shared: Arc<Shared>, record: u64, found: Arc<AtomicBool>) {
    let began = tokio::time::Instant::now();
    loop {
        tokio::time::sleep((began.elapsed() / 100).clamp(PAUSE.0, PAUSE.1)).await;
        match shared.state.replay_state(&shared.plan.pipeline, record).await {
            Ok(None) => {}
            Err(error) if error.kind() == conveyor_model::Kind::Unavailable => {}
            // The task meets the same error, and reports it.
            _ => break,
        }
    }
    found.store(true, Relaxed);
    shared.report(Report::Changed);
    shared.report(Report::Full);
}

impl Worker {
    /// Sends all rows that wait.
    pub(super) async fn read_inboxes(&mut self) -> Result<()> {
        let (mut all, shared) = (std::mem::take(&mut self.inboxes).all, self.shared.clone());
        for inbox in &mut all {
            if !std::mem::take(&mut inbox.is_known_empty) {
                self.read_inbox(inbox).await.map_err(|e| e.at(&inbox.input.name))?;
            }
            inbox.is_discarded = false;
        }
        let next = all.iter().map(|inbox| inbox.cursor.next).min();
        self.inboxes = Inboxes::new(all);
        let poll =
            |record| shared.control.spawn(poll(shared.clone(), record, self.inboxes.has_record.clone()));
        self.inboxes.poller = next.map(poll).map(AbortOnDropHandle::new);
        Ok(())
    }

    async fn read_inbox(&mut self, inbox: &mut Inbox) -> Result<()> {
        let (shared, mut backoff) = (self.shared.clone(), Backoff::patient());
        loop {
            let objects = match inbox.cursor.advance(&shared.plan.pipeline, shared.state.as_ref()).await {
                Ok(None) => return Ok(()),
                Ok(Some(objects)) => objects,
                Err(error) => {
                    tokio::time::sleep(backoff.after(error)?).await;
                    continue;
                }
            };
            for object in objects {
                let bytes = loop {
                    match shared.state.get(&object).await {
                        Ok(bytes) => break bytes,
                        Err(error) => tokio::time::sleep(backoff.after(error)?).await,
                    }
                };
                self.send_replayed(inbox, InboxRows::decode(bytes, inbox.cursor.next)?).await?;
            }
        }
    }

    /// Rows whose state is gone become dead letters again.
    async fn send_replayed(&mut self, inbox: &Inbox, InboxRows { batch, open_at }: InboxRows) -> Result<()> {
        let columns = |schema: &Schema| {
            Vec::from_iter(
                schema.fields().iter().map(|field| (field.name().clone(), field.data_type().clone())),
            )
        };
        let fits = |edge: &usize| {
            !inbox.is_discarded && columns(&self.shared.plan.edges[*edge].schema) == columns(&batch.schema())
        };
        let why = match (inbox.edge.filter(fits), &mut self.output) {
            _ if open_at.is_some_and(|epoch| epoch < inbox.restored) => "the job may have written its result",
            (Some(edge), Output::Edges(edges, _)) => return edges.inject(edge, batch).await,
            _ => "the step or its input was edited",
        };
        let error =
            RowError::new(codes::REPLAY_MISSED, format!("{why} before this replayed row reached the state"));
        let (errors, produced) = (vec![error; batch.num_rows()], batch.num_rows() as u64);
        let dead_letters = self.dead.returned(&inbox.input, Failed { rows: batch, errors }).await?;
        self.count(RowCounters { produced, dead_letters, ..RowCounters::default() });
        Ok(())
    }
}
