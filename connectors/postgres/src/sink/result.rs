//! The table of a result that follows changes (ADR 50). If the sink has created it, its columns and its key follow the query.

use arrow::datatypes::Schema;
use conveyor_model::changes::CHANGE;
use conveyor_model::manifest::StagedRef;
use conveyor_model::results::target_emptied;
use conveyor_model::sink::{SinkContext, Staging};
use conveyor_model::{Error, Result};

use super::Settings;
use super::cascades::{self, Rows};
use super::many::without_key;
use super::merge::{BATCH, load};
use super::own_table::{alter, identify_rows};
use super::rebuild::columns;
use super::target::{Target, same};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::sql::{TableName, joined, literal, names, quoted};

/// Starts the name of the constraint of a created table's key.
const KEY: &str = "conveyor_key_";
/// All changes of an epoch.
const EPOCH: &str = "pg_temp.conveyor_epoch";

/// The table, if the sink has created it, nobody has altered its columns, and no foreign key refers to its rows.
pub(super) async fn own_table(connection: &Connection, settings: &Settings) -> Result<Option<Table>> {
    let Some(table) = Table::find(connection, &settings.table).await? else { return Ok(None) };
    let is_referenced = format!("EXISTS (SELECT FROM pg_constraint WHERE confrelid = {})", table.oid);
    Ok((columns::follows_rows(connection, settings, &table).await? && !connection.is(&is_referenced).await?)
        .then_some(table))
}

/// The comment of the row type of a table that has this sink's result. Unlike the ledger, it stays through a rename.
fn owner_mark(table: &Table, context: &SinkContext) -> String {
    literal(&format!("{}\nThe result of {}/{}", columns::mark(table), context.pipeline, context.name))
}

/// Records that the sink's own table has its result. A start without state then replaces the rows, so they must not be the only copy.
pub(super) async fn record_owner(
    connection: &Connection,
    settings: &Settings,
    context: &SinkContext,
) -> Result<()> {
    let Some(table) = own_table(connection, settings).await? else { return Ok(()) };
    Ok(connection
        .run(&format!("COMMENT ON TYPE {} IS {}", table.name.sql(), owner_mark(&table, context)))
        .await?)
}

/// Whether the table is the sink's own, and has rows of no other writer. `has_ledger` tells that the sink has written under this name.
pub(super) async fn is_replaceable(
    connection: &Connection,
    settings: &Settings,
    context: &SinkContext,
    has_ledger: bool,
) -> Result<bool> {
    let Some(table) = own_table(connection, settings).await? else { return Ok(false) };
    let comment =
        format!("(SELECT obj_description(reltype, 'pg_type') FROM pg_class WHERE oid = {})", table.oid);
    Ok(has_ledger
        || connection.is(&format!("{comment} IS NOT DISTINCT FROM {}", owner_mark(&table, context))).await?)
}

/// Whether a table is missing or has no rows.
pub(super) async fn is_empty(connection: &Connection, table: &TableName) -> Result<bool> {
    Ok(!connection.is(&table.exists()).await?
        || connection.is(&format!("NOT EXISTS (SELECT FROM {})", table.sql())).await?)
}

/// Fails unless a table that was empty before this transaction has all rows of the result now.
pub(super) async fn check_filled(connection: &Connection, table: &TableName, rows: u64) -> Result<()> {
    (super::target::count(connection, table).await? >= rows).then_some(()).ok_or_else(target_emptied)
}

fn has_key(table: &Table, key: &[String]) -> bool {
    table.indexes.iter().filter_map(|index| index.key.as_ref()).any(|of| same(of, key))
}

/// Gives a new or emptied table its key, and marks it as the sink's own.
pub(super) async fn complete(connection: &Connection, settings: &Settings) -> Result<()> {
    let table = Table::get(connection, &settings.table).await?;
    if !settings.key.is_empty() && !has_key(&table, &settings.key) {
        let null_keys = connection.is("current_setting('server_version_num')::int >= 150000").await?;
        let kind = if null_keys { "UNIQUE NULLS NOT DISTINCT" } else { "PRIMARY KEY" };
        let clause = format!("ADD CONSTRAINT {KEY}{} {kind} ({})", table.oid, names(&settings.key));
        alter(connection, &table.name, &clause).await?;
    }
    identify_rows(connection, &table).await?;
    columns::set_mark(connection, &table).await
}

