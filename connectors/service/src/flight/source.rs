//! One subtask of a source: its splits, their positions and the acknowledgements.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_formats::convert::pick;
use conveyor_model::credit::cost;
use conveyor_model::dead_letter::{Rejected, RowError};
use conveyor_model::origin::RowIds;
use conveyor_model::plan::Mode;
use conveyor_model::source::{Read, Source, SourceContext, SourceRows};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Error, Origin, Position, Positions, Result, RowRef, SplitState};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, SelectAll};
use futures::{FutureExt as _, StreamExt as _};
use serde::Deserialize as _;
use serde_json::Value;

use super::client::{Client, Role, action_of, run_action};
use super::history::SplitPosition;
use super::split::{Chunk, Split};
use crate::codes;
use crate::contract::{Ack, DEFAULT_SPLIT, action};
use crate::failure::{Failure, Retries, quoted};
use crate::service::until_available;

/// How long a read waits before it reports that the source is idle.
const IDLE_AFTER: Duration = Duration::from_millis(100);
/// Splits that a subtask of a job reads at a time. Streams, and sources with an event time, read all.
const OPEN_SPLITS: usize = 4;
/// [`RowRef::position`] of a split's first rejected record. No row has it, and JSON tools keep all its digits.
const FIRST_REJECTED: u64 = 1_000_000_000_000_000;

impl SplitPosition {
    fn of(split: &str, state: &SplitState) -> Result<Self> {
        let mut place = Self::deserialize(&state.position.0).map_err(|e| {
            Error::corrupt(codes::POSITION_UNREADABLE, "the saved position is not that of a Flight service")
                .in_split(split)
                .because(e)
                .help("give the source another name to read it from the beginning")
        })?;
        place.done = state.done;
        place.ended |= state.done;
        Ok(place)
    }
}

/// Where a reader is with asking the service for its splits.
enum Listing {
    NotAsked,
    Asking(BoxFuture<'static, Result<Vec<String>>>),
    Done,
}

pub(super) struct Reader {
    client: Arc<Client>,
    context: SourceContext,
    schema: SchemaRef,
    listing: Listing,
    places: BTreeMap<String, SplitPosition>,
    unopened: VecDeque<String>,
    open: SelectAll<BoxStream<'static, Result<Chunk>>>,
    acknowledged: BTreeMap<String, Value>,
    waiting: Waiting,
}

impl Reader {
    pub(super) fn new(client: Client, context: SourceContext) -> Result<Self> {
        let full = &context.full_schema;
        let columns =
            context.projection.iter().map(|name| full.index_of(name)).collect::<Result<Vec<_>, _>>();
        let schema = columns.and_then(|columns| full.project(&columns)).map_err(|e| {
            Error::bad_input(codes::COLUMN_UNKNOWN, "the plan uses a column that the source does not have")
                .because(e)
        })?;
        let own = context.restore.iter().filter(|(split, _)| context.takes(split));
        let places = own
            .map(|(split, state)| Ok((split.clone(), SplitPosition::of(split, state)?)))
            .collect::<Result<_>>()?;
        Ok(Self {
            client: Arc::new(client),
            context,
            schema: Arc::new(schema),
            listing: Listing::NotAsked,
            places,
            unopened: VecDeque::new(),
            open: SelectAll::new(),
            acknowledged: BTreeMap::new(),
            waiting: Waiting::unseen(),
        })
    }

    /// Cancel-safe: calls in progress are kept in `self`.
    async fn next(&mut self) -> Result<Read> {
        self.list().await?;
        let at_a_time =
            if self.context.mode == Mode::Job && !self.context.ordered { OPEN_SPLITS } else { usize::MAX };
        loop {
            while self.open.len() < at_a_time
                && let Some(name) = self.unopened.pop_front()
            {
                self.open.push(self.split(name).chunks());
            }
            match self.open.next().await {
                Some(chunk) => return self.take(chunk?),
                None if self.unopened.is_empty() => return Ok(Read::End),
                None => {}
            }
        }
    }

