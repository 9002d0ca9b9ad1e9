//! Finds the rows that a row policy hides from the sink's user. Dropping, truncating or replacing a table removes them too.

use std::collections::BTreeMap;

use conveyor_model::{Error, Result};

use crate::client::{Client, is_access_denied};
use crate::codes;
use crate::sql::{TableName, quoted};

/// The number of stored rows that the user cannot read; 0 if the engine does not know how many it has.
pub(super) async fn count(client: &Client, table: &TableName) -> Result<u64> {
    // Every user may read this, unlike `system.parts`.
    let total = format!("SELECT ifNull(total_rows, 0) FROM system.tables WHERE {}", table.condition("name"));
    let total = client.rows::<(u64,)>(&total).await?.pop().map_or(0, |(rows,)| rows);
    let count = format!("SELECT count() FROM {table}");
    if total == 0 || client.value::<u64>(&count).await? >= total {
        return Ok(0);
    }
    // Rows stay in their parts after a lightweight `DELETE`, and until a merge replaces them.
    let readable: u64 = client.value(&format!("{count} SETTINGS apply_deleted_mask = 0, final = 0")).await?;
    if readable >= total {
        return Ok(0);
    }
    // The total includes patches, and a merge may have lowered it since.
    let stored = match stored(client, table).await? {
        Some(partitions) if !partitions.is_empty() => partitions.values().sum(),
        _ => total,
    };
    Ok(stored.saturating_sub(readable))
}

/// The number of stored rows in each partition of a `MergeTree` with hidden rows, by its id.
pub(super) async fn partitions(client: &Client, table: &TableName) -> Result<BTreeMap<String, u64>> {
    if let Some(partitions) = stored(client, table).await? {
        return Ok(partitions);
    }
    let user = quoted(client.value::<String>("SELECT currentUser()").await?);
    Err(refusal(table, "the user may not list the partitions that have them")
        .help(format!("no row was removed. Run: GRANT SELECT ON system.parts TO {user}")))
}

/// Refuses to fill the trash with a query that would miss rows.
pub(super) async fn check_none(client: &Client, table: &TableName) -> Result<()> {
    if count(client, table).await? == 0 {
        return Ok(());
    }
    Err(refusal(table, "the rows of its engine reach the trash through a query, which would miss them")
        .help("no row was removed. Run this as a user who can read all rows of the table"))
}

fn refusal(table: &TableName, why: &'static str) -> Error {
    let message = format!("the rows of {table} cannot be removed: a row policy hides some from the user");
    Error::bad_input(codes::CLICKHOUSE_TABLE, message).because(why)
}

/// `None` if the user may not read `system.parts`.
async fn stored(client: &Client, table: &TableName) -> Result<Option<BTreeMap<String, u64>>> {
    let query = format!(
        "SELECT partition_id, sum(rows) FROM system.parts
        WHERE {} AND active AND rows > 0 AND NOT startsWith(partition_id, 'patch-') GROUP BY partition_id",
        table.condition("table")
    );
    match client.rows::<(String, u64)>(&query).await {
        Err(error) if is_access_denied(&error) => Ok(None),
        rows => Ok(Some(rows?.into_iter().collect())),
    }
}
