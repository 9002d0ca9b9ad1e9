//! Converts typed rows to JSON text and back.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use arrow::array::{
    Array, ArrayRef, AsArray, Float32Array, Float64Array, Int64Array, RecordBatch, StringBuilder, StructArray,
};
use arrow::compute::cast;
use arrow::json::writer::{Encoder, EncoderFactory, EncoderOptions, NullableEncoder, make_encoder};
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Schema, SchemaRef};
use conveyor_model::batch::record_batch;
use conveyor_model::types::per_second;
use conveyor_model::{Error, Result, nested};

use super::json_types;
use super::schema::{ROW_JSON, ROW_SCHEMA};
use crate::codes;

/// Appends each row as a JSON object with all its fields; returns the bytes appended.
///
/// # Errors
/// For a type that has no form in JSON.
pub(crate) fn append_rows(rows: &RecordBatch, out: &mut StringBuilder) -> Result<usize> {
    let no_form = |e: ArrowError| {
        Error::runtime(codes::DEAD_LETTER_TYPE, "a failed row has a type that JSON cannot hold").because(e)
    };
    let options = EncoderOptions::default().with_explicit_nulls(true).with_encoder_factory(Arc::new(Exact));
    let whole: ArrayRef = Arc::new(StructArray::from(rows.clone()));
    let array = json_types::written(&whole).map_err(no_form)?;
    let field: FieldRef = Arc::new(Field::new("row", array.data_type().clone(), false));
    let mut encoder = make_encoder(&field, &array, &options).map_err(no_form)?;
    let (mut line, mut total) = (Vec::with_capacity(256), 0);
    for row in 0..rows.num_rows() {
        line.clear();
        encoder.encode(row, &mut line);
        out.append_value(String::from_utf8_lossy(&line));
        total += line.len();
    }
    Ok(total)
}

/// Each row as `row_json` holds it.
///
/// # Errors
/// For a type that has no form in JSON.
pub fn json_rows(rows: &RecordBatch) -> Result<arrow::array::StringArray> {
    let mut texts = StringBuilder::new();
    append_rows(rows, &mut texts).map(|_| texts.finish())
}

/// Encodes values that JSON or the library cannot represent so that they round-trip: NaN and infinities as
/// strings; durations and out-of-range dates and times as raw numbers.
#[derive(Debug)]
struct Exact;

/// The options without [`Exact`].
static USUAL: LazyLock<EncoderOptions> =
    LazyLock::new(|| EncoderOptions::default().with_explicit_nulls(true));

impl EncoderFactory for Exact {
    fn make_default_encoder<'a>(
        &self,
        field: &'a FieldRef,
        array: &'a dyn Array,
        _options: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        let encoder: Box<dyn Encoder + 'a> = match array.data_type() {
            DataType::Float64 => Box::new(Doubles(array.as_primitive())),
            DataType::Float32 => Box::new(Singles(array.as_primitive())),
            kind => match usual(kind) {
                Some(usual) => {
                    let numbers = cast(&array.slice(0, array.len()), &DataType::Int64)?;
                    let text = make_encoder(field, array, &USUAL)?;
                    Box::new(Moments { usual, numbers: numbers.as_primitive().clone(), text })
                }
                None => return Ok(None),
            },
        };
        Ok(Some(NullableEncoder::new(encoder, array.nulls().cloned())))
    }
}

/// The range of a temporal type that is written as text: years 1 to 9999, or within one day.
fn usual(kind: &DataType) -> Option<Range<i64>> {
    const DAYS: Range<i64> = -719_162..2_932_897;
    let days = |per_day: i64| DAYS.start.saturating_mul(per_day)..DAYS.end.saturating_mul(per_day);
    Some(match kind {
        DataType::Date32 => DAYS,
        DataType::Date64 => days(86_400_000),
        DataType::Timestamp(unit, _) => days(86_400 * per_second(*unit)),
        DataType::Time32(unit) | DataType::Time64(unit) => 0..86_400 * per_second(*unit),
        DataType::Duration(_) => 0..0,
        _ => return None,
    })
}

struct Moments<'a> {
    usual: Range<i64>,
    numbers: Int64Array,
    text: NullableEncoder<'a>,
}

impl Encoder for Moments<'_> {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let number = self.numbers.value(row);
        if self.usual.contains(&number) {
            self.text.encode(row, out);
        } else {
            out.extend_from_slice(number.to_string().as_bytes());
        }
    }
}

struct Doubles<'a>(&'a Float64Array);
struct Singles<'a>(&'a Float32Array);

