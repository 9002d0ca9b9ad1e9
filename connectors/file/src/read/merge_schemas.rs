//! Merges the schemas of several files.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use conveyor_formats::convert::common;
use conveyor_formats::infer::JsonTypes;
use conveyor_model::facts::message::TextColumn;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result, advice};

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
    /// The evidence of all JSON files so far.
    pub(crate) json: JsonTypes,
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
    /// Incompatible types at this path; the first is kept.
    Types(String, DataType, DataType),
    /// Different nested types that have a common one. An empty JSON list or object has counted as text in it.
    Widened,
    /// Incompatible types in JSON files, resolved as within one file.
    Json,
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

    /// Adds the evidence of the JSON file that was added last, and resolves the conflicts that it caused.
    pub(crate) fn add_json(&mut self, types: JsonTypes) {
        self.json.add(types);
        for column in self.columns.iter_mut().filter(|column| column.apart.is_some()) {
            let is_widened = column.apart.take_if(|apart| matches!(apart, Conflict::Widened)).is_some();
            if let Some(kind) = self.json.column(column.field.name()) {
                column.field.set_data_type(kind);
                column.apart = (!is_widened).then_some(Conflict::Json);
            }
        }
    }

    /// The columns whose conflicts [`MergedSchema::add_json`] resolved.
    pub(crate) fn resolved(&self) -> impl Iterator<Item = &Field> {
        self.columns.iter().filter(|c| matches!(c.apart, Some(Conflict::Json))).map(|c| &c.field)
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

    /// The declared columns, and each other one as a string.
    pub(crate) fn others_as_text(&self, mut declared: Vec<FieldRef>) -> Vec<FieldRef> {
        let given = HashSet::<String>::from_iter(declared.iter().map(|field| plain(field.name())));
        let others = self
            .columns
            .iter()
            .map(|column| column.field.name())
            .filter(|name| !given.contains(&plain(name)));
        declared.extend(others.map(|name| Arc::new(Field::new(name, DataType::Utf8View, true))));
        declared
    }

    /// All columns with declared types applied. If `adds`, declared columns not seen are appended.
    /// Fails with `column-unknown` for a declared column that no file has.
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
                    .help("remove it from `schema` or correct its name; with `schemaRef`, add the column to the files or name a schema without it"));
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
            match column.apart.as_ref()? {
                Conflict::Widened | Conflict::Json => None,
                Conflict::Zones => Some(format!(
                    "{} because some files have times with a zone and others without; set `{}` if \
                     those without are in UTC", TextColumn::new(name),
                    advice::schema(name, "timestamp")
                )),
                Conflict::Types(path, first, other) => {
                    let (first, other) = (type_name(first), type_name(other));
                    Some(format!(
                        "`{path}` is {first:.80} in the first file and {other:.80} in another: values that are not \
                         {first:.80} become dead letters; declare its type under `schema` if that is not intended"
                    ))
                }
            }
        })
    }
}

impl Column {
    fn widen(&mut self, other: &DataType) {
        let known = self.field.data_type();
        let wider = match (common(known, other), known, other) {
            (Some(wider), ..) => wider,
            (None, DataType::Timestamp(..), DataType::Timestamp(..)) => {
                self.apart = Some(Conflict::Zones);
                DataType::Utf8View
            }
            (None, ..) => merged(known, other, self.field.name(), &mut self.apart),
        };
        if known != other && (known.is_nested() || other.is_nested()) {
            self.apart.get_or_insert(Conflict::Widened);
        }
        self.field.set_data_type(wider);
    }
}

/// Merges two types member by member. Where they conflict, the first is kept, and the first such place recorded.
fn merged(first: &DataType, other: &DataType, path: &str, conflict: &mut Option<Conflict>) -> DataType {
    let with = |field: &Field, kind| field.clone().with_data_type(kind).with_nullable(true);
    match (common(first, other), first, other) {
        (Some(wider), ..) => wider,
        (None, DataType::List(a), DataType::List(b)) => {
            DataType::List(Arc::new(with(a, merged(a.data_type(), b.data_type(), path, conflict))))
        }
        (None, DataType::Struct(a), DataType::Struct(b)) => {
            let mut all: Vec<Field> = a.iter().map(|field| with(field, field.data_type().clone())).collect();
            let places: HashMap<&String, usize> = a.iter().map(|field| field.name()).zip(0..).collect();
            for field in b {
                let Some(&at) = places.get(field.name()) else {
                    all.push(with(field, field.data_type().clone()));
                    continue;
                };
                let path = format!("{path}.{}", field.name());
                all[at].set_data_type(merged(a[at].data_type(), field.data_type(), &path, conflict));
            }
            DataType::Struct(all.into())
        }
        (None, ..) => {
            conflict.get_or_insert_with(|| Conflict::Types(path.to_owned(), first.clone(), other.clone()));
            first.clone()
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
    fn a_conflict_in_one_member_leaves_the_others_alone() {
        let column = |members: &[(&str, DataType)]| {
            let members = members.iter().map(|(name, kind)| Field::new(*name, kind.clone(), true));
            Schema::new(vec![Field::new("o", DataType::Struct(members.collect()), true)])
        };
        let mut union = MergedSchema::default();
        union.add(&column(&[("a", DataType::Int64)]), &[]);
        union.add(&column(&[("a", DataType::Boolean), ("b", DataType::Int32)]), &[]);
        assert_eq!(union.schema(), column(&[("a", DataType::Int64), ("b", DataType::Int32)]));
        assert!(union.warnings().any(|w| w.starts_with("`o.a` is int64 in the first file and bool")));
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
