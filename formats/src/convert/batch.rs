//! Maps a client's columns to the declared ones, by name, allowing only lossless conversions.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, NullArray, RecordBatch};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Schema, SchemaRef, TimeUnit};
use conveyor_model::batch::record_batch;
use conveyor_model::credit::column_cost;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};

use super::digits::overflows;
use super::exact::first_inexact;
use super::nested::{any_leaf, first_nanoseconds};
use super::size;
use super::types::is_convertible;
use crate::codes;

/// Maximum size of a converted column. One that is already larger may grow by [`MOST_GROWTH`] times.
const MOST_BYTES: u64 = 64 << 20;
/// One-byte numbers may widen to eight bytes.
const MOST_GROWTH: u64 = 8;
/// Up to this many rows, a category or null may become a value of 16 bytes.
const MOST_ROWS: u64 = 1 << 24;

/// Converts rows to the declared columns, order and types. The unnamed index of a pandas frame is dropped.
///
/// # Errors
/// `BadInput` if a column is missing, undeclared, duplicated, or cannot be converted losslessly.
pub fn fit(declared: &SchemaRef, rows: &RecordBatch) -> Result<RecordBatch> {
    let given = rows.schema_ref();
    if let Some(at) = rows.columns().iter().position(overflows) {
        let why = format!(
            "the column `{}` has a decimal with more digits than its type allows",
            given.field(at).name()
        );
        return Err(wrong(codes::COLUMN_TYPE, why, declared));
    }
    if given == declared {
        return Ok(rows.clone());
    }
    for field in given.fields() {
        if declared.index_of(field.name()).is_err() && !field.name().starts_with("__index_level_") {
            return Err(wrong(
                codes::UNKNOWN_COLUMN,
                format!("the source has no column `{}`", field.name()),
                declared,
            ));
        }
        if given.fields().iter().filter(|f| f.name() == field.name()).count() > 1 {
            return Err(wrong(
                codes::COLUMN_TWICE,
                format!("the column `{}` appears twice", field.name()),
                declared,
            ));
        }
    }
    let columns = declared.fields().iter().map(|field| {
        let column = rows.column_by_name(field.name()).ok_or_else(|| {
            wrong(codes::MISSING_COLUMN, format!("the column `{}` is missing", field.name()), declared)
        })?;
        let column = convert(field.name(), column, field.data_type()).map_err(|why| {
            wrong(codes::COLUMN_TYPE, format!("the column `{}`: {why}", field.name()), declared)
        })?;
        if !field.is_nullable() && column.null_count() > 0 {
            return Err(wrong(
                codes::NULL_VALUE,
                format!("the column `{}` must not be null", field.name()),
                declared,
            ));
        }
        Ok(column)
    });
    let columns = columns.collect::<Result<Vec<_>>>()?;
    record_batch(declared.clone(), columns, rows.num_rows())
        .map_err(|e| wrong(codes::COLUMN_TYPE, e.to_string(), declared))
}

fn wrong(code: &'static str, what: String, declared: &Schema) -> Error {
    let columns: Vec<_> =
        declared.fields().iter().map(|f| format!("{}: {}", f.name(), type_name(f.data_type()))).collect();
    Error::bad_input(code, what).help(format!("the columns are {}", columns.join(", ")))
}

fn convert(name: &str, column: &ArrayRef, to: &DataType) -> Result<ArrayRef, String> {
    let from = column.data_type();
    if from == to {
        return Ok(column.clone());
    }
    if !is_convertible(from, to) {
        // A data frame gives a column without values an arbitrary type.
        if !column.is_empty() && column.logical_null_count() == column.len() {
            return convert(name, &(Arc::new(NullArray::new(column.len())) as ArrayRef), to);
        }
        let (from, to) = (type_name(from), type_name(to));
        return Err(format!("{from} cannot be converted to {to} without changing values"));
    }
    let most = MOST_BYTES.max(MOST_GROWTH.saturating_mul(column_cost(column)));
    let most = most.max(16 * MOST_ROWS.min(column.len() as u64));
    if let Some(bytes) = size::converted(column, to).filter(|bytes| *bytes > most) {
        return Err(format!(
            "it would take {} MiB as {}, and the limit is {}; put the rows in smaller batches",
            bytes >> 20,
            type_name(to),
            most >> 20
        ));
    }
    if let Some(value) = first_inexact(column, to).map_err(|e| e.to_string())? {
        let (from, to) = (type_name(from), type_name(to));
        return Err(format!("{from} cannot be converted to {to} without changing values, such as {value}"));
    }
    let options = CastOptions { safe: false, ..CastOptions::default() };
    let converted = cast_with_options(column, to, &options).map_err(|e| e.to_string())?;
    // A cast to microseconds truncates nanoseconds silently.
    let micros = |leaf: &ArrayRef| {
        use TimeUnit::Microsecond;
        matches!(leaf.data_type(), DataType::Timestamp(Microsecond, _) | DataType::Time64(Microsecond))
    };
    match first_nanoseconds(column).filter(|_| any_leaf(&converted, &micros)) {
        Some(place) => {
            Err(format!("the time at `{name}{place}` has nanoseconds; declare its type with `(ns)`"))
        }
        None => Ok(converted),
    }
}

