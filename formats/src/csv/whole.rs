//! CSV round-trip tests, for every type and its edge values.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch, StringArray, new_null_array};
use arrow::compute::{cast, concat};
use arrow::datatypes::{DataType, Field, Schema, TimeUnit};

use crate::text::testing::{all, decode, encode};
use crate::{CsvOptions, TextFormat};

fn texts(values: &[&str], kind: &DataType) -> ArrayRef {
    let texts: ArrayRef = Arc::new(StringArray::from(values.to_vec()));
    let found = cast(&texts, kind).expect("values of the type");
    assert_eq!(found.null_count(), 0, "{kind}");
    found
}

/// Columns of all types that CSV supports, with their edge values.
fn columns() -> Vec<ArrayRef> {
    let utc = |unit| DataType::Timestamp(unit, Some("UTC".into()));
    let times =
        ["1970-01-01T00:00:00", "0001-01-01T00:00:00", "9999-12-31T23:59:59", "2024-02-29T12:30:00.123"];
    let mut columns = vec![
        texts(&["true", "false"], &DataType::Boolean),
        texts(&["-128", "127"], &DataType::Int8),
        texts(&["-32768", "32767"], &DataType::Int16),
        texts(&["-2147483648", "2147483647", "0"], &DataType::Int32),
        texts(&["-9223372036854775808", "9223372036854775807", "1200"], &DataType::Int64),
        texts(&["255"], &DataType::UInt8),
        texts(&["65535"], &DataType::UInt16),
        texts(&["4294967295"], &DataType::UInt32),
        texts(&["18446744073709551615"], &DataType::UInt64),
        texts(&["0.1", "-1.5", "3.4028235e38", "1e-45"], &DataType::Float32),
        texts(
            &["0.30000000000000004", "-0.0", "1e300", "5e-324", "1.234", "inf", "-inf"],
            &DataType::Float64,
        ),
        texts(&["12345678901234567.89", "-0.01", "1.20"], &DataType::Decimal128(38, 2)),
        texts(&["0001-01-01", "9999-12-31", "2024-02-29"], &DataType::Date32),
        texts(&["00:00:00", "23:59:59.999999"], &DataType::Time64(TimeUnit::Microsecond)),
        texts(&times, &DataType::Timestamp(TimeUnit::Millisecond, None)),
        texts(&times, &utc(TimeUnit::Microsecond)),
        texts(&times[..1], &utc(TimeUnit::Nanosecond)),
        texts(
            &[
                "",
                " ",
                " a",
                "a ",
                "\\N",
                "NULL",
                "NA",
                "a,b",
                "a;b",
                "\"",
                "'a'",
                "two\nlines",
                "\r\n",
                "\u{feff}x",
                "#",
                "x",
                "1,5",
                "01/02/2024",
                "\u{1a}",
            ],
            &DataType::Utf8View,
        ),
        cast(&texts(&["", "a", "\u{0}b"], &DataType::Utf8View), &DataType::Binary).expect("bytes"),
    ];
    let list = |text: &str, kind: &DataType| {
        let field = Arc::new(Field::new("x", kind.clone(), true));
        let format = TextFormat::Ndjson;
        decode(&format, all(&Arc::new(Schema::new(vec![field]))), text.as_bytes(), &[999])
            .rows
            .column(0)
            .clone()
    };
    let numbers = DataType::List(Arc::new(Field::new("item", DataType::Int64, true)));
    columns.push(list("{\"x\":[]}\n{\"x\":[1,null]}\n", &numbers));
    let object = DataType::Struct(vec![Field::new("a", DataType::Utf8View, true)].into());
    columns.push(list("{\"x\":{\"a\":\"b, \\\"c\\\"\"}}\n{\"x\":{\"a\":null}}\n", &object));
    columns
}

fn comes_back(rows: &RecordBatch, csv: &CsvOptions) {
    let format = TextFormat::Csv(csv.clone());
    let text = encode(&format, rows);
    let found = decode(&format, all(&rows.schema()), text.as_bytes(), &[50, 3]);
    assert_eq!((&found.rows, &found.rejected), (rows, &vec![]), "{text}");
}

/// Nulls at the start, between values and at the end.
fn with_nulls(column: &ArrayRef) -> ArrayRef {
    let null = new_null_array(column.data_type(), 1);
    let (first, rest) = (column.slice(0, 1), column.slice(1, column.len() - 1));
    concat(&[&null, &first, &null, &rest, &null, &null]).expect("one type")
}

#[test]
fn every_value_of_every_type_comes_back() {
    for csv in [CsvOptions::default(), CsvOptions { delimiter: b';', ..CsvOptions::default() }] {
        for column in columns() {
            let column = with_nulls(&column);
            let kind = column.data_type().clone();
            let alone = Schema::new(vec![Field::new("x", kind.clone(), true)]);
            comes_back(&RecordBatch::try_new(Arc::new(alone), vec![column.clone()]).expect("a column"), &csv);
            let twice = Schema::new(vec![Field::new("x", kind.clone(), true), Field::new("y", kind, true)]);
            comes_back(
                &RecordBatch::try_new(Arc::new(twice), vec![column.clone(), column]).expect("columns"),
                &csv,
            );
        }
    }
}

#[test]
fn a_row_like_the_header_is_a_row() {
    let schema = Schema::new(vec![
        Field::new("en", DataType::Utf8View, true),
        Field::new("de", DataType::Utf8View, true),
    ]);
    let columns = vec![texts(&["en", "x"], &DataType::Utf8View), texts(&["de", "y"], &DataType::Utf8View)];
    comes_back(&RecordBatch::try_new(Arc::new(schema), columns).expect("columns"), &CsvOptions::default());
}