impl Encoder for Doubles<'_> {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let value = self.0.value(row);
        push_float(value.is_finite(), format_args!("{value:?}"), out);
    }
}

impl Encoder for Singles<'_> {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let value = self.0.value(row);
        push_float(value.is_finite(), format_args!("{value:?}"), out);
    }
}

fn push_float(finite: bool, text: std::fmt::Arguments<'_>, out: &mut Vec<u8>) {
    use std::io::Write;
    let done = if finite { write!(out, "{text}") } else { write!(out, "\"{text}\"") };
    done.expect("writing to a Vec cannot fail");
}

/// Rebuilds the typed rows of dead letters that share a row schema, as those of one file do; `None` if they
/// were never parsed. Row `i` of the result is dead letter `i`.
///
/// # Errors
/// `Corrupt` if a row or its schema cannot be read back.
pub fn retype(letters: &RecordBatch) -> Result<Option<RecordBatch>> {
    let text = |name: &str| {
        let column = letters.column_by_name(name).and_then(|c| c.as_string_view_opt());
        column.ok_or_else(|| damaged(&format!("dead letters have no text column `{name}`")))
    };
    let (schemas, rows) = (text(ROW_SCHEMA)?, text(ROW_JSON)?);
    if letters.num_rows() == 0 || schemas.is_null(0) {
        return Ok(None);
    }
    let first = schemas.value(0);
    let schema: Schema = nested::from_json(first.as_bytes())
        .map_err(|e| damaged("the schema of a dead letter cannot be read").because(e))?;
    let schema: SchemaRef = Arc::new(schema);
    let unreadable = |e: ArrowError| damaged("a dead letter's row does not fit its schema").because(e);
    let written: Vec<Field> = schema.fields().iter().map(json_types::field).collect();
    let mut decoder = arrow::json::ReaderBuilder::new(Arc::new(Schema::new(written)))
        .with_batch_size(letters.num_rows())
        .build_decoder()
        .map_err(unreadable)?;
    for row in 0..letters.num_rows() {
        if schemas.is_null(row) || rows.is_null(row) || schemas.value(row) != first {
            return Err(damaged("dead letters of one file have several schemas"));
        }
        let mut rest = rows.value(row).as_bytes();
        while !rest.is_empty() {
            let taken = decoder.decode(rest).map_err(unreadable)?;
            if taken == 0 {
                return Err(damaged("a dead letter holds more than one row"));
            }
            rest = &rest[taken..];
        }
    }
    let typed = decoder.flush().map_err(unreadable)?;
    let rows = typed.as_ref().map_or(0, RecordBatch::num_rows);
    if rows != letters.num_rows() {
        return Err(damaged("a dead letter holds no row"));
    }
    let columns = typed.iter().flat_map(|typed| typed.columns()).zip(schema.fields());
    let columns = columns.map(|(column, field)| json_types::read(column, field.data_type()));
    let columns = columns.collect::<Result<Vec<_>, _>>().map_err(unreadable)?;
    record_batch(schema, columns, rows).map(Some).map_err(unreadable)
}

fn damaged(why: &str) -> Error {
    Error::corrupt(codes::DEAD_LETTER_DAMAGED, why)
        .help("the file was changed by something other than conveyor")
}

/// A text column with one value in every row: the bytes are there once.
pub(crate) fn repeated(value: Option<&str>, rows: usize) -> ArrayRef {
    use arrow::array::{StringViewArray, StringViewBuilder, new_null_array};
    let Some(value) = value else { return new_null_array(&DataType::Utf8View, rows) };
    if value.len() <= 12 {
        return Arc::new(StringViewArray::from_iter_values(std::iter::repeat_n(value, rows)));
    }
    let mut builder = StringViewBuilder::with_capacity(rows);
    let block = builder.append_block(value.as_bytes().to_vec().into());
    for _ in 0..rows {
        builder
            .try_append_view(block, 0, value.len() as u32)
            .expect("the block was just appended and holds the whole value");
    }
    Arc::new(builder.finish())
}

#[cfg(test)]
mod tests {
    use arrow::array::{
        Date32Array, DurationSecondArray, Int32Array, IntervalMonthDayNanoArray, ListArray, MapArray,
        NullArray, StringArray, StringViewArray, Time64MicrosecondArray, TimestampMicrosecondArray,
        UnionArray,
    };
    use arrow::buffer::OffsetBuffer;
    use arrow::datatypes::IntervalMonthDayNano;
    use arrow_schema::{Fields, UnionFields};

    use super::*;

