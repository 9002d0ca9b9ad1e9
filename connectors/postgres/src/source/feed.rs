//! The channel from the task that reads the server to the source. Each batch carries the position after it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use arrow::datatypes::SchemaRef;
use conveyor_connector_sdk::backlog::PolledBacklog;
use conveyor_model::changes::Migration;
use conveyor_model::dead_letter::Rejected;
use conveyor_model::facts::SchemaFact;
use conveyor_model::origin::RowIds;
use conveyor_model::results::SourceTable;
use conveyor_model::source::{SourceContext, SourceRows};
use conveyor_model::{Batch, Error, Origin, Position, Result, RowRef};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::mpsc;

use super::digits;
use crate::codes;
use crate::rows::{Typed, Untyped};
use crate::server::Server;

/// Version of the stored form of positions.
const FORMAT: u32 = 1;

/// A position as it is stored.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Stored<T> {
    format: u32,
    /// Rows read so far, which is the identity of the next one.
    pub(super) rows: u64,
    pub(super) at: T,
}

impl<T: DeserializeOwned + Default> Stored<T> {
    /// Parses a position; `None` gives the beginning.
    pub(super) fn of(position: Option<&Position>) -> Result<Self> {
        let Some(Position(stored)) = position else { return Ok(Self::default()) };
        Self::deserialize(stored).ok().filter(|stored| stored.format == FORMAT).ok_or_else(|| {
            Error::corrupt(
                codes::POSTGRES_POSITION,
                "the saved position has a format that this release does not support",
            )
            .help("use the release that wrote it")
        })
    }
}

/// The position after a batch.
pub(super) enum Update {
    Whole(Position),
    /// Its `tables` has only those that have changed, so that a batch costs the same however many there are.
    Tables(Position),
}

impl Update {
    /// The whole position, given the one before.
    pub(super) fn after(self, before: Option<Position>) -> Position {
        match (self, before) {
            (Self::Tables(Position(mut now)), Some(Position(mut before))) => {
                let tables = &mut now["at"]["tables"];
                let changed = std::mem::replace(tables, before["at"]["tables"].take());
                if let (Value::Object(all), Value::Object(changed)) = (tables, changed) {
                    all.extend(changed);
                }
                Position(now)
            }
            (Self::Whole(position) | Self::Tables(position), _) => position,
        }
    }
}

/// An event from the reading task.
#[expect(clippy::large_enum_variant, reason = "most events are rows, and the channel holds one")]
pub(super) enum Event {
    /// The flags are those of the [`Feed`].
    Rows {
        rows: SourceRows,
        update: Update,
        in_snapshot: bool,
        is_between_commits: bool,
    },
    /// The server is responsive and has nothing new.
    Quiet,
    Ended(Result<()>),
}

/// The reading task's end of the channel.
pub(crate) struct Feed {
    pub(crate) server: Arc<Server>,
    pub(crate) context: Arc<SourceContext>,
    pub(crate) backlog: PolledBacklog,
    /// Identity of the next row.
    pub(crate) rows: u64,
    /// The key columns by which sinks apply the changes to tables, if any does. Empty if they are unknown.
    pub(crate) applied_by: Option<Vec<String>>,
    /// The next rows are sent while a snapshot is unfinished.
    pub(crate) in_snapshot: bool,
    /// The last rows have ended inside a transaction, or the next ones do.
    pub(crate) is_between_commits: bool,
    /// The tables that `table` steps hold; empty if they are never read again.
    pub(crate) planned: Vec<SourceTable>,
    pub(crate) migration: Migration,
    /// See [`Usage::allows_repeats`](conveyor_model::source::Usage::allows_repeats).
    pub(crate) may_repeat: bool,
    pub(super) schema: SchemaRef,
    pub(super) split: Arc<str>,
    pub(super) batch_rows: Arc<AtomicUsize>,
    /// The warnings of the previous task.
    pub(super) warned: Arc<Mutex<BTreeSet<String>>>,
    /// Holds one batch; the task waits while it is full.
    pub(super) events: mpsc::Sender<Event>,
}

impl Feed {
    /// Target number of rows for the next batch.
    pub(crate) fn batch_rows(&self) -> usize {
        self.batch_rows.load(Relaxed).max(1)
    }

    /// Sends rows, possibly none, and the position to resume from after them.
    pub(crate) async fn send(&mut self, untyped: Untyped, at: &(impl Serialize + Sync)) -> Result<()> {
        self.send_as(untyped, at, Update::Whole).await
    }

    /// The same for a position that has only the tables that changed since the last one.
    pub(crate) async fn send_changed(
        &mut self,
        untyped: Untyped,
        at: &(impl Serialize + Sync),
    ) -> Result<()> {
        self.send_as(untyped, at, Update::Tables).await
    }

