//! Encodes a change stream as Debezium's events and keys.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryViewArray, Int64Array, ListArray, RecordBatch, StringViewArray,
    StructArray, new_null_array,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Field, Int64Type, SchemaRef, TimeUnit};
use conveyor_connector_sdk::tables::{CHANGE, ROW, TABLE};
use conveyor_formats::convert::convert;
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::types::MEANING;
use serde_json::{Value, json};

use super::{DECIMAL, PRECISION, avro};
use crate::codes;
use crate::config::{Format, invalid};
use crate::registry::Registered;
use crate::{GivenSchema, ValueWriter, WriterSchema, decimal, internal};
use conveyor_model::changes::{LSN, MISSING, SEQ, TIME};

/// Columns of a change stream that are not the table's.
const METADATA: [&str; 6] = [CHANGE, TABLE, TIME, MISSING, SEQ, LSN];

/// Values as Debezium represents them, with their Connect schema.
type Described = (ArrayRef, Value);

/// Turns the rows of a change stream into change events.
pub struct EventWriter {
    format: Format,
    /// Whether consumers get a schema. Without one they lack a decimal's scale, so decimals are strings.
    has_schema: bool,
    columns: Vec<usize>,
}

impl EventWriter {
    /// `value` has the indices of the columns to write.
    pub fn new(format: Format, embed: bool, schema: &SchemaRef, value: &[usize]) -> Result<Self> {
        if schema.fields().find(ROW).is_some() {
            return Err(
                invalid("Debezium's events need a topic for each table").help("write `topic: '{_table}'`")
            );
        }
        let is_own = |at: &usize| !METADATA.contains(&schema.field(*at).name().as_str());
        Ok(Self {
            format,
            has_schema: embed || format == Format::Avro,
            columns: value.iter().copied().filter(is_own).collect(),
        })
    }

    /// The encoder for what [`EventWriter::events`] or [`EventWriter::keys`] returns.
    pub fn encoder(&self, (rows, schema): (RecordBatch, Value)) -> Result<ValueWriter> {
        if self.format != Format::Avro {
            return ValueWriter::json(&rows.schema(), self.has_schema.then_some(&schema));
        }
        let mut found = Registered::default();
        found.schema = avro::from_connect(&schema, &mut Vec::new()).to_string();
        let given = WriterSchema::parse(None, &found)
            .and_then(|parsed| GivenSchema::new(&parsed, None, &rows.schema()));
        let given = given.map_err(|why| {
            invalid("the columns cannot be mapped to an Avro schema")
                .because(why)
                .help("rename or leave out the column")
        })?;
        Ok(ValueWriter::Given(given, Some(found.schema)))
    }

    /// The keys of the events, with their schema.
    pub fn keys(&self, rows: &RecordBatch, unfit: &mut Refused) -> Result<(RecordBatch, Value)> {
        self.row("Key", rows, unfit).map(top)
    }

