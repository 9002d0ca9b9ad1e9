//! The fast path against the library's writer and reader.

use std::sync::Arc;

use arrow::array::{Float64Array, Int64Array, ListArray, RecordBatch, StructArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::compute::{cast, concat_batches};
use arrow::datatypes::{Field, TimeUnit};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::file::metadata::PageIndexPolicy;
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::encode::{Codec, ParquetEncoder};

/// Stretches of rows, each with its own number of distinct values, share of nulls and length of runs.
fn numbers() -> impl Strategy<Value = Int64Array> {
    let stretch = (
        select(vec![1, 7, 600, 3000, 23_000, 70_000]),
        select(vec![1, 2, 5, 300, 1 << 28]),
        select(vec![0, 0, 3, 10]),
        select(vec![1, 1, 50]),
        0..999_i64,
    );
    prop::collection::vec(stretch, 1..4).prop_map(|stretches| {
        let numbers = stretches.into_iter().flat_map(|(rows, distinct, nulls, run, seed)| {
            (0..rows).map(move |row: i64| {
                ((row + seed) * 7 % 10 >= nulls)
                    .then_some((row / run + seed) * 2_654_435_761 % distinct - seed % 3)
            })
        });
        numbers.collect()
    })
}

fn column(numbers: &Int64Array, of: &DataType) -> ArrayRef {
    let float =
        |number: i64| *[f64::NAN, -0.0, f64::INFINITY].get(number as usize).unwrap_or(&(number as f64 / 4.0));
    let text = |number: i64| match number % 5 {
        0 => String::new(),
        1 => format!("{}{number}", "a\u{7ff}".repeat(30)),
        2 => format!("same start {number}"),
        _ => number.to_string(),
    };
    match of {
        DataType::Float64 => {
            Arc::new(Float64Array::from_iter(numbers.iter().map(|number| number.map(float))))
        }
        DataType::Utf8View => {
            Arc::new(StringViewArray::from_iter(numbers.iter().map(|number| number.map(text))))
        }
        _ => cast(numbers, of).unwrap(),
    }
}

/// Puts values into a struct, or into lists of up to `longest` items. Every `gap`th of those is null, and still has its values.
fn wrap(values: ArrayRef, (longest, gap): (usize, Option<usize>)) -> ArrayRef {
    let field = |name| Arc::new(Field::new(name, values.data_type().clone(), values.nulls().is_some()));
    let nulls = |rows: usize| gap.map(|gap| NullBuffer::from_iter((1..=rows).map(|row| row % gap != 0)));
    if longest == 0 {
        return Arc::new(StructArray::new(
            [field("a"), field("b")].into(),
            vec![values.clone(); 2],
            nulls(values.len()),
        ));
    }
    let starts = (0..).scan(0, |end, row| Some(std::mem::replace(end, *end + row * 69_997 % (longest + 1))));
    let offsets = starts.take_while(|start| *start < values.len()).chain([values.len()]);
    let offsets = OffsetBuffer::new(offsets.map(|offset| offset as i32).collect());
    Arc::new(ListArray::new(field("item"), offsets.clone(), values.clone(), nulls(offsets.len() - 1)))
}

fn by_encoder(rows: &RecordBatch, batch: usize, codec: Codec) -> ParquetRecordBatchReaderBuilder<Bytes> {
    let (mut encoder, mut file) =
        (ParquetEncoder::open(&rows.schema(), codec, 1 << 20, 1 << 30).unwrap(), Vec::new());
    for from in (0..rows.num_rows()).step_by(batch) {
        encoder.encode(&rows.slice(from, batch.min(rows.num_rows() - from)), &mut file).unwrap();
    }
    encoder.finish(&mut file).unwrap();
    open(file, rows)
}

fn open(file: Vec<u8>, rows: &RecordBatch) -> ParquetRecordBatchReaderBuilder<Bytes> {
    let options = ArrowReaderOptions::new()
        .with_schema(rows.schema())
        .with_page_index_policy(PageIndexPolicy::Optional);
    ParquetRecordBatchReaderBuilder::try_new_with_options(file.into(), options).unwrap()
}

fn by_library(rows: &RecordBatch) -> ParquetRecordBatchReaderBuilder<Bytes> {
    let mut writer = ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
    writer.write(rows).unwrap();
    open(writer.into_inner().unwrap(), rows)
}

fn page_bounds(index: &ColumnIndexMetaData, page: usize) -> Option<[Option<Vec<u8>>; 2]> {
    use parquet::data_type::AsBytes as _;
    macro_rules! of {
        ($($kind:ident),*) => {
            match index {
                $(ColumnIndexMetaData::$kind(of) => Some([of.min_value(page), of.max_value(page)].map(|one| Some(one?.as_bytes().to_vec()))),)*
                _ => None,
            }
        };
    }
    of!(INT32, INT64, DOUBLE, BYTE_ARRAY)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    #[test]
    fn values_and_statistics_are_those_of_the_library(
        numbers in numbers(),
        of in select(vec![
            DataType::Int32, DataType::Int64, DataType::Date32, DataType::Timestamp(TimeUnit::Microsecond, None), DataType::Decimal128(9, 0),
            DataType::Decimal128(18, 4), DataType::Float64, DataType::Float64, DataType::Utf8View, DataType::Utf8View, DataType::Utf8View,
        ]),
        (batch, codec) in (select(vec![97, 8192, 100_000]), select(vec![Codec::None, Codec::Snappy, Codec::Zstd])),
    ) {
        let (rows, count) = (RecordBatch::try_from_iter([("c", column(&numbers, &of))]).unwrap(), numbers.len());
        let (reader, library) = (by_encoder(&rows, batch, codec), by_library(&rows));
        let [ours, theirs] = [&reader, &library].map(|file| file.metadata().row_group(0).column(0));
        prop_assert_eq!(ours.statistics(), theirs.statistics());
        prop_assert_eq!(ours.unencoded_byte_array_data_bytes(), theirs.unencoded_byte_array_data_bytes());

        let starts = reader.metadata().offset_index().unwrap()[0][0].page_locations().iter().map(|page| page.first_row_index as usize);
        for (page, (start, end)) in starts.clone().zip(starts.skip(1).chain([count])).enumerate() {
            let alone = by_library(&rows.slice(start, end - start));
            let expected = alone.metadata().row_group(0).column(0).statistics().unwrap();
            match reader.metadata().column_index().and_then(|index| page_bounds(&index[0][0], page)) {
                Some(bounds) => prop_assert_eq!(bounds, [expected.min_bytes_opt(), expected.max_bytes_opt()].map(|one| one.map(<[u8]>::to_vec))),
                None => prop_assert_eq!(&of, &DataType::Float64),
            }
        }
        let read = Vec::from_iter(reader.build().unwrap().map(Result::unwrap));
        prop_assert!(concat_batches(&rows.schema(), &read).unwrap() == rows);
    }

    #[test]
    fn nested_values_and_statistics_are_those_of_the_library(
        numbers in numbers(),
        of in select(vec![DataType::Int32, DataType::Decimal128(18, 4), DataType::Float64, DataType::Utf8View, DataType::Boolean]),
        layers in prop::collection::vec((select(vec![0, 0, 1, 5, 5, 70_000]), select(vec![None, None, Some(1), Some(2), Some(9), Some(5000)])), 1..4),
        batch in select(vec![97, 8192, 100_000]),
    ) {
        let rows = RecordBatch::try_from_iter([("c", layers.into_iter().fold(column(&numbers, &of), wrap))]).unwrap();
        let (reader, library) = (by_encoder(&rows, batch, Codec::None), by_library(&rows));
        for (ours, theirs) in reader.metadata().row_group(0).columns().iter().zip(library.metadata().row_group(0).columns()) {
            prop_assert_eq!((ours.num_values(), ours.statistics()), (theirs.num_values(), theirs.statistics()));
        }
        // With an offset, the reader skips pages by the row counts in the index.
        let skipped = if batch == 97 { rows.num_rows() * 2 / 3 } else { 0 };
        let [ours, theirs] = [reader, library].map(|file| Vec::from_iter(file.with_offset(skipped).build().unwrap().map(Result::unwrap)));
        prop_assert!(!ours.is_empty() && ours == theirs);
    }
}
