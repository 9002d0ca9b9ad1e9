//! The tables that are filled beside the sink's, and then exchanged with it. Each attempt has its own.

use conveyor_model::hash::fnv1a;
use conveyor_model::{PipelineId, Result};

use super::ddl;
use crate::client::Client;
use crate::sql::{TableName, literal};

/// Starts the name of each.
pub(super) const PREFIX: &str = "conveyor_rebuild_";

/// The start of the names of a pipeline's attempts to replace this table.
pub(super) fn prefix(pipeline: &PipelineId, table: TableName) -> TableName {
    TableName { name: format!("{PREFIX}{:016x}_", fnv1a(format!("{pipeline} {table}"))), ..table }
}

pub(super) fn new_name(prefix: &TableName) -> TableName {
    TableName { name: format!("{}{}", prefix.name, uuid::Uuid::new_v4().simple()), ..prefix.clone() }
}

/// Drops the tables whose names start like this, also those of runs that were killed.
pub(super) async fn drop_all(client: &Client, prefix: &TableName) -> Result<()> {
    let query = format!(
        "SELECT name FROM system.tables WHERE database = {} AND startsWith(name, {})",
        prefix.database_value(),
        literal(&prefix.name)
    );
    for (name,) in client.rows::<(String,)>(&query).await? {
        ddl::drop_table(client, &TableName { name, ..prefix.clone() }).await?;
    }
    Ok(())
}
