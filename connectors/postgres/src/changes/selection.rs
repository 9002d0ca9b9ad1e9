//! Which tables the settings select, and whether their columns are merged or stay separate.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::datatypes::Schema;
use conveyor_connector_sdk::tables::{DEFINITION, PLACEHOLDER, ROW};
use conveyor_model::source::{DiscoverRequest, Examined};
use conveyor_model::{Error, Result};

use super::many::{Listing, Many, Purpose};
use super::pattern::{ColumnPattern, Pattern};
use super::{Settings, publication};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::sql::TableName;
use crate::types::{Builtin, Type};

impl Settings {
    /// Whether each table keeps its own columns.
    pub(crate) fn is_separate(&self) -> bool {
        self.separate_tables
            || self.tables.iter().flat_map(|text| Pattern::parse(text)).any(|of| of.exact().is_none())
    }

    /// Whether a table is read, given as `schema.table` without quotes.
    pub(crate) fn selects(&self, table: &str) -> bool {
        let matches = |of: Pattern| {
            table.match_indices('.').any(|(dot, _)| of.matches(&table[..dot], &table[dot + 1..]))
        };
        let is_in = |texts: &[String]| texts.iter().flat_map(|text| Pattern::parse(text)).any(matches);
        is_in(&self.tables) && !is_in(&self.exclude)
    }

    /// Whether a sink of the same database with this `table` writes what is read. Without a schema, each copy is in
    /// that of its table.
    pub(crate) fn reads(&self, table: &str) -> bool {
        if !table.contains(PLACEHOLDER) {
            return self.selects(table);
        }
        self.tables.iter().flat_map(|text| TableName::parse(text)).any(|TableName { schema, name }| {
            let copy = table.replace(PLACEHOLDER, &name);
            self.selects(&if table.contains('.') { copy } else { format!("{schema}.{copy}") })
        })
    }

    /// Refuses settings that have no meaning for the form of the rows.
    pub(crate) fn check(&self, has_schema_changes: bool) -> Result<()> {
        Pattern::parse_all(&self.exclude)?;
        self.string_columns.iter().try_for_each(|text| ColumnPattern::parse(text).map(drop))?;
        let (message, help) = match self.is_separate() {
            true if has_schema_changes => (
                "`schemaChanges` has no meaning with a pattern or `separateTables`",
                "remove it: each row has the current columns of its table",
            ),
            false if !self.exclude.is_empty() => (
                "`exclude` needs a pattern in `tables`",
                "write one, such as `public.*`, or remove `exclude`",
            ),
            false if !self.string_columns.is_empty() => (
                "`stringColumns` needs a pattern or `separateTables`",
                "declare the columns as `string` in `schema`",
            ),
            _ => return Ok(()),
        };
        Err(Error::bad_input(codes::POSTGRES_SETTINGS, message).help(help))
    }

    /// The fixed columns of separate tables, and what to expect of the current ones.
    pub(crate) async fn examine_separate(
        &self,
        connection: &Connection,
        request: &DiscoverRequest,
    ) -> Result<Examined> {
        let mut fields = self.added_fields();
        fields.extend([ROW, DEFINITION].map(|name| Arc::new(Type::of(&Builtin::JSON, -1).field(name))));
        let schema = Arc::new(Schema::new(fields));
        for field in &request.declared {
            if !schema.field_with_name(field.name()).is_ok_and(|own| own.data_type() == field.data_type()) {
                let message = format!(
                    "`schema` cannot declare `{}`, because each table keeps its own columns",
                    field.name()
                );
                return Err(Error::bad_input(codes::POSTGRES_SETTINGS, message)
                    .help("remove it; `stringColumns` reads columns as strings"));
            }
        }
        let listing = Listing::read(connection, self).await?;
        let mut warnings = listing.check_names(connection, self).await?;
        let (tables, many) = Many::load(connection, self, listing, Purpose::Resume).await?;
        warnings.extend(many.warnings);
        warnings.extend(super::warnings(connection, &tables, request).await?);
        let note = format!(
            "one slot delivers each change once, in commit order (tables now: {}); a table that matches later joins \
             with all its rows, and one that is replaced starts again with a truncate",
            tables.len()
        );
        let mut examined = Examined { warnings, ..Examined::new(request, schema, vec![note]) };
        // Earlier releases would take a pattern for a name. They refuse a plan with this setting.
        examined.config["separateTables"] = true.into();
        Ok(examined)
    }

    /// `None` if the tables' columns are merged.
    pub(super) async fn listing(&self, connection: &Connection) -> Result<Option<Listing>> {
        Ok(if self.is_separate() { Some(Listing::read(connection, self).await?) } else { None })
    }

    /// The tables to read, in either form.
    pub(super) async fn select(
        &self,
        connection: &Connection,
        listing: Option<Listing>,
        purpose: Purpose,
    ) -> Result<(Vec<Table>, Option<Many>)> {
        let Some(listing) = listing else { return Ok((self.tables(connection).await?, None)) };
        Many::load(connection, self, listing, purpose).await.map(|(tables, many)| (tables, Some(many)))
    }

    /// All selected tables, also those that cannot be read.
    pub(crate) async fn selected(&self, connection: &Connection) -> Result<Vec<Table>> {
        let Some(listing) = self.listing(connection).await? else { return self.tables(connection).await };
        let mut tables = Table::load(connection, &listing.condition()).await?;
        self.complete(connection, &mut tables).await?;
        Ok(tables)
    }

    /// The tables whose columns are merged.
    pub(super) async fn tables(&self, connection: &Connection) -> Result<Vec<Table>> {
        let (mut tables, mut seen) = (Vec::new(), BTreeSet::new());
        for name in &self.tables {
            let table = Table::get(connection, &TableName::parse(name)?).await?;
            if seen.insert(table.oid) {
                tables.push(table);
            }
        }
        self.complete(connection, &mut tables).await?;
        Ok(tables)
    }

    /// Adds what the user's publication sends of each table, and the keys of partitions.
    pub(super) async fn complete(&self, connection: &Connection, tables: &mut [Table]) -> Result<()> {
        if self.publication.is_some() {
            publication::annotate(connection, self.publication.as_slice(), tables).await?;
        }
        for table in tables {
            table.read_partition_keys(connection).await?;
        }
        Ok(())
    }
}
