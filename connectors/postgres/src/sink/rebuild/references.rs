//! Rebuilds a table that others refer to: rows are upserted by their key, and only those of missing keys are deleted.

use arrow::datatypes::Schema;
use conveyor_model::Result;

use super::columns::alterations;
use crate::catalog::Table;
use crate::connection::Connection;
use crate::sink::cascades::is_referred_to;
use crate::sink::{Settings, WriteMode};

/// The sink's settings, with the mode and the key that merge the rows. `None` unless others refer to the table, the rows have its
/// key, and it keeps its columns. Call it within a transaction.
pub(super) async fn upserting(
    connection: &Connection,
    settings: &Settings,
    schema: &Schema,
    table: &Table,
) -> Result<Option<Settings>> {
    let key = if settings.mode == WriteMode::Upsert && !settings.key.is_empty() {
        &settings.key
    } else {
        table.key()
    };
    let has_key = !key.is_empty() && key.iter().all(|name| schema.index_of(name).is_ok());
    if !has_key
        || !is_referred_to(connection, table).await?
        || alterations(connection, settings, schema, table).await?.is_some()
    {
        return Ok(None);
    }
    Ok(Some(Settings { mode: WriteMode::Upsert, key: key.to_vec(), ..settings.clone() }))
}
