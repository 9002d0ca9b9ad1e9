//! The source's subtask. Queries run in a task of their own, so that a slow one delays no checkpoint.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::source::{Backlog, BacklogGauge, Read, Source, SourceContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Position, Positions, Result, SplitState};
use serde::Deserialize as _;
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

use super::poll::{Config, Item, Place, Poller};
use crate::client::broken;
use crate::codes;
use crate::relation::Converter;

const SPLIT: &str = "result";
const IDLE: Duration = Duration::from_millis(100);

enum Task {
    New(Box<Poller>),
    Running(AbortOnDropHandle<Result<()>>),
    Ended(Option<Error>),
}

pub(super) struct Reader {
    name: Arc<str>,
    converter: Converter,
    place: watch::Sender<Place>,
    batch_rows: Arc<AtomicUsize>,
    items: mpsc::Receiver<Item>,
    task: Task,
}

impl Reader {
    pub(super) async fn open(config: Config, context: SourceContext, converter: Converter) -> Result<Self> {
        let place = context.restore.get(SPLIT).map(|at| Place::deserialize(&at.position.0)).transpose();
        let place = place.map_err(|e| {
            Error::corrupt(codes::POSITION_UNREADABLE, "the saved position is not that of a query").because(e)
        })?;
        let (place, batch_rows, (out, items)) =
            (place.unwrap_or_default(), Arc::new(AtomicUsize::new(context.batch_rows)), mpsc::channel(2));
        let poller = Poller {
            relation: config.selected.open().await?,
            names: converter.names().cloned().collect(),
            mode: context.mode,
            place: place.clone(),
            batch_rows: batch_rows.clone(),
            retry: config.selected.server.retry(),
            out,
            config,
        };
        Ok(Self {
            name: context.name,
            converter,
            place: watch::Sender::new(place),
            batch_rows,
            items,
            task: Task::New(poller.into()),
        })
    }
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        self.converter.projected.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        self.task = match std::mem::replace(&mut self.task, Task::Ended(None)) {
            Task::New(poller) => Task::Running(AbortOnDropHandle::new(tokio::spawn(poller.run()))),
            other => other,
        };
        if let Task::Running(task) = &mut self.task {
            let Ok(item) = tokio::time::timeout(IDLE, self.items.recv()).await else { return Ok(Read::Idle) };
            if let Some((rows, place)) = item {
                let rows = rows.unwrap_or_else(|| RecordBatch::new_empty(self.converter.selected.clone()));
                let (piece, split) = (self.converter.piece(&rows, self.place.borrow().offset)?, SPLIT.into());
                let has_moved = self.place.send_replace(place.clone()) != place;
                return if has_moved {
                    piece.delivered(&self.name, &split, &split).map(Read::Rows)
                } else {
                    Ok(Read::Idle)
                };
            }
            self.task = Task::Ended(task.await.map_err(broken).flatten().err());
        }
        if let Task::Ended(Some(error)) = &self.task { Err(error.duplicate()) } else { Ok(Read::End) }
    }

    fn read_is_cancel_safe(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        let place = &*self.place.borrow();
        [(
            SPLIT.to_owned(),
            SplitState {
                position: Position(serde_json::json!(place)),
                done: place.done,
                event_time_max_us: None,
            },
        )]
        .into()
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn backlog(&mut self) -> Option<BacklogGauge> {
        let place = self.place.subscribe();
        Some(Arc::new(move || Backlog { records: place.borrow().unread(), ..Backlog::default() }))
    }

    fn is_behind(&self, _: &str) -> bool {
        self.place.borrow().unread() != Some(0)
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        if let Task::New(poller) = &mut self.task {
            poller.retry.set_waiting(waiting);
        }
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.batch_rows.store(rows, Relaxed);
    }

    fn drain(&mut self) {
        self.task = Task::Ended(None);
    }
}