    async fn send_as(
        &mut self,
        untyped: Untyped,
        at: &(impl Serialize + Sync),
        update: fn(Position) -> Update,
    ) -> Result<()> {
        let (start, len, bytes) = (self.rows, untyped.rows, untyped.bytes as u64);
        let Typed { rows, kept, rejected } =
            match SchemaFact::KEEPS_REJECTED.is_set(&self.context.full_schema) {
                true => untyped.typed_and_marked(&self.schema)?,
                false => untyped.typed(&self.schema)?,
            };
        digits::check(&self.context.full_schema, &rejected)?;
        let (source, split) = (&self.context.name, &self.split);
        let all = Origin::new(source.clone(), split.clone(), RowIds::Range { start, len });
        let origin = kept.map_or_else(|| all.clone(), |kept| all.filter(kept.values()));
        let row = |at: usize| RowRef {
            source: source.clone(),
            split: split.clone(),
            position: start + at as u64,
            sub: 0,
        };
        let rejected =
            rejected.into_iter().map(|(at, error, bytes)| Rejected { row: row(at), error, bytes }).collect();
        self.rows += len as u64;
        let stored = serde_json::to_value(Stored { format: FORMAT, rows: self.rows, at })
            .expect("a position is plain data");
        let rows =
            SourceRows { batch: Batch::new(rows, origin), split: split.clone(), rejected, pruned: 0, bytes };
        let Self { in_snapshot, is_between_commits, .. } = *self;
        self.tell(Event::Rows { rows, update: update(Position(stored)), in_snapshot, is_between_commits })
            .await;
        Ok(())
    }

    /// Logs those of the current warnings that are new.
    pub(crate) fn warn(&self, warnings: &[String]) {
        let before = std::mem::replace(&mut *self.warned.lock(), warnings.iter().cloned().collect());
        for warning in warnings.iter().filter(|warning| !before.contains(*warning)) {
            tracing::warn!("{warning}");
        }
    }

    /// Reports that the server is responsive, which ends an outage.
    pub(crate) async fn quiet(&self) {
        self.tell(Event::Quiet).await;
    }

    pub(super) async fn tell(&self, event: Event) {
        // The source drops its end only when it also stops the task.
        drop(self.events.send(event).await);
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::Kind;
    use serde_json::json;

    use super::*;
    use crate::{changes, query};

    fn assert_stays<T: Serialize + DeserializeOwned + Default>(at: Value) {
        let mut stored = Position(json!({"format": 1, "rows": 7, "at": at}));
        assert_eq!(serde_json::to_value(Stored::<T>::of(Some(&stored)).unwrap()).unwrap(), stored.0);
        stored.0["format"] = 2.into();
        assert_eq!(Stored::<T>::of(Some(&stored)).err().unwrap().kind(), Kind::Corrupt);
    }

    #[test]
    fn stored_positions_keep_their_form() {
        let copied = json!({"upTo": {"order": ["\"id\""], "values": ["7"]}});
        let table = json!({"oid": 16384, "copied": copied, "columns": {"id": {"oid": 20, "modifier": -1}}});
        assert_stays::<changes::Progress>(
            json!({"system": "71", "slot": "s", "lsn": 9, "skip": 2, "until": null, "tables": {"public.t": table}}),
        );
        let child = json!({"name": "public.t_1", "link": 740, "file": 16390});
        let table = json!({"oid": 16384, "copied": "all", "columns": {}, "children": {"16390": child}});
        assert_stays::<changes::Progress>(json!({
            "system": "71", "timeline": {"id": 2, "start": 8}, "slot": "s", "lsn": 9, "skip": 0, "until": null,
            "tables": {"public.t": table},
        }));
        let table = json!({
            "oid": 16384, "copied": "nothing", "columns": {}, "limits": "0f", "again": true,
            "shape": {"columns": [7, 0], "key": 3, "member": 16400}, "announced": 5, "outdated": true, "truncation": 741,
            "fingerprint": {"file": 16384, "toast": 16387, "swap": 740, "columns": {"1": [740, 23]}, "types": {"16380": 739}, "unsent": 2},
        });
        assert_stays::<changes::Progress>(json!({
            "system": "71", "slot": "s", "lsn": 9, "skip": 0, "until": null, "tables": {"public.t": table}, "gone": ["public.u"],
        }));
        assert_stays::<query::Progress>(
            json!({"value": "5", "seen": [1, 2], "floor": null, "closed": false, "digestOf": 3, "sum": 0}),
        );
    }
}
