//! Runs a source's queries, and sends their rows, each part with the position after it.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::UInt64Type;
use conveyor_connector_sdk::retry::Retry;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::plan::Mode;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::codes;
use crate::relation::{Relation, Selected, column};
use crate::result::Batches;
use crate::sql::{list, literal};
use crate::types::Type;

/// Reads the result of a ClickHouse query, once or incrementally.
#[derive(Settings)]
#[setting(connector = "clickhouse")]
pub(crate) struct Config {
    #[setting(flatten)]
    pub(super) selected: Selected,
    /// A column that grows with new rows. Each poll, or run of a job, reads the rows after its last value.
    pub(super) incremental: Option<String>,
    /// With `incremental`: how long to wait for slower inserts after the greatest value was noted.
    #[setting(default = "5s", operational)]
    pub(super) lag: Duration,
    /// With `incremental`: the pause between two polls of a stream.
    #[setting(default = "10s", operational)]
    pub(super) poll_interval: Duration,
    /// With `incremental`: continues without rows that have appeared behind the last value, instead of stopping.
    #[setting(default = false, operational)]
    pub(super) skip_late_rows: bool,
}

/// The stored position.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Place {
    /// Rows of all results.
    pub(super) offset: u64,
    /// The bounds of `incremental` in the current result, as text in hex, and the number of rows before it.
    after: Option<String>,
    up_to: Option<String>,
    before: u64,
    /// A hash of the query that has counted those. Another query has other rows.
    query: u64,
    /// How many of its rows are expected, how many were read, and the sum of their hashes.
    expected: Option<u64>,
    read: u64,
    sum: u64,
    pub(super) done: bool,
}

impl Place {
    pub(super) fn unread(&self) -> Option<u64> {
        self.expected.map(|all| all.saturating_sub(self.read))
    }
}

pub(super) type Item = (Option<RecordBatch>, Place);

pub(super) struct Poller {
    pub(super) config: Config,
    pub(super) relation: Relation,
    pub(super) names: Vec<String>,
    pub(super) mode: Mode,
    pub(super) place: Place,
    pub(super) batch_rows: Arc<AtomicUsize>,
    pub(super) retry: Retry,
    pub(super) out: mpsc::Sender<Item>,
}

impl Poller {
    pub(super) async fn run(mut self) -> Result<()> {
        // A job that finishes an earlier run's result also reads what has come since.
        let mut is_resumed = self.place.up_to.is_some();
        while !self.place.done {
            while let Err(error) = self.poll().await {
                self.retry.pause(error).await?;
            }
            self.retry.done();
            self.send(None).await;
            match self.mode {
                _ if std::mem::take(&mut is_resumed) || self.place.done => {}
                Mode::Job => break,
                Mode::Streaming => sleep(self.config.poll_interval).await,
            }
        }
        Ok(())
    }

    async fn send(&self, rows: Option<RecordBatch>) {
        drop(self.out.send((rows, self.place.clone())).await);
    }

    async fn read_once(&mut self) -> Result<()> {
        // A sort of the whole table would not fit the server's memory.
        let order = list(self.relation.order.iter().map(column));
        let clauses = match &self.config.selected.table {
            Some(_) if order.is_empty() => "SETTINGS max_threads = 1".to_owned(),
            Some(_) => format!("ORDER BY {order}, conveyor_hash"),
            None => String::new(),
        };
        self.read(&clauses).await.map(|()| self.place.done = true)
    }

