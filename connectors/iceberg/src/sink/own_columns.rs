//! The columns of a table whose rows a rebuild or a result replaces. They follow the rows if the sink has created the table, and nobody has altered them.

use conveyor_connector_sdk::replace::{self, Existing};
use conveyor_model::Result;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::facts::alterable;
use conveyor_model::relational::is_keyed_result;
use serde_json::Value;

use super::config::Config;
use super::evolve::{self, Evolution};
use super::target::{Target, written_fields};
use crate::catalog::Catalog;
use crate::spec::types::{Field, Type};
use crate::table::Table;

/// The table property with the [mark](replace::mark) of such columns. A snapshot that has it in its summary sets it.
pub(super) const COLUMNS_MARK: &str = "conveyor.rebuild";

/// A type without the ids of its members, which the catalog assigns.
fn shape(kind: &Type) -> String {
    let members = kind.members().iter().map(|member| format!("{}: {}", member.name, shape(&member.kind)));
    if kind.members().is_empty() {
        kind.to_string()
    } else {
        format!("<{}>", Vec::from_iter(members).join(", "))
    }
}

pub(super) fn mark(fields: &[Field]) -> String {
    replace::mark(fields.iter().map(|field| (&field.name, shape(&field.kind))))
}

pub(super) fn follows_rows(config: &Config, table: &Table) -> bool {
    config.existing != Some(Existing::ReplacePartitions)
        && table.metadata.properties.get(COLUMNS_MARK) == Some(&mark(&table.metadata.schema().fields))
}

/// The columns whose types inferred ones should follow.
pub(super) async fn fixed_columns(config: &Config) -> Result<Vec<arrow::datatypes::Field>> {
    if config.has_many() {
        return Ok(Vec::new());
    }
    let Some(table) = Catalog::new(&config.connection)?.find(&config.name()?).await? else {
        return Ok(Vec::new());
    };
    let (columns, is_own) =
        (written_fields(&table).into_iter().map(|field| field.arrow()), follows_rows(config, &table));
    Ok(columns.map(|column| if is_own { alterable(column) } else { column }).collect())
}

/// Whether the sink writes a result, and replaces the columns and rows of this table when it gets all of it (ADR 50).
pub(super) fn is_own_result(target: &Target, table: &Table) -> bool {
    is_keyed_result(&target.schema) && target.alters() && follows_rows(&target.config, table)
}

/// The request that creates the single table, with the mark.
pub(super) fn marked_creation(target: &Target) -> Result<Value> {
    let (mut request, mut fields) = (target.own_creation()?, Vec::new());
    Evolution { table: &target.config.name()?, alters: true, replaces: false, last_id: 0 }.members(
        &mut fields,
        &target.own_fields(None)?,
        "",
    )?;
    request["properties"][COLUMNS_MARK] = mark(&fields).into();
    Ok(request)
}

/// The table with the columns that it has once its rows are replaced.
pub(super) fn evolved(target: &Target, table: &Table) -> Result<Table> {
    if !follows_rows(&target.config, table) || !target.alters() {
        return target.fitted(table);
    }
    let (own, mut schema, mut reduced) =
        (target.own_fields(Some(table))?, table.metadata.schema().clone(), table.clone());
    let is_partition =
        |field: &Field| table.metadata.default_spec().fields.iter().any(|of| of.source_id == field.id);
    // A column of another type is added again, with a new id.
    schema.fields.retain(|field| {
        is_partition(field)
            || own.iter().any(|new| new.name == field.name && shape(&new.kind) == shape(&field.kind))
    });
    evolve::set_schema(&mut reduced, schema, table.metadata.last_column_id);
    let mut evolved = target.fitted_if_empty(&reduced)?;
    let (mut schema, last_id) = (evolved.metadata.schema().clone(), evolved.metadata.last_column_id);
    schema.fields.cold_sort_by_key(|field| own.iter().position(|new| new.name == field.name));
    evolve::set_schema(&mut evolved, schema, last_id);
    Ok(evolved)
}
