//! Pins Arrow's row encoding, which Arrow may change in any release. Stored state has keys, rows and the operands of
//! aggregates in that encoding, and the hash of an encoded key decides which subtask has its state.
//!
//! `row-encoding.golden` has the bytes of Arrow 59. If an upgrade changes them, keep writing the old ones instead of
//! editing that file.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{
    ArrayRef, Float64Array, Int32Array, RecordBatch, StringArray, StringViewArray, UnionArray,
};
use arrow::compute::{SortOptions, cast};
use arrow::datatypes::{DataType, Field, IntervalUnit, Schema, TimeUnit};
use arrow::json::ReaderBuilder;
use arrow_row::{RowConverter, SortField};
use conveyor_model::floats::canonical;
use conveyor_model::text::hex;
use conveyor_model::types::map_of;

use crate::partition::KeyEncoder;
use crate::row_codec::RowCodec;

/// Named samples. Each has the columns of one batch, and samples of one name must have the same bytes.
#[derive(Default)]
struct Samples(Vec<(&'static str, Vec<ArrayRef>)>);

impl Samples {
    /// Adds the values, and their casts to the types that are encoded alike.
    fn add(&mut self, name: &'static str, values: ArrayRef, alike: &[DataType]) {
        self.0.extend(alike.iter().map(|other| (name, vec![cast(&values, other).unwrap()])));
        self.0.push((name, vec![values]));
    }

    /// The same for the items of a JSON list.
    fn add_json(&mut self, name: &'static str, kind: DataType, items: &str, alike: &[DataType]) {
        self.add(name, from_json(kind, items), alike);
    }
}

/// The items of a JSON list, and then a null.
fn from_json(kind: DataType, items: &str) -> ArrayRef {
    let items: Vec<serde_json::Value> = serde_json::from_str(items).unwrap();
    let lines: String = items.iter().map(|item| format!("{{\"v\": {item}}}\n")).collect();
    let text = lines + "{}\n";
    let schema = Arc::new(Schema::new(vec![Field::new("v", kind, true)]));
    let mut reader = ReaderBuilder::new(schema).build(text.as_bytes()).unwrap();
    reader.next().unwrap().unwrap().column(0).clone()
}

fn add_numbers(samples: &mut Samples) {
    const SIGNED: &str = "[-100, 0, 1]";
    const UNSIGNED: &str = "[0, 1, 200]";
    samples.add_json("null", DataType::Null, "[]", &[]);
    samples.add_json("bool", DataType::Boolean, "[false, true]", &[]);
    samples.add_json("int8", DataType::Int8, SIGNED, &[]);
    samples.add_json("int16", DataType::Int16, SIGNED, &[]);
    samples.add_json("uint8", DataType::UInt8, UNSIGNED, &[]);
    samples.add_json("uint16", DataType::UInt16, UNSIGNED, &[]);
    samples.add_json("uint32", DataType::UInt32, UNSIGNED, &[]);
    samples.add_json("uint64", DataType::UInt64, UNSIGNED, &[]);
    samples.add_json("decimal128", DataType::Decimal128(38, 2), "[-1.25, 0, 12345.5]", &[]);
    samples.add_json("decimal256", DataType::Decimal256(76, 2), "[-1.25, 0, 12345.5]", &[]);

    let like_int32 = [
        DataType::Decimal32(9, 0),
        DataType::Date32,
        DataType::Time32(TimeUnit::Second),
        DataType::Time32(TimeUnit::Millisecond),
        DataType::Interval(IntervalUnit::YearMonth),
    ];
    samples.add_json("int32", DataType::Int32, SIGNED, &like_int32);
    let mut like_int64 = vec![
        DataType::Decimal64(18, 0),
        DataType::Date64,
        DataType::Time64(TimeUnit::Microsecond),
        DataType::Time64(TimeUnit::Nanosecond),
    ];
    for unit in [TimeUnit::Second, TimeUnit::Millisecond, TimeUnit::Microsecond, TimeUnit::Nanosecond] {
        like_int64.push(DataType::Duration(unit));
        like_int64.push(DataType::Timestamp(unit, None));
        like_int64.push(DataType::Timestamp(unit, Some("UTC".into())));
    }
    samples.add_json("int64", DataType::Int64, "[-100, 0, 1234567890123]", &like_int64);

    let negative_nan = f64::from_bits(0xfff8_0000_0000_0000);
    let floats = [-1.5, -0.0, 0.0, f64::INFINITY, negative_nan];
    let floats = Float64Array::from_iter(floats.into_iter().map(Some).chain([None]));
    samples.add("float16", cast(&floats, &DataType::Float16).unwrap(), &[]);
    samples.add("float32", cast(&floats, &DataType::Float32).unwrap(), &[]);
    samples.add("float64", Arc::new(floats), &[]);

    let intervals = StringArray::from(vec![Some("3 days 4 seconds"), Some("-1 month"), None]);
    for (name, unit) in [("day-time", IntervalUnit::DayTime), ("interval", IntervalUnit::MonthDayNano)] {
        samples.add(name, cast(&intervals, &DataType::Interval(unit)).unwrap(), &[]);
    }
}

fn add_texts(samples: &mut Samples) {
    // The encoding has four blocks of 8 bytes, and then blocks of 32.
    let alphabet = "abcdefghijklmnopqrstuvwxyz".repeat(3);
    let texts = [0, 1, 8, 9, 32, 33, 65].map(|length| Some(&alphabet[..length]));
    let texts = StringArray::from_iter(texts.into_iter().chain([Some("\0ü"), None]));
    let alike = [
        DataType::LargeUtf8,
        DataType::Utf8View,
        DataType::Binary,
        DataType::LargeBinary,
        DataType::BinaryView,
        DataType::Dictionary(Box::new(DataType::Int32), Box::new(DataType::Utf8)),
    ];
    samples.add("text", Arc::new(texts), &alike);
    samples.add_json("fixed binary", DataType::FixedSizeBinary(2), r#"["0000", "01ff"]"#, &[]);
}

fn add_nested(samples: &mut Samples) {
    let number = Arc::new(Field::new_list_field(DataType::Int64, true));
    let like_list = [
        DataType::LargeList(number.clone()),
        DataType::ListView(number.clone()),
        DataType::LargeListView(number.clone()),
    ];
    samples.add_json("list", DataType::List(number.clone()), "[[], [1], [null, -2]]", &like_list);
    samples.add_json("fixed list", DataType::FixedSizeList(number.clone(), 2), "[[1, 2], [null, -2]]", &[]);
    let texts = DataType::new_list(DataType::Utf8View, true);
    samples.add_json("list of text", texts.clone(), r#"[[""], ["a", null]]"#, &[]);
    samples.add_json("list of lists", DataType::new_list(texts, true), r#"[[[]], [["a"], null]]"#, &[]);

    let members = vec![Field::new("x", DataType::Float64, true), Field::new("s", DataType::Utf8View, true)];
    let record = DataType::Struct(members.into());
    samples.add_json("struct", record.clone(), r#"[{"x": -0.0, "s": "a"}, {}]"#, &[]);
    samples.add_json("list of structs", DataType::new_list(record, true), r#"[[{"x": 1.5}, null]]"#, &[]);
    samples.add_json("map", map_of(DataType::Int64), r#"[{}, {"a": 1, "b": null}]"#, &[]);

    let run_ends = Arc::new(Field::new("run_ends", DataType::Int32, false));
    let values = Arc::new(Field::new("values", DataType::Int64, true));
    samples.add_json("runs", DataType::RunEndEncoded(run_ends, values), "[1, 1, -2]", &[]);

    let branches = [Field::new("n", DataType::Int32, true), Field::new("s", DataType::Utf8View, true)];
    let children: Vec<ArrayRef> = vec![
        Arc::new(Int32Array::from(vec![Some(1), None, None])),
        Arc::new(StringViewArray::from(vec![Some("a"), Some("a"), None])),
    ];
    for offsets in [None, Some(vec![0, 0, 1].into())] {
        let fields = (0_i8..).zip(branches.clone().map(Arc::new)).collect();
        let union = UnionArray::try_new(fields, vec![0, 1, 0].into(), offsets, children.clone()).unwrap();
        samples.add("union", Arc::new(union), &[]);
    }
}

/// Columns without nulls, since `int64` keys of this kind are hashed without being encoded.
fn add_composite(samples: &mut Samples) {
    let numbers = from_json(DataType::Int64, "[-1, 7]").slice(0, 2);
    let texts = from_json(DataType::Utf8View, r#"["", "a"]"#).slice(0, 2);
    samples.0.push(("int64 without nulls", vec![numbers.clone()]));
    samples.0.push(("int64 and int64", vec![numbers.clone(), numbers.clone()]));
    samples.0.push(("text and int64", vec![texts, numbers]));
}

/// The bytes of each row, for each way in which state encodes these columns.
fn encodings(columns: &[ArrayRef]) -> Vec<(&'static str, Vec<String>)> {
    let names = Vec::from_iter((0..columns.len()).map(|index| index.to_string()));
    let rows = RecordBatch::try_from_iter(names.iter().zip(columns.iter().cloned())).unwrap();
    let stored = |codec: RowCodec| {
        let encoded = codec.encode_rows(&rows).unwrap();
        let bytes = Vec::from_iter((0..rows.num_rows()).map(|row| encoded.get(row)));
        let decoded = codec.decode(bytes.iter().copied()).unwrap();
        let again = codec.encode(&decoded).unwrap();
        assert_eq!(Vec::from_iter((0..rows.num_rows()).map(|row| again.get(row))), bytes, "{rows:?}");
        Vec::from_iter(bytes.into_iter().map(hex))
    };
    // Aggregates and `top` encode the terms of an order like this.
    let ordered = |options: SortOptions| {
        let fields =
            columns.iter().map(|column| SortField::new_with_options(column.data_type().clone(), options));
        let converter = RowConverter::new(fields.collect()).unwrap();
        let encoded = converter.convert_columns(&Vec::from_iter(columns.iter().map(canonical))).unwrap();
        Vec::from_iter(encoded.iter().map(|row| hex(row.data())))
    };
    let encoder = KeyEncoder::new(rows.schema_ref(), &names).unwrap();
    vec![
        ("key", encoder.encode(&rows).unwrap().iter().map(|row| hex(row.data())).collect()),
        ("key", stored(RowCodec::of_key(rows.schema_ref(), &names).unwrap())),
        ("hash", encoder.hash(&rows).unwrap().iter().map(|hash| format!("{hash:016x}")).collect()),
        ("row", stored(RowCodec::of_rows(rows.schema_ref()).unwrap())),
        ("ascending, nulls last", ordered(SortOptions::new(false, false))),
        ("descending, nulls last", ordered(SortOptions::new(true, false))),
        ("descending, nulls first", ordered(SortOptions::new(true, true))),
    ]
}

#[test]
fn each_type_keeps_its_stored_bytes() {
    let mut samples = Samples::default();
    add_numbers(&mut samples);
    add_texts(&mut samples);
    add_nested(&mut samples);
    add_composite(&mut samples);

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/row-encoding.golden");
    let golden = std::fs::read_to_string(path).unwrap();
    let mut unseen = BTreeSet::from_iter(golden.lines());
    let mut changed = Vec::new();
    for (name, columns) in samples.0 {
        for (usage, rows) in encodings(&columns) {
            let line = format!("{name}; {usage}: {}", rows.join(" "));
            unseen.remove(line.as_str());
            if !golden.lines().any(|expected| expected == line) {
                changed.push(format!("{line}\tfor {}", columns[0].data_type()));
            }
        }
    }
    assert!(changed.is_empty(), "stored state has other bytes than these:\n{}", changed.join("\n"));
    assert!(unseen.is_empty(), "no sample gives {unseen:#?}");
}
