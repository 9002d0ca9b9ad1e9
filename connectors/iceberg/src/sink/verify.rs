//! Reads a copy for `verify`.

use std::collections::BTreeMap;

use async_trait::async_trait;
use conveyor_connector_sdk::checksums::{self, Copy, Visit};
use conveyor_model::Result;
use conveyor_model::replica::{self, TableReader};

use crate::conform::same_name;
use crate::source::snapshot::read_all;
use crate::spec::types::Field;
use crate::table::Table;

struct Reader {
    table: Table,
    /// The table's name for each column of the original, which may differ in case.
    own_names: BTreeMap<String, String>,
}

pub(super) fn reader(table: Table, original: &replica::Table) -> Box<dyn TableReader> {
    let schema = table.metadata.schema();
    let name = |field: &Field| {
        let at =
            same_name(&field.name, original.columns.keys(), schema.fields.iter().map(|field| &field.name));
        at.and_then(|at| original.columns.keys().nth(at)).unwrap_or(&field.name).clone()
    };
    let own_names = schema.fields.iter().map(|field| (name(field), field.name.clone())).collect();
    let columns = schema.fields.iter().map(|field| (name(field), field.kind.arrow(), field.kind.to_string()));
    let mut definition = checksums::definition(original, columns);
    (definition.schema, definition.name) = (table.name.namespace.join("."), table.name.name.clone());
    let key = schema.fields.iter().filter(|field| schema.identifier_field_ids.contains(&field.id));
    definition.key = key.map(name).collect();
    checksums::reader(definition, Reader { table, own_names })
}

#[async_trait]
impl Copy for Reader {
    async fn scan(&self, columns: &[String], visit: Visit<'_>) -> Result<()> {
        let names =
            Vec::from_iter(columns.iter().map(|name| self.own_names.get(name).unwrap_or(name).clone()));
        read_all(&self.table, &names, &[], visit).await
    }
}
