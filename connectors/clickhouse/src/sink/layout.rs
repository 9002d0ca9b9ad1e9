//! The columns that are written to a table, and their types there. Each staged object carries its layout.

use conveyor_connector_sdk::{rounding, spelling};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, new_empty_array};
use arrow::datatypes::{Field, FieldRef, Schema};
use arrow::util::display::array_value_to_string;
use conveyor_connector_sdk::settings::invalid;
use conveyor_connector_sdk::tables::Definition;
use conveyor_model::changes::{CHANGE, LSN, MISSING, SEQ, TABLE, TIME};
use conveyor_model::dead_letter::RowError;
use conveyor_model::types::type_name;
use conveyor_model::{Incarnation, Result};
use serde::{Deserialize, Serialize};

use super::config::{Config, WriteMode};
use crate::client::broken;
use crate::codes;
use crate::fit::{Misfit, fit, in_zone_of, precision};
use crate::sql::{TableName, quoted};
use crate::table::{DELETED, Table, VERSION, unfit};
use crate::types::{Type, declaration};

/// The comment of the tables and columns that the sink has created for `{_table}`, and may therefore replace.
pub(super) const OURS: &str = "Copied by Conveyor";
/// The comment of any other table that the sink has created, and may therefore add columns to.
pub(super) const CREATED: &str = "Created by Conveyor";
/// The key of the layout in the metadata of staged rows.
const STORED: &str = "conveyor.clickhouse.1";
const STAGED_BY: &str = "conveyor.incarnation";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Layout {
    pub(super) table: TableName,
    /// The value of `_table` that it copies, or that is truncated.
    pub(super) source: Option<String>,
    /// Without `{_table}`: the source tables whose changes the sink has received.
    pub(super) origins: BTreeSet<String>,
    /// Names and types.
    pub(super) columns: Vec<(String, String)>,
    /// Empty if rows are appended.
    pub(super) key: Vec<String>,
    /// The object stands for a truncate.
    pub(super) truncates: bool,
    /// The sink has chosen the types, so a null list, map or struct is written as an empty one.
    #[serde(default)]
    pub(super) is_own: bool,
}

impl Layout {
    pub(super) fn of_rows(config: &Config, schema: &Schema, table: Option<&Table>) -> Result<Self> {
        let (name, is_changes) = (config.name()?, config.mode == WriteMode::Changes);
        let (schema, own_key) = &spelled(config, schema, table);
        let key = checked_key(config, own_key, schema, table)?;
        let adds_columns = config.create && table.is_none_or(|table| table.comment == CREATED);
        let mut columns = Vec::new();
        for field in schema.fields() {
            let (column, is_key) = (field.name().as_str(), own_key.contains(field.name()));
            let is_optional =
                is_changes && !is_key && [CHANGE, TABLE, SEQ, LSN, TIME, MISSING].contains(&column);
            let own = declaration(&Field::clone(field).with_nullable(
                field.is_nullable() && (!is_key || conveyor_model::relational::is_keyed_result(schema)),
            ));
            let kind = match table.map(|table| table.column(column)) {
                Some(Some(found)) if found.is_computed => continue,
                Some(Some(found)) => found.kind.clone(),
                // With it, a truncate removes only the rows of its own table.
                None if is_optional && column == TABLE => "LowCardinality(String)".to_owned(),
                _ if is_optional => continue,
                Some(None)
                    if let Some(other) = table.and_then(|table| {
                        table.columns.iter().find(|of| {
                            of.name.eq_ignore_ascii_case(column) && schema.index_of(&of.name).is_err()
                        })
                    }) =>
                {
                    return Err(unfit(&name, format!("it has no column `{column}`"))
                        .help(format!("add the step `rename: {{{column}: {}}}`", other.name)));
                }
                Some(None) if !adds_columns => {
                    let help = format!(
                        "run `ALTER TABLE {name} ADD COLUMN {} {own}`, or drop or rename the column in a step",
                        quoted(column)
                    );
                    return Err(unfit(&name, format!("it has no column `{column}`")).help(help));
                }
                _ => own,
            };
            fitted(&name, column, &new_empty_array(field.data_type()), &kind)?;
            columns.push((column.to_owned(), kind));
        }
        let is_own = adds_columns || table.is_some_and(Table::has_columns_mark);
        Self { is_own, table: name, source: None, origins: BTreeSet::new(), columns, key, truncates: false }
            .completed(config)
    }