/// Projects rows to these columns, in this order.
///
/// # Errors
/// If a column is missing, which means that the plan is not for this source.
pub fn pick(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    let column = |name: &String| {
        rows.column_by_name(name).cloned().ok_or_else(|| {
            Error::bad_input(codes::COLUMN_UNKNOWN, format!("the source has no column `{name}`"))
        })
    };
    let columns = schema.fields().iter().map(|f| column(f.name())).collect::<Result<Vec<_>>>()?;
    record_batch(Arc::clone(schema), columns, rows.num_rows()).map_err(|e| {
        Error::runtime(codes::COLUMN_TYPE, "the rows do not have the declared columns").because(e)
    })
}

#[cfg(test)]
mod tests {
    use arrow::array::{
        AsArray, DictionaryArray, Float64Array, Int32Array, Int64Array, ListArray, MapArray, StringArray,
        StructArray, TimestampMillisecondArray, TimestampNanosecondArray,
    };
    use arrow::buffer::OffsetBuffer;
    use arrow::datatypes::{Field, Fields, Int32Type, Int64Type, TimestampMicrosecondType};

    use super::*;

    fn declared() -> SchemaRef {
        Arc::new(Schema::new(vec![
            Field::new("n", DataType::Int64, true),
            Field::new("t", DataType::Utf8View, true),
            Field::new("at", DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())), true),
        ]))
    }

    fn batch(columns: Vec<(&str, ArrayRef)>) -> RecordBatch {
        RecordBatch::try_from_iter(columns).unwrap()
    }

    #[test]
    fn columns_are_found_by_name_and_keep_their_values() {
        let words: DictionaryArray<Int32Type> = ["x", "y"].into_iter().collect();
        let times = TimestampMillisecondArray::from(vec![1, 2]).with_timezone("Europe/Berlin");
        let rows = batch(vec![
            ("at", Arc::new(times) as _),
            ("t", Arc::new(words) as _),
            ("n", Arc::new(Int32Array::from(vec![7, 8])) as _),
        ]);
        let fitted = fit(&declared(), &rows).unwrap();
        assert_eq!(fitted.schema(), declared());
        assert_eq!(fitted.column(0).as_primitive::<Int64Type>().values(), &[7, 8]);
        assert_eq!(fitted.column(1).as_string_view().value(1), "y");
        assert_eq!(fitted.column(2).as_primitive::<TimestampMicrosecondType>().values(), &[1000, 2000]);
    }

    #[test]
    fn a_column_of_nanoseconds_takes_times_of_every_unit() {
        let fine = DataType::Timestamp(TimeUnit::Nanosecond, Some("UTC".into()));
        let expected = TimestampNanosecondArray::from(vec![1_000_000, 7]).with_timezone("UTC");
        let millis: ArrayRef = Arc::new(TimestampMillisecondArray::from(vec![1]).with_timezone("UTC"));
        let nanos: ArrayRef = Arc::new(TimestampNanosecondArray::from(vec![7]).with_timezone("+01:00"));
        for (row, column) in [millis, nanos].iter().enumerate() {
            assert_eq!(convert("at", column, &fine).unwrap().to_data(), expected.slice(row, 1).to_data());
        }
    }

    #[test]
    fn what_does_not_fit_is_refused_and_named() {
        let n = || ("n", Arc::new(Int64Array::from(vec![1])) as ArrayRef);
        let t = || ("t", Arc::new(StringArray::from(vec!["a"])) as ArrayRef);
        let at = |ns: i64| {
            ("at", Arc::new(TimestampNanosecondArray::from(vec![ns]).with_timezone("UTC")) as ArrayRef)
        };
        fit(&declared(), &batch(vec![n(), t(), at(5_000)])).unwrap();
        fit(&declared(), &batch(vec![n(), ("t", Arc::new(NullArray::new(1)) as _), at(0)])).unwrap();
        let naive = ("at", Arc::new(TimestampMillisecondArray::from(vec![1])) as ArrayRef);
        for (rows, code, word) in [
            (vec![n(), t()], "missing-column", "`at`"),
            (vec![n(), t(), at(0), ("more", n().1)], "unknown-column", "`more`"),
            (vec![n(), t(), at(1)], "column-type", "nanoseconds"),
            (vec![n(), t(), naive], "column-type", "`at`"),
            (vec![("n", t().1), t(), at(0)], "column-type", "`n`"),
        ] {
            let error = fit(&declared(), &batch(rows)).unwrap_err();
            assert_eq!(error.code(), code, "{error}");
            assert!(error.to_string().contains(word), "{error}");
        }
    }
    #[test]
    fn nanoseconds_are_never_cut_at_any_depth() {
        let zone = |unit| DataType::Timestamp(unit, Some("UTC".into()));
        let item = |unit| Arc::new(Field::new("item", zone(unit), true));
        let whens = |unit| DataType::List(item(unit));
        let day = |unit| DataType::Struct(vec![Field::new("whens", whens(unit), true)].into());
        let declared = Arc::new(Schema::new(vec![Field::new("day", day(TimeUnit::Microsecond), true)]));
        let rows = |last: i64, hidden: i64| {
            let times = TimestampNanosecondArray::from(vec![1000, hidden, 3000, last]).with_timezone("UTC");
            // The second element is in no row.
            let offsets = OffsetBuffer::new(vec![2, 2, 4].into());
            let lists = ListArray::new(item(TimeUnit::Nanosecond), offsets, Arc::new(times), None);
            let fields = Fields::from(vec![Field::new("whens", whens(TimeUnit::Nanosecond), true)]);
            let days: ArrayRef = Arc::new(StructArray::new(fields, vec![Arc::new(lists)], None));
            let words = DictionaryArray::<Int32Type>::new(Int32Array::from(vec![0, 1, 1]), days.clone());
            [days, Arc::new(words) as ArrayRef]
        };
        for column in rows(4000, 1) {
            let fitted = fit(&declared, &batch(vec![("day", column)])).unwrap();
            let lists = fitted.column(0).as_struct().column(0).as_list::<i32>().value(1);
            assert_eq!(lists.as_primitive::<TimestampMicrosecondType>().values(), &[3, 4]);
        }
        for column in rows(4001, 0) {
            let error = fit(&declared, &batch(vec![("day", column)])).unwrap_err();
            assert_eq!(error.code(), "column-type");
            assert!(error.to_string().contains("`day[1].whens[1]` has nanoseconds"), "{error}");
        }
    }

    #[test]
    fn numbers_convert_by_value_at_any_depth() {
        use DataType::{Decimal128, Float32, Float64, Int8, Int64};
        let float = |value: f64| Arc::new(Float64Array::from(vec![Some(value), None])) as ArrayRef;
        let whole = |value: i64| Arc::new(Int64Array::from(vec![Some(value), None])) as ArrayRef;
        for (column, to, fits) in [
            (float(-0.0), Int64, true),
            (float(0.5), Int64, false),
            (float(f64::NAN), Int64, false),
            (float(2_f64.powi(53)), Int64, false),
            (float(19.9), Decimal128(12, 2), true),
            (float(19.999), Decimal128(12, 2), false),
            (float(0.1), Float32, false),
            (whole(2), Float64, true),
            (whole((1 << 53) + 1), Float64, false),
            (whole(128), Int8, false),
        ] {
            assert_eq!(convert("n", &column, &to).is_ok(), fits, "{column:?} as {to}");
            let map = MapArray::new_from_strings(["a", "b"].into_iter(), &column, &[0, 2]).unwrap();
            let to = conveyor_model::types::map_of(to);
            assert_eq!(convert("n", &(Arc::new(map) as ArrayRef), &to).is_ok(), fits, "{column:?} in {to}");
        }
    }

    #[test]
    fn a_small_dictionary_does_not_become_a_large_column() {
        let numbers = DataType::List(Arc::new(Field::new("item", DataType::Int64, true)));
        let declared = Arc::new(Schema::new(vec![Field::new("n", numbers.clone(), true)]));
        let item = Arc::new(Field::new("item", DataType::Int64, true));
        let long = Arc::new(Int64Array::from(vec![7; 1 << 16]));
        let lists = Arc::new(ListArray::new(item, OffsetBuffer::new(vec![0, 1 << 16].into()), long, None));
        let column = |rows| {
            let keys = Int32Array::from(vec![0; rows]);
            batch(vec![("n", Arc::new(DictionaryArray::<Int32Type>::new(keys, lists.clone())) as _)])
        };
        assert_eq!(fit(&declared, &column(20)).unwrap().column(0).data_type(), &numbers);
        // 512 GiB.
        let error = fit(&declared, &column(1 << 20)).unwrap_err();
        assert!(error.to_string().contains("smaller batches"), "{error}");
    }
}
