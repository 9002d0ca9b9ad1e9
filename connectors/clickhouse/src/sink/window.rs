//! How long a table remembers the tokens of inserts.

use std::collections::BTreeSet;
use std::time::Duration;

use arrow::array::RecordBatch;
use conveyor_model::Result;
use conveyor_model::text::hex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::client::{Client, exception};
use crate::codes;
use crate::sql::{TableName, list, quoted};
use crate::table::{Table, unfit};

const PLAIN: &str = "non_replicated_deduplication_window";
/// The server samples its machine's uptime once a second.
const BOOT_TIME_JITTER: u64 = 3;
/// The server's start is computed from whole seconds, so a mark from an earlier uptime could seem to precede it.
const LEAST_UPTIME: u64 = 2;

/// The state of a table before an insert.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Mark {
    uuid: String,
    /// Grows by at least one with each token.
    blocks: u64,
    rows: u64,
    /// The server's time, in seconds.
    time: u64,
    /// See [`Window::boot_time`].
    boot: Option<i64>,
    #[serde(default)]
    definition: String,
    /// A hash of the names of its detached parts.
    #[serde(default)]
    detached: u64,
    /// The number of partitions with rows.
    #[serde(default)]
    partitions: u64,
    /// A hash of its mutations. Deleted rows keep their token.
    #[serde(default)]
    mutations: u64,
    /// Grows with each statement on the server that is neither a SELECT nor an INSERT.
    #[serde(default)]
    statements: u64,
    /// Grows whenever the server loads a table; 0 if it does not count that.
    #[serde(default)]
    loads: u64,
}

/// How many blocks the server has dropped as repeats, in any table, and when it started.
pub(super) struct Dropped(u64, u64);

impl Dropped {
    pub(super) async fn read(client: &Client) -> Result<Self> {
        let query = "SELECT sum(value), toUInt32(now() - uptime()) FROM system.events WHERE event = 'DuplicatedInsertedBlocks'";
        client.row(query).await.map(|(blocks, started)| Self(blocks, started))
    }

    pub(super) async fn is_unchanged(&self, client: &Client) -> Result<bool> {
        let Self(blocks, started) = Self::read(client).await?;
        Ok(blocks == self.0 && started.abs_diff(self.1) <= 1)
    }
}

impl Mark {
    async fn precedes_restart(&self, client: &Client) -> Result<bool> {
        Ok(self.time <= client.value("SELECT toUInt32(now() - uptime())").await?)
    }
}

/// Of a table, or of the target of a materialized view that it feeds.
pub(super) struct Window {
    pub(super) table: TableName,
    uuid: String,
    blocks: u64,
    /// Only for replicated tables, which also number the blocks of each partition separately.
    seconds: Option<u64>,
    /// What its tokens depend on: the size of the window, its last `ALTER`, and the views that lead to it.
    definition: String,
    is_view_target: bool,
    /// Whether merges combine rows, so that a second copy could not be counted.
    aggregates: bool,
    /// Whether a row stays as it was inserted, so that a search for it finds it.
    keeps_rows: bool,
    partition_columns: Vec<String>,
}

async fn setting(client: &Client, table: &Table, name: &str) -> Result<u64> {
    match table.setting(name) {
        Some(own) => Ok(own),
        None => {
            client
                .value(&format!(
                    "SELECT toUInt64(value) FROM system.merge_tree_settings WHERE name = '{name}'"
                ))
                .await
        }
    }
}

impl Window {
    async fn of(client: &Client, name: &TableName, table: &Table) -> Result<Self> {
        let (engine, otherwise) = (table.engine().0, "or give the pipeline `delivery: at_least_once`");
        if !engine.ends_with("MergeTree") {
            return Err(unfit(name, format!("the engine {engine} cannot recognize a repeated insert"))
                .help(format!("write to a MergeTree, {otherwise}")));
        }
        let is_replicated = engine.starts_with("Replicated") || engine.starts_with("Shared");
        let size = if is_replicated { "replicated_deduplication_window" } else { PLAIN };
        let blocks = setting(client, table, size).await?;
        if blocks == 0 {
            return Err(unfit(name, "it would not recognize a repeated insert")
                .help(format!("run `ALTER TABLE {name} MODIFY SETTING {size} = 10000`, {otherwise}")));
        }
        let seconds = if is_replicated {
            Some(setting(client, table, "replicated_deduplication_window_seconds").await?)
        } else {
            None
        };
        // Each replica has its own time.
        let altered = (!is_replicated).then_some(table.altered);
        let definition = serde_json::json!([blocks, seconds, altered]).to_string();
        let partition_columns = table
            .columns
            .iter()
            .filter(|column| column.is_in_partition_key)
            .map(|column| column.name.clone())
            .collect();
        Ok(Self {
            table: name.clone(),
            uuid: table.uuid.clone(),
            blocks,
            seconds,
            definition,
            is_view_target: false,
            aggregates: ["Summing", "Aggregating", "Collapsing", "Graphite"]
                .iter()
                .any(|kind| engine.contains(kind)),
            keeps_rows: ["MergeTree", "ReplicatedMergeTree", "SharedMergeTree"].contains(&engine)
                && !table.statement.contains(" TTL "),
            partition_columns,
        })
    }