    /// For `{_table}`. `added` are the columns that steps have computed.
    pub(super) fn of_copy(
        config: &Config,
        definition: &Definition,
        added: impl Iterator<Item = Field>,
        table: Option<&Table>,
    ) -> Result<Self> {
        let mut columns = Vec::new();
        let mut add = |field: Field, is_own: bool| {
            let is_optional = [CHANGE, TABLE, SEQ, LSN, TIME, MISSING].contains(&field.name().as_str());
            let kind = match table
                .and_then(|table| table.column(field.name()))
                .filter(|found| found.comment != OURS || !config.create)
            {
                Some(found) if found.is_computed => return,
                Some(found) => found.kind.clone(),
                None if is_optional => return,
                None => {
                    // An array of PostgreSQL can be null, and have any dimensions.
                    let kind = if is_own && field.data_type().is_nested() {
                        &arrow::datatypes::DataType::Utf8View
                    } else {
                        field.data_type()
                    };
                    declaration(
                        &field
                            .clone()
                            .with_data_type(kind.clone())
                            .with_nullable(!definition.key.contains(field.name())),
                    )
                }
            };
            columns.push((field.name().clone(), kind));
        };
        definition.columns.iter().for_each(|column| add(column.field(), true));
        added.for_each(|field| add(field, false));
        let table = config.copy_of(&definition.schema, &definition.name)?;
        Self {
            table,
            source: Some(definition.qualified()),
            origins: BTreeSet::new(),
            columns,
            key: definition.key.clone(),
            is_own: false,
            truncates: false,
        }
        .completed(config)
    }

    fn completed(mut self, config: &Config) -> Result<Self> {
        if let Some(name) = self.key.iter().find(|name| !self.has(name)) {
            return Err(unfit(&self.table, format!("`{name}` of its key is no column of the rows")));
        }
        if config.mode != WriteMode::Append && (self.has(VERSION) || self.has(DELETED))
            || self.table == config.ledger()?
        {
            return Err(unfit(
                &self.table,
                format!("the ledger's name and the columns `{VERSION}` and `{DELETED}` are the sink's own"),
            )
            .help("rename the column, or leave the table out with the source's `exclude`"));
        }
        if config.mode == WriteMode::Changes && !self.key.is_empty() {
            self.columns.push((DELETED.to_owned(), "UInt8".to_owned()));
        }
        Ok(self)
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.columns.iter().any(|(known, _)| known == name)
    }

    /// Converts rows, and says which of them do not fit. Of a delete only the key counts.
    pub(super) fn convert(
        &self,
        rows: &RecordBatch,
        config: &Config,
    ) -> Result<(RecordBatch, BTreeMap<usize, RowError>)> {
        let deleted = rows
            .column_by_name(DELETED)
            .filter(|_| !self.key.is_empty())
            .and_then(|column| column.as_primitive_opt::<arrow::datatypes::UInt8Type>());
        let (mut columns, mut refused) = (Vec::new(), BTreeMap::new());
        for (name, kind) in &self.columns {
            let is_alike = |field: &FieldRef| field.name().to_lowercase() == name.to_lowercase();
            let at = rows.schema_ref().index_of(name);
            let at = at.or_else(|error| rows.schema_ref().fields().iter().position(is_alike).ok_or(error));
            let column = rows.column(at.map_err(broken)?);
            let zoned = config.use_column_zone.then(|| in_zone_of(column, kind)).flatten();
            let (converted, misfits) = fitted(&self.table, name, zoned.as_ref().unwrap_or(column), kind)?;
            let takes_default = config.null_as_default || self.is_own && column.data_type().is_nested();
            for (row, misfit) in misfits {
                let is_excused =
                    deleted.is_some_and(|all| all.value(row) == 1) || takes_default && misfit == Misfit::Null;
                let what = match misfit {
                    _ if is_excused && !self.key.contains(name) => continue,
                    Misfit::Null => {
                        "null; outside the key, `nullAsDefault: true` writes a default instead".to_owned()
                    }
                    Misfit::NullWithoutDefault => "null".to_owned(),
                    Misfit::Value => {
                        let advice =
                            rounding::advice(name, column.data_type(), &precision(&Type::parse(kind)))
                                .map_or(String::new(), |text| format!("; {text}"));
                        format!(
                            "`{:.60}` exactly{advice}",
                            array_value_to_string(column, row).unwrap_or_default()
                        )
                    }
                };
                let why = format!("column `{name}` of {}: {kind:.100} cannot hold {what}", self.table);
                refused.entry(row).or_insert(RowError::new(codes::CLICKHOUSE_VALUE, why).column(name));
            }
            columns.push((name, converted, true));
        }
        Ok((RecordBatch::try_from_iter_with_nullable(columns).map_err(broken)?, refused))
    }

