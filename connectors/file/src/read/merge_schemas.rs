//! Merges the schemas of several files.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use conveyor_formats::convert::common;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};

use crate::codes;

/// Columns in order of first appearance, each with a type that holds the values of all files.
#[derive(Debug, Default)]
pub(crate) struct MergedSchema {
    columns: Vec<Column>,
    /// Column indices by name.
    places: HashMap<String, usize>,
    /// Column indices by name, ignoring case and spaces; the first wins.
    alike: HashMap<String, usize>,
    /// Treat names that differ only in case and spaces as one column, as for CSV headers.
    pub(crate) near: bool,
}

#[derive(Debug)]
struct Column {
    field: Field,
    /// No value was seen: any type will do.
    empty: bool,
    apart: Option<Conflict>,
}

#[derive(Debug)]
enum Conflict {
    /// Incompatible types; the first is kept.
    Types(DataType, DataType),
    /// Timestamps with and without a zone, which only text can distinguish.
    Zones,
}

/// Normalizes a name's case and spaces.
fn plain(name: &str) -> String {
    name.trim().to_lowercase()
}

impl MergedSchema {
    /// Adds the columns of a file; `empty` names those without a value.
    pub(crate) fn add(&mut self, schema: &Schema, empty: &[String]) {
        let empty: HashSet<&str> = empty.iter().map(String::as_str).collect();
        for field in schema.fields() {
            let empty = empty.contains(field.name().as_str());
            let Some(known) = self.place(field.name(), schema).map(|at| &mut self.columns[at]) else {
                // Other files may lack the column or have nulls in it.
                let field = field.as_ref().clone().with_nullable(true);
                self.push(Column { field, empty, apart: None });
                continue;
            };
            match (known.empty, empty) {
                (_, true) => continue,
                (true, false) => {
                    known.field = field.as_ref().clone().with_name(known.field.name()).with_nullable(true);
                    known.empty = false;
                }
                (false, false) => known.widen(field.data_type()),
            }
            if known.field.metadata() != field.metadata() {
                // A logical type in one file may not apply to another file's text.
                known.field = known.field.clone().with_metadata(HashMap::new());
            }
        }
    }

    /// The index of the column that a file calls `name`.
    fn place(&self, name: &str, file: &Schema) -> Option<usize> {
        let exact = self.places.get(name).copied();
        exact.or_else(|| {
            let near = self.alike.get(&plain(name)).copied().filter(|_| self.near);
            near.filter(|at| file.field_with_name(self.columns[*at].field.name()).is_err())
        })
    }

    fn push(&mut self, column: Column) {
        let (name, at) = (column.field.name(), self.columns.len());
        self.places.entry(name.clone()).or_insert(at);
        self.alike.entry(plain(name)).or_insert(at);
        self.columns.push(column);
    }

    /// Replaces the column of the same name, or appends it.
    pub(crate) fn put(&mut self, field: Field) {
        let column = Column { field, empty: false, apart: None };
        match self.places.get(column.field.name()) {
            Some(at) => self.columns[*at] = column,
            None => self.push(column),
        }
    }

    /// Columns without a value.
    pub(crate) fn empty(&self) -> Vec<String> {
        self.columns.iter().filter(|c| c.empty).map(|c| c.field.name().clone()).collect()
    }

    /// All columns.
    pub(crate) fn schema(&self) -> Schema {
        Schema::new(self.columns.iter().map(|c| c.field.clone()).collect::<Vec<_>>())
    }

