//! Rebuilds a table that others refer to: rows are upserted by their key, and only those of missing keys are deleted.

use arrow::datatypes::Schema;
use conveyor_model::{Error, Result};
use serde::Deserialize;

use super::columns::alterations;
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::sink::{Settings, WriteMode};

/// Each foreign key of another table, with the condition under which its row `other` refers to the row `target`.
const FOREIGN_KEYS: &str = "
    SELECT conrelid::regclass::text AS table, (
        SELECT string_agg(format('other.%I = target.%I', ours.attname, theirs.attname), ' AND ')
        FROM unnest(conkey, confkey) pair (referring, referred), pg_attribute ours, pg_attribute theirs
        WHERE (ours.attrelid, ours.attnum, theirs.attrelid, theirs.attnum) = (conrelid, referring, confrelid, referred)) AS condition,
        confdeltype IN ('c', 'n', 'd') AS cascades
    FROM pg_constraint WHERE conrelid <> confrelid AND conparentid = 0";

#[derive(Deserialize)]
struct ForeignKey {
    table: String,
    condition: String,
    /// It has an `ON DELETE` action.
    cascades: bool,
}

pub(super) struct References {
    /// The sink's settings, with the mode and the key that merge the rows.
    pub(super) upserting: Settings,
    keys: Vec<ForeignKey>,
}

impl References {
    /// `None` unless others refer to the table, the rows have its key, and it keeps its columns. Call it within a transaction.
    pub(super) async fn of(
        connection: &Connection,
        settings: &Settings,
        schema: &Schema,
        table: &Table,
    ) -> Result<Option<Self>> {
        let keys: Vec<ForeignKey> =
            connection.records(&format!("{FOREIGN_KEYS} AND confrelid = {}", table.oid)).await?;
        let key = if settings.mode == WriteMode::Upsert && !settings.key.is_empty() {
            &settings.key
        } else {
            table.key()
        };
        let has_key = !key.is_empty() && key.iter().all(|name| schema.index_of(name).is_ok());
        if keys.is_empty() || !has_key || alterations(connection, settings, schema, table).await?.is_some() {
            return Ok(None);
        }
        Ok(Some(Self {
            upserting: Settings { mode: WriteMode::Upsert, key: key.to_vec(), ..settings.clone() },
            keys,
        }))
    }

    /// Deletes the rows of `target` that match a condition. Fails if another table refers to one of them.
    pub(super) async fn delete(&self, connection: &Connection, table: &Table, condition: &str) -> Result<()> {
        let rows = format!("FROM {} target WHERE {condition}", table.only());
        let refused = |other: &str| {
            let why = format!("the new rows of `{}` lack a key that {other} still refers to", table.name);
            Error::bad_input(codes::POSTGRES_TABLE_MISFIT, why).help(
                "add that row to the input, or delete the rows that refer to it. \
                 To keep such rows, remove `existing`, and set `mode: upsert` and `laterRuns: incremental`",
            )
        };
        // The server checks the other keys itself. The lock keeps new references out.
        for key in self.keys.iter().filter(|key| key.cascades) {
            connection.run(&format!("SELECT count(*) FROM (SELECT {rows} FOR UPDATE) locked")).await?;
            let is_referred = format!("EXISTS (SELECT FROM {} other WHERE {})", key.table, key.condition);
            if connection.is(&format!("EXISTS (SELECT {rows} AND {is_referred})")).await? {
                return Err(refused(&format!("`{}`", key.table)));
            }
        }
        connection.run(&format!("DELETE {rows}")).await.map_err(|fault| match fault.state() {
            "23503" | "23001" => refused("another table").because(Error::from(fault)),
            _ => fault.into(),
        })
    }
}