    pub(super) fn attach(&self, rows: RecordBatch, by: Incarnation) -> Result<RecordBatch> {
        let metadata = [
            (STORED.to_owned(), serde_json::to_string(self).map_err(broken)?),
            (STAGED_BY.to_owned(), by.0.to_string()),
        ];
        let schema = Schema::new_with_metadata(rows.schema_ref().fields().clone(), metadata.into());
        rows.with_schema(Arc::new(schema)).map_err(broken)
    }

    pub(super) fn staged_by(rows: &RecordBatch) -> Option<Incarnation> {
        rows.schema_ref().metadata().get(STAGED_BY)?.parse().ok().map(Incarnation)
    }

    pub(super) fn of_staged(rows: &RecordBatch) -> Result<Self> {
        serde_json::from_str(
            rows.schema_ref()
                .metadata()
                .get(STORED)
                .ok_or_else(|| broken("a newer release has staged them"))?,
        )
        .map_err(broken)
    }
}

/// The columns of the rows and `key`, as the table spells them. Changes name their columns in `_missing` too, so they keep theirs.
fn spelled(config: &Config, schema: &Schema, table: Option<&Table>) -> (Schema, Vec<String>) {
    let own = Vec::from_iter(schema.fields().iter().map(|field| field.name().as_str()));
    let columns = table.iter().filter(|_| config.mode != WriteMode::Changes).flat_map(|table| &table.columns);
    let theirs = Vec::from_iter(columns.map(|column| column.name.as_str()));
    let spell = |name: &String| spelling::in_table(name, &own, &theirs).to_owned();
    let fields = schema.fields().iter().map(|field| Field::clone(field).with_name(spell(field.name())));
    (
        Schema::new_with_metadata(Vec::from_iter(fields), schema.metadata().clone()),
        config.key.iter().map(spell).collect(),
    )
}

/// The key by which rows are replaced. Fails if the table would not keep the newest row of each.
fn checked_key(
    config: &Config,
    own_key: &[String],
    schema: &Schema,
    table: Option<&Table>,
) -> Result<Vec<String>> {
    let (name, is_changes) = (config.name()?, config.mode == WriteMode::Changes);
    let key = match table {
        _ if config.mode == WriteMode::Append => Vec::new(),
        Some(table) if own_key.is_empty() => table.key(),
        _ => own_key.to_vec(),
    };
    if config.mode != WriteMode::Append && key.is_empty() {
        return Err(invalid(format!("{name} has no key to replace rows by")).help("set `key`"));
    }
    if let Some(why) = table.filter(|_| !key.is_empty()).and_then(|table| table.fault(&key, is_changes)) {
        let error = unfit(&name, why);
        return Err(if table.is_some_and(Table::has_own_versions) && !is_changes {
            error.help(
                "set `mode: append` to let the table replace rows by its own rules, or write to a new table",
            )
        } else {
            error
        });
    }
    if let Some(version) =
        table.filter(|table| key.is_empty() || table.has_own_versions()).and_then(Table::version)
        && !version.has_default
        && schema.index_of(&version.name).is_err()
    {
        let why = format!("the rows have no `{}`, so older rows would replace them", version.name);
        return Err(unfit(&name, why).help(if version.name == VERSION {
            "set `mode: upsert`, or add that column in a step"
        } else {
            "add that column in a step"
        }));
    }
    Ok(key)
}

fn fitted(
    table: &TableName,
    name: &str,
    column: &ArrayRef,
    kind: &str,
) -> Result<(ArrayRef, Vec<(usize, Misfit)>)> {
    fit(column, &Type::parse(kind)).ok_or_else(|| {
        unfit(table, format!("`{name}` is {kind} there, and {} in the rows", type_name(column.data_type())))
    })
}