    /// The windows of all tables that an insert reaches. Fails if one has none.
    pub(super) async fn all(client: &Client, name: &TableName, table: &Table) -> Result<Vec<Self>> {
        // Older servers do not know this setting, so an insert cannot override it.
        let query = "SELECT toBool(count()) FROM system.settings WHERE name = 'deduplicate_insert' AND value = 'disable'";
        if client.value(query).await? {
            let why = "`deduplicate_insert` is disabled, so it would not recognize a repeated insert";
            let help =
                "set `deduplicate_insert=enable` in `url`, or give the pipeline `delivery: at_least_once`";
            return Err(unfit(name, why).help(help));
        }
        let (mut all, mut views) = (vec![Self::of(client, name, table).await?], table.views.clone());
        let mut queries = BTreeSet::new();
        while let Some((database, name)) = views.pop() {
            let name = TableName { database: Some(database), name };
            let Some(view) = Table::describe(client, &name).await? else { continue };
            queries.insert(format!("{} {}", view.altered, view.statement));
            let Some(target) = view.target(&name)? else { continue };
            if all.iter().all(|known| known.table != target)
                && let Some(table) = Table::describe(client, &target).await?
            {
                all.push(Self { is_view_target: true, ..Self::of(client, &target, &table).await? });
                views.extend(table.views.into_iter().chain(view.views));
            }
        }
        let queries = hex(&Sha256::digest(String::from_iter(queries))[..16]);
        all[1..].iter_mut().for_each(|target| target.definition += &queries);
        Ok(all)
    }

    /// The current mark, and the time of the newest part.
    pub(super) async fn mark(&self, client: &Client) -> Result<(Mark, u64)> {
        let query = format!(
            "SELECT {0}(block), sum(live), toUInt32(now()), toUInt32(max(time)), countIf(live > 0), (SELECT sum(CRC32(name)) FROM system.detached_parts WHERE {1} AND reason = ''), (SELECT sum(CRC32(mutation_id)) FROM system.mutations WHERE {1}), (SELECT toUInt64(sumIf(value, event IN ('OtherQueryTimeMicroseconds', 'FailedQuery')) - sumIf(value, event IN ('FailedSelectQuery', 'FailedInsertQuery'))) FROM system.events), (SELECT sum(value) FROM system.events WHERE event = 'LoadedDataPartsMicroseconds'), uptime() FROM (SELECT max(max_block_number) + 1 AS block, sumIf(rows, active) AS live, max(modification_time) AS time FROM system.parts WHERE {1} GROUP BY partition_id)",
            if self.seconds.is_some() { "sum" } else { "max" },
            self.table.condition("table")
        );
        let mut found: (_, _, _, _, _, _, _, _, _, u64) = client.row(&query).await?;
        if let (.., uptime @ ..LEAST_UPTIME) = found {
            tokio::time::sleep(Duration::from_secs(LEAST_UPTIME - uptime)).await;
            found = client.row(&query).await?;
        }
        let (blocks, rows, time, newest, partitions, detached, mutations, statements, loads, _) = found;
        Ok((
            Mark {
                uuid: self.uuid.clone(),
                blocks,
                rows,
                time,
                boot: self.boot_time(client).await?,
                definition: self.definition.clone(),
                detached,
                partitions,
                mutations,
                statements,
                loads,
            },
            newest,
        ))
    }

    /// When the server's machine started. A plain table does not sync its tokens, so they last only as long as the page cache.
    async fn boot_time(&self, client: &Client) -> Result<Option<i64>> {
        if self.seconds.is_some() {
            return Ok(None);
        }
        let query = "SELECT maxOrNull(toInt64(now()) - toInt64(value)) FROM system.asynchronous_metrics WHERE metric = 'OSUptime'";
        match client.value(query).await {
            // `clickhouse-local` has no such metrics.
            Err(error) if error.code() == codes::CLICKHOUSE_NO_TABLE => Ok(None),
            other => other,
        }
    }

