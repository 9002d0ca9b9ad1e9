//! Adapts a table's schema to the columns of rows. It never drops a column.

use std::sync::Arc;

use conveyor_model::Result;
use serde_json::{Value, json};

use crate::conform::same_name;
use crate::errors::unfit;
use crate::rest::TableName;
use crate::spec::types::{Field, Schema, Type};
use crate::table::Table;

pub(super) struct Evolution<'a> {
    pub(super) table: &'a TableName,
    /// Columns may be added and widened.
    pub(super) alters: bool,
    /// The table is empty, so a column may get any other type, and with that a new id.
    pub(super) replaces: bool,
    pub(super) last_id: i32,
}

/// The field of a table that gets the values of one of the `own`.
pub(super) fn target_of(name: &str, fields: &[Field], own: &[Field]) -> Option<usize> {
    same_name(name, fields.iter().map(|field| &field.name), own.iter().map(|field| &field.name))
}

impl Evolution<'_> {
    fn numbered(&mut self, mut field: Field) -> Field {
        self.last_id += 1;
        field.id = self.last_id;
        if field.kind == Type::Unknown {
            field.kind = Type::String;
        }
        for member in field.kind.members_mut() {
            *member = self.numbered(member.clone());
        }
        field
    }

    /// Makes `fields` take rows with the `own`. `within` is empty, or the name of their struct and a dot.
    pub(super) fn members(&mut self, fields: &mut Vec<Field>, own: &[Field], within: &str) -> Result<()> {
        for column in own {
            let name = format!("{within}{}", column.name);
            match target_of(&column.name, fields, own) {
                Some(at) => self.adapt(&mut fields[at], column, &name)?,
                None if self.alters => fields.push(self.numbered(column.clone())),
                None => {
                    return Err(unfit(self.table, format!("it has no column `{name}`"))
                        .help("add it there, drop it in a step, or set `schemaChanges: evolve`"));
                }
            }
        }
        let filled = Vec::from_iter(own.iter().filter_map(|column| target_of(&column.name, fields, own)));
        let needs_values = |field: &Field| field.required && !field.more.contains_key("write-default");
        match fields.iter().enumerate().find(|(at, field)| needs_values(field) && !filled.contains(at)) {
            Some((_, field)) => {
                Err(unfit(self.table, format!("it requires `{within}{}`, which the rows lack", field.name))
                    .help("compute that column in a step, or make it optional"))
            }
            None => Ok(()),
        }
    }

    fn adapt(&mut self, field: &mut Field, own: &Field, name: &str) -> Result<()> {
        match (&mut field.kind, &own.kind) {
            (Type::Struct(fields), Type::Struct(members)) => {
                self.members(fields, members, &format!("{name}."))?
            }
            (Type::List(item), Type::List(theirs)) => self.adapt(&mut item[0], &theirs[0], name)?,
            (Type::Map(pair), Type::Map(theirs)) if converts(&theirs[0].kind, &pair[0].kind) => {
                self.adapt(&mut pair[1], &theirs[1], name)?;
            }
            (kind, theirs) if kind == theirs || *theirs == Type::Unknown || theirs.widens_to(kind) => {}
            (kind, theirs) if self.alters && kind.widens_to(theirs) => *kind = theirs.clone(),
            _ if self.alters && self.replaces => *field = self.numbered(own.clone()),
            (kind, theirs) if converts(theirs, kind) => {}
            (kind, theirs) => {
                return Err(unfit(self.table, format!("`{name}` is {kind} there, and {theirs} in the rows"))
                    .help("`cast` the column in a step, or rename one of the two"));
            }
        }
        Ok(())
    }
}

/// Whether values of one type can be those of another, which each value then has to show.
fn converts(from: &Type, to: &Type) -> bool {
    use Type::{Binary, Date, Decimal, Double, Fixed, Float, Int, Long, Time, Timestamp, Uuid};
    match (from, to) {
        (Timestamp { zoned, .. }, Timestamp { zoned: keeps_zone, .. }) => *keeps_zone || !zoned,
        (Int | Long | Float | Double | Decimal(..), Int | Long | Float | Double | Decimal(..))
        | (Type::String, Uuid | Date | Time | Timestamp { .. } | Decimal(..))
        | (Binary | Fixed(_), Binary | Fixed(_))
        | (Uuid, Type::String) => true,
        _ => from == to,
    }
}

/// Makes a key the identifier fields, if its types allow that. Those are required.
pub(super) fn identify(schema: &mut Schema, key: &[String]) {
    let before = std::mem::take(&mut schema.identifier_field_ids);
    schema
        .fields
        .iter_mut()
        .filter(|field| before.contains(&field.id))
        .for_each(|field| field.required = false);
    let can_identify = |field: &&mut Field| {
        field.kind.members().is_empty() && ![Type::Float, Type::Double].contains(&field.kind)
    };
    let fields = Vec::from_iter(
        schema.fields.iter_mut().filter(|field| key.contains(&field.name)).filter(can_identify),
    );
    let is_whole = fields.len() == key.len();
    for field in fields.into_iter().filter(|_| is_whole) {
        field.required = true;
        schema.identifier_field_ids.push(field.id);
    }
    if before.len() == schema.identifier_field_ids.len()
        && before.iter().all(|id| schema.identifier_field_ids.contains(id))
    {
        schema.identifier_field_ids = before;
    }
}

/// Changes a loaded table, as a commit with [`updates`] will.
pub(super) fn set_schema(table: &mut Table, schema: Schema, last_id: i32) {
    if schema != *table.metadata.schema() {
        let metadata = Arc::make_mut(&mut table.metadata);
        metadata.last_column_id = last_id;
        metadata.set_schema(schema);
    }
}

/// The updates from the schema of `base` to that of `evolved`, which then has the catalog's id for it.
pub(super) fn updates(base: &Table, evolved: &mut Table) -> Vec<Value> {
    let (schema, last_id) = (evolved.metadata.schema().clone(), evolved.metadata.last_column_id);
    *evolved = base.clone();
    set_schema(evolved, schema, last_id);
    let id = evolved.metadata.current_schema_id;
    match base.metadata.schemas.iter().any(|known| known.schema_id == id) {
        _ if id == base.metadata.current_schema_id => Vec::new(),
        true => vec![json!({"action": "set-current-schema", "schema-id": id})],
        false => vec![
            json!({"action": "add-schema", "schema": evolved.metadata.schema(), "last-column-id": last_id}),
            json!({"action": "set-current-schema", "schema-id": -1}),
        ],
    }
}
