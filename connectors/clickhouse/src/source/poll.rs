//! Runs a source's queries, and sends their rows, each part with the position after it.

use std::time::Duration;

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::UInt64Type;
use async_trait::async_trait;
use conveyor_connector_sdk::polling::{self, Output, Poll};
use conveyor_connector_sdk::retry::Retry;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::plan::Mode;
use conveyor_model::source::{Source, SourceContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::codes;
use crate::relation::{Converter, Relation, Selected, column};
use crate::result::Batches;
use crate::sql::{list, literal};
use crate::types::Type;

/// Reads the result of a ClickHouse query, once or incrementally.
#[derive(Settings)]
#[setting(connector = "clickhouse", since = 4)]
pub(crate) struct Config {
    #[setting(flatten)]
    pub(super) selected: Selected,
    /// A column that grows with new rows. Each poll, or run of a job, reads the rows after its last value.
    #[setting(purpose = Incremental)]
    pub(super) incremental: Option<String>,
    /// With `incremental`: how long to wait for slower inserts after the greatest value was noted.
    #[setting(default = "5s", operational)]
    pub(super) lag: Duration,
    /// With `incremental`: the pause between two polls of a stream.
    #[setting(default = "10s", operational)]
    pub(super) poll_interval: Duration,
    /// With `incremental`: continues when rows appear or disappear behind the last value. Those that appear are not read.
    #[setting(default = false, operational)]
    pub(super) skip_late_rows: bool,
}

/// The stored position.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Position {
    /// Rows of all results.
    offset: u64,
    /// The bounds of `incremental` in the current result, as text in hex.
    after: Option<String>,
    up_to: Option<String>,
    /// The type in which they were compared.
    kind: String,
    /// The number of rows before that result, and the sum of the hashes of their `incremental` values.
    before: (u64, u64),
    /// How many of its rows are expected, how many were read, and the sum of their hashes.
    expected: Option<u64>,
    read: u64,
    sum: u64,
    done: bool,
}

struct Poller {
    config: Config,
    relation: Relation,
    converter: Converter,
    mode: Mode,
    position: Position,
    /// See [`Usage::allows_repeats`](conveyor_model::source::Usage::allows_repeats).
    may_repeat: bool,
    retry: Retry,
    out: Output<Position>,
}

pub(super) async fn open(
    config: Config,
    context: &SourceContext,
    converter: Converter,
) -> Result<Box<dyn Source>> {
    let (relation, retry) = (config.selected.open().await?, config.selected.server.retry());
    let (schema, mode) = (converter.projected.clone(), context.mode);
    polling::open(context, schema, |position, out| {
        let may_repeat = context.usage.allows_repeats;
        let mut poller = Poller { config, relation, converter, mode, position, may_repeat, retry, out };
        if may_repeat && poller.position.done {
            poller.begin_new_result();
        }
        poller
    })
}

#[async_trait]
impl Poll for Poller {
    type Position = Position;

    const SPLIT: &str = "result";

    async fn run(mut self) -> Result<Position> {
        // A job that finishes an earlier run's result also reads what has come since.
        let mut is_resumed = self.position.up_to.is_some();
        while !self.position.done {
            while let Err(error) = self.poll().await {
                self.retry.pause(error).await?;
            }
            self.retry.done();
            self.send(None).await?;
            match self.mode {
                _ if std::mem::take(&mut is_resumed) || self.position.done => {}
                Mode::Job => break,
                Mode::Streaming => sleep(self.config.poll_interval).await,
            }
        }
        Ok(self.position)
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.retry.set_waiting(waiting);
    }

    fn is_done(position: &Position) -> bool {
        position.done
    }
}

impl Poller {
    /// Sends the position, with the rows that end there.
    async fn send(&self, rows: Option<RecordBatch>) -> Result<()> {
        let rows = rows.unwrap_or_else(|| RecordBatch::new_empty(self.converter.selected.clone()));
        let piece = self.converter.piece(&rows, self.position.offset - rows.num_rows() as u64)?;
        let unread = self.position.expected.map(|all| all.saturating_sub(self.position.read));
        self.out.send(piece, Self::SPLIT.into(), self.position.clone(), unread).await;
        Ok(())
    }

    fn begin_new_result(&mut self) {
        self.position = Position { offset: self.position.offset, ..Position::default() };
    }

    async fn read_once(&mut self) -> Result<()> {
        // A sort of the whole table would not fit the server's memory.
        let order = list(self.relation.order.iter().map(column));
        let clauses = match &self.config.selected.table {
            Some(_) if order.is_empty() && self.relation.client.is_read_only().await? => String::new(),
            Some(_) if order.is_empty() => "SETTINGS max_threads = 1".to_owned(),
            Some(_) => format!("ORDER BY {order}, conveyor_hash"),
            None => String::new(),
        };
        loop {
            match self.read("toUInt64(0)", &clauses).await {
                Err(error) if error.code() == codes::CLICKHOUSE_RESULT_CHANGED && self.may_repeat => {
                    self.begin_new_result()
                }
                read => return read.map(|_| self.position.done = true),
            }
        }
    }