    async fn poll(&mut self) -> Result<()> {
        let Some(name) = self.config.incremental.clone() else {
            return self.read_once().await;
        };
        let (cursor, kind) =
            (column(&name), literal(&Type::parse(self.relation.type_of(&name)?).readable().0));
        // Nulls belong to the first result.
        let up_to = |bound: &Option<String>| {
            bound.as_ref().map_or("0".to_owned(), |text| {
                format!("({cursor} <= CAST(unhex({}), {kind}) OR {cursor} IS NULL)", literal(text))
            })
        };
        let old = up_to(&self.place.after);
        if self.place.up_to.is_none() {
            let at_least = |text: &str| format!("{cursor} >= CAST(unhex({}), {kind})", literal(text));
            let reached = self.place.after.as_deref().map_or("1".to_owned(), at_least);
            let query = format!(
                "SELECT countIf({old}), countIf({reached}), count(), hex(toString(CAST(maxIf({cursor}, NOT {old}), {kind}))) FROM {}",
                self.relation.from
            );
            let (before, reached, all, greatest): (u64, u64, u64, Option<String>) =
                self.relation.client.row(&query).await?;
            self.relation.check_types().await?;
            let query =
                conveyor_model::hash::fnv1a(self.config.selected.query.as_deref().unwrap_or_default());
            if std::mem::replace(&mut self.place.query, query) != query {
                self.place.before = before;
            }
            // Fewer rows, all before the position: the table may have been emptied and filled again.
            if reached == 0 && before < self.place.before {
                self.check_late(&name, before, "possibly unread")?;
            }
            self.check_late(
                &name,
                before.saturating_sub(self.place.before) + if greatest.is_none() { all - before } else { 0 },
                "unread",
            )?;
            (self.place.before, self.place.expected) = (before, Some(all - before));
            if all == before || greatest.is_none() {
                return Ok(());
            }
            self.send(None).await;
            sleep(self.config.lag).await;
            self.place.up_to = greatest;
        }
        self.read(&format!(
            "WHERE NOT {old} AND {} ORDER BY {cursor}, conveyor_hash",
            up_to(&self.place.up_to)
        ))
        .await?;
        let Place { offset, up_to, before, query, read, .. } = std::mem::take(&mut self.place);
        self.place = Place {
            offset,
            after: up_to,
            before: before + read,
            query,
            expected: Some(0),
            ..Place::default()
        };
        Ok(())
    }

    fn check_late(&self, name: &str, rows: u64, which: &str) -> Result<()> {
        let message = format!(
            "{rows} {which} rows have a `{name}` that is null, or not greater than the last one read"
        );
        match rows {
            0 => {}
            _ if self.config.skip_late_rows => tracing::warn!("{message}"),
            _ => return Err(Error::bad_input(codes::CLICKHOUSE_LATE_ROWS, message).help(
                "raise `lag` or use a column with the time of the insert, and read all rows again with `--reset`; or set `skipLateRows: true`")),
        }
        Ok(())
    }

    /// Reads a result, after checking that it begins with the rows that were sent, in any order.
    async fn read(&mut self, clauses: &str) -> Result<()> {
        let hash = format!(
            "SELECT cityHash64(toString(tuple({}))) AS conveyor_hash,",
            list(self.names.iter().map(column))
        );
        let query =
            format!("{} {clauses}", self.relation.select(self.names.iter())?.replacen("SELECT", &hash, 1));
        let (mut batches, mut read, mut sum) = (Batches::of(&self.relation.client, query).await?, 0, 0_u64);
        self.relation.check_types().await?;
        while let Some(mut rows) = batches.next().await? {
            let (hashes, mut at) = (rows.remove_column(0), 0);
            while at < rows.num_rows() {
                let known = (self.place.read - read) as usize;
                let count = if known > 0 { known } else { self.batch_rows.load(Relaxed).max(1) }
                    .min(rows.num_rows() - at);
                sum = hashes.as_primitive::<UInt64Type>().values()[at..at + count]
                    .iter()
                    .fold(sum, |sum, hash| sum.wrapping_add(*hash));
                read += count as u64;
                if known == 0 {
                    (self.place.offset, self.place.read, self.place.sum) =
                        (self.place.offset + count as u64, read, sum);
                    self.retry.done();
                    self.send(Some(rows.slice(at, count))).await;
                } else if count == known && sum != self.place.sum {
                    return Err(self.changed());
                }
                at += count;
            }
        }
        if read < self.place.read { Err(self.changed()) } else { Ok(()) }
    }

    fn changed(&self) -> Error {
        Error::bad_input(
            codes::CLICKHOUSE_RESULT_CHANGED,
            format!("the result no longer begins with the {} rows that were read", self.place.read),
        )
        .help("give the query an `ORDER BY` of unique columns, and read all rows again with `--reset`")
    }
}
