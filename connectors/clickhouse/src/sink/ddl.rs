//! Creates tables, and makes copies follow the definitions of their originals.

use std::collections::BTreeMap;

use conveyor_model::{Error, Result};

use super::config::{Config, WriteMode};
use super::hidden;
use super::layout::{CREATED, Layout, OURS};
use crate::client::Client;
use crate::sql::{TableName, list, literal, quoted};
use crate::table::{DELETED, Table, VERSION, unfit};
use crate::types::Type;

pub(super) async fn run(client: &Client, statements: &[String]) -> Result<()> {
    for statement in statements {
        client.run(&[("alter_sync", "2")], statement.clone()).await?;
    }
    Ok(())
}

/// Waits until a replica has the parts of the others, if the user may ask for that.
pub(super) async fn sync_replica(client: &Client, name: &TableName, table: &Table) -> Result<()> {
    if !table.is_replicated() {
        return Ok(());
    }
    match client.run(&[], format!("SYSTEM SYNC REPLICA {name} LIGHTWEIGHT")).await {
        Err(error) if error.code() == crate::codes::CLICKHOUSE_REFUSED => Ok(()),
        other => other,
    }
}

/// The statements that give a table of the sink the new columns of a layout.
pub(super) fn add_columns(layout: &Layout, table: &Table) -> Vec<String> {
    let new = layout
        .columns
        .iter()
        .filter(|(name, _)| layout.is_own && table.comment == CREATED && table.column(name).is_none());
    new.map(|one| format!("ALTER TABLE {} ADD COLUMN IF NOT EXISTS {}", layout.table, column(one, "")))
        .collect()
}

/// The statements that give an empty copy of a table the columns of a layout. `None` if its sorting key would change.
pub(super) fn change_columns(layout: &Layout, table: &Table) -> Option<Vec<String>> {
    let has = |(name, kind): &(String, String)| {
        table.column(name).is_some_and(|found| Type::parse(&found.kind) == Type::parse(kind))
    };
    let stays = |name: &String| {
        table.column(name).is_none() || layout.columns.iter().any(|one| one.0 == *name && has(one))
    };
    if !table.key().iter().all(stays) {
        return None;
    }
    let (mut changes, mut place) = (Vec::new(), "FIRST".to_owned());
    let is_of_engine = |name: &str| !layout.key.is_empty() && [VERSION, DELETED].contains(&name);
    for (name, kind) in layout.columns.iter().filter(|(name, _)| !is_of_engine(name)) {
        let verb = if table.column(name).is_some() { "MODIFY" } else { "ADD" };
        changes.push(format!("{verb} COLUMN {} {kind} {place}", quoted(name)));
        place = format!("AFTER {}", quoted(name));
    }
    let dropped = table.columns.iter().filter(|found| !layout.has(&found.name) && !is_of_engine(&found.name));
    changes.extend(dropped.map(|found| format!("DROP COLUMN {}", quoted(&found.name))));
    Some(vec![format!("ALTER TABLE {} {}", layout.table, changes.join(", "))])
}

/// Drops a table of any size. Old servers do not know the setting for that, and a user may be forbidden to change it.
pub(super) async fn drop_table(client: &Client, name: &TableName) -> Result<()> {
    let statement = format!("DROP TABLE IF EXISTS {name}");
    let Err(error) = client.run(&[], statement.clone()).await else { return Ok(()) };
    client.run(&[("max_table_size_to_drop", "0")], statement).await.map_err(|_| error)
}

pub(super) fn missing(name: &TableName) -> Error {
    unfit(name, "it does not exist").help("create it, or set `create: true`")
}

/// The statements that create a table, and its database. `storage` is the engine with its keys.
pub(super) async fn create(
    client: &Client,
    name: &TableName,
    columns: &str,
    storage: &str,
    has_null_keys: bool,
    comment: &str,
) -> Result<Vec<String>> {
    let query = format!("SELECT engine FROM system.databases WHERE name = {}", name.database_value());
    let engine = client.rows::<(String,)>(&query).await?.pop();
    let database = name
        .database
        .as_ref()
        .filter(|_| engine.is_none())
        .map(|name| format!("CREATE DATABASE IF NOT EXISTS {}", quoted(name)));
    let family = if engine.is_some_and(|(engine,)| engine == "Replicated") { "Replicated" } else { "" };
    let settings =
        "non_replicated_deduplication_window = 10000, fsync_after_insert = 1, fsync_part_directory = 1";
    let table = format!(
        "CREATE TABLE IF NOT EXISTS {name} ({columns}) ENGINE = {family}{storage} SETTINGS {settings}{} COMMENT {}",
        if has_null_keys { ", allow_nullable_key = 1" } else { "" },
        literal(comment)
    );
    Ok(database.into_iter().chain([table]).collect())
}

fn column((name, kind): &(String, String), comment: &str) -> String {
    format!("{} {kind} COMMENT {}", quoted(name), literal(comment))
}