    fn there_and_back(rows: &RecordBatch) -> (String, RecordBatch) {
        let mut text = StringBuilder::new();
        append_rows(rows, &mut text).expect("rows can be written");
        let text = text.finish();
        let schema = String::from_utf8(nested::to_json("schema", rows.schema().as_ref()).expect("JSON"));
        let schemas = repeated(Some(&schema.expect("UTF-8")), rows.num_rows());
        let written: ArrayRef = Arc::new(StringViewArray::from_iter(text.iter()));
        let letters = RecordBatch::try_from_iter([(ROW_SCHEMA, schemas), (ROW_JSON, written)]);
        let back = retype(&letters.expect("letters")).expect("rows can be read").expect("typed rows");
        (text.value(0).to_owned(), back)
    }

    fn union(sparse: bool) -> ArrayRef {
        let kinds = [DataType::Null, DataType::Int64, DataType::Utf8];
        let members =
            kinds.iter().enumerate().map(|(n, kind)| Field::new(["none", "n", "s"][n], kind.clone(), true));
        let members = UnionFields::from_fields(members);
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![Some(7), None, Some(i64::MAX)]));
        let texts: ArrayRef = Arc::new(StringArray::from(vec!["a", "b", "7"]));
        let (of, offsets) = (vec![1i8, 0, 2], (!sparse).then(|| vec![0, 1, 2].into()));
        let parts = vec![Arc::new(NullArray::new(3)) as ArrayRef, numbers, texts];
        Arc::new(UnionArray::try_new(members, of.into(), offsets, parts).expect("a union"))
    }

    fn map_of_numbers(values: ArrayRef) -> ArrayRef {
        let pair = Fields::from(vec![
            Field::new("keys", DataType::Int32, false),
            Field::new("values", values.data_type().clone(), true),
        ]);
        let keys: ArrayRef = Arc::new(Int32Array::from(vec![1, 1, -3]));
        let pairs = StructArray::try_new(pair.clone(), vec![keys, values], None).expect("pairs");
        let entries = Arc::new(Field::new("entries", DataType::Struct(pair), false));
        let offsets = OffsetBuffer::from_lengths([2, 0, 1]);
        let nulls = Some(vec![true, false, true].into());
        Arc::new(MapArray::try_new(entries, offsets, pairs, nulls, false).expect("a map"))
    }

    fn list_of(values: ArrayRef) -> ArrayRef {
        let item = Arc::new(Field::new("item", values.data_type().clone(), true));
        let offsets = OffsetBuffer::from_lengths([1, 0, 2]);
        Arc::new(ListArray::try_new(item, offsets, values, None).expect("a list"))
    }

    #[test]
    fn every_value_comes_back_as_it_was() {
        let far = [Some(i64::MAX), None, Some(-i64::MAX)];
        let intervals = [Some(IntervalMonthDayNano::new(-1, 2, i64::MAX)), None, Some(Default::default())];
        let intervals: ArrayRef = Arc::new(IntervalMonthDayNanoArray::from(intervals.to_vec()));
        let columns: Vec<(&str, ArrayRef)> = vec![
            ("dense", union(false)),
            ("sparse", union(true)),
            ("unions", list_of(union(false))),
            ("map", map_of_numbers(Arc::new(StringViewArray::from(vec![Some("x"), None, Some("")])))),
            ("maps", list_of(map_of_numbers(union(true)))),
            ("intervals", list_of(intervals.clone())),
            ("interval", intervals),
            ("duration", Arc::new(DurationSecondArray::from(far.to_vec()))),
            ("infinity", Arc::new(Date32Array::from(vec![Some(i32::MAX), Some(-i32::MAX), Some(0)]))),
            ("utc", Arc::new(TimestampMicrosecondArray::from(far.to_vec()).with_timezone("UTC"))),
            ("local", Arc::new(TimestampMicrosecondArray::from(vec![Some(i64::MIN), Some(-1), None]))),
            ("midnight", Arc::new(Time64MicrosecondArray::from(vec![Some(86_400_000_000), Some(1), None]))),
            ("float", Arc::new(Float64Array::from(vec![f64::INFINITY, -0.0, 5e-324]))),
        ];
        for (name, column) in columns {
            let rows = RecordBatch::try_from_iter_with_nullable([(name, column, true)]).expect("a column");
            let (text, back) = there_and_back(&rows);
            // Unions also hold unselected values, which are not observable.
            let seen = |rows: &RecordBatch| json_types::written(rows.column(0)).expect("a form");
            assert_eq!(&seen(&back), &seen(&rows), "{text}");
            assert_eq!(back.schema(), rows.schema());
        }
    }
}
