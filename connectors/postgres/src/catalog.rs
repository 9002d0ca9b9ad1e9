//! Table definitions, read from the server's catalog.

use conveyor_model::{Error, Result};
use serde::Deserialize;

use super::connection::Connection;
use super::sql::TableName;
use super::types::Type;
use crate::codes;

/// A table, plain or partitioned.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Table {
    pub(super) name: TableName,
    pub(super) oid: u32,
    pub(super) partitioned: bool,
    pub(super) columns: Vec<Column>,
    pub(super) indexes: Vec<Index>,
}

/// One of its columns.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(super) struct Column {
    pub(super) name: String,
    /// It stays when the column is renamed.
    pub(super) number: i16,
    /// The type as it is declared, and as logical replication names it.
    pub(super) declared: Type,
    /// The type of its values: that below a domain.
    pub(super) base: Type,
    /// The base type and the collation in SQL.
    pub(super) sql: String,
    pub(super) not_null: bool,
    pub(super) has_default: bool,
    pub(super) generated: bool,
    /// `GENERATED ALWAYS AS IDENTITY`: it cannot be updated.
    pub(super) always_identity: bool,
    pub(super) indexed: bool,
}

/// One of its unique indexes.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub(super) struct Index {
    /// Its columns or expressions in SQL.
    pub(super) expressions: Vec<String>,
    /// Which rows it covers, in SQL.
    pub(super) condition: String,
    /// Its columns if it can serve as a key: it has no expression and no condition, and is not deferred.
    pub(super) key: Option<Vec<String>>,
    pub(super) primary: bool,
    /// `REPLICA IDENTITY USING INDEX` names it.
    pub(super) identity: bool,
}

const COLUMNS: &str = "
    SELECT attname AS name, attnum AS number, attnotnull AS not_null, attgenerated <> '' AS generated, attidentity = 'a' AS always_identity,
        atthasdef OR attidentity <> '' OR (SELECT typdefault IS NOT NULL FROM pg_type WHERE oid = atttypid) AS has_default,
        json_build_object('oid', atttypid::int8, 'modifier', atttypmod) AS declared,
        json_build_object('modifier', base.modifier, 'oid',
            CASE WHEN base.typcategory = 'A' AND base.oid >= 10000 THEN 'text[]'::regtype::oid ELSE base.oid END::int8) AS base,
        format_type(base.oid, base.modifier) || coalesce(' COLLATE ' || nullif(attcollation, 0)::regcollation, '') AS sql,
        EXISTS (SELECT FROM pg_index WHERE indrelid = attrelid AND attnum = ANY (indkey)) AS indexed
    FROM pg_attribute, LATERAL (
        WITH RECURSIVE below (oid, modifier) AS (
            SELECT atttypid, atttypmod
            UNION ALL SELECT typbasetype, typtypmod FROM below JOIN pg_type USING (oid) WHERE typtype = 'd')
        SELECT oid, modifier, typcategory FROM below JOIN pg_type USING (oid) WHERE typtype <> 'd') base
    WHERE attnum > 0 AND NOT attisdropped";

const INDEXES: &str = "
    SELECT indisprimary AS primary, indisreplident AS identity, coalesce(pg_get_expr(indpred, indrelid), 'true') AS condition,
        ARRAY(SELECT pg_get_indexdef(indexrelid, n, false) FROM generate_series(1, indnkeyatts) n ORDER BY n) AS expressions,
        CASE WHEN indexprs IS NULL AND indpred IS NULL AND indimmediate AND indisvalid THEN ARRAY(
            SELECT attname FROM generate_series(0, indnkeyatts - 1) n
            JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[n] ORDER BY n) END AS key
    FROM pg_index WHERE indisunique";

impl Table {
    /// Looks a table up.
    pub(super) async fn find(connection: &Connection, name: &TableName) -> Result<Option<Self>> {
        #[derive(Deserialize)]
        struct Class {
            oid: u32,
            relkind: char,
        }
        let query = format!("SELECT oid::int8, relkind {}", name.in_catalog());
        let Some(Class { oid, relkind }) = connection.records(&query).await?.pop() else { return Ok(None) };
        if !matches!(relkind, 'r' | 'p') {
            return Err(Error::bad_input(codes::POSTGRES_NO_TABLE, format!("`{name}` is not a table"))
                .in_split(&connection.server.place)
                .help("name a table; views and foreign tables can be read with `mode: query`"));
        }
        let columns = connection.records(&format!("{COLUMNS} AND attrelid = {oid} ORDER BY attnum")).await?;
        let indexes =
            connection.records(&format!("{INDEXES} AND indrelid = {oid} ORDER BY indexrelid")).await?;
        Ok(Some(Self { name: name.clone(), oid, partitioned: relkind == 'p', columns, indexes }))
    }

    /// Looks up a table that must exist.
    pub(super) async fn get(connection: &Connection, name: &TableName) -> Result<Self> {
        Self::find(connection, name).await?.ok_or_else(|| {
            Error::bad_input(codes::POSTGRES_NO_TABLE, format!("there is no table `{name}`"))
                .in_split(&connection.server.place)
                .help("create it, or check its name and the database in `url`; a name with capital letters needs its quotes: 'public.\"Orders\"'")
        })
    }

    /// A column by name.
    pub(super) fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// The columns that logical replication sends.
    pub(super) fn replicated(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().filter(|column| !column.generated)
    }

    /// The columns that identify a change's row; empty if the table has no key.
    pub(super) fn key(&self) -> &[String] {
        let index = self.indexes.iter().find(|i| i.identity).or(self.indexes.iter().find(|i| i.primary));
        let is_sent = |key: &&[String]| key.iter().all(|name| self.replicated().any(|c| c.name == *name));
        index.and_then(|index| index.key.as_deref()).filter(is_sent).unwrap_or_default()
    }

    /// The table in SQL, with its partitions but without tables that inherit from it.
    pub(super) fn only(&self) -> String {
        format!("{}{}", if self.partitioned { "" } else { "ONLY " }, self.name.sql())
    }
}
