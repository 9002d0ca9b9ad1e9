//! Converts output to types that other programs, including older versions, can work with.
//!
//! The engine holds text as views, which most readers can only load: pyarrow cannot filter or sort by them.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, FixedSizeBinaryArray, RecordBatch};
use arrow::compute::{CastOptions, cast_with_options, filter_record_batch};
use arrow::datatypes::{
    DataType, Field, FieldRef, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit, Schema,
    SchemaRef, Time64NanosecondType, TimeUnit, UInt64Type,
};
use arrow::error::ArrowError;
use arrow::util::display::array_value_to_string;
use arrow_ipc::writer::{DictionaryTracker, IpcDataGenerator, IpcWriteOptions};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conveyor_model::batch::record_batch;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::nested::levels;
use conveyor_model::sink::Refused;
use conveyor_model::types::{MEANING, without_views};
use conveyor_model::{Error, Result};

use crate::convert::{Meaning, any_leaf};
use crate::{check_types, codes};

/// A columnar format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Apache Parquet.
    Parquet,
    /// Arrow IPC.
    Ipc,
    /// Apache Avro.
    Avro,
}

impl Form {
    /// Its display name.
    pub fn name(self) -> &'static str {
        match self {
            Form::Parquet => "Parquet",
            Form::Ipc => "Arrow IPC",
            Form::Avro => "Avro",
        }
    }

    /// A column's name in the file. Avro allows only ASCII letters, digits and `_`.
    pub fn column_name(self, name: &str) -> String {
        if self != Form::Avro {
            return name.to_owned();
        }
        let letter = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
        let begins = name.starts_with(|c: char| !c.is_ascii_digit());
        (if begins { "" } else { "_" }).chars().chain(name.chars().map(letter)).collect()
    }

    /// Whether the format supports this type.
    fn takes(self, kind: &DataType, top: bool) -> bool {
        let of = |f: &FieldRef| self.takes(f.data_type(), false);
        match kind {
            _ if self == Form::Ipc => true,
            // Parquet intervals are converted to bytes a whole column at a time, so they cannot be nested.
            DataType::Interval(_) => top,
            DataType::Union(..)
            | DataType::RunEndEncoded(..)
            | DataType::ListView(_)
            | DataType::LargeListView(_) => false,
            DataType::Time64(TimeUnit::Nanosecond) if self == Form::Avro => top,
            DataType::List(f) | DataType::LargeList(f) | DataType::FixedSizeList(f, _) => of(f),
            DataType::Map(entries, _) => match entries.data_type() {
                DataType::Struct(pair) if self == Form::Avro => {
                    pair[0].data_type().is_string() && of(&pair[1])
                }
                _ => of(entries),
            },
            // Parquet does not allow empty groups.
            DataType::Struct(fields) => !fields.is_empty() && fields.iter().all(of),
            DataType::Dictionary(_, value) => self.takes(value, top),
            _ => true,
        }
    }

    /// The file's field for an engine column.
    fn column(self, field: &Field) -> Field {
        let plain = |kind| Field::new(self.column_name(field.name()), kind, field.is_nullable());
        let noted = |kind, key: &str, value: &str| {
            plain(kind).with_metadata(HashMap::from([(key.to_owned(), value.to_owned())]))
        };
        let extension = "ARROW:extension:name";
        match (Meaning::of(field), field.data_type(), self) {
            (Some(Meaning::Uuid), _, Form::Avro) => {
                noted(DataType::FixedSizeBinary(16), "logicalType", "uuid")
            }
            (Some(Meaning::Uuid), ..) => noted(DataType::FixedSizeBinary(16), extension, "arrow.uuid"),
            // In Arrow it would be a type that few functions accept.
            (Some(Meaning::Json), kind, Form::Parquet) => {
                let mut column = noted(kind.clone(), extension, "arrow.json");
                column.metadata_mut().insert("ARROW:extension:metadata".to_owned(), String::new());
                column
            }
            (_, DataType::Interval(_), Form::Parquet) => {
                noted(DataType::FixedSizeBinary(12), MEANING, "interval")
            }
            // Parquet has no time in seconds, so other programs would read a number.
            (_, DataType::Time32(TimeUnit::Second), Form::Parquet) => {
                plain(DataType::Time64(TimeUnit::Microsecond))
            }
            // Avro has neither type, but can hold nearly all their values.
            (_, DataType::UInt64 | DataType::Duration(_), Form::Avro) => plain(DataType::Int64),
            (_, DataType::Time64(_), Form::Avro) => plain(DataType::Time64(TimeUnit::Microsecond)),
            // The Parquet writer accepts views, and the file's metadata declares other types.
            (_, kind, Form::Parquet) => plain(kind.clone()),
            (_, kind, Form::Avro) => plain(nulls_as_text(&without_views(kind))),
            (_, kind, _) => plain(without_views(kind)),
        }
    }
}

