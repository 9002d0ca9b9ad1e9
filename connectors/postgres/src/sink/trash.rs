//! The trash of the sink: a table for each entry, next to the ledger. Its comment is the record (ADR 55).

use arrow::datatypes::Schema;
use async_trait::async_trait;
use conveyor_connector_sdk::settings::ConnectorSettings as _;
use conveyor_connector_sdk::trash::{self, Policy, TABLE_PREFIX, TableRecord, TableTrash};
use conveyor_model::sink::SinkContext;
use conveyor_model::trash::Trash;
use conveyor_model::{Error, Result};
use serde_json::Value;

use super::cascades::{self, Rows};
use super::rebuild::columns::follows_rows;
use super::target::count;
use super::{Config, Settings};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::fault::Fault;
use crate::sql::{TableName, literal, quoted};

/// The trash in the schema of a sink's ledger.
struct SchemaTrash<'a> {
    settings: Settings,
    /// Without one, each request opens its own.
    connection: Option<&'a Connection>,
}

/// What has become of an attempt to copy rows.
enum Copied {
    Rows(u64),
    /// A publication would include the new table, and its subscribers would stop at an unknown one.
    Published(String),
}

pub(super) fn open(config: &Value) -> Result<Box<dyn Trash>> {
    Ok(trash::open(SchemaTrash { settings: Settings::new(Config::from_config(config)?)?, connection: None }))
}

/// See [`Policy::expire`]. Call it outside a transaction.
pub(super) async fn expire(
    connection: &Connection,
    settings: &Settings,
    policy: Policy,
    context: &SinkContext,
    life: &str,
) {
    policy
        .expire(&SchemaTrash { settings: settings.clone(), connection: Some(connection) }, context, life)
        .await;
}

/// Whether another writer has filled a column that the sink does not write, so that no run restores those values.
/// A column with a default tells nothing, and a sink that has created the table wrote all its columns.
pub(super) async fn has_other_values(
    connection: &Connection,
    settings: &Settings,
    schema: &Schema,
    table: &Table,
) -> Result<bool> {
    let others = table.columns.iter().filter(|column| {
        schema.index_of(&column.name).is_err()
            && !column.has_default
            && !column.generated
            && !column.always_identity
    });
    let others = Vec::from_iter(others.map(|column| quoted(&column.name)));
    if others.is_empty()
        || follows_rows(connection, settings, table).await?
        || !connection.is(&format!("has_table_privilege({}, 'SELECT')", table.oid)).await?
    {
        return Ok(false);
    }
    let filled =
        format!("EXISTS (SELECT FROM {} WHERE num_nonnulls({}) > 0)", table.only(), others.join(", "));
    Ok(connection.is(&filled).await?)
}

/// Copies the rows of a table that match a condition to a new entry, within the transaction that deletes them. In the condition, the
/// table is called `target`. Returns the entry, unless there are no such rows or the policy lets them go.
pub(super) async fn keep(
    connection: &Connection,
    settings: &Settings,
    policy: Policy,
    mut record: TableRecord,
    (table, condition): (&Table, &str),
) -> Result<Option<TableRecord>> {
    let name = settings.ledger.sibling(&record.table_name());
    connection.run("SAVEPOINT trash").await?;
    let copied = copy(connection, &name, table, condition).await;
    if let Ok(Copied::Rows(rows @ 1..)) = copied {
        record.rows = rows;
        let comment =
            format!("COMMENT ON TABLE {} IS {}; RELEASE trash", name.sql(), literal(&record.to_text()));
        connection.run(&comment).await?;
        return Ok(Some(record));
    }
    let refusal = match copied {
        Ok(Copied::Rows(_)) => None,
        Ok(Copied::Published(publication)) => Some((
            format!("the publication `{publication}` would include the trash"),
            "let the publication list its tables".to_owned(),
        )),
        Err(fault) if fault.lacks_privilege() => Some((
            "the user lacks a privilege".to_owned(),
            format!("grant SELECT on the table, and CREATE on the schema {}", quoted(&name.schema)),
        )),
        Err(fault) => return Err(fault.into()),
    };
    connection.run("ROLLBACK TO trash; RELEASE trash").await?;
    if let Some((why, remedy)) = refusal {
        policy.proceed_without(&record, &why, &remedy)?;
    }
    Ok(None)
}