    /// The events of these rows.
    pub fn events(
        &self,
        rows: &RecordBatch,
        now_ms: i64,
        unfit: &mut Refused,
    ) -> Result<(RecordBatch, Value)> {
        let count = rows.num_rows();
        let column = |name, to: &DataType| match rows.column_by_name(name) {
            Some(column) => cast(column, to).map_err(internal),
            None => Ok(new_null_array(to, count)),
        };
        let (changes, tables) = (column(CHANGE, &DataType::Utf8View)?, column(TABLE, &DataType::Utf8View)?);
        let times = column(TIME, &DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())))?;
        let (times, timed) =
            (cast(&times, &DataType::Int64).map_err(internal)?, rows.column_by_name(TIME).is_some());
        let op = |(row, change)| match change {
            Some("insert") if timed && times.is_null(row) => "r",
            Some("insert") => "c",
            Some("update") => "u",
            Some("delete") => "d",
            Some("truncate") => "t",
            _ => {
                let why = format!("`{CHANGE}` is not `insert`, `update`, `delete` or `truncate`");
                unfit.push((row, RowError::new(codes::DEBEZIUM_EVENT, why).column(CHANGE)));
                "t"
            }
        };
        let ops: Vec<&str> = changes.as_string_view().iter().enumerate().map(op).collect();
        let (values, schema) = self.row("Value", &rows.project(&self.columns).map_err(internal)?, unfit)?;
        let side = |of: &str| -> Result<Described> {
            let absent = ops.iter().map(|op| Some(!of.contains(op))).collect();
            Ok((arrow::compute::nullif(&values, &absent).map_err(internal)?, schema.clone()))
        };
        let names: Vec<_> = tables.as_string_view().iter().map(|table| table.map(split_name)).collect();
        let micros = || times.as_primitive::<Int64Type>().iter().map(|time| time.unwrap_or(now_ms * 1000));
        let source = vec![
            ("connector", texts(ops.iter().map(|_| Some("conveyor")))),
            ("ts_ms", numbers(micros().map(|time| time.div_euclid(1000)))),
            ("ts_us", numbers(micros())),
            ("snapshot", texts(ops.iter().map(|op| Some(if *op == "r" { "true" } else { "false" })))),
            ("schema", texts(names.iter().map(|name| name.as_ref()?.0.as_deref()))),
            ("table", texts(names.iter().map(|name| Some(name.as_ref()?.1.as_str())))),
        ];
        let event = vec![
            ("before", side("d")?),
            ("after", side("rcu")?),
            ("source", record("Source", source, count)?),
            ("op", texts(ops.iter().copied().map(Some))),
            ("ts_ms", numbers(ops.iter().map(|_| now_ms))),
        ];
        record("Envelope", event, count).map(top)
    }

    fn row(&self, name: &str, rows: &RecordBatch, unfit: &mut Refused) -> Result<Described> {
        let mut members = Vec::new();
        for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
            let (name, described) = (field.name().as_str(), self.column(field, column)?);
            let error = || {
                RowError::new(
                    codes::FORMAT_VALUE,
                    format!("column `{name}`: Debezium's type cannot hold the value"),
                )
                .column(name)
            };
            unfit.extend(lost(column, &described.0).into_iter().map(|row| (row, error())));
            members.push((name, described));
        }
        record(name, members, rows.num_rows())
    }

    /// Values that cannot be represented become null.
    fn column(&self, field: &Field, column: &ArrayRef) -> Result<Described> {
        use DataType as T;
        let meaning = field.metadata().get(MEANING).map(String::as_str);
        let (to, word, name) = match column.data_type() {
            T::List(item) => return self.list(item, column.as_list()),
            T::Decimal128(digits, scale) if self.has_schema => {
                let all =
                    column.as_primitive::<Decimal128Type>().iter().map(|number| number.map(decimal::bytes));
                let parameters = json!({"scale": scale.to_string(), PRECISION: digits.to_string()});
                let schema = json!({"type": "bytes", "optional": true, "name": DECIMAL, "version": 1, "parameters": parameters});
                return Ok((Arc::new(all.collect::<BinaryViewArray>()), schema));
            }
            T::Boolean => (T::Boolean, "boolean", ""),
            T::Int8 | T::Int16 => (T::Int16, "int16", ""),
            T::Int32 => (T::Int32, "int32", ""),
            kind if kind.is_integer() => (T::Int64, "int64", ""),
            T::Float32 => (T::Float32, "float", ""),
            T::Float64 => (T::Float64, "double", ""),
            kind if kind.is_binary() => (T::BinaryView, "bytes", ""),
            T::Date32 => (T::Int32, "int32", "time.Date"),
            T::Time64(TimeUnit::Microsecond) => (T::Int64, "int64", "time.MicroTime"),
            T::Time64(_) => (T::Int64, "int64", "time.NanoTime"),
            T::Timestamp(TimeUnit::Microsecond, None) => (T::Int64, "int64", "time.MicroTimestamp"),
            T::Timestamp(TimeUnit::Nanosecond, None) => (T::Int64, "int64", "time.NanoTimestamp"),
            T::Timestamp(_, Some(_)) => (T::Utf8View, "string", "time.ZonedTimestamp"),
            kind if kind.is_nested() || meaning == Some("json") => (T::Utf8View, "string", "data.Json"),
            _ => (T::Utf8View, "string", if meaning == Some("uuid") { "data.Uuid" } else { "" }),
        };
        let mut schema = json!({"type": word, "optional": true});
        if !name.is_empty() {
            (schema["name"], schema["version"]) = (format!("io.debezium.{name}").into(), 1.into());
        }
        let values = match column.data_type().is_nested() {
            true => convert(column, field, &Field::new(field.name(), to, true))?,
            false => cast(column, &to).map_err(internal)?,
        };
        Ok((values, schema))
    }

    fn list(&self, item: &Field, lists: &ListArray) -> Result<Described> {
        let (values, items) = self.column(item, lists.values())?;
        let (lost, offsets) = (lost(lists.values(), &values), lists.offsets());
        let lost_before = |row: usize| lost.partition_point(|at| *at < offsets[row] as usize);
        let valid =
            (0..lists.len()).map(|row| lists.is_valid(row) && lost_before(row) == lost_before(row + 1));
        let item = Arc::new(Field::new_list_field(values.data_type().clone(), true));
        let lists =
            ListArray::try_new(item, offsets.clone(), values, Some(valid.collect())).map_err(internal)?;
        Ok((Arc::new(lists), json!({"type": "array", "items": items, "optional": true})))
    }
}

/// The rows that a conversion made null.
fn lost(before: &ArrayRef, after: &ArrayRef) -> Vec<usize> {
    let rows = if after.null_count() > before.logical_null_count() { after.len() } else { 0 };
    (0..rows).filter(|row| after.is_null(*row) && before.is_valid(*row)).collect()
}

fn texts<'a>(all: impl Iterator<Item = Option<&'a str>>) -> Described {
    (Arc::new(all.collect::<StringViewArray>()), json!({"type": "string", "optional": true}))
}

fn numbers(all: impl Iterator<Item = i64>) -> Described {
    (Arc::new(Int64Array::from_iter_values(all)), json!({"type": "int64", "optional": true}))
}

fn record(name: &str, members: Vec<(&str, Described)>, rows: usize) -> Result<Described> {
    let (mut fields, mut columns, mut schemas) = (Vec::new(), Vec::new(), Vec::new());
    for (name, (column, mut schema)) in members {
        schema["field"] = name.into();
        fields.push(Field::new(name, column.data_type().clone(), true));
        columns.push(column);
        schemas.push(schema);
    }
    let values = StructArray::try_new_with_length(fields.into(), columns, None, rows).map_err(internal)?;
    Ok((
        Arc::new(values),
        json!({"type": "struct", "fields": schemas, "optional": true, "name": format!("conveyor.{name}")}),
    ))
}

fn top((values, mut schema): Described) -> (RecordBatch, Value) {
    schema["optional"] = false.into();
    (values.as_struct().into(), schema)
}

/// The schema and the name in a value of `_table`, where either may be quoted.
fn split_name(table: &str) -> (Option<String>, String) {
    let plain = |part: &str| {
        let quoted = part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        quoted.map_or_else(|| part.to_owned(), |inner| inner.replace("\"\"", "\""))
    };
    match table.match_indices('.').find(|(at, _)| table[..*at].matches('"').count().is_multiple_of(2)) {
        Some((at, _)) => (Some(plain(&table[..at])), plain(&table[at + 1..])),
        None => (None, plain(table)),
    }
}
