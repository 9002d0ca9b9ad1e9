//! Creates the publication, unless that would make the server refuse the application's writes.

use conveyor_model::{Error, Result};
use serde::Deserialize;

use super::Session;
use super::setup::Facts;
use crate::catalog::{IS_IDENTITY, Table};
use crate::codes;
use crate::connection::Connection;
use crate::fault::Fault;
use crate::sql::{joined, list, literal, quoted};

/// From version 18 on, the server refuses updates and deletes if a generated column of the replica identity is
/// not published.
const GENERATED: &str = "publish_generated_columns = stored";

impl Session<'_> {
    pub(super) async fn has_publication(&self) -> Result<bool, Fault> {
        let name = literal(&self.publication);
        self.connection.is(&format!("EXISTS (SELECT FROM pg_publication WHERE pubname = {name})")).await
    }

    /// Creates or extends the source's own publication, and checks a user's.
    pub(super) async fn publish(&self) -> Result<()> {
        let (connection, name, facts) = (&self.connection, &self.publication, &self.facts);
        let statements =
            if self.settings.publication.is_none() { self.alterations().await? } else { Vec::new() };
        if statements.is_empty() {
            return check(connection, facts, name, &self.tables).await;
        }
        check_writable(connection, facts, &self.tables)?;
        // An error ends the session, which rolls this back.
        connection.run(&format!("BEGIN; {}", statements.join("; "))).await?;
        check(connection, facts, name, &self.tables).await?;
        Ok(connection.run("COMMIT").await?)
    }

    /// The statements that the source's own publication needs.
    async fn alterations(&self) -> Result<Vec<String>> {
        let (connection, name) = (&self.connection, &self.publication);
        let needs_generated = has_generated_identity(connection, &self.facts, &self.tables).await?;
        if !self.has_publication().await? {
            return Ok(vec![create(&self.facts, name, &self.tables)]);
        }
        // Never remove tables: the run that drops one may not commit, and an earlier plan may be restored.
        let published = published(connection, name).await?;
        let added = self.tables.iter().filter(|table| !published.contains(&table.oid));
        let mut actions: Vec<_> = added.map(|table| format!("ADD TABLE {}", table.only())).collect();
        let lacks_generated =
            format!("pubgencols <> 's' FROM pg_publication WHERE pubname = {}", literal(name));
        if needs_generated && connection.is(&lacks_generated).await? {
            actions.push(format!("SET ({GENERATED})"));
        }
        Ok(actions.iter().map(|action| format!("ALTER PUBLICATION {} {action}", quoted(name))).collect())
    }
}

/// Checks that the source could create its own publication. Call in a transaction, and roll it back.
pub(super) async fn probe(connection: &Connection, facts: &Facts, tables: &[Table]) -> Result<()> {
    has_generated_identity(connection, facts, tables).await?;
    check_writable(connection, facts, tables)?;
    Ok(connection.run(&create(facts, "conveyor probe", tables)).await?)
}

fn check_writable(connection: &Connection, facts: &Facts, tables: &[Table]) -> Result<()> {
    if !facts.standby {
        return Ok(());
    }
    let message = "the server is a standby, where the source cannot create or alter its publication";
    Err(Error::bad_input(codes::POSTGRES_STANDBY, message).in_split(&connection.server.place).help(format!(
        "set `url` to the primary; or run `{}` there, and set `publication: conveyor`",
        create(facts, "conveyor", tables)
    )))
}

fn create(facts: &Facts, name: &str, tables: &[Table]) -> String {
    let options =
        ["publish_via_partition_root = true"].into_iter().chain((facts.version >= 18).then_some(GENERATED));
    let tables = list(tables.iter().map(Table::only));
    format!("CREATE PUBLICATION {} FOR TABLE {tables} WITH ({})", quoted(name), list(options))
}