    async fn poll(&mut self) -> Result<()> {
        let Some(name) = self.config.incremental.clone() else {
            return self.read_once().await;
        };
        let (cursor, kind) =
            (column(&name), literal(&Type::parse(self.relation.type_of(&name)?).readable().0));
        let up_to = |bound: &Option<String>| is_up_to(&cursor, &kind, bound.as_deref());
        let old = up_to(&self.position.after);
        let value_hash = format!("cityHash64(toString(tuple(CAST({cursor}, {kind}))))");
        let is_retyped = !self.position.kind.is_empty() && self.position.kind != kind;
        if self.position.up_to.is_none() {
            let query = format!(
                "SELECT countIf({old}), sumIf({value_hash}, {old}), count(), hex(toString(CAST(maxIf({cursor}, NOT {old}), {kind}))) FROM {}",
                self.relation.from
            );
            let (before, values, all, greatest): (u64, u64, u64, Option<String>) =
                self.relation.client.row(&query).await?;
            self.relation.check_types().await?;
            if is_retyped && (before, values) != self.position.before {
                let message =
                    format!("`{name}` has a new type, and other values up to the position than were read");
                return Err(Error::bad_input(codes::COLUMN_TYPE, message)
                    .help("cast it to its former type in `query`, or read all rows again with `--reset`"));
            }
            self.position.kind.clone_from(&kind);
            self.check_late(&name, if greatest.is_none() { all } else { before }, values)?;
            (self.position.before, self.position.expected) = ((before, values), Some(all - before));
            if all == before || greatest.is_none() {
                return Ok(());
            }
            self.send(None).await?;
            sleep(self.config.lag).await;
            self.position.up_to = greatest;
        }
        let clauses =
            format!("WHERE NOT {old} AND {} ORDER BY {cursor}, conveyor_hash", up_to(&self.position.up_to));
        let values = self.read(&value_hash, &clauses).await?;
        let Position { offset, up_to, kind, before, read, .. } = std::mem::take(&mut self.position);
        let before = (before.0 + read, before.1.wrapping_add(values));
        self.position =
            Position { offset, after: up_to, kind, before, expected: Some(0), ..Position::default() };
        Ok(())
    }

    /// Fails unless the rows behind the position have exactly the values that were read.
    fn check_late(&self, name: &str, rows: u64, values: u64) -> Result<()> {
        let read = self.position.before.0;
        let (message, help) = if rows > read {
            (
                format!(
                    "{} unread rows have a `{name}` that is null, or not greater than the last one read",
                    rows - read
                ),
                "raise `lag` or use a column with the time of the insert that is never null, and read all rows again with `--reset`; or set `skipLateRows: true`",
            )
        } else if (rows, values) != self.position.before && !self.config.skip_late_rows {
            (
                format!(
                    "rows up to the last `{name}` were removed or replaced ({read} were read, {rows} are there now), so unread ones may be among them"
                ),
                "if a TTL, deletes, updates or an edit of `query` explain it, set `skipLateRows: true`; otherwise read all rows again with `--reset`",
            )
        } else {
            return Ok(());
        };
        if !self.config.skip_late_rows {
            return Err(Error::bad_input(codes::CLICKHOUSE_LATE_ROWS, message).help(help));
        }
        tracing::warn!("{message}");
        Ok(())
    }

    /// Reads a result, after checking that it begins with the rows that were sent, in any order. Returns its sum of `summand`.
    async fn read(&mut self, summand: &str, clauses: &str) -> Result<u64> {
        let hash = format!(
            "SELECT {summand} AS conveyor_summand, cityHash64(toString(tuple({}))) AS conveyor_hash,",
            list(self.converter.names().map(column))
        );
        let query = format!(
            "{} {clauses}",
            self.relation.select(self.converter.names())?.replacen("SELECT", &hash, 1)
        );
        let (mut batches, mut read, mut sum) = (Batches::of(&self.relation.client, query).await?, 0, 0_u64);
        self.relation.check_types().await?;
        let mut total = 0;
        while let Some(mut rows) = batches.next().await? {
            total = add(total, &rows.remove_column(0));
            let (hashes, mut at) = (rows.remove_column(0), 0);
            while at < rows.num_rows() {
                let known = (self.position.read - read) as usize;
                let count = if known > 0 { known } else { self.out.batch_rows() }.min(rows.num_rows() - at);
                sum = add(sum, &hashes.slice(at, count));
                read += count as u64;
                if known == 0 {
                    (self.position.offset, self.position.read, self.position.sum) =
                        (self.position.offset + count as u64, read, sum);
                    self.retry.done();
                    self.send(Some(rows.slice(at, count))).await?;
                } else if count == known && sum != self.position.sum {
                    return Err(self.changed());
                }
                at += count;
            }
        }
        if read < self.position.read { Err(self.changed()) } else { Ok(total) }
    }

    fn changed(&self) -> Error {
        Error::bad_input(
            codes::CLICKHOUSE_RESULT_CHANGED,
            format!("the result no longer begins with the {} rows that were read", self.position.read),
        )
        .help("give the query an `ORDER BY` of unique columns, and read all rows again with `--reset`")
    }
}

/// The condition for the rows up to a bound of this type. Nulls belong to the first result.
fn is_up_to(cursor: &str, kind: &str, bound: Option<&str>) -> String {
    bound.map_or("0".to_owned(), |text| {
        format!("({cursor} <= CAST(unhex({}), {kind}) OR {cursor} IS NULL)", literal(text))
    })
}

/// The number of rows that there are now up to the saved position.
pub(super) async fn rows_up_to(
    relation: &Relation,
    incremental: &str,
    context: &SourceContext,
) -> Result<u64> {
    let Position { after, up_to, kind, .. } = polling::restored::<Poller>(context)?;
    let condition = is_up_to(&column(incremental), &kind, up_to.or(after).as_deref());
    let (rows,) = relation.client.row(&format!("SELECT countIf({condition}) FROM {}", relation.from)).await?;
    Ok(rows)
}

fn add(sum: u64, hashes: &ArrayRef) -> u64 {
    hashes.as_primitive::<UInt64Type>().values().iter().fold(sum, |sum, hash| sum.wrapping_add(*hash))
}
