//! Fills in `{_table}`, and records in the ledger which table of the source each destination table copies.

use std::collections::BTreeMap;

use conveyor_model::{Error, Result};

use super::{PLACEHOLDER, misfit};
use crate::codes;
use crate::connection::Connection;
use crate::sink::{Settings, WriteMode};
use crate::sql::{NAME_BYTES, TableName, literal};

/// The rows of the ledger that have a source table in `life`. All pipelines and replays share them.
const RECORDS: &str = "(pipeline, sink) = ('', 'source')";

/// Checks the settings of a sink whose `table` has the placeholder.
pub(in crate::sink) fn check(settings: &Settings) -> Result<()> {
    let (message, help) = if settings.table.schema.contains(PLACEHOLDER) {
        ("`{_table}` cannot be part of a schema's name", "write `'{_table}'` or `'SCHEMA.{_table}'`")
    } else if settings.mode != WriteMode::Changes {
        ("`{_table}` in `table` needs `mode: changes`", "add `mode: changes` next to `table`")
    } else if !settings.key.is_empty() {
        (
            "`key` has no meaning with `{_table}`",
            "remove it: each table keeps the key that it has in the source",
        )
    } else {
        return Ok(());
    };
    Err(Error::bad_input(codes::POSTGRES_SETTINGS, message).help(help))
}

/// The schema that `table` names. Without one, each table keeps its own.
pub(in crate::sink) fn schema(settings: &Settings) -> Option<&String> {
    let mut unquoted = settings.written.split('"').step_by(2);
    unquoted.any(|text| text.contains('.')).then_some(&settings.table.schema)
}

/// The name that a table or sequence of the source has in the destination.
pub(in crate::sink) fn destination(settings: &Settings, source: &TableName) -> Result<TableName> {
    let name = settings.table.name.replace(PLACEHOLDER, &source.name);
    let table = TableName { schema: schema(settings).unwrap_or(&source.schema).clone(), name };
    if table.name.len() > NAME_BYTES {
        return Err(misfit(format!("the name `{}` has over 63 bytes: shorten `table`", table.name)));
    }
    if table == settings.ledger {
        return Err(misfit(format!("`{table}` is the sink's ledger: name another table in `ledger`")));
    }
    Ok(table)
}

/// Records that `table` copies `source`, and fails if it copies another table already.
pub(super) async fn record(
    connection: &Connection,
    settings: &Settings,
    source: &TableName,
    table: &TableName,
) -> Result<()> {
    let (ledger, target, ours) = (settings.ledger.sql(), literal(&table.sql()), literal(&source.sql()));
    let row = format!("FROM {ledger} WHERE target = {target} AND {RECORDS}");
    let other = format!(
        "INSERT INTO {ledger} VALUES ({target}, '', 'source', 1, {ours}, 0, '') ON CONFLICT DO NOTHING;
        SELECT life {row} AND life <> {ours}"
    );
    let Some(other) = connection.value(&other).await? else { return Ok(()) };
    Err(misfit(format!(
        "`{source}` cannot be written to `{table}`, which is the copy of {other}: write `table: '{{_table}}'` to \
         keep the schemas apart. If that table is no longer copied, run `DELETE {row}`"
    )))
}

/// Records that the sink has created a table.
pub(super) async fn record_creation(
    connection: &Connection,
    settings: &Settings,
    table: &TableName,
) -> Result<()> {
    let (ledger, target, class) = (settings.ledger.sql(), literal(&table.sql()), table.in_catalog());
    let update = format!(
        "UPDATE {ledger} SET start = (SELECT oid::text {class}) WHERE target = {target} AND {RECORDS}"
    );
    Ok(connection.run(&update).await?)
}

/// A SQL condition that is true if the sink has created this very table.
pub(super) fn was_created(settings: &Settings, table: &TableName) -> String {
    let (ledger, target, class) = (settings.ledger.sql(), literal(&table.sql()), table.in_catalog());
    format!(
        "EXISTS (SELECT FROM {ledger} WHERE target = {target} AND {RECORDS} AND start = (SELECT oid::text {class}))"
    )
}

/// The source tables that have been copied with these settings, each with its destination.
pub(in crate::sink) async fn recorded(
    connection: &Connection,
    settings: &Settings,
) -> Result<BTreeMap<TableName, TableName>> {
    if !settings.has_many() || !connection.is(&settings.ledger.exists()).await? {
        return Ok(BTreeMap::new());
    }
    let query = format!("SELECT life, target FROM {} WHERE {RECORDS}", settings.ledger.sql());
    let rows = connection.rows(&query).await?;
    let copies = rows.iter().filter_map(|row| {
        let source = TableName::parse(row.get(0)?).ok()?;
        let table = destination(settings, &source).ok()?;
        (table.sql() == row.get(1)?).then_some((source, table))
    });
    Ok(copies.collect())
}
