//! Reads a query's rows, once or incrementally by an increasing column.
//!
//! A poll notes the column's maximum, waits for the transactions open at that moment, and then reads up to
//! that value. Rows with equal values are distinguished by a digest.

mod plain;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::retry::RetryPolicy;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::connection::Connection;
use super::fault::malformed;
use super::rows::Texts;
use super::server::{Login, READER, Server};
use super::session::{FIXED_STYLE, Setting, selected, style_for};
use super::source::Feed;
use super::sql::{digest, list, literal, quoted, subquery};
use super::types::{Type, no_column};
use crate::codes;

/// Maximum rows with one value that a position lists individually.
const TIES: usize = 10_000;

/// Settings of `mode: query`, the required one first.
#[derive(Clone, Settings)]
#[setting(operational)]
pub(super) struct Settings {
    /// With `mode: query`: a `SELECT`.
    #[setting(alters_rows)]
    pub(super) query: String,
    /// With `mode: query`: a column that increases with each new or changed row. Without it, only a rebuild or a job that upserts asks the query again.
    #[setting(purpose = Incremental)]
    pub(super) incremental: Option<String>,
    /// With `mode: query`: columns that distinguish rows with the same value of `incremental`. By default all columns.
    #[setting(default)]
    key: Vec<String>,
    /// With `mode: query`: pause between two polls.
    #[setting(default = "1s")]
    poll_interval: Duration,
    /// With `mode: query`: how long to wait for open transactions, which may still commit lower values of `incremental`.
    #[setting(default = "10m")]
    late_commits: Duration,
}

impl Settings {
    /// The query's columns.
    pub(super) async fn columns(&self, server: &Arc<Server>) -> Result<Vec<(String, Type)>> {
        let columns = columns(server, &subquery(&self.query)).await?;
        let known = || columns.iter().map(|(name, _)| name);
        match self.incremental.iter().chain(&self.key).find(|name| !known().any(|known| known == *name)) {
            Some(name) => Err(no_column(name, known())),
            None => Ok(columns),
        }
    }

    /// The settings that read the query's current rows once.
    pub(super) fn once(self) -> Self {
        Self { incremental: None, ..self }
    }

    /// Warnings about settings that are probably unintended.
    pub(super) fn warnings(&self) -> Vec<String> {
        let query = self.query.to_lowercase();
        let volatile =
            ["now(", "current_time", "_timestamp()", "random"].iter().any(|call| query.contains(call));
        let warning = "if a column of the query differs from poll to poll, its newest rows are read again each time: name \
            the columns that identify a row in `key`";
        Vec::from_iter(
            (volatile && self.incremental.is_some() && self.key.is_empty()).then(|| warning.to_owned()),
        )
    }
}

/// The columns of a table or a subquery.
pub(super) async fn columns(server: &Arc<Server>, from: &str) -> Result<Vec<(String, Type)>> {
    let columns = Login::open(server, false).await?.describe(&format!("SELECT * FROM {from}")).await?;
    let mut seen = BTreeSet::new();
    if let Some((name, _)) = columns.iter().find(|(name, _)| !seen.insert(name)) {
        return Err(Error::bad_input(
            codes::POSTGRES_SETTINGS,
            format!("the query has two columns `{name}`"),
        )
        .help("rename one with `AS`"));
    }
    Ok(columns)
}

/// Checks permission to read a table or a subquery, and returns the server's version.
pub(super) async fn probe(server: &Arc<Server>, from: &str) -> Result<String> {
    let connection = Connection::open_with(server, &[]).await?;
    connection.run(&format!("SELECT * FROM {from} LIMIT 0")).await?;
    Ok(connection.version)
}

