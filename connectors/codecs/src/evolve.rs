//! Schema resolution: fills the planned columns from a record that another version of the schema wrote.
//!
//! A column is defined by the newest version of the subject that has a field of its name. That definition says
//! which field of the record is meant, and what the value is if the record has none.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray, MapArray, RecordBatch, StructArray, UInt32Array};
use arrow::compute::take;
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema};
use arrow::error::ArrowError;
use conveyor_model::batch::record_batch;

/// Makes a field's default, as a batch of one row and one column.
pub(super) type MakeDefault<'a> = Box<dyn Fn() -> Result<RecordBatch, String> + 'a>;

/// A field of one version of a schema.
#[derive(Default)]
pub(super) struct Definition<'a> {
    pub(super) name: &'a str,
    /// Avro: its earlier names.
    pub(super) aliases: Vec<&'a str>,
    /// Protobuf: its number.
    pub(super) number: Option<u32>,
    /// `None` if it is null.
    pub(super) default: Option<MakeDefault<'a>>,
    /// The fields of its record, its items or its map entries.
    pub(super) members: Vec<Definition<'a>>,
}

/// How the fields of a decoded record become columns.
pub(super) struct Resolution {
    columns: Vec<(String, Origin)>,
    /// Whether any field of the record is a planned column.
    pub(super) related: bool,
    /// Whether the record can be used as it is.
    unchanged: bool,
}

enum Origin {
    /// The record's field with this index, and the resolution of its members.
    Field(usize, Option<Resolution>),
    Default(RecordBatch),
}

impl Resolution {
    /// `versions` are newest first. Fields that are not planned are kept, so that they can be reported.
    pub(super) fn new(
        written: &[Definition<'_>],
        versions: &[&[Definition<'_>]],
        planned: &Fields,
    ) -> Result<Self, String> {
        let (mut columns, mut used, mut unchanged) = (Vec::new(), vec![false; written.len()], true);
        for field in planned {
            let name = field.name();
            let named = |version: &&'_ [Definition<'_>]| version.iter().position(|one| one.name == name);
            let known: Vec<_> = versions.iter().filter_map(|all| Some((*all, &all[named(all)?]))).collect();
            let origin = match (find(written, name, &known), known.first()) {
                (Some(at), _) => {
                    let inner = match members(field.data_type()) {
                        Some(planned) if !written[at].members.is_empty() => {
                            let versions: Vec<_> = known.iter().map(|(_, one)| &one.members[..]).collect();
                            Some(Self::new(&written[at].members, &versions, planned)?)
                        }
                        _ => None,
                    };
                    let inner = inner.filter(|inner| !inner.unchanged);
                    used[at] = true;
                    unchanged &= written[at].name == name && inner.is_none();
                    Origin::Field(at, inner)
                }
                (None, Some((_, Definition { default: Some(default), .. }))) => {
                    unchanged = false;
                    Origin::Default(default().map_err(|why| format!("the default of `{name}`: {why}"))?)
                }
                (None, _) => {
                    unchanged &= written.iter().all(|one| one.name != name);
                    continue;
                }
            };
            columns.push((name.clone(), origin));
        }
        let unplanned =
            (0..written.len()).filter(|at| !used[*at] && planned.find(written[*at].name).is_none());
        columns.extend(unplanned.map(|at| (written[at].name.to_owned(), Origin::Field(at, None))));
        Ok(Self { columns, related: used.contains(&true), unchanged })
    }

    pub(super) fn apply(&self, rows: RecordBatch) -> Result<RecordBatch, ArrowError> {
        if self.unchanged {
            return Ok(rows);
        }
        let (fields, arrays) = self.fields(rows.schema_ref().fields(), rows.columns(), rows.num_rows())?;
        record_batch(Arc::new(Schema::new(fields)), arrays, rows.num_rows())
    }

    fn fields(
        &self,
        fields: &Fields,
        arrays: &[ArrayRef],
        rows: usize,
    ) -> Result<(Vec<Field>, Vec<ArrayRef>), ArrowError> {
        let column = |(name, origin): &(String, Origin)| {
            let (field, array) = match origin {
                Origin::Field(at, None) => (&fields[*at], arrays[*at].clone()),
                Origin::Field(at, Some(inner)) => (&fields[*at], inner.nested(&arrays[*at])?),
                Origin::Default(one) => (
                    &one.schema_ref().fields()[0],
                    take(one.column(0), &UInt32Array::from_value(0, rows), None)?,
                ),
            };
            Ok((holding(field, &array).with_name(name), array))
        };
        self.columns.iter().map(column).collect()
    }

    /// Resolves the records in a column, at any depth of lists and maps.
    fn nested(&self, array: &ArrayRef) -> Result<ArrayRef, ArrowError> {
        Ok(match array.data_type() {
            DataType::Struct(fields) => {
                let (fields, arrays) = self.fields(fields, array.as_struct().columns(), array.len())?;
                let nulls = array.nulls().cloned();
                Arc::new(StructArray::try_new_with_length(fields.into(), arrays, nulls, array.len())?)
            }
            DataType::List(item) => {
                let list = array.as_list::<i32>();
                let items = self.nested(list.values())?;
                let (item, nulls) = (holding(item, &items).into(), list.nulls().cloned());
                Arc::new(ListArray::try_new(item, list.offsets().clone(), items, nulls)?)
            }
            DataType::Map(entry, sorted) => {
                let map = array.as_map();
                let entries = self.nested(&(Arc::new(map.entries().clone()) as ArrayRef))?;
                let (entry, entries) = (holding(entry, &entries).into(), entries.as_struct().clone());
                Arc::new(MapArray::try_new(
                    entry,
                    map.offsets().clone(),
                    entries,
                    map.nulls().cloned(),
                    *sorted,
                )?)
            }
            _ => array.clone(),
        })
    }
}

/// The written field that is the column `name`. `known` has its definitions, newest first, each with its siblings.
fn find(
    written: &[Definition<'_>],
    name: &str,
    known: &[(&[Definition<'_>], &Definition<'_>)],
) -> Option<usize> {
    let by_name = written.iter().position(|one| one.name == name);
    if let Some((siblings, Definition { number: number @ Some(_), .. })) = known.first() {
        // A field that was declared again under a new number keeps its name, unless the old one was renamed.
        let retired = |at: &usize| siblings.iter().all(|one| one.number != written[*at].number);
        return written.iter().position(|one| one.number == *number).or(by_name.filter(retired));
    }
    let renamed = |one: &Definition<'_>| {
        one.aliases.contains(&name) || known.iter().any(|(_, known)| known.aliases.contains(&one.name))
    };
    by_name.or_else(|| written.iter().position(renamed))
}

fn members(kind: &DataType) -> Option<&Fields> {
    match kind {
        DataType::Struct(fields) => Some(fields),
        DataType::List(item) | DataType::Map(item, _) => members(item.data_type()),
        _ => None,
    }
}

fn holding(field: &FieldRef, array: &ArrayRef) -> Field {
    Field::clone(field).with_data_type(array.data_type().clone())
}