/// Deletes all rows, and fails if row security has hidden some of them from the queries that count them and fill the trash.
pub(super) async fn delete_visible(connection: &Connection, table: &Table) -> Result<()> {
    let may_hide = format!("row_security_active({0}::oid) AND has_table_privilege({0}, 'SELECT')", table.oid);
    let visible = match connection.is(&may_hide).await? {
        true => Some(count(connection, &table.name).await?),
        false => None,
    };
    let deleted = cascades::delete(connection, table, Rows::All).await?;
    let Some(visible) = visible.filter(|visible| *visible < deleted) else { return Ok(()) };
    Err(Error::bad_input(codes::POSTGRES_RIGHTS, format!("the rows of `{}` cannot be replaced", table.name))
        .in_split(&connection.server.place)
        .because(format!("row security lets the user delete {deleted} rows, but read only {visible}"))
        .help("no row was changed. Add a policy `FOR SELECT` with the rows that the user may delete"))
}

async fn copy(
    connection: &Connection,
    name: &TableName,
    table: &Table,
    condition: &str,
) -> Result<Copied, Fault> {
    let rows = format!("FROM {} target WHERE {condition}", table.only());
    // Other writers wait, so that the deletion finds exactly these rows.
    connection.run(&format!("LOCK {} IN SHARE ROW EXCLUSIVE MODE", table.name.sql())).await?;
    if !connection.is(&format!("EXISTS (SELECT {rows})")).await? {
        return Ok(Copied::Rows(0));
    }
    let trash = name.sql();
    connection.run(&format!("CREATE TABLE {trash} AS SELECT * {rows} WITH NO DATA")).await?;
    if let Some(publication) = publication_of(connection, name).await? {
        return Ok(Copied::Published(publication));
    }
    // Default privileges may let others read new tables who could not read the original.
    let others = format!(
        "SELECT string_agg(DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END, ', ')
        FROM (SELECT relowner, (aclexplode(relacl)).grantee {}) grants WHERE grantee <> relowner",
        name.in_catalog()
    );
    if let Some(others) = connection.value(&others).await? {
        connection.run(&format!("REVOKE ALL ON {trash} FROM {others}")).await?;
    }
    let insert = format!(
        "WITH copied AS (INSERT INTO {trash} SELECT * {rows} RETURNING 1) SELECT count(*) FROM copied"
    );
    let count = connection.value(&insert).await?.and_then(|count| count.parse().ok());
    Ok(Copied::Rows(count.expect("a count is a number")))
}

/// The name of a publication that includes a table.
pub(super) async fn publication_of(
    connection: &Connection,
    table: &TableName,
) -> Result<Option<String>, Fault> {
    let (schema, name) = (literal(&table.schema), literal(&table.name));
    connection
        .value(&format!(
            "SELECT pubname FROM pg_publication_tables WHERE schemaname = {schema} AND tablename = {name}"
        ))
        .await
}

/// The SQL that returns the rows of an entry.
pub(super) fn query(settings: &Settings, record: &TableRecord) -> String {
    format!("SELECT * FROM {}", settings.ledger.sibling(&record.table_name()).sql())
}

impl SchemaTrash<'_> {
    async fn rows(&self, sql: &str) -> Result<Vec<tokio_postgres::SimpleQueryRow>> {
        Ok(match self.connection {
            Some(connection) => connection.rows(sql).await?,
            None => self.settings.connect().await?.rows(sql).await?,
        })
    }
}

#[async_trait]
impl TableTrash for SchemaTrash<'_> {
    fn place(&self) -> String {
        format!("{}, schema {}", self.settings.server.place, self.settings.ledger.schema)
    }

    /// Only the owner of an entry can read or drop it.
    async fn records(&self) -> Result<Vec<(TableRecord, String)>> {
        let tables = format!(
            "SELECT relname, obj_description(c.oid, 'pg_class') FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE nspname = {} AND relname LIKE {} AND relkind = 'r' AND pg_has_role(relowner, 'USAGE')",
            literal(&self.settings.ledger.schema),
            literal(&format!("{}%", TABLE_PREFIX.replace('_', r"\_")))
        );
        let mut all = Vec::new();
        for row in self.rows(&tables).await? {
            // A user who has renamed an entry wants to keep it.
            if let Some(record) = row.get(1).and_then(TableRecord::parse)
                && row.get(0) == Some(&record.table_name())
            {
                let query = query(&self.settings, &record);
                all.push((record, query));
            }
        }
        Ok(all)
    }

    /// A user who is reading the entry must not hold up a start.
    async fn purge(&self, id: &str) -> Result<()> {
        let table = self.settings.ledger.sibling(&format!("{TABLE_PREFIX}{id}")).sql();
        self.rows(&format!("SET LOCAL lock_timeout = '2s'; DROP TABLE IF EXISTS {table}")).await.map(drop)
    }
}