/// How far a query is read.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Progress {
    /// Rows with a lower value of the incremental column have been read. Null is the lowest.
    pub(super) value: Option<String>,
    /// Sorted digests of the rows read with that value, one per row.
    seen: Vec<u64>,
    /// By column, the sum of the hashes of those rows' values. It identifies them after a column is dropped. Empty if unknown.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    sums: BTreeMap<String, u64>,
    /// If there were too many: all rows with a digest below this have also been read.
    floor: Option<u64>,
    /// Rows with that value are complete; without an incremental column, all rows have been read.
    closed: bool,
    /// The number of rows that had that value when it was closed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tied: Option<u64>,
    /// Hash of the expression that made the digests.
    digest_of: u64,
    /// Without an incremental column: the sum of the hashes of the rows read.
    sum: u64,
    /// Without an incremental column: the number of rows that earlier results have had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    earlier_rows: Option<u64>,
    /// The values that the settings in [`FIXED_STYLE`] had when the digests were made. `None` stands for the fixed ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    style: Option<Vec<String>>,
    /// If `url` is a secret: hashes of the database's name and of its whole address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origin: Option<[u64; 2]>,
}

fn parse_digest(hex: &str) -> Option<u64> {
    u64::from_str_radix(hex.get(..16)?, 16).ok()
}

/// Adds a hash of each of a row's first values to its column's sum.
fn add_hashes(sums: &mut [u64], row: &tokio_postgres::SimpleQueryRow) {
    for (at, sum) in sums.iter_mut().enumerate() {
        // Sums of single rounds would be equal for many pairs of short texts.
        *sum = sum.wrapping_add(fnv1a(row.get(at).map_or(0, fnv1a).to_le_bytes()));
    }
}

/// The settings that a stored style stands for.
fn style_settings(style: Option<&[String]>) -> Vec<Setting<'_>> {
    let Some(values) = style else { return FIXED_STYLE.to_vec() };
    FIXED_STYLE.iter().zip(values).map(|((name, _), value)| (*name, value.as_str())).collect()
}

impl Progress {
    /// Treats a changed secret as a plan treats an edited `url`.
    fn check_origin(&mut self, server: &Server) -> Result<()> {
        let origin = server.is_secret().then(|| [fnv1a(&server.database), fnv1a(&server.identity)]);
        let Some((before, now)) = std::mem::replace(&mut self.origin, origin).zip(origin) else {
            return Ok(());
        };
        if before[0] != now[0] {
            let message = "`url` names another database than the one that the query was read from";
            return Err(Error::bad_input(codes::POSTGRES_OTHER_DATABASE, message)
                .in_split(&server.place)
                .help("restore the secret, or read the new database from the beginning with `--reset`"));
        }
        if before != now {
            tracing::warn!(
                "{} has a new host or port: unless it leads to the same database, rows are missed without `--reset`",
                server.place
            );
        }
        Ok(())
    }

    /// Records a row; true if new. Rows come by value and digest; `copy` counts earlier ones equal in both.
    fn admits(&mut self, digest: u64, copy: usize) -> bool {
        let mut at = self.seen.partition_point(|seen| *seen < digest);
        if self.floor > Some(digest) || self.seen.get(at + copy) == Some(&digest) {
            return false;
        }
        if self.seen.len() >= TIES {
            self.seen.drain(..at);
            (self.floor, at) = (Some(digest), 0);
        }
        self.sums.clear();
        self.seen.insert(at + copy, digest);
        true
    }

    fn move_to(&mut self, value: &str) {
        value.clone_into(self.value.get_or_insert_default());
        self.seen.clear();
        (self.floor, self.closed, self.tied) = (None, false, None);
    }
}

/// Reads from a position on.
pub(super) async fn read(settings: &Settings, feed: &mut Feed, mut at: Progress) -> Result<()> {
    let from = subquery(&settings.query);
    let types = columns(&feed.server, &from).await?;
    at.check_origin(&feed.server)?;
    let session = [style_for(&types), vec![("default_transaction_read_only", "on")]].concat();
    let connection = Connection::open_with(&feed.server, &session).await?;
    let current = list(FIXED_STYLE.map(|(name, _)| format!("({})", literal(name))));
    let current =
        connection.rows(&format!("SELECT current_setting(column1) FROM (VALUES {current}) names")).await?;
    let style = Some(current.iter().filter_map(|row| row.get(0)).map(str::to_owned).collect());
    let columns: Vec<_> =
        feed.context.full_schema.fields().iter().map(|field| field.name().clone()).collect();
    let selected = selected(&columns, &types, connection.is_utc);
    let mut query = Query { settings, connection, feed, from, columns, selected, style, at };
    match &settings.incremental {
        Some(column) => query.follow(&quoted(column)).await,
        None => query.once().await,
    }
}

