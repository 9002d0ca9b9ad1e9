//! How long a table remembers the tokens of inserts.

use arrow::array::RecordBatch;
use conveyor_model::Result;
use serde::{Deserialize, Serialize};

use crate::client::{Client, exception};
use crate::codes;
use crate::sql::{TableName, list, quoted, split};
use crate::table::{Table, unfit};

const PLAIN: &str = "non_replicated_deduplication_window";
/// The server samples its machine's uptime once a second.
const BOOT_TIME_JITTER: u64 = 3;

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
}

impl Mark {
    async fn precedes_restart(&self, client: &Client) -> Result<bool> {
        Ok(self.time <= client.value("SELECT toUInt32(now() - uptime())").await?)
    }
}

/// Of a table, or of the target of a materialized view that it feeds.
pub(super) struct Window {
    table: TableName,
    uuid: String,
    blocks: u64,
    /// Only for replicated tables, which also number the blocks of each partition separately.
    seconds: Option<u64>,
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
        Ok(Self { table: name.clone(), uuid: table.uuid.clone(), blocks, seconds })
    }

    /// The windows of all tables that an insert reaches. Fails if one has none.
    pub(super) async fn all(client: &Client, name: &TableName, table: &Table) -> Result<Vec<Self>> {
        let (mut all, mut views) = (vec![Self::of(client, name, table).await?], table.views.clone());
        while let Some((database, name)) = views.pop() {
            let name = TableName { database: Some(database), name };
            let Some(view) = Table::describe(client, &name).await? else { continue };
            let target = match split(&view.statement, ' ')[..] {
                [_, _, _, _, "TO", target, ..] if target != "INNER" => TableName::parse(target)?,
                _ => TableName { name: format!(".inner_id.{}", view.uuid), ..name },
            };
            if all.iter().all(|known| known.table != target)
                && let Some(table) = Table::describe(client, &target).await?
            {
                all.push(Self::of(client, &target, &table).await?);
                views.extend(table.views.into_iter().chain(view.views));
            }
        }
        Ok(all)
    }

    /// The current mark, and the time of the newest part.
    pub(super) async fn mark(&self, client: &Client) -> Result<(Mark, u64)> {
        let query = format!(
            "SELECT {}(block), sum(live), toUInt32(now()), toUInt32(max(time)) FROM (SELECT max(max_block_number) + 1 AS block, sumIf(rows, active) AS live, max(modification_time) AS time FROM system.parts WHERE {} GROUP BY partition_id)",
            if self.seconds.is_some() { "sum" } else { "max" },
            self.table.condition("table")
        );
        let (blocks, rows, time, newest) = client.row(&query).await?;
        Ok((
            Mark { uuid: self.uuid.clone(), blocks, rows, time, boot: self.boot_time(client).await? },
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

    /// Its mark, if the server has restarted since. A plain table logs a token before it adds the part, so after a crash it may drop
    /// the repeat of rows that it does not have.
    pub(super) async fn restarted_since<'a>(
        &self,
        client: &Client,
        marks: &'a [Mark],
    ) -> Result<Option<&'a Mark>> {
        match marks.iter().find(|then| then.uuid == self.uuid && self.seconds.is_none()) {
            Some(then) if then.precedes_restart(client).await? => Ok(Some(then)),
            _ => Ok(None),
        }
    }

    /// Whether each of these rows was added since a mark, as often as it occurs.
    pub(super) async fn has_gained(
        &self,
        client: &Client,
        table: &Table,
        then: &Mark,
        rows: &RecordBatch,
    ) -> Result<bool> {
        let columns = || rows.schema_ref().fields().iter().filter_map(|field| table.column(field.name()));
        let structure = list(columns().map(|column| format!("{} {}", quoted(&column.name), column.kind)));
        let names = list(columns().filter(|column| column.is_readable).map(|column| quoted(&column.name)));
        if names.is_empty() {
            return Ok(false);
        }
        // A part is named PARTITION_FIRST_LAST_LEVEL. One that was merged with older rows counts only if the number of rows confirms it.
        let block = if self.mark(client).await?.0.rows == then.rows + rows.num_rows() as u64 { 3 } else { 2 };
        let hash = format!("sipHash128(formatRow('TSV', {names}))");
        let query = format!(
            "SELECT 1 FROM (SELECT {hash} AS conveyor_hash, 1 AS conveyor_count FROM conveyor_rows UNION ALL SELECT {hash}, -1 FROM {} \
             WHERE toUInt64OrZero(splitByChar('_', _part)[{block}]) >= {} AND {hash} IN (SELECT {hash} FROM conveyor_rows)) \
             GROUP BY conveyor_hash HAVING sum(conveyor_count) > 0 LIMIT 1",
            self.table, then.blocks
        );
        let missing = client.text(client.post_with(&query, &structure, rows)?).await?;
        exception(&missing).map_or(Ok(missing.is_empty()), Err)
    }

    /// Whether it has all tokens since one of these marks, with half of the window to spare.
    pub(super) async fn reaches(&self, client: &Client, marks: &[Mark]) -> Result<bool> {
        let (now, newest) = self.mark(client).await?;
        let Some(then) = marks.iter().find(|then| then.uuid == now.uuid) else { return Ok(false) };
        let is_recent = self.seconds.is_none_or(|seconds| newest.saturating_sub(then.time) <= seconds / 2);
        let has_rebooted = then.boot.unwrap_or(0).abs_diff(now.boot.unwrap_or(0)) > BOOT_TIME_JITTER
            && then.precedes_restart(client).await?;
        Ok(is_recent && !has_rebooted && now.blocks.saturating_sub(then.blocks) <= self.blocks / 2)
    }
}