/// Keeps the id by which a table format finds a Parquet column.
fn with_id_of(field: &Field, mut column: Field) -> Field {
    let id = field.metadata().get_key_value("PARQUET:field_id");
    column.metadata_mut().extend(id.map(|(key, id)| (key.clone(), id.clone())));
    column
}

/// Replaces the null type by text: a nullable null would be the union `["null", "null"]`, which Avro forbids.
fn nulls_as_text(kind: &DataType) -> DataType {
    let field = |f: &FieldRef| Arc::new(f.as_ref().clone().with_data_type(nulls_as_text(f.data_type())));
    match kind {
        DataType::Null => DataType::Utf8,
        DataType::List(f) => DataType::List(field(f)),
        DataType::Map(entries, sorted) => DataType::Map(field(entries), *sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(field).collect()),
        other => other.clone(),
    }
}

/// Maximum column depth in Avro: each level takes four JSON levels in the schema, and readers allow 127.
const AVRO_LEVELS: usize = 30;

/// Converts rows to a file's types.
pub struct PortableCast {
    form: Form,
    schema: SchemaRef,
}

impl PortableCast {
    /// Creates a converter for rows of this schema.
    ///
    /// # Errors
    /// `type-unsupported`, listing each column the format cannot hold: its writer would panic or fail midway.
    pub fn new(rows: &Schema, form: Form) -> Result<Self> {
        let deep = rows.fields().iter().find(|f| form == Form::Avro && levels(f.data_type()) > AVRO_LEVELS);
        if let Some(field) = deep {
            let (name, found) = (field.name(), levels(field.data_type()));
            let why = format!(
                "`{name}` nests lists and objects {found} levels deep; the limit for an Avro file is \
                 {AVRO_LEVELS}"
            );
            return Err(
                Error::bad_input(codes::TOO_DEEP, why).help("write another format, or split the column up")
            );
        }
        check_types(form.name(), rows, |kind| form.takes(kind, true))?;
        for field in rows.fields().iter().filter(|_| form == Form::Avro) {
            if let Some(member) = unnamable(field.data_type()) {
                let why =
                    format!("`{}` has a field `{member}`, which is not a valid Avro name", field.name());
                return Err(Error::bad_input(codes::FORMAT_TYPE, why).help(
                    "rename it using only Latin letters, digits and `_` (`flatten`, or `named_struct` in \
                     `compute`), or write another format",
                ));
            }
        }
        let fields: Vec<Field> = rows.fields().iter().map(|f| with_id_of(f, form.column(f))).collect();
        let mut names: HashMap<&str, usize> = HashMap::new();
        for (at, field) in fields.iter().enumerate() {
            if let Some(other) = names.insert(field.name(), at) {
                let (one, two) = (rows.field(other).name(), rows.field(at).name());
                let message =
                    format!("`{one}` and `{two}` would both be called `{}` in {}", field.name(), form.name());
                return Err(Error::bad_input(codes::COLUMN_TWICE, message).help("rename one of them"));
            }
        }
        Ok(Self { form, schema: Arc::new(Schema::new(fields)) })
    }

    /// The schema of the file.
    pub fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    /// Converts rows to the file's types, rejecting those with a value that does not fit.
    ///
    /// # Errors
    /// If a text column exceeds the bytes that the file's type can hold in one batch.
    pub fn rows(&self, rows: &RecordBatch) -> Result<(RecordBatch, Refused), ArrowError> {
        let (mut columns, mut refused) = (Vec::with_capacity(rows.num_columns()), Refused::new());
        for (column, field) in rows.columns().iter().zip(self.schema.fields()) {
            let fitted = self.column(column, field)?;
            if fitted.null_count() > column.logical_null_count() {
                let lost = (0..column.len()).filter(|row| fitted.is_null(*row) && column.is_valid(*row));
                refused.extend(lost.map(|row| (row, self.refusal(column, row, field))));
            }
            if self.form == Form::Avro && column.data_type().is_nested() && any_leaf(column, &exceeds_long) {
                let lost = (0..column.len()).filter(|row| any_leaf(&column.slice(*row, 1), &exceeds_long));
                refused.extend(lost.map(|row| (row, self.refusal(column, row, field))));
            }
            columns.push(fitted);
        }
        let fitted = record_batch(self.schema.clone(), columns, rows.num_rows())?;
        if refused.is_empty() {
            return Ok((fitted, refused));
        }
        refused.cold_sort_by_key(|(row, _)| *row);
        refused.dedup_by_key(|(row, _)| *row);
        let mut keep = vec![true; rows.num_rows()];
        refused.iter().for_each(|(row, _)| keep[*row] = false);
        Ok((filter_record_batch(&fitted, &BooleanArray::from(keep))?, refused))
    }