struct Query<'a> {
    settings: &'a Settings,
    connection: Connection,
    feed: &'a mut Feed,
    from: String,
    columns: Vec<String>,
    /// The select list for `columns`.
    selected: String,
    /// The style of this session, as a position stores it.
    style: Option<Vec<String>>,
    at: Progress,
}

impl Query<'_> {
    async fn follow(&mut self, column: &str) -> Result<()> {
        let digest = digest(if self.settings.key.is_empty() { &self.columns } else { &self.settings.key });
        // Digests over different columns cannot identify the rows already read.
        let earlier = std::mem::replace(&mut self.at.digest_of, fnv1a(&digest));
        if earlier != self.at.digest_of && !self.at.seen.is_empty() {
            self.digest_again(column, earlier, &digest).await?;
        }
        self.warn_if_behind(column).await?;
        self.check_closed(column).await?;
        if self.at.seen.is_empty() && self.at.floor.is_none() {
            self.at.style.clone_from(&self.style);
        }
        loop {
            if self.at.value.is_none() && !self.at.closed {
                self.read_ties(&format!("{column} IS NULL"), column, &digest).await?;
            }
            let mut rest = match &self.at.value {
                Some(value) => {
                    format!("{column} {} {}", if self.at.closed { ">" } else { ">=" }, literal(value))
                }
                None => format!("{column} IS NOT NULL"),
            };
            let greatest = format!("SELECT {column} FROM {} WHERE {rest} ORDER BY 1 DESC LIMIT 1", self.from);
            if let Some(greatest) = self.connection.value(&greatest).await? {
                if self.at.value.as_ref() != Some(&greatest) {
                    self.await_open_transactions().await?;
                    self.check_closed(column).await?;
                }
                if let Some(value) = self.at.value.as_deref().map(literal)
                    && !self.at.closed
                    && self.at.style != self.style
                {
                    self.read_ties(&format!("{column} = {value}"), column, &digest).await?;
                    rest = format!("{column} > {value}");
                }
                self.read_where(&format!("{rest} AND {column} <= {}", literal(&greatest)), column, &digest)
                    .await?;
            }
            if self.feed.context.mode == Mode::Job {
                return Ok(());
            }
            self.feed.quiet().await;
            sleep(self.settings.poll_interval).await;
        }
    }

    /// Gives the rows with the position's value `new` digests, unless one may be unread. They are recognized by their `earlier`
    /// digests, which ignore the names of columns, or by the values of the columns that remain.
    async fn digest_again(&mut self, column: &str, earlier: u64, new: &str) -> Result<()> {
        let width = self.columns.len();
        let mut prefixes = (1..=width).map(|width| digest(&self.columns[..width]));
        let earlier = prefixes.find(|digest| fnv1a(digest) == earlier);
        let test =
            self.at.value.as_deref().map_or("IS NULL".to_owned(), |value| format!("= {}", literal(value)));
        let (selected, from, most) = (&self.selected, &self.from, self.at.seen.len() + 1);
        let old = earlier.as_deref().unwrap_or(new);
        let query = format!("SELECT {selected}, {new}, {old} FROM {from} WHERE {column} {test} LIMIT {most}");
        let mut rows = self.connection.stream(&query).await?;
        let (mut seen, mut digests, mut sums, mut are_seen) =
            (self.at.seen.clone(), Vec::new(), vec![0; width], true);
        while let Some(row) = rows.next().await? {
            let found =
                row.get(width + 1).and_then(parse_digest).and_then(|old| seen.binary_search(&old).ok());
            are_seen &= found.map(|at| seen.remove(at)).is_some();
            digests.extend(row.get(width).and_then(parse_digest));
            add_hashes(&mut sums, &row);
        }
        let are_equal: Vec<bool> = self
            .columns
            .iter()
            .zip(sums)
            .filter_map(|(name, sum)| Some(*self.at.sums.get(name)? == sum))
            .collect();
        if !are_seen && (earlier.is_some() || are_equal.is_empty() || are_equal.contains(&false)) {
            let message = format!(
                "the query's columns or `key` have changed, so its new rows with {column} {test} cannot be told from those that were read"
            );
            return Err(Error::bad_input(codes::POSTGRES_QUERY_CHANGED, message).in_split(&self.feed.server.place).help(
                "run it once with the earlier `key`, or if columns were only added with the earlier ones as `key`; give those \
                 rows a greater value, which sends them again; or read all rows again with `--reset`",
            ));
        }
        self.at.seen = digests;
        self.at.seen.sort_unstable();
        (self.at.floor, self.at.style) = (None, self.style.clone());
        self.feed.send(Texts::new(self.columns.len()).take(&self.columns), &self.at).await
    }

    /// After a sequence is restarted, new rows would never be read.
    async fn warn_if_behind(&self, column: &str) -> Result<()> {
        let Some(value) = &self.at.value else { return Ok(()) };
        let greatest =
            format!("SELECT {column} FROM {} WHERE {column} IS NOT NULL ORDER BY 1 DESC LIMIT 1", self.from);
        if self.connection.is(&format!("({greatest}) < {}", literal(value))).await? {
            tracing::warn!(
                "all values of {column} are below {value}, up to which the query was read: if the table was filled again, use `--reset`"
            );
        }
        Ok(())
    }

    /// Fails if rows have been added to a value that has too many to tell which are new.
    async fn check_closed(&self, column: &str) -> Result<()> {
        let Some((tied, value)) = self.at.tied.zip(self.at.value.as_deref()) else { return Ok(()) };
        let count = format!("SELECT count(*) FROM {} WHERE {column} = {}", self.from, literal(value));
        if !self.connection.is(&format!("({count}) > {tied}")).await? {
            return Ok(());
        }
        let message = format!(
            "new rows have {column} = {value}, like {tied} that were read; above {TIES}, they cannot be told apart"
        );
        Err(Error::bad_input(codes::POSTGRES_QUERY_CHANGED, message).in_split(&self.feed.server.place).help(
            "give the new rows a greater value; or choose a finer column for `incremental`, such as a serial key, and \
             read all rows again with `--reset`",
        ))
    }

    /// Reads the rows with the position's value. Digests depend on the time zone, so it is the one in which they were made.
    async fn read_ties(&mut self, condition: &str, column: &str, digest: &str) -> Result<()> {
        if self.at.style == self.style {
            return self.read_where(condition, column, digest).await;
        }
        self.connection.set(&style_settings(self.at.style.as_deref())).await?;
        self.read_where(condition, column, digest).await?;
        Ok(self.connection.set(&style_settings(self.style.as_deref())).await?)
    }

    async fn read_where(&mut self, condition: &str, column: &str, digest: &str) -> Result<()> {
        let width = self.columns.len();
        // Let the server decide which values are equal: `1.0` and `1.00` are.
        let tied =
            format!("{column} IS NOT DISTINCT FROM {}", super::sql::nullable(self.at.value.as_deref()));
        let extra = format!("{column}, {digest}, {tied}, dense_rank() OVER (ORDER BY {column})");
        let query = format!(
            "SELECT {}, {extra} FROM {} WHERE {condition} ORDER BY {}, {}",
            self.selected,
            self.from,
            width + 1,
            width + 2
        );
        let mut rows = self.connection.stream(&query).await?;
        let (mut texts, mut last, mut copy, mut of_value) = (Texts::new(width), (0, 0), 0, 0);
        // A row is hashed only once it is known to be tied or the last.
        let (mut sums, mut previous) = (vec![0; width], None);
        while let Some(row) = rows.next().await? {
            let digest = row.get(width + 1).and_then(parse_digest);
            let rank = row.get(width + 3).and_then(|rank| rank.parse::<u64>().ok());
            let (rank, digest) = rank.zip(digest).ok_or_else(|| malformed("a row has no digest"))?;
            if rank != last.0 && row.get(width + 2) == Some("f") {
                self.at.move_to(row.get(width).unwrap_or_default());
                self.at.style.clone_from(&self.style);
            }
            match previous.take().filter(|_| rank == last.0) {
                Some(tied) => add_hashes(&mut sums, &tied),
                None => sums.fill(0),
            }
            of_value = if rank == last.0 { of_value + 1 } else { 1 };
            copy = if std::mem::replace(&mut last, (rank, digest)) == last { copy + 1 } else { 0 };
            if self.at.admits(digest, copy) {
                texts.push(|at| row.get(at));
            }
            if texts.is_full(self.feed.batch_rows()) {
                self.feed.send(texts.take(&self.columns), &self.at).await?;
            }
            previous = Some(row);
        }
        let gets_sums = self.at.sums.is_empty() && previous.is_some();
        if let Some(row) = previous {
            add_hashes(&mut sums, &row);
            self.at.sums = self.columns.iter().cloned().zip(sums).collect();
        }
        if self.at.floor.take().is_some() {
            let value = self.at.value.as_deref().unwrap_or("null");
            tracing::warn!(
                value,
                "over {TIES} rows share a value of `incremental`: rows that get this value from now on cannot be read"
            );
            (self.at.closed, self.at.seen, self.at.tied) = (true, Vec::new(), Some(of_value));
        } else if texts.rows == 0 && !gets_sums {
            return Ok(());
        }
        self.feed.send(texts.take(&self.columns), &self.at).await
    }

    /// An open transaction may hold a lower value than a committed one, even if it has written nothing yet.
    async fn await_open_transactions(&self) -> Result<()> {
        let open = format!(
            "SELECT virtualxid, pid FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE locktype = 'virtualxid' AND mode = 'ExclusiveLock'
                AND datname = current_database() AND usesysid IS NOT NULL AND application_name NOT IN ('{READER}', 'pg_dump')"
        );
        let (began, limit) = (Instant::now(), self.settings.late_commits);
        let mut left = if limit.is_zero() { Vec::new() } else { self.connection.rows(&open).await? };
        while !left.is_empty() {
            let processes = list(left.iter().filter_map(|row| row.get(1)));
            if began.elapsed() >= limit {
                tracing::warn!(
                    processes,
                    "transactions are open for longer than `lateCommits`: rows that they commit may be missed"
                );
                break;
            }
            self.feed.server.waits(format_args!(
                "open transactions may still commit older rows (PostgreSQL processes {processes})"
            ));
            let policy = RetryPolicy::new(Duration::from_millis(5), Duration::from_secs(1));
            sleep(policy.delay_after(began.elapsed())).await;
            let same = list(left.iter().filter_map(|row| row.get(0)).map(literal));
            left = self.connection.rows(&format!("{open} AND virtualxid IN ({same})")).await?;
        }
        self.feed.server.proceeds();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_one_value_are_admitted_once_however_many_they_are() {
        let mut at = Progress::default();
        assert!(at.admits(5, 0) && at.admits(5, 1) && at.admits(9, 0));
        let again = [(3, 0), (5, 0), (5, 1), (5, 2), (9, 0)].map(|(digest, copy)| at.admits(digest, copy));
        assert_eq!(again, [true, false, false, true, false]);
        at.move_to("next");
        let many = 5 * TIES as u64 / 2;
        assert!((0..many).all(|digest| at.admits(digest, 0)) && at.seen.len() <= TIES);
        assert_eq!((0..many + 7).filter(|digest| at.admits(*digest, 0)).count(), 7);
    }
}