/// The columns of the table.
fn written(schema: &Schema) -> Schema {
    Schema::new(Vec::from_iter(schema.fields().iter().filter(|field| field.name() != CHANGE).cloned()))
}

/// The table as the next commit will find it, for dry runs. Call it within a transaction.
pub(super) async fn as_altered(
    connection: &Connection,
    settings: &Settings,
    schema: &Schema,
) -> Result<Target> {
    if let Some(table) = own_table(connection, settings).await? {
        let clauses = columns::alterations(connection, settings, &written(schema), &table).await?;
        if let Some(clauses) = &clauses {
            columns::check_views(connection, &table, clauses).await?;
        }
        if clauses.is_some() || !settings.key.is_empty() && !has_key(&table, &settings.key) {
            let statement = super::target::create(
                &Settings { table: columns::temporary(), ..settings.clone() },
                schema,
                "UNIQUE",
            )?;
            return Ok(Target {
                has_null_keys: true,
                ..columns::describe(connection, settings, schema, statement).await?
            });
        }
    }
    Target::open(connection, settings, schema).await
}

/// Empties and alters the sink's own table before it gets the whole result. Any other table is empty already.
pub(super) async fn replace(connection: &Connection, settings: &Settings, schema: &Schema) -> Result<()> {
    let Some(table) = own_table(connection, settings).await? else { return Ok(()) };
    identify_rows(connection, &table).await?;
    // The time of these statements grows with the table.
    connection.run("SET LOCAL statement_timeout = 0").await?;
    cascades::delete(connection, &table, Rows::All).await?;
    let constraint =
        format!("SELECT conname FROM pg_constraint WHERE conrelid = {} AND conname ~ '^{KEY}'", table.oid);
    if !has_key(&table, &settings.key)
        && let Some(name) = connection.value(&constraint).await?
    {
        alter(connection, &table.name, &format!("DROP CONSTRAINT {}", quoted(&name))).await?;
    }
    if let Some(clauses) = columns::alterations(connection, settings, &written(schema), &table).await? {
        alter(connection, &table.name, &clauses).await?;
    }
    complete(connection, settings).await
}

/// Warns of columns that the query does not have, in a table whose columns do not follow it.
pub(super) fn warn_of_other_columns(target: &Target) {
    for column in target.table.columns.iter().filter(|column| !column.has_default && !column.generated) {
        if target.columns.iter().all(|(_, written)| written.name != column.name) {
            tracing::warn!(
                "the result has no column `{}`, so its values in {} are not updated",
                column.name,
                target.table.name
            );
        }
    }
}

/// Writes all changes of an epoch at once, with the deletes first. A unique value can then move from one row to another.
pub(super) async fn write_at_once(
    connection: &Connection,
    target: &Target,
    staging: &dyn Staging,
    staged: &[StagedRef],
) -> Result<()> {
    let refused = |why: String| {
        Error::bad_input(codes::POSTGRES_REFUSED_AT_COMMIT, format!("a checkpoint is not written, and the destination keeps its rows: {why}"))
            .help("change the table so that it accepts the result, and run the pipeline again; or empty the table, and edit the query")
    };
    connection.run(&format!("CREATE TEMPORARY TABLE {EPOCH} (LIKE {BATCH}) ON COMMIT DROP")).await?;
    let (mut first, columns) = (0, target.names());
    for part in staged {
        for rows in staging.get(part).await? {
            if let Some((_, why)) = load(connection, target, &rows).await?.pop() {
                return Err(refused(why.message));
            }
            connection.run(&format!("INSERT INTO {EPOCH} SELECT conveyor_row + {first}, conveyor_action, {columns} FROM {BATCH}; TRUNCATE {BATCH}")).await?;
            first += rows.num_rows();
        }
    }
    let statements = if target.key.is_empty() {
        without_key(target, EPOCH, "true")
    } else {
        let equal = joined(
            target.key.iter().map(|name| format!("ARRAY[target.{0}] = ARRAY[changed.{0}]", quoted(name))),
            " AND ",
        );
        format!(
            "DELETE FROM {} target USING {EPOCH} changed WHERE {equal}; {}",
            target.table.only(),
            target.merge_at_once(EPOCH, "true")
        )
    };
    let Err(fault) = connection.run(&format!("SET LOCAL statement_timeout = 0; {statements}")).await else {
        return Ok(());
    };
    Err(refused(fault.of_rows()?.row_error().message))
}
