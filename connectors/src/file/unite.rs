//! The columns that several files have together.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use conveyor_model::types::{map_of, map_values, type_name};
use conveyor_model::{Error, Result};

/// Columns in the order in which they were first seen, each of a type that takes the values of all files.
#[derive(Debug, Default)]
pub(crate) struct Union {
    columns: Vec<Column>,
    /// Where they are, by their names.
    places: HashMap<String, usize>,
    /// The same by their names without letter case and blanks, of which the first counts.
    alike: HashMap<String, usize>,
    /// Names that differ in letter case and blanks alone mean one column, as in the headers of CSV.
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
    /// Types that have nothing in common, where the first stays.
    Types(DataType, DataType),
    /// Times with and without a zone, which only text keeps apart.
    Zones,
}

/// A name without letter case and blanks.
fn plain(name: &str) -> String {
    name.trim().to_lowercase()
}

impl Union {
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
                // What the text of one file means, that of another one may not.
                known.field = known.field.clone().with_metadata(HashMap::new());
            }
        }
    }

    /// Where the column that a file calls so is.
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

    /// Puts a column in the place of one of the same name, or behind all others.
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

    /// All columns with their declared types. Those that were not seen come last, if `adds`.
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
                    "the column `{}` is declared, but the files have {} only",
                    field.name(),
                    names.join(", ")
                );
                return Err(Error::bad_input("column-unknown", message)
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
                    "`{name}` is text because some files have times with a zone and others without; say `schema: {{{name}: timestamp}}` \
                     if those without are in UTC"
                ));
            };
            let (first, other) = (type_name(first), type_name(other));
            Some(format!(
                "`{name}` is {first} in the first file and {other} in another: values that are no {first} become dead letters; \
                 declare a type for it under `schema` if that is not meant"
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

/// Digits that a type's whole numbers have.
fn digits(kind: &DataType) -> Option<u8> {
    Some(match kind {
        DataType::Int8 | DataType::UInt8 => 3,
        DataType::Int16 | DataType::UInt16 => 5,
        DataType::Int32 | DataType::UInt32 => 10,
        DataType::Int64 => 19,
        DataType::UInt64 => 20,
        _ => return None,
    })
}

/// The narrowest type that takes the values of both without losing any; `None` if there is none.
pub(crate) fn common(a: &DataType, b: &DataType) -> Option<DataType> {
    use DataType::{
        Date32, Decimal128, Float32, Float64, Int64, List, Map, Null, Struct, Timestamp, UInt64, Utf8View,
    };
    if a == b {
        return Some(a.clone());
    }
    let unsigned = |kind: &DataType| kind.is_unsigned_integer();
    Some(match (a, b) {
        (Null, other) | (other, Null) => other.clone(),
        (a, b) if a.is_integer() && b.is_integer() => {
            let (wide, narrow) = if digits(a) >= digits(b) { (a, b) } else { (b, a) };
            match (unsigned(wide), unsigned(narrow)) {
                (true, false) if *wide == UInt64 => Decimal128(20, 0),
                (true, false) => Int64,
                (false, true) if digits(wide) == digits(narrow) => Int64,
                _ => wide.clone(),
            }
        }
        (Float32 | Float64, Float32 | Float64) => Float64,
        (float @ (Float32 | Float64), whole) | (whole, float @ (Float32 | Float64)) if whole.is_integer() => {
            // Whole numbers beyond what a double holds become dead letters one by one.
            if digits(whole)? <= 5 { float.clone() } else { Float64 }
        }
        (Decimal128(p, s), Decimal128(q, t)) => {
            let (scale, whole) =
                ((*s).max(*t), (i16::from(*p) - i16::from(*s)).max(i16::from(*q) - i16::from(*t)));
            let precision = u8::try_from(whole + i16::from(scale)).ok().filter(|p| *p <= 38)?;
            Decimal128(precision, scale)
        }
        (Decimal128(p, s), whole) | (whole, Decimal128(p, s)) if whole.is_integer() => {
            let before = i16::from(*p) - i16::from(*s);
            let precision = before.max(i16::from(digits(whole)?)) + i16::from(*s);
            Decimal128(u8::try_from(precision).ok().filter(|p| *p <= 38)?, *s)
        }
        (Date32, time @ Timestamp(..)) | (time @ Timestamp(..), Date32) => time.clone(),
        (Timestamp(u, a), Timestamp(v, b)) if a.is_some() == b.is_some() => {
            let nanos = *u == TimeUnit::Nanosecond || *v == TimeUnit::Nanosecond;
            let unit = if nanos { TimeUnit::Nanosecond } else { TimeUnit::Microsecond };
            Timestamp(unit, a.as_ref().map(|_| "UTC".into()))
        }
        (List(a), List(b)) => {
            let item = common(a.data_type(), b.data_type())?;
            List(Arc::new(alike(a, b).with_data_type(item)))
        }
        (Struct(a), Struct(b)) => Struct(members(a, b)?),
        // A small sample of an object whose keys are data looks like a struct.
        (map @ Map(..), Struct(fields)) | (Struct(fields), map @ Map(..)) => map_of(
            fields.iter().try_fold(json_values(map)?.clone(), |all, one| common(&all, one.data_type()))?,
        ),
        (Map(entries, _), Map(other, _)) => {
            let (Struct(pair), Struct(other)) = (entries.data_type(), other.data_type()) else { return None };
            let wider = |(a, b): (&FieldRef, &FieldRef)| {
                let kind = common(a.data_type(), b.data_type())?;
                Some(alike(a, b).with_data_type(kind).with_nullable(a.is_nullable() || b.is_nullable()))
            };
            let pair: Option<Fields> = pair.iter().zip(other).map(wider).collect();
            Map(Arc::new(entries.as_ref().clone().with_data_type(Struct(pair?))), false)
        }
        (Utf8View, other) | (other, Utf8View) if !other.is_nested() && !other.is_binary() => Utf8View,
        _ => return None,
    })
}

/// The values of a map as it is inferred from JSON.
fn json_values(map: &DataType) -> Option<&DataType> {
    map_values(map).filter(|values| map_of((*values).clone()) == *map)
}

/// The first field, which may be null, with what is said of the meaning of both: text of one file may be a UUID, and of another anything.
fn alike(a: &Field, b: &Field) -> Field {
    let field = a.clone().with_nullable(true);
    if a.metadata() == b.metadata() { field } else { field.with_metadata(HashMap::new()) }
}

fn members(a: &Fields, b: &Fields) -> Option<Fields> {
    let mut all: Vec<Field> = a.iter().map(|f| f.as_ref().clone().with_nullable(true)).collect();
    let places: HashMap<_, _> = a.iter().map(|field| field.name()).zip(0..).collect();
    for field in b {
        match places.get(field.name()).map(|at: &usize| &mut all[*at]) {
            Some(known) => {
                let kind = common(known.data_type(), field.data_type())?;
                *known = alike(known, field).with_data_type(kind);
            }
            None => all.push(field.as_ref().clone().with_nullable(true)),
        }
    }
    Some(all.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_common_type_loses_nothing() {
        use DataType::{Boolean, Date32, Decimal128, Float64, Int32, Int64, UInt32, UInt64, Utf8View};
        let utc = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        let local = DataType::Timestamp(TimeUnit::Microsecond, None);
        for (a, b, wanted) in [
            (Int32, Int64, Some(Int64)),
            (Int32, UInt32, Some(Int64)),
            (UInt64, Int64, Some(Decimal128(20, 0))),
            (Int64, Float64, Some(Float64)),
            (Decimal128(10, 2), Decimal128(8, 4), Some(Decimal128(12, 4))),
            (Decimal128(10, 2), Int64, Some(Decimal128(21, 2))),
            (Decimal128(38, 0), Decimal128(10, 4), None),
            (Date32, utc.clone(), Some(utc.clone())),
            (local, utc, None),
            (Int64, Utf8View, Some(Utf8View)),
            (map_of(Int64), map_of(Float64), Some(map_of(Float64))),
            (Boolean, Int64, None),
        ] {
            assert_eq!(common(&a, &b), wanted, "{a} {b}");
            assert_eq!(common(&b, &a), wanted, "{b} {a}");
        }
    }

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
            let mut union = Union { near, ..Union::default() };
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
        let mut union = Union::default();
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