    async fn list(&mut self) -> Result<()> {
        if matches!(self.listing, Listing::NotAsked) {
            let (client, waiting) = (self.client.clone(), self.waiting.another());
            let ask = async move {
                until_available(&waiting, || client.description()).await.map(|found| found.splits.clone())
            };
            self.listing = Listing::Asking(ask.boxed());
        }
        let Listing::Asking(answer) = &mut self.listing else { return Ok(()) };
        let answer = answer.await;
        self.listing = Listing::NotAsked;
        let mut splits = answer?;
        self.listing = Listing::Done;
        if splits.is_empty() {
            splits.push(DEFAULT_SPLIT.to_owned());
        }
        splits.sort();
        splits.dedup();
        for split in splits.into_iter().filter(|split| self.context.takes(split)) {
            let place = self.places.entry(split.clone()).or_default();
            // An exhausted source may have grown since. An effect runs once.
            place.done &= self.client.role == Role::Effect;
            if !place.done {
                self.unopened.push_back(split);
            }
        }
        Ok(())
    }

    fn split(&self, name: String) -> Split {
        Split {
            client: self.client.clone(),
            schema: self.context.full_schema.clone(),
            place: self.places.get(&name).cloned().unwrap_or_default(),
            retries: Retries::new(self.context.mode, &self.client.service),
            name,
            mode: self.context.mode,
            rows: self.context.batch_rows,
            waiting: self.waiting.another(),
        }
    }

    fn take(&mut self, chunk: Chunk) -> Result<Read> {
        let all = concat_batches(&self.context.full_schema, &chunk.rows).map_err(Failure::invalid)?;
        let rows = pick(&all, &self.schema)?;
        let (source, split): (_, Arc<str>) = (self.context.name.clone(), chunk.split.as_str().into());
        let place = self.places.entry(chunk.split).or_default();
        let rejected: Vec<_> = (FIRST_REJECTED + place.rejected..)
            .zip(chunk.rejected)
            .map(|(position, record)| Rejected {
                row: RowRef { source: source.clone(), split: split.clone(), position, sub: 0 },
                error: RowError::new(codes::SERVICE_ROW_FAILED, quoted(&record.message)),
                bytes: record.record.0,
            })
            .collect();
        let origin =
            Origin::new(source, split.clone(), RowIds::Range { start: place.rows, len: rows.num_rows() });
        *place = chunk.after;
        if rows.num_rows() == 0 && rejected.is_empty() {
            return Ok(Read::Idle);
        }
        Ok(Read::Rows(SourceRows {
            batch: Batch::new(rows, origin),
            split,
            rejected,
            pruned: 0,
            bytes: cost(&all),
        }))
    }
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        tokio::time::timeout(IDLE_AFTER, self.next()).await.unwrap_or(Ok(Read::Idle))
    }

    fn read_is_cancel_safe(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        let state = |place: &SplitPosition| SplitState {
            position: Position(serde_json::json!(place)),
            done: place.done,
            event_time_max_us: None,
        };
        self.places.iter().map(|(split, place)| (split.clone(), state(place))).collect()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    async fn committed(&mut self, _epoch: Epoch, positions: &Positions) -> Result<()> {
        for (split, state) in positions {
            let Some(position) = SplitPosition::of(split, state)?.at else { continue };
            if !self.context.takes(split) || self.acknowledged.get(split) == Some(&position) {
                continue;
            }
            let ack = Ack { stage: self.client.stage()?, split: split.clone(), position };
            let (lease, _) = self.client.pick().await?;
            let request = lease.request(action_of(action::ACK, &ack));
            match lease.within(run_action(&lease, request)).await {
                Err(failure) if !failure.is_unimplemented() => return Err(failure.into()),
                _ => self.acknowledged.insert(ack.split, ack.position),
            };
        }
        Ok(())
    }

    fn unopened_event_time_us(&self) -> Option<i64> {
        (!matches!(self.listing, Listing::Done)).then_some(i64::MIN)
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.waiting = waiting;
    }

    fn drain(&mut self) {
        self.listing = Listing::Done;
        self.unopened.clear();
        self.open.clear();
    }
}