/// `mark` is the comment of `_version` or `_insert`.
pub(super) async fn create_table(
    client: &Client,
    config: &Config,
    layout: &Layout,
    marks_inserts: bool,
    mark: &str,
) -> Result<Vec<String>> {
    let comment = if config.has_many() { OURS } else { "" };
    let mut columns = Vec::from_iter(
        layout
            .columns
            .iter()
            .filter(|(name, _)| layout.key.is_empty() || name != DELETED)
            .map(|one| column(one, comment)),
    );
    columns.extend(
        (config.mode != WriteMode::Append).then(|| format!("{VERSION} UInt64 COMMENT {}", literal(mark))),
    );
    columns.extend((!layout.key.is_empty()).then(|| format!("{DELETED} UInt8")));
    if marks_inserts && layout.key.is_empty() && !layout.has(crate::table::INSERT) {
        columns.extend(super::guarantee::insert_column(mark));
    }
    let (engine, order) = match layout.key.is_empty() {
        true => ("MergeTree".to_owned(), &config.key),
        false => (format!("ReplacingMergeTree({VERSION}, {DELETED})"), &layout.key),
    };
    let order =
        if order.is_empty() { "tuple()".to_owned() } else { format!("({})", list(order.iter().map(quoted))) };
    let has_null_keys =
        layout.columns.iter().any(|(name, kind)| config.key.contains(name) && kind.contains("Nullable("));
    create(
        client,
        &layout.table,
        &columns.join(", "),
        &format!("{engine} ORDER BY {order}"),
        has_null_keys,
        if config.has_many() { OURS } else { CREATED },
    )
    .await
}

/// The number of a table's rows, including [hidden] ones; 0 if it does not exist.
pub(super) async fn count(client: &Client, table: &TableName) -> Result<u64> {
    if Table::describe(client, table).await?.is_none() {
        return Ok(0);
    }
    let visible: u64 = client.value(&format!("SELECT count() FROM {table}")).await?;
    Ok(visible + hidden::count(client, table).await?)
}

/// The number of rows that a `MergeTree` has once all its parts are merged. Each [hidden] row counts.
pub(super) async fn count_merged(client: &Client, name: &TableName, table: &Table) -> Result<u64> {
    let query = format!("SELECT count() FROM {name}{}", if table.keeps_rows() { "" } else { " FINAL" });
    let visible: u64 = client.value(&query).await?;
    Ok(visible + hidden::count(client, name).await?)
}

/// The number of rows in each partition that has any, by its id. It includes [hidden] ones.
pub(super) async fn partitions(client: &Client, table: &TableName) -> Result<BTreeMap<String, u64>> {
    if hidden::count(client, table).await? > 0 {
        return hidden::partitions(client, table).await;
    }
    let query = format!("SELECT _partition_id, count() FROM {table} GROUP BY _partition_id");
    Ok(client.rows::<(String, u64)>(&query).await?.into_iter().collect())
}

/// Whether a table has no rows, not even [hidden] ones.
pub(super) async fn is_empty(client: &Client, table: &TableName) -> Result<bool> {
    Ok(client.rows::<(u8,)>(&format!("SELECT 1 FROM {table} LIMIT 1")).await?.is_empty()
        && hidden::count(client, table).await? == 0)
}

/// The statements that give a copy this layout. The source truncates it before its key or a type changes.
pub(super) async fn follow(
    client: &Client,
    config: &Config,
    layout: &Layout,
    table: &Table,
) -> Result<Vec<String>> {
    let name = &layout.table;
    let is_retyped = |(column, kind): &&(String, String)| {
        table
            .column(column)
            .is_some_and(|found| found.comment == OURS && Type::parse(&found.kind) != Type::parse(kind))
    };
    let retyped: Vec<_> = layout.columns.iter().filter(is_retyped).collect();
    let has_new_key = table.fault(&layout.key, true).is_some()
        || retyped.iter().any(|(column, _)| layout.key.contains(column));
    let is_free = (has_new_key || !retyped.is_empty()) && is_empty(client, name).await?;
    if has_new_key && is_free && table.comment == OURS {
        return Ok([
            vec![format!("DROP TABLE {name} SYNC")],
            create_table(client, config, layout, true, "").await?,
        ]
        .concat());
    }
    let added =
        layout.columns.iter().filter(|(column, _)| table.column(column).is_none() && column != DELETED);
    let dropped = table.columns.iter().filter(|found| found.comment == OURS && !layout.has(&found.name));
    let mut changes = Vec::from_iter(added.map(|one| format!("ADD COLUMN {}", column(one, OURS))));
    changes.extend(dropped.map(|found| format!("DROP COLUMN {}", quoted(&found.name))));
    for one in retyped.into_iter().filter(|_| is_free) {
        changes.push(format!("DROP COLUMN {}, ADD COLUMN {}", quoted(&one.0), column(one, OURS)));
    }
    if let Some(why) = table.fault(&layout.key, true) {
        return Err(unfit(name, why));
    }
    Ok(Vec::from_iter((!changes.is_empty()).then(|| format!("ALTER TABLE {name} {}", changes.join(", ")))))
}
