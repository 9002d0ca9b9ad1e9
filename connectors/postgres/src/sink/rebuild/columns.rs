//! The columns of a table after a rebuild. They follow the rows if a rebuild has created the table, and nobody has altered them since.

use arrow::datatypes::{Field, Schema};
use conveyor_connector_sdk::replace;
use conveyor_model::facts::alterable;
use conveyor_model::{Error, Result};

use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::sink::Settings;
use crate::sink::own_table::{self, alter};
use crate::sink::target::{Target, check_capitals, create};
use crate::sql::{TableName, list, quoted};
use crate::types::Builtin;

pub(in crate::sink) fn mark(table: &Table) -> String {
    replace::mark(table.columns.iter().map(|column| (&column.name, &column.sql)))
}

pub(in crate::sink) async fn follows_rows(
    connection: &Connection,
    settings: &Settings,
    table: &Table,
) -> Result<bool> {
    Ok(settings.create && own_table::has_mark(connection, table, &mark(table)).await?)
}

/// The columns whose types inferred ones should follow. The server itself parses text for the others.
pub(in crate::sink) async fn fixed(settings: &Settings) -> Result<Vec<Field>> {
    let connection = settings.connect().await?;
    let Some(table) = Table::find(&connection, &settings.table).await? else { return Ok(Vec::new()) };
    let all = table.columns.iter().map(|column| column.base.field(&column.name));
    if follows_rows(&connection, settings, &table).await? {
        // Types such as `jsonb` are read as text too, but do not take every value.
        let is_plain = |field: &Field| {
            !field.data_type().is_string()
                || table.column(field.name()).is_some_and(|column| column.base.builtin() == Builtin::TEXT)
        };
        return Ok(all.filter(is_plain).map(alterable).collect());
    }
    Ok(all.filter(|field| field.data_type().is_string() || field.data_type().is_numeric()).collect())
}

/// The name of the temporary table on which rows are tried.
pub(in crate::sink) fn temporary() -> TableName {
    TableName { schema: "pg_temp".into(), name: "conveyor_rebuilt".into() }
}

/// The statement that creates that table as the sink would create its own.
fn as_created(settings: &Settings, schema: &Schema) -> Result<String> {
    create(&Settings { table: temporary(), ..settings.clone() }, schema, "PRIMARY KEY")
}

/// Describes the temporary table that these statements create, and rolls them back.
pub(in crate::sink) async fn describe(
    connection: &Connection,
    settings: &Settings,
    schema: &Schema,
    statements: String,
) -> Result<Target> {
    connection.run(&format!("SAVEPOINT describe; {statements}")).await?;
    let namespace = connection.value("SELECT pg_my_temp_schema()::regnamespace").await?.unwrap_or_default();
    let settings = Settings { table: TableName { schema: namespace, ..temporary() }, ..settings.clone() };
    let mut target = Target::open(connection, &settings, schema).await?;
    connection.run("ROLLBACK TO describe; RELEASE describe").await?;
    (target.table.name, target.empty_copy) = (temporary(), Some(statements));
    Ok(target)
}

/// The clauses of an `ALTER TABLE` that give the emptied table the columns of the rows; `None` if it keeps its own.
pub(in crate::sink) async fn alterations(
    connection: &Connection,
    settings: &Settings,
    schema: &Schema,
    table: &Table,
) -> Result<Option<String>> {
    if !follows_rows(connection, settings, table).await? {
        return Ok(None);
    }
    let plain = Settings { mode: crate::sink::WriteMode::Append, key: Vec::new(), ..settings.clone() };
    let wanted = describe(connection, &plain, schema, as_created(&plain, schema)?).await?.table;
    let dropped = table.columns.iter().filter(|column| wanted.column(&column.name).is_none());
    let mut all = Vec::from_iter(dropped.map(|column| format!("DROP {}", quoted(&column.name))));
    all.extend(wanted.columns.iter().filter_map(|new| match table.column(&new.name) {
        None => Some(format!("ADD {} {}", quoted(&new.name), new.sql)),
        Some(old) => {
            (old.sql != new.sql).then(|| format!("ALTER {} TYPE {} USING NULL", quoted(&new.name), new.sql))
        }
    }));
    Ok((!all.is_empty()).then(|| list(all)))
}

/// Refuses to drop or convert a column that a view reads, before the checkpoint that would need it.
pub(in crate::sink) async fn check_views(
    connection: &Connection,
    table: &Table,
    clauses: &str,
) -> Result<()> {
    let query = format!(
        "SELECT ev_class::regclass, attname FROM pg_depend JOIN pg_rewrite r ON r.oid = objid JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
        WHERE classid = 'pg_rewrite'::regclass AND refobjid = {}", table.oid);
    let rows = connection.rows(&query).await?;
    let Some((view, column)) = rows
        .iter()
        .filter_map(|row| row.get(0).zip(row.get(1)))
        .find(|(_, column)| clauses.contains(&quoted(column)))
    else {
        return Ok(());
    };
    Err(Error::bad_input(codes::POSTGRES_TABLE_MISFIT, format!("the column `{column}` of `{}` cannot follow the rows, because the view `{view}` reads it", table.name))
        .help("drop the view, run the pipeline, and create the view again; or keep the column with its type, with a cast"))
}

/// The table as the commit will find it, after deleting its rows. Nothing is changed. Call it within a transaction.
pub(in crate::sink) async fn as_replaced(
    connection: &Connection,
    settings: &Settings,
    schema: &Schema,
) -> Result<Target> {
    if settings.create && !connection.is(&settings.table.exists()).await? {
        check_capitals(connection, settings).await?;
        return describe(connection, settings, schema, as_created(settings, schema)?).await;
    }
    let (table, copy) = (Table::get(connection, &settings.table).await?, temporary().sql());
    let like = format!("CREATE TABLE {copy} (LIKE {} INCLUDING ALL)", table.name.sql());
    if let Some(clauses) = alterations(connection, settings, schema, &table).await? {
        check_views(connection, &table, &clauses).await?;
        return describe(connection, settings, schema, format!("{like}; ALTER TABLE {copy} {clauses}")).await;
    }
    let target = Target::open(connection, settings, schema).await?;
    // New rows would conflict with those that they replace.
    if target.rows_interact() { describe(connection, settings, schema, like).await } else { Ok(target) }
}

/// Creates the table, or alters the emptied one.
pub(super) async fn adapt(connection: &Connection, settings: &Settings, schema: &Schema) -> Result<()> {
    if let Some(table) = Table::find(connection, &settings.table).await? {
        let Some(clauses) = alterations(connection, settings, schema, &table).await? else { return Ok(()) };
        alter(connection, &table.name, &clauses).await?;
    }
    set_mark(connection, &Target::open(connection, settings, schema).await?.table).await
}

/// Records that the table's current columns follow the rows.
pub(in crate::sink) async fn set_mark(connection: &Connection, table: &Table) -> Result<()> {
    own_table::set_mark(connection, table, &mark(table)).await
}
