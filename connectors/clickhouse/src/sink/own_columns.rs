//! The columns of a table that the sink has created. They may get other types while they match the mark that the sink has left.
//!
//! The mark is the comment of `_version` or `_insert`, so the table's own comment is left to its users.

use std::collections::BTreeSet;

use arrow::datatypes::{DataType, Field, Schema};
use conveyor_connector_sdk::replace;
use conveyor_connector_sdk::widening::{EXACT_IN_FLOAT, wider};
use conveyor_model::{Kind, Result};

use super::config::{Config, WriteMode};
use super::ddl;
use super::layout::Layout;
use crate::client::Client;
use crate::fit::precision;
use crate::sql::{TableName, literal, quoted};
use crate::table::{Column, DELETED, INSERT, Table, VERSION};
use crate::types::{Type, declaration};

fn mark<'a>(columns: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    // The server prints a type with other spaces and quotes than it was given.
    let plain = |kind: &str| kind.replace([' ', '\n', '`', '"'], "");
    let own = columns.filter(|(name, _)| ![VERSION, DELETED, INSERT].contains(&name.as_str()));
    replace::mark(BTreeSet::from_iter(own.map(|(name, kind)| (name, plain(kind)))))
}

pub(super) fn layout_mark(layout: &Layout) -> String {
    mark(layout.columns.iter().map(|(name, kind)| (name, kind)))
}

fn table_mark(table: &Table) -> String {
    mark(table.columns.iter().map(|column| (&column.name, &column.kind)))
}

fn marked_column(table: &Table) -> Option<&Column> {
    table.column(VERSION).or(table.column(INSERT))
}

pub(super) fn is_marked(table: &Table) -> bool {
    marked_column(table).is_some_and(|column| column.comment == table_mark(table))
}

/// Runs statements that alter a table, and renews its mark if it has one.
pub(super) async fn alter(
    client: &Client,
    name: &TableName,
    table: &Table,
    statements: &[String],
) -> Result<()> {
    ddl::run(client, statements).await?;
    if statements.is_empty() || !is_marked(table) {
        return Ok(());
    }
    let table = Table::describe(client, name).await?.ok_or_else(|| ddl::missing(name))?;
    let marking = marked_column(&table).map(|column| {
        format!("ALTER TABLE {name} COMMENT COLUMN {} {}", column.name, literal(&table_mark(&table)))
    });
    match ddl::run(client, marking.as_slice()).await {
        // The columns then keep their types.
        Err(error) if crate::client::is_access_denied(&error) => Ok(()),
        other => other,
    }
}

/// The columns that cannot hold the types of appended or upserted rows, each with its wider type. The server cannot alter a key.
pub(super) fn widened<'t>(config: &Config, schema: &Schema, table: &'t Table) -> Vec<(&'t Column, DataType)> {
    let (follows, key) = (
        config.create && config.mode != WriteMode::Changes && is_marked(table) && table.views.is_empty(),
        table.key(),
    );
    let free =
        table.columns.iter().filter(|of| follows && !of.is_in_partition_key && !key.contains(&of.name));
    let widen = |column: &'t Column| {
        let rows = schema.field_with_name(&column.name).ok()?.data_type();
        Some((column, wider(&precision(&Type::parse(&column.kind)), rows)?))
    };
    free.filter_map(widen).collect()
}

/// Gives those columns their types.
pub(super) async fn widen(client: &Client, config: &Config, schema: &Schema) -> Result<()> {
    if config.mode == WriteMode::Changes {
        return Ok(());
    }
    let name = config.name()?;
    let Some(table) = Table::describe(client, &name).await? else { return Ok(()) };
    let mut changes = Vec::new();
    for (column, kind) in widened(config, schema, &table) {
        let (old, column) = (Type::parse(&column.kind), quoted(&column.name));
        let rounded = format!("SELECT count() FROM {name} WHERE abs({column}) > {EXACT_IN_FLOAT}");
        if kind != DataType::Float64
            || !precision(&old).is_integer()
            || client.value::<u64>(&rounded).await? == 0
        {
            let kind = declaration(&Field::new("", kind, matches!(old, Type::Nullable(_))));
            changes.push(format!("MODIFY COLUMN {column} {kind}"));
        }
    }
    let statement = (!changes.is_empty()).then(|| format!("ALTER TABLE {name} {}", changes.join(", ")));
    match alter(client, &name, &table, statement.as_slice()).await {
        // The rows that fit can still be written.
        Err(error) if error.kind() != Kind::Unavailable => {
            tracing::warn!(%error, "the columns of {name} cannot be widened");
            Ok(())
        }
        other => other,
    }
}
