//! Finds the rows of a table whose keys the new result of an upserting rebuild lacks.

use arrow::datatypes::Schema;
use conveyor_model::Result;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::Staging;

use super::columns::alterations;
use crate::catalog::Table;
use crate::connection::Connection;
use crate::sink::merge::load_into;
use crate::sink::target::Target;
use crate::sink::{Settings, WriteMode};
use crate::sql::{joined, quoted};

/// The temporary table with the keys of the new result.
const KEYS: &str = "pg_temp.conveyor_keys";

pub(super) struct MissingKeys(Target);

impl MissingKeys {
    /// `None` unless the sink upserts, and the table keeps its columns.
    pub(super) async fn new(
        connection: &Connection,
        settings: &Settings,
        schema: &Schema,
        table: &Table,
    ) -> Result<Option<Self>> {
        if settings.mode != WriteMode::Upsert
            || alterations(connection, settings, schema, table).await?.is_some()
        {
            return Ok(None);
        }
        Ok(Some(Self(Target::open(connection, settings, schema).await?)))
    }

    /// Whether the table has values that the sink does not write.
    pub(super) fn has_other_columns(&self) -> bool {
        let Target { table, columns, .. } = &self.0;
        table.columns.iter().filter(|column| !column.generated).count() > columns.len()
    }

    /// Loads the new keys, and returns the condition for the rows of `target` that have none of them.
    pub(super) async fn condition(
        &self,
        connection: &Connection,
        staging: &dyn Staging,
        staged: &[StagedRef],
    ) -> Result<String> {
        let mut keys = self.0.clone();
        keys.columns.retain(|(_, column)| self.0.key.contains(&column.name));
        connection.run(&keys.temporary(KEYS)).await?;
        for part in staged {
            for rows in staging.get(part).await? {
                // The table refuses a row whose key does not fit, when the rows are written.
                load_into(connection, KEYS, &keys, &rows).await?;
            }
        }
        connection.run(&format!("ANALYZE {KEYS}")).await?;
        let equal =
            joined(keys.key.iter().map(|name| format!("target.{0} = fresh.{0}", quoted(name))), " AND ");
        Ok(format!("NOT EXISTS (SELECT FROM {KEYS} fresh WHERE {equal})"))
    }
}