    fn refusal(&self, column: &ArrayRef, row: usize, field: &Field) -> RowError {
        let value = array_value_to_string(column, row).unwrap_or_default();
        let (name, format) = (field.name(), self.form.name());
        let message = format!("column `{name}`: {format} cannot store {value} without loss");
        RowError::new(codes::FORMAT_VALUE, message).column(name)
    }

    /// Converts a column to the file's type; values that do not fit become null.
    fn column(&self, column: &ArrayRef, field: &Field) -> Result<ArrayRef, ArrowError> {
        let options = CastOptions { safe: true, ..CastOptions::default() };
        let cast = |column: &ArrayRef, to: &DataType| cast_with_options(column, to, &options);
        Ok(match (column.data_type(), field.data_type()) {
            (DataType::Utf8View | DataType::Utf8, DataType::FixedSizeBinary(16)) => {
                let text = cast(column, &DataType::Utf8View)?;
                fixed(text.as_string_view().iter().map(|id| id.and_then(uuid)), 16)?
            }
            (DataType::Interval(_), _) => {
                let all = cast(column, &DataType::Interval(IntervalUnit::MonthDayNano))?;
                let all = all.as_primitive::<IntervalMonthDayNanoType>();
                match self.form {
                    Form::Ipc => column.clone(),
                    Form::Parquet => fixed(all.iter().map(|one| one.and_then(interval)), 12)?,
                    Form::Avro => Arc::new(
                        all.unary_opt::<_, IntervalMonthDayNanoType>(|one| interval(one).map(|_| one)),
                    ),
                }
            }
            (DataType::Time64(TimeUnit::Nanosecond), to @ DataType::Time64(TimeUnit::Microsecond)) => {
                let times = column.as_primitive::<Time64NanosecondType>();
                let whole = times.unary_opt::<_, Time64NanosecondType>(|t| (t % 1_000 == 0).then_some(t));
                cast(&(Arc::new(whole) as ArrayRef), to)?
            }
            (from, to) if from == to => column.clone(),
            (_, to) => cast(column, to)?,
        })
    }
}

/// The first struct member, at any depth, whose name is invalid in Avro.
fn unnamable(kind: &DataType) -> Option<&str> {
    match kind {
        DataType::Struct(members) => members.iter().find_map(|member| {
            let name = member.name().as_str();
            if Form::Avro.column_name(name) == name { unnamable(member.data_type()) } else { Some(name) }
        }),
        DataType::List(f) | DataType::LargeList(f) | DataType::FixedSizeList(f, _) | DataType::Map(f, _) => {
            unnamable(f.data_type())
        }
        _ => None,
    }
}

fn exceeds_long(values: &ArrayRef) -> bool {
    let greatest = values.as_primitive_opt::<UInt64Type>().and_then(arrow::compute::max);
    greatest.is_some_and(|greatest| i64::try_from(greatest).is_err())
}

fn fixed<const N: usize>(
    values: impl Iterator<Item = Option<[u8; N]>>,
    size: i32,
) -> Result<ArrayRef, ArrowError> {
    Ok(Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(values, size)?))
}

/// Parses a UUID's text form into bytes.
fn uuid(text: &str) -> Option<[u8; 16]> {
    let digits: String = text.chars().filter(|c| *c != '-').collect();
    let value = u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32)?;
    Some(value.to_be_bytes())
}

