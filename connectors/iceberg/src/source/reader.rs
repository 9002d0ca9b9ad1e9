//! The source's subtask. The table is read in a task of its own, so that a slow store delays no checkpoint.

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::source::{Backlog, BacklogGauge, Read, Source, SourceContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Position, Positions, Result, SplitState};
use serde::Deserialize as _;
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use super::follow::{Config, Follower, Item, Place};
use super::snapshot::Projection;
use crate::catalog::Catalog;
use crate::codes;
use crate::errors::broken;
use crate::rest::TableName;

const SPLIT: &str = "table";
const IDLE: Duration = Duration::from_millis(100);

pub(super) struct Reader {
    name: Arc<str>,
    schema: SchemaRef,
    place: Place,
    unread: watch::Sender<Option<u64>>,
    items: mpsc::Receiver<Item>,
    /// It becomes the task at the first read.
    follower: Option<Follower>,
    task: Option<AbortOnDropHandle<Result<Place>>>,
    failure: Option<Error>,
}

impl Reader {
    pub(super) async fn open(config: Config, context: SourceContext) -> Result<Self> {
        let place =
            context.restore.get(SPLIT).map(|at| Place::deserialize(&at.position.0)).transpose().map_err(
                |error| {
                    Error::corrupt(
                        codes::POSITION_UNREADABLE,
                        "the saved position is not that of an Iceberg table",
                    )
                    .because(error)
                },
            )?;
        let (catalog, place) = (Catalog::new(&config.connection)?, place.unwrap_or_default());
        let opened = catalog.load(&TableName::qualified(&config.table)?).await?;
        let projection =
            Projection::new(&opened, &context.full_schema, &context.projection, &context.predicate)?;
        let ((out, items), schema) = (mpsc::channel(2), projection.schema.clone());
        let follower = Follower {
            reads_all_columns: context.projection.len() == opened.metadata.schema().fields.len(),
            retry: config.connection.catalog.retry(),
            mode: context.mode,
            place: place.clone(),
            config,
            catalog,
            opened,
            projection,
            out,
        };
        let (name, unread) = (context.name, watch::Sender::new(None));
        Ok(Self { name, schema, place, unread, items, follower: Some(follower), task: None, failure: None })
    }
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        if let Some(follower) = self.follower.take() {
            self.task = Some(AbortOnDropHandle::new(tokio::spawn(follower.run())));
        }
        if let Some(task) = &mut self.task {
            let Ok(item) = tokio::time::timeout(IDLE, self.items.recv()).await else { return Ok(Read::Idle) };
            if let Some(Item { rows: (piece, file), place, unread }) = item {
                self.unread.send_replace(Some(unread));
                return match std::mem::replace(&mut self.place, place) == self.place {
                    true => Ok(Read::Idle),
                    false => piece.delivered(&self.name, &SPLIT.into(), &file).map(Read::Rows),
                };
            }
            match task.await.map_err(broken).flatten() {
                Ok(place) => self.place = place,
                Err(error) => self.failure = Some(error),
            }
            self.task = None;
        }
        self.failure.as_ref().map_or(Ok(Read::End), |error| Err(error.duplicate()))
    }

    fn read_is_cancel_safe(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        let position = Position(serde_json::json!(self.place));
        [(SPLIT.to_owned(), SplitState { position, done: false, event_time_max_us: None })].into()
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

    /// The order of its files says nothing about time.
    fn is_in_snapshot(&self) -> bool {
        self.place.is_within_snapshot()
    }

    fn unopened_event_time_us(&self) -> Option<i64> {
        self.place.is_within_snapshot().then_some(i64::MIN)
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        if let Some(follower) = &mut self.follower {
            follower.retry.set_waiting(waiting);
        }
    }

    fn drain(&mut self) {
        (self.follower, self.task) = (None, None);
    }
}
