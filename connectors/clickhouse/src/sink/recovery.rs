//! Appends rows so that an interrupted insert can be completed: by counting its rows, or else by its deduplication token.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Result};

use super::guarantee::Guarantee;
use super::ledger::Current;
use super::{ddl, partitions};
use crate::client::{Client, exception, unavailable};
use crate::codes;
use crate::sql::{TableName, list};
use crate::table::{INSERT, Table};

/// A value for `_insert`. Its high half is the time in seconds, so that the index skips older rows.
pub(super) fn new_mark(object: &str, now_us: i64) -> u64 {
    ((now_us / 1_000_000) as u64) << 32 | fnv1a(object) >> 32
}

pub(super) struct Insert<'a> {
    pub(super) client: &'a Client,
    pub(super) name: &'a TableName,
    pub(super) table: &'a Table,
    pub(super) rows: RecordBatch,
    /// Further columns of the rows.
    pub(super) added: Vec<(&'static str, ArrayRef)>,
    pub(super) current: Current,
}

impl Insert<'_> {
    fn mark(&self) -> Option<u64> {
        self.current
            .first_mark
            .filter(|_| self.table.marks_inserts())
            .map(|first| first + self.current.resends)
    }

    pub(super) async fn send(&self) -> Result<()> {
        let (Current { object, resends, .. }, mut added) = (&self.current, self.added.clone());
        added.extend(
            self.mark().map(|mark| {
                (INSERT, Arc::new(UInt64Array::from_value(mark, self.rows.num_rows())) as ArrayRef)
            }),
        );
        self.client.insert(self.name, &self.rows, added, object, &format!("{object}-{resends}")).await
    }

    /// It has the insert's query id, so the server refuses it while that still runs.
    async fn count(&self, condition: &str) -> Result<usize> {
        ddl::sync_replica(self.client, self.name, self.table).await?;
        let request = self.client.post(&[
            ("query_id", &self.current.object),
            ("select_sequential_consistency", "1"),
            ("use_query_cache", "0"),
        ]);
        let text = self
            .client
            .text(request.body(format!("SELECT count() FROM {} WHERE {condition} FORMAT TSV", self.name)))
            .await?;
        text.trim().parse().map_err(|error| exception(&text).unwrap_or_else(|| unavailable(error)))
    }

    /// Deletes the rows of the attempts that were given up.
    pub(super) async fn delete_earlier(&self) -> Result<()> {
        let Some(mark) = self.mark().filter(|_| self.current.resends > 0) else { return Ok(()) };
        let earlier = format!("{INSERT} BETWEEN {} AND {}", mark - self.current.resends, mark - 1);
        if self.count(&earlier).await? == 0 {
            return Ok(());
        }
        self.client
            .run(&[("mutations_sync", "2")], format!("ALTER TABLE {} DELETE WHERE {earlier}", self.name))
            .await
    }

    /// Completes an insert that may have been sent. Returns false if its rows must be deleted, and sent with a new token.
    pub(super) async fn recover(&self) -> Result<bool> {
        let (guarantee, rows) =
            (Guarantee::of(self.client, self.name, self.table).await?, self.rows.num_rows());
        let mark = self.mark().filter(|_| guarantee.is_counted);
        if mark.is_none() && !guarantee.hidden.is_empty() {
            return Err(self.in_doubt(&guarantee.hidden));
        }
        if let Some(limit) = guarantee.limit() {
            tracing::warn!("an insert of {rows} rows into {} was interrupted; {limit}", self.name);
        }
        let Some(mark) = mark else { return self.send().await.map(|()| true) };
        self.delete_earlier().await?;
        let own = format!("{INSERT} = {mark}");
        let arrived = self.count(&own).await?;
        if arrived == rows && !guarantee.repeats_for_views() {
            return Ok(true);
        }
        // A repeat could add other rows than the missing ones, and still make the count right.
        if (1..rows).contains(&arrived)
            && !partitions::are_repeatable(self.client, self.name, self.table, &self.rows).await?
        {
            return Ok(false);
        }
        // The same token adds only the missing partitions, and also covers a request that is still on its way.
        self.send().await?;
        let found = self.count(&own).await?;
        // A crash of a plain table can keep a token without its rows. A replica that lacks rows is only behind.
        Ok(found == rows || found < rows && self.table.is_replicated())
    }

    fn in_doubt(&self, hidden: &[TableName]) -> Error {
        let (id, name, hidden) = (self.current.id(), self.name, list(hidden.iter().map(ToString::to_string)));
        let message = format!(
            "an insert of {} rows into {name} was interrupted, and a repeat could count twice in {hidden}, which the user may not see",
            self.rows.num_rows()
        );
        Error::bad_input(codes::CLICKHOUSE_IN_DOUBT, message).help(format!(
"that file of the store has the rows as an Arrow stream. Give the sink `skipInsert: {id}` if they are in {name}, and `resendInsert: {id}` if not"))
    }
}