/// Encodes an interval for Parquet and Avro: non-negative months, days and milliseconds.
fn interval(value: IntervalMonthDayNano) -> Option<[u8; 12]> {
    let IntervalMonthDayNano { months, days, nanoseconds } = value;
    let millis = (nanoseconds % 1_000_000 == 0).then_some(nanoseconds / 1_000_000)?;
    let parts = [u32::try_from(months).ok()?, u32::try_from(days).ok()?, u32::try_from(millis).ok()?];
    let mut bytes = [0; 12];
    bytes
        .as_chunks_mut::<4>()
        .0
        .iter_mut()
        .zip(parts)
        .for_each(|(to, part)| to.copy_from_slice(&part.to_le_bytes()));
    Some(bytes)
}

/// The metadata entry from which Arrow-aware Parquet readers restore Arrow types. `None` if columns nest too
/// deeply for them; such a file has only Parquet types.
pub fn arrow_schema(schema: &Schema) -> Option<(String, String)> {
    let fields = schema.fields().iter().map(|field| {
        let mut field = field.as_ref().clone().with_data_type(without_views(field.data_type()));
        if Meaning::of(&field) != Some(Meaning::Uuid) {
            field.metadata_mut().clear();
        }
        field
    });
    let schema = &Schema::new(fields.collect::<Vec<_>>());
    let mut tracker = DictionaryTracker::new(true);
    let options = IpcWriteOptions::default();
    let message = IpcDataGenerator::default()
        .schema_to_bytes_with_dictionary_tracker(schema, &mut tracker, &options)
        .ipc_message;
    arrow_ipc::root_as_message(&message).ok()?;
    let length = u32::try_from(message.len()).expect("a schema has less than 4 GiB");
    let framed = [&[0xFF; 4][..], &length.to_le_bytes(), &message].concat();
    Some(("ARROW:schema".to_owned(), STANDARD.encode(framed)))
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{UnionFields, UnionMode};

    use super::*;

    fn fit(kind: DataType, form: Form) -> Result<PortableCast> {
        PortableCast::new(&Schema::new(vec![Field::new("v", kind, true)]), form)
    }

    #[test]
    fn views_are_none_at_any_depth() {
        let item = Arc::new(Field::new("item", DataType::Utf8View, true));
        let nested = DataType::Struct(vec![Field::new("l", DataType::List(item), true)].into());
        let found = fit(nested, Form::Ipc).expect("a type of Arrow");
        assert!(!format!("{:?}", found.schema()).contains("View"), "{:?}", found.schema());
    }

    #[test]
    fn a_type_that_a_format_lacks_is_named() {
        let union = UnionFields::from_fields(vec![Field::new("a", DataType::Int64, true)]);
        let union = DataType::Union(union, UnionMode::Dense);
        for form in [Form::Parquet, Form::Avro] {
            let item = Arc::new(Field::new("item", union.clone(), true));
            let error = fit(DataType::List(item), form).err().map(|e| e.to_string()).unwrap_or_default();
            assert!(error.contains("the column `v`") && error.contains("type-unsupported"), "{error}");
            assert!(fit(DataType::Utf8View, form).is_ok());
        }
        assert!(fit(union, Form::Ipc).is_ok());
    }

    #[test]
    fn what_avro_cannot_hold_within_a_value_is_named() {
        let member = DataType::Struct(vec![Field::new("first name", DataType::Int64, true)].into());
        let error = fit(member, Form::Avro).err().map(|e| e.to_string()).unwrap_or_default();
        assert!(error.contains("`v` has a field `first name`"), "{error}");
        let lists = [1, u64::MAX, 2].map(|n| Some([Some(0), Some(n)]));
        let lists: ArrayRef =
            Arc::new(arrow::array::ListArray::from_iter_primitive::<UInt64Type, _, _>(lists));
        let rows = RecordBatch::try_from_iter([("v", lists)]).expect("a column");
        let (kept, refused) =
            PortableCast::new(&rows.schema(), Form::Avro).expect("a type").rows(&rows).expect("rows");
        assert_eq!((kept.num_rows(), refused.len(), refused[0].0), (2, 1, 1));
    }

    #[test]
    fn ids_and_intervals_have_one_form() {
        let id = uuid("00112233-4455-6677-8899-aabbccddeeff").expect("an id");
        assert_eq!(id[..4], [0, 0x11, 0x22, 0x33]);
        assert_eq!(uuid("0011"), None);
        let bytes = interval(IntervalMonthDayNano::new(1, 2, 3_000_000)).expect("whole milliseconds");
        assert_eq!(bytes, [1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0]);
        for lost in [IntervalMonthDayNano::new(-1, 0, 0), IntervalMonthDayNano::new(0, 0, 1)] {
            assert_eq!(interval(lost), None);
        }
    }
}
