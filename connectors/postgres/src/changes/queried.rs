//! Discovers the tables of results: those that a query names, and those whose rows go to `table` steps (ADR 50).

use arrow::datatypes::Schema;
use conveyor_model::facts::SchemaFact;
use conveyor_model::results::SourceTable;
use conveyor_model::source::{DiscoverRequest, Examined};
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};
use serde_json::Value;

use super::many::Listing;
use super::{SchemaChanges, Settings, database, is_added};
use crate::catalog::{Column, Table};
use crate::connection::Connection;
use crate::sql::TableName;
use crate::types::Builtin;
use crate::{as_text, codes, types};

/// The columns that identify a row of a `table` step.
pub(super) fn key(table: &Table) -> &[String] {
    Some(table.key()).filter(|key| !key.is_empty()).or(table.deferrable_key()).unwrap_or_default()
}

/// What a plan depends on of a column's type.
pub(super) fn planned_type(column: &Column) -> String {
    let (base, name) = (column.base, type_name(&column.base.arrow()));
    let is_plain = !base.arrow().is_string() || [Builtin::TEXT, Builtin::VARCHAR].contains(&base.builtin());
    if is_plain { name } else { column.sql.split(" COLLATE ").next().unwrap_or_default().to_owned() }
}

fn described(table: &Table) -> SourceTable {
    let mut of = SourceTable::default();
    (of.name, of.sql, of.key) = (table.name.to_string(), table.name.sql(), key(table).to_vec());
    of.columns = table
        .replicated()
        .filter(|column| !is_added(&column.name))
        .map(|column| (column.name.clone(), planned_type(column)))
        .collect();
    of
}

fn prefix(name: &TableName) -> String {
    if name.schema == "public" { format!("{}.", name.name) } else { format!("{name}.") }
}

/// The table that a name in a query means. The planner has removed the quotes from a name without a schema.
fn resolve<'t>(written: &str, all: &'t [(TableName, bool)]) -> Option<&'t TableName> {
    if written.contains('.') {
        let name = TableName::parse(written).ok()?;
        return all.iter().map(|(table, _)| table).find(|table| **table == name);
    }
    [written.to_owned(), written.to_lowercase()].iter().find_map(|name| {
        let found = Vec::from_iter(all.iter().filter(|(table, _)| table.name == *name));
        found.iter().find(|(_, is_on_path)| *is_on_path || found.len() == 1).map(|(table, _)| table)
    })
}

impl Settings {
    /// The setting that keeps tables from being read again by themselves. `written` is all of them.
    fn against_reloading(&self, written: &Value) -> Option<&'static str> {
        let has_policy = !written["schemaChanges"].is_null() && self.schema_changes != SchemaChanges::Evolve;
        let all = [
            (!self.snapshot, "snapshot"),
            (self.ignore_unsent_changes, "ignoreUnsentChanges"),
            (has_policy, "schemaChanges"),
            (!self.string_columns.is_empty(), "stringColumns"),
        ];
        all.into_iter().find(|(is_set, _)| *is_set).map(|(_, name)| name)
    }

    /// Adds tables with merged columns to their schema, if they can be read again.
    pub(crate) fn offer(&self, tables: &[Table], request: &DiscoverRequest, schema: &mut Schema) {
        if self.against_reloading(&request.config).is_none() {
            SourceTable::store(&Vec::from_iter(tables.iter().map(described)), schema);
        }
    }

    /// The tables with these names. A row has the columns of all of them, each after its table's name, and values in its own.
    pub(crate) async fn examine_queried(
        &self,
        connection: &Connection,
        request: &DiscoverRequest,
        names: &[String],
    ) -> Result<Examined> {
        if let Some(setting) = self.against_reloading(&request.config) {
            return Err(Error::bad_input(
                codes::POSTGRES_SETTINGS,
                format!("`{setting}` has no meaning if a query names the tables"),
            )
            .help("remove it"));
        }
        let selected = self.selected_names(connection).await?;
        let (mut catalog, below_views) = database::describe(connection, names).await?;
        let names = [names, &below_views].concat();
        let (mut offered, mut tables, mut columns, mut texts) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (name, _) in &selected {
            let (mut of, queried_as) = (
                SourceTable::default(),
                Vec::from_iter(
                    names.iter().filter(|written| resolve(written, &selected) == Some(name)).cloned(),
                ),
            );
            if !queried_as.is_empty() {
                let mut table = [Table::get(connection, name).await?];
                self.complete(connection, &mut table).await?;
                check_no_heirs(connection, &table[0]).await?;
                of = described(&table[0]);
                let own =
                    Vec::from_iter(table[0].replicated().map(|column| (column.name.clone(), column.base)));
                catalog.unique_keys.insert(of.name.clone(), database::unique_keys(&table[0]));
                for (column, collation) in database::collations(connection, &table[0]).await? {
                    catalog.collations.insert(format!("{}{column}", prefix(name)), collation);
                }
                let prefixed = |(column, kind)| (format!("{}{column}", prefix(name)), kind);
                texts.extend(as_text::with_own_arrays(&own, &table).into_iter().map(prefixed));
                columns.extend(own.into_iter().map(prefixed));
                tables.extend(table);
            }
            (of.prefix, of.queried_as) = (prefix(name), queried_as);
            offered.push(of);
        }
        let texts = as_text::fact(&connection.server, &texts, &request.declared).await?;
        let mut schema =
            Schema::new([types::fields(&columns, &request.declared)?, self.added_fields()].concat());
        SchemaFact::TEXT_COLUMNS.set(&mut schema, &texts);
        SchemaFact::DATABASE_ZONE.set(&mut schema, &connection.zone);
        SchemaFact::DATABASE_CATALOG.set(&mut schema, &catalog);
        SourceTable::store(&offered, &mut schema);
        let mut examined = Examined {
            warnings: super::warnings(connection, &tables, request).await?,
            ..Examined::new(request, schema.into(), Vec::new())
        };
        if let Value::Object(config) = &mut examined.config {
            config.retain(|name, _| !["exclude", "separateTables"].contains(&name.as_str()));
            config.insert("tables".to_owned(), tables.iter().map(|table| table.name.sql()).collect());
        }
        Ok(examined)
    }

    /// The tables that the settings select, each with whether the search path finds it.
    async fn selected_names(&self, connection: &Connection) -> Result<Vec<(TableName, bool)>> {
        let query = format!(
            "SELECT nspname, relname, pg_table_is_visible(c.oid) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE {} ORDER BY 1, 2",
            Listing::read(connection, self).await?.condition()
        );
        let rows = connection.rows(&query).await?;
        Ok(Vec::from_iter(rows.iter().filter_map(|row| {
            Some((
                TableName { schema: row.get(0)?.to_owned(), name: row.get(1)?.to_owned() },
                row.get(2)? == "t",
            ))
        })))
    }
}

/// A query would include the rows of tables that inherit from this one.
pub(super) async fn check_no_heirs(connection: &Connection, table: &Table) -> Result<()> {
    if table.partitioned
        || !connection
            .is(&format!("EXISTS (SELECT FROM pg_inherits WHERE inhparent = {})", table.oid))
            .await?
    {
        return Ok(());
    }
    Err(Error::bad_input(
        codes::POSTGRES_UNSENT_CHANGES,
        format!("other tables inherit from `{}`, and the query would lack their rows", table.name),
    )
    .help("name those tables in the query instead, with UNION ALL"))
}