/// The tables that a publication covers completely: every change, row and column.
pub(super) async fn published(connection: &Connection, publication: &str) -> Result<Vec<u32>> {
    // Row filters and column lists were added in version 15; querying as JSON works on any version.
    let query = format!(
        "SELECT c.oid FROM pg_publication p JOIN pg_publication_tables USING (pubname)
            JOIN pg_namespace n ON nspname = schemaname JOIN pg_class c ON relnamespace = n.oid AND relname = tablename
        WHERE pubname = {} AND pubinsert AND pubupdate AND pubdelete AND pubtruncate AND NOT EXISTS (
            SELECT FROM pg_publication_rel r WHERE prpubid = p.oid AND prrelid = c.oid
                AND jsonb_strip_nulls(to_jsonb(r)) ?| ARRAY['prqual', 'prattrs'])",
        literal(publication)
    );
    Ok(connection.rows(&query).await?.iter().filter_map(|row| row.get(0)?.parse().ok()).collect())
}

/// Checks that a publication covers the tables completely.
pub(super) async fn check(
    connection: &Connection,
    facts: &Facts,
    name: &str,
    tables: &[Table],
) -> Result<()> {
    let published = published(connection, name).await?;
    let Some(table) = tables.iter().find(|table| !published.contains(&table.oid)) else { return Ok(()) };
    Err(Error::bad_input(
        codes::POSTGRES_PUBLICATION,
        format!("the publication `{name}` does not include all changes of `{}`", table.name),
    )
    .in_split(&connection.server.place)
    .help(format!("create it without filters: {}", create(facts, name, tables))))
}

/// A condition on `pg_class c` that matches the tables and their partitions.
fn with_partitions(tables: &[Table]) -> String {
    let oids = list(tables.iter().map(|table| table.oid));
    format!(
        "(c.oid IN ({oids}) OR c.oid IN (SELECT relid FROM unnest(ARRAY[{oids}]::oid[]) root, pg_partition_tree(root)))"
    )
}

/// Checks that each table and partition has a replica identity. Partitions do not inherit `FULL`.
pub(super) async fn check_identity(connection: &Connection, tables: &[Table]) -> Result<()> {
    let query = format!(
        "SELECT c.oid::regclass FROM pg_class c WHERE {} AND relreplident <> 'f' AND NOT EXISTS (
            SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate AND (indisvalid OR relkind = 'p') AND {IS_IDENTITY})
        ORDER BY c.oid",
        with_partitions(tables)
    );
    let rows = connection.rows(&query).await?;
    let names: Vec<&str> = rows.iter().filter_map(|row| row.get(0)).collect();
    let Some(table) = names.first() else { return Ok(()) };
    let message = format!(
        "the table `{table}` has no replica identity: once it is published, the server refuses its updates and deletes"
    );
    let statements =
        joined(names.iter().map(|name| format!("ALTER TABLE {name} REPLICA IDENTITY FULL")), "; ");
    Err(Error::bad_input(codes::POSTGRES_REPLICA_IDENTITY, message)
        .in_split(&connection.server.place)
        .help(format!("give it a primary key, or run `{statements}`")))
}

/// Whether the publication needs [`GENERATED`]. Fails for a virtual column, which cannot be published.
async fn has_generated_identity(connection: &Connection, facts: &Facts, tables: &[Table]) -> Result<bool> {
    #[derive(Deserialize)]
    struct Generated {
        owner: String,
        name: String,
        stored: bool,
    }
    if facts.version < 18 {
        return Ok(false);
    }
    let query = format!(
        "SELECT c.oid::regclass::text AS owner, attname AS name, attgenerated = 's' AS stored
        FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
        WHERE {} AND relkind = 'r' AND attgenerated <> '' AND NOT attisdropped AND (relreplident = 'f'
            OR EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND attnum = ANY (indkey) AND {IS_IDENTITY}))",
        with_partitions(tables)
    );
    let columns: Vec<Generated> = connection.records(&query).await?;
    let Some(Generated { owner, name, .. }) = columns.iter().find(|column| !column.stored) else {
        return Ok(!columns.is_empty());
    };
    let message = format!(
        "the replica identity of `{owner}` includes the virtual generated column `{name}`: while the table is \
         published, the server refuses its updates and deletes"
    );
    Err(Error::bad_input(codes::POSTGRES_REPLICA_IDENTITY, message).in_split(&connection.server.place).help(format!(
        "if the table has a primary key, run `ALTER TABLE {owner} REPLICA IDENTITY DEFAULT`; otherwise give it one \
         first, or replace the column with a stored one"
    )))
}