    /// All columns with declared types applied. If `adds`, declared columns not seen are appended.
    ///
    /// # Errors
    /// `column-unknown` for a declared column that no file has.
    pub(crate) fn declared(&mut self, declared: &[FieldRef], adds: bool) -> Result<SchemaRef> {
        for field in declared {
            let exact = self.places.get(field.name()).copied();
            let near = self.alike.get(&plain(field.name())).copied().filter(|at| {
                self.near && declared.iter().all(|other| other.name() != self.columns[*at].field.name())
            });
            let Some(at) = exact.or(near) else {
                if adds {
                    self.put(field.as_ref().clone().with_nullable(true));
                    continue;
                }
                let names: Vec<&str> = self.columns.iter().map(|c| c.field.name().as_str()).collect();
                let message = format!(
                    "the column `{}` is declared, but the files have only {}",
                    field.name(),
                    names.join(", ")
                );
                return Err(Error::bad_input(codes::COLUMN_UNKNOWN, message)
                    .help("remove it from `schema` or correct its name"));
            };
            let field = field.as_ref().clone().with_nullable(true);
            self.places.insert(field.name().clone(), at);
            self.columns[at] = Column { field, empty: false, apart: None };
        }
        Ok(Arc::new(self.schema()))
    }

    /// Columns whose types disagree.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.columns.iter().filter_map(|column| {
            let name = column.field.name();
            let Conflict::Types(first, other) = column.apart.as_ref()? else {
                return Some(format!(
                    "`{name}` is text because some files have times with a zone and others without; set `schema: \
                     {{{name}: timestamp}}` if those without are in UTC"
                ));
            };
            let (first, other) = (type_name(first), type_name(other));
            Some(format!(
                "`{name}` is {first} in the first file and {other} in another: values that are not {first} become \
                 dead letters; declare its type under `schema` if that is not intended"
            ))
        })
    }
}

impl Column {
    fn widen(&mut self, other: &DataType) {
        let known = self.field.data_type();
        match (common(known, other), known, other) {
            (Some(wider), ..) => self.field.set_data_type(wider),
            (None, DataType::Timestamp(..), DataType::Timestamp(..)) => {
                self.apart = Some(Conflict::Zones);
                self.field.set_data_type(DataType::Utf8View);
            }
            (None, ..) => drop(self.apart.get_or_insert(Conflict::Types(known.clone(), other.clone()))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_only_one_file_says_of_its_texts_does_not_hold_for_all() {
        let meant = HashMap::from([("ARROW:extension:name".to_owned(), "arrow.uuid".to_owned())]);
        let text = |name: &str| Field::new(name, DataType::Utf8View, true);
        let list = |item: Field| DataType::List(Arc::new(item));
        let object = |member: Field| DataType::Struct(vec![member].into());
        let uuid = text("item").with_metadata(meant);
        assert_eq!(common(&list(uuid.clone()), &list(text("item"))), Some(list(text("item"))));
        assert_eq!(common(&object(uuid.clone()), &object(text("item"))), Some(object(text("item"))));
        assert_eq!(common(&list(uuid.clone()), &list(uuid.clone())), Some(list(uuid)));
    }

    #[test]
    fn a_declared_name_may_differ_in_letter_case_in_csv() {
        let found = Schema::new(vec![Field::new(" Price", DataType::Utf8View, true)]);
        let declared = [Arc::new(Field::new("price", DataType::Float64, true))];
        for near in [true, false] {
            let mut union = MergedSchema { near, ..MergedSchema::default() };
            union.add(&found, &[]);
            let schema = union.declared(&declared, false);
            assert_eq!(schema.is_ok_and(|s| s.fields().len() == 1 && s.field(0).name() == "price"), near);
        }
    }

    #[test]
    fn columns_of_later_files_come_behind_the_first_ones() {
        let schema = |fields: &[(&str, DataType)]| {
            Schema::new(
                fields.iter().map(|(name, kind)| Field::new(*name, kind.clone(), false)).collect::<Vec<_>>(),
            )
        };
        let mut union = MergedSchema::default();
        union.add(&schema(&[("id", DataType::Int32), ("note", DataType::Utf8View)]), &["note".into()]);
        union.add(
            &schema(&[("city", DataType::Utf8View), ("note", DataType::Int64), ("id", DataType::Boolean)]),
            &[],
        );
        let found: Vec<_> =
            union.schema().fields().iter().map(|f| format!("{} {}", f.name(), f.data_type())).collect();
        assert_eq!(found, ["id Int32", "note Int64", "city Utf8View"]);
        assert!(
            union.warnings().next().is_some_and(|w| w.contains("`id` is int32 in the first file and bool"))
        );
    }
}