    fn own<'a>(&self, marks: &'a [Mark]) -> Option<&'a Mark> {
        marks.iter().find(|then| then.uuid == self.uuid)
    }

    /// A plain table logs a token before it adds the part, so after a crash it may drop the repeat of rows that it does not have.
    pub(super) async fn may_have_crashed(&self, client: &Client, marks: &[Mark]) -> Result<bool> {
        match self.own(marks).filter(|_| self.seconds.is_none()) {
            Some(then) => then.precedes_restart(client).await,
            None => Ok(false),
        }
    }

    /// Whether parts may have been detached and attached again, which drops their tokens. That takes a statement, and either a
    /// further block number or a reload of the table, after which it reuses numbers.
    async fn may_have_attached(&self, client: &Client, [then, now]: [&Mark; 2]) -> Result<bool> {
        let (is_plain, has_restarted) = (self.seconds.is_none(), then.precedes_restart(client).await?);
        if is_plain && !has_restarted && now.statements == then.statements
            || (now.blocks, now.rows) == (then.blocks, then.rows)
        {
            return Ok(false);
        }
        let may_be_reloaded = is_plain && (has_restarted || now.loads != then.loads || now.loads == 0);
        Ok(may_be_reloaded || self.parts_since(client, [then, now], "active").await?.1)
    }

    /// Whether some of these rows may be in such a part.
    pub(super) async fn may_be_attached(
        &self,
        client: &Client,
        table: &Table,
        marks: &[Mark],
        rows: &RecordBatch,
    ) -> Result<bool> {
        let (Some(then), (now, _)) = (self.own(marks), self.mark(client).await?) else { return Ok(false) };
        if !self.may_have_attached(client, [then, &now]).await? {
            return Ok(false);
        }
        let columns = || rows.schema_ref().fields().iter().filter_map(|field| table.column(field.name()));
        let structure = list(columns().map(|column| format!("{} {}", quoted(&column.name), column.kind)));
        let names = list(columns().filter(|column| column.is_readable).map(|column| quoted(&column.name)));
        if names.is_empty() {
            return Ok(true);
        }
        let is_new = format!(
            "_part IN (SELECT name FROM system.parts WHERE {} AND modification_time >= {})",
            self.table.condition("table"),
            then.time
        );
        let hash = format!("sipHash128(formatRow('TSV', {names}))");
        let query = format!(
            "SELECT count() FROM {} WHERE {is_new} AND {hash} IN (SELECT {hash} FROM conveyor_rows) HAVING count() > 0",
            self.table
        );
        let found = client.text(client.post_with(&query, &structure, rows)?).await?;
        exception(&found).map_or(Ok(!found.is_empty()), Err)
    }

    /// Whether a partition has lost all its parts from before a mark, and whether there are more new blocks than of one insert.
    /// `parts` is the condition for those that count.
    async fn parts_since(
        &self,
        client: &Client,
        [then, now]: [&Mark; 2],
        parts: &str,
    ) -> Result<(bool, bool)> {
        let is_plain = self.seconds.is_none();
        let is_new = if is_plain {
            format!("max_block_number >= {}", then.blocks)
        } else {
            format!("modification_time >= {}", then.time)
        };
        let query = format!(
            "SELECT uniqExactIf(partition_id, min_block_number < {}), uniqExactIf(partition_id, {is_new}) FROM system.parts WHERE {} AND {parts}",
            then.blocks,
            self.table.condition("table")
        );
        let (older, grown): (u64, u64) = client.row(&query).await?;
        // An insert takes one number for each partition. Those of a plain table start at 1.
        let has_others = now.blocks.saturating_sub(then.blocks.max(is_plain.into())) > grown;
        Ok((is_plain && older < then.partitions.min(now.partitions), has_others))
    }

    /// Why it might not recognize a repeat of these rows, which were first sent after one of the marks.
    pub(super) async fn doubt(
        &self,
        client: &Client,
        marks: &[Mark],
        rows: &RecordBatch,
    ) -> Result<Option<&'static str>> {
        let (now, newest) = self.mark(client).await?;
        let Some(then) = self.own(marks) else { return Ok(Some("it is new or was replaced")) };
        let has_restarted = then.precedes_restart(client).await?;
        // Tokens are kept for each partition, and with a value such as `now()` a repeat goes to another.
        let is_computed = |column: &String| self.is_view_target || rows.column_by_name(column).is_none();
        let is_old = self.seconds.is_some_and(|seconds| newest.saturating_sub(then.time) > seconds / 2);
        Ok(if has_restarted && then.boot.unwrap_or(0).abs_diff(now.boot.unwrap_or(0)) > BOOT_TIME_JITTER {
            Some("its machine has restarted")
        } else if now.mutations != then.mutations {
            Some("rows were deleted or updated")
        } else if now.detached != then.detached && now.detached != 0 {
            Some("parts were detached. Attach or drop those before you look for the rows")
        } else if (now.blocks, now.rows) == (then.blocks, then.rows) {
            None
        } else if self.partition_columns.iter().any(is_computed) {
            Some("a default or a materialized view computes its partitions")
        } else if now.definition != then.definition {
            Some("it or a materialized view was altered")
        } else if has_restarted && self.is_view_target {
            Some("a restart of the server can change the tokens of a materialized view")
        } else if is_old || now.blocks.saturating_sub(then.blocks) > self.blocks / 2 {
            Some("other inserts have used half of its deduplication window")
        } else {
            let (is_renewed, has_others) =
                self.parts_since(client, [then, &now], "active AND rows > 0").await?;
            let cannot_search = self.is_view_target || !self.keeps_rows;
            (is_renewed
                || has_others && (self.is_view_target || self.aggregates)
                || cannot_search && self.may_have_attached(client, [then, &now]).await?)
                .then_some("parts may have been replaced")
        })
    }
}
