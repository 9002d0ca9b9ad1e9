//! The Parquet encoder.
//!
//! It holds the first rows of a row group as they are, chooses each column's encoding from them, and encodes later rows as
//! they arrive. With many columns the writers would need far more memory than the rows: then it holds the whole row
//! group, and encodes one column at a time.

mod blocks;
mod dictionary;
mod flat;

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::concat_batches;
use arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef};
use conveyor_formats::Encoder;
use conveyor_formats::portable::{self, Form, PortableCast};
use conveyor_model::Result;
use conveyor_model::credit;
use conveyor_model::sink::Refused;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::{
    ArrowColumnWriter, ArrowRowGroupWriterFactory, ArrowWriterOptions, compute_leaves,
};
use parquet::basic::{Compression, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};

use self::blocks::Blocks;
use self::flat::FlatWriter;
use super::{Codec, FLUSH, ZSTD_LEVEL, failed, unfit};
use crate::parquet::intervals;

/// Dictionary size above which a column falls back to plain encoding. It costs several times this much memory.
const DICTIONARY_BYTES: usize = 512 << 10;
/// Approximate memory of a column's writer besides its values, mostly for compression.
const WRITER_BYTES: usize = 768 << 10;
/// All writers are open at once only if they need no more memory than this many row groups.
const WRITERS_SHARE: usize = 4;
/// The encodings are chosen from fewer rows than usual if those take this many bytes.
const SAMPLE_BYTES: usize = 1 << 20;
/// Approximate overhead of an array, excluding its buffers.
const ARRAY_BYTES: usize = 160;
/// Small batches are concatenated once there are this many.
const LOOSE: usize = 8;

/// Writes a Parquet file.
pub struct ParquetEncoder {
    file: SerializedFileWriter<Blocks>,
    columns: Columns,
    fit: PortableCast,
    /// A row group is closed at this many rows or bytes in memory.
    row_group_rows: usize,
    row_group_bytes: usize,
    is_wide: bool,
    /// Rows of the open row group. They are either in `held`, with the bytes of each batch, or in `writers`.
    rows: usize,
    held: Vec<(RecordBatch, usize)>,
    writers: Vec<ColumnWriter>,
}

/// Makes the writers of columns.
struct Columns {
    fields: Vec<(FieldRef, TypePtr)>,
    codec: Compression,
    plain: Arc<WriterProperties>,
    with_dictionary: Arc<WriterProperties>,
}

enum ColumnWriter {
    Flat(Box<FlatWriter>),
    /// Structs and lists, with a writer for each leaf.
    Nested(FieldRef, Vec<FlatWriter>),
    /// The library's writer of each leaf, and the memory that they use without rows, mainly for dictionary tables.
    Leaves(FieldRef, Vec<ArrowColumnWriter>, usize),
}

impl Columns {
    /// A writer for each column, with the values that are `held`, in a row group of at most `rows`.
    fn writers(
        &self,
        held: &[(RecordBatch, usize)],
        rows: usize,
    ) -> impl Iterator<Item = Result<ColumnWriter, ParquetError>> {
        self.fields.iter().enumerate().map(move |(at, (field, stored))| {
            let mut parts = held.iter().map(|(rows, _)| rows.column(at));
            let mut writer = self.writer(field, stored, parts.clone(), rows)?;
            parts.try_for_each(|part| writer.write(part))?;
            Ok(writer)
        })
    }

    fn writer<'a>(
        &self,
        field: &FieldRef,
        stored: &TypePtr,
        parts: impl Iterator<Item = &'a ArrayRef> + Clone,
        rows: usize,
    ) -> Result<ColumnWriter, ParquetError> {
        // The library only creates writers for all columns of a file, so each column poses as a file.
        let alone = Arc::new(Type::group_type_builder("column").with_fields(vec![stored.clone()]).build()?);
        let stored = SchemaDescriptor::new(alone.clone());
        let has_dictionary = dictionary::pays(parts.clone(), rows);
        if let Some(flat) = FlatWriter::new(field.data_type(), stored.column(0), self.codec, has_dictionary) {
            return Ok(ColumnWriter::Flat(Box::new(flat)));
        }
        if matches!(field.data_type(), DataType::Struct(_) | DataType::List(_)) {
            let samples = parts
                .map(|part| flat::leaves(field, &part.slice(0, part.len().min(dictionary::SAMPLE_ROWS))));
            let samples: Vec<_> = samples.collect::<Result<_, _>>()?;
            let writers = samples[0].iter().enumerate().map(|(at, leaf)| {
                let has_dictionary = dictionary::pays(samples.iter().map(|leaves| &leaves[at].values), rows);
                FlatWriter::new(leaf.values.data_type(), stored.column(at), self.codec, has_dictionary)
            });
            if let Some(writers) = writers.collect() {
                return Ok(ColumnWriter::Nested(field.clone(), writers));
            }
        }
        let properties = if has_dictionary { &self.with_dictionary } else { &self.plain };
        let alone = SerializedFileWriter::new(std::io::sink(), alone, properties.clone())?;
        let leaves = ArrowRowGroupWriterFactory::new(&alone, Arc::new(Schema::new([field.clone()])))
            .create_column_writers(0)?;
        let empty_bytes = leaves.iter().map(ArrowColumnWriter::memory_size).sum();
        Ok(ColumnWriter::Leaves(field.clone(), leaves, empty_bytes))
    }
}

impl ColumnWriter {
    fn write(&mut self, values: &ArrayRef) -> Result<(), ParquetError> {
        match self {
            Self::Flat(flat) => flat.write(values),
            Self::Nested(field, writers) => (0..values.len()).step_by(flat::STEP).try_for_each(|from| {
                let leaves = flat::leaves(field, &values.slice(from, flat::STEP.min(values.len() - from)))?;
                writers.iter_mut().zip(leaves).try_for_each(|(writer, leaf)| writer.write_leaf(leaf))
            }),
            Self::Leaves(field, leaves, _) => leaves
                .iter_mut()
                .zip(&compute_leaves(field, values)?)
                .try_for_each(|(leaf, values)| leaf.write(values)),
        }
    }

    fn memory(&self) -> usize {
        match self {
            Self::Flat(flat) => flat.memory(),
            Self::Nested(_, writers) => writers.iter().map(FlatWriter::memory).sum(),
            Self::Leaves(_, leaves, empty) => {
                leaves.iter().map(ArrowColumnWriter::memory_size).sum::<usize>().saturating_sub(*empty)
            }
        }
    }

    /// About its size in the file.
    fn bytes(&self) -> usize {
        match self {
            Self::Flat(flat) => flat.bytes(),
            Self::Nested(_, writers) => writers.iter().map(FlatWriter::bytes).sum(),
            Self::Leaves(_, leaves, _) => {
                leaves.iter().map(ArrowColumnWriter::get_estimated_total_bytes).sum()
            }
        }
    }

    fn close(self, group: &mut SerializedRowGroupWriter<'_, Blocks>) -> Result<(), ParquetError> {
        match self {
            Self::Flat(flat) => flat.close().and_then(|(bytes, column)| group.append_column(&bytes, column)),
            Self::Nested(_, writers) => {
                writers.into_iter().try_for_each(|leaf| Self::Flat(Box::new(leaf)).close(group))
            }
            Self::Leaves(_, leaves, _) => {
                leaves.into_iter().try_for_each(|leaf| leaf.close()?.append_to_row_group(group))
            }
        }
    }
}

impl ParquetEncoder {
    /// An encoder that closes a row group at this many `rows`, or `bytes` in memory.
    pub fn open(schema: &SchemaRef, codec: Codec, rows: usize, bytes: u64) -> Result<Box<dyn Encoder>> {
        let codec = match codec {
            Codec::Zstd => {
                Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL).map_err(|e| failed("Parquet", e))?)
            }
            Codec::Snappy => Compression::SNAPPY,
            _ => Compression::UNCOMPRESSED,
        };
        let fit = PortableCast::new(schema, Form::Parquet)?;
        let file = begin_file(fit.schema()).map_err(|e| unfit("Parquet", e))?;
        let properties = |dictionary| {
            let properties =
                WriterProperties::builder().set_compression(codec).set_dictionary_enabled(dictionary);
            Arc::new(properties.set_dictionary_page_size_limit(DICTIONARY_BYTES).build())
        };
        let stored = file.schema_descr().root_schema().get_fields().iter().cloned();
        let fields = fit.schema().fields().iter().cloned().zip(stored).collect();
        let row_group_bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        Ok(Box::new(Self {
            columns: Columns { fields, codec, plain: properties(false), with_dictionary: properties(true) },
            is_wide: file.schema_descr().num_columns() * WRITER_BYTES / WRITERS_SHARE > row_group_bytes,
            file,
            fit,
            row_group_rows: rows.max(1),
            row_group_bytes,
            rows: 0,
            held: Vec::new(),
            writers: Vec::new(),
        }))
    }

    fn write(&mut self, mut rows: RecordBatch) -> Result<(), ParquetError> {
        while rows.num_rows() > 0 {
            let taken = rows.num_rows().min(self.row_group_rows - self.rows);
            let rest = (taken < rows.num_rows()).then(|| rows.slice(taken, rows.num_rows() - taken));
            self.append(if rest.is_some() { rows.slice(0, taken) } else { rows })?;
            if self.rows == self.row_group_rows || self.open_bytes() > self.row_group_bytes {
                self.close_row_group()?;
            }
            let Some(rest) = rest else { break };
            rows = rest;
        }
        Ok(())
    }

    fn append(&mut self, rows: RecordBatch) -> Result<(), ParquetError> {
        self.rows += rows.num_rows();
        if !self.writers.is_empty() {
            return self
                .writers
                .iter_mut()
                .zip(rows.columns())
                .try_for_each(|(writer, values)| writer.write(values));
        }
        self.hold(rows)?;
        if !self.is_wide && (self.rows >= dictionary::SAMPLE_ROWS || self.open_bytes() >= SAMPLE_BYTES) {
            let held = std::mem::take(&mut self.held);
            self.writers = self.columns.writers(&held, self.row_group_rows).collect::<Result<_, _>>()?;
        }
        Ok(())
    }

    /// Memory of the open row group.
    fn open_bytes(&self) -> usize {
        let held = self.held.iter().map(|(rows, bytes)| bytes + rows.num_columns() * ARRAY_BYTES);
        held.chain(self.writers.iter().map(ColumnWriter::memory)).sum()
    }

    fn hold(&mut self, rows: RecordBatch) -> Result<(), ParquetError> {
        let small = rows.num_columns() * ARRAY_BYTES;
        self.held.push(weighed(rows)?);
        // Rows that arrive one by one would fill the row group with array overhead.
        if self.held.iter().rev().take_while(|(_, bytes)| *bytes < small).count() >= LOOSE {
            let loose = self.held.split_off(self.held.len() - LOOSE);
            let joined = concat_batches(loose[0].0.schema_ref(), loose.iter().map(|(rows, _)| rows))?;
            self.held.push(weighed(joined)?);
        }
        Ok(())
    }

    fn close_row_group(&mut self) -> Result<(), ParquetError> {
        let (held, rows) = (std::mem::take(&mut self.held), std::mem::take(&mut self.rows));
        let unopened = (!held.is_empty()).then(|| self.columns.writers(&held, rows));
        let mut group = self.file.next_row_group()?;
        for writer in self.writers.drain(..).map(Ok).chain(unopened.into_iter().flatten()) {
            writer?.close(&mut group)?;
        }
        group.close().map(drop)
    }
}

fn begin_file(schema: &SchemaRef) -> Result<SerializedFileWriter<Blocks>, ParquetError> {
    let types = portable::arrow_schema(schema).map(|(key, value)| vec![KeyValue::new(key, value)]);
    let properties =
        WriterProperties::builder().set_key_value_metadata(types).set_created_by("conveyor".to_owned());
    // The writer would embed our internal Arrow types, which few other programs support.
    let mut options =
        ArrowWriterOptions::new().with_properties(properties.build()).with_skip_arrow_metadata(true);
    if let Some(schema) = intervals::written(schema)? {
        options = options.with_parquet_schema(schema);
    }
    Ok(ArrowWriter::try_new_with_options(Blocks::default(), schema.clone(), options)?
        .into_serialized_writer()?
        .0)
}

/// Rows and their size. They are copied if they retain more than twice that much memory.
fn weighed(rows: RecordBatch) -> Result<(RecordBatch, usize), ParquetError> {
    let bytes = usize::try_from(credit::cost(&rows)).unwrap_or(usize::MAX);
    let kept: usize = rows.columns().iter().map(|column| column.get_buffer_memory_size()).sum();
    if kept / 2 <= bytes {
        return Ok((rows, bytes));
    }
    Ok((credit::detached(&rows, 0..rows.num_rows())?, bytes))
}

impl Encoder for ParquetEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused> {
        let (rows, refused) = self.fit.rows(rows).map_err(|e| failed("Parquet", e))?;
        self.write(rows).map_err(|e| failed("Parquet", e))?;
        // A closed row group leaves in parts, at least as fast as the next one takes its memory.
        let most = FLUSH.max(self.memory().saturating_sub(self.row_group_bytes));
        self.file.inner_mut().drain_into(out, most);
        Ok(refused)
    }

    fn memory(&self) -> usize {
        self.open_bytes() + self.file.inner().bytes()
    }

    fn ease(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        if self.file.inner().bytes() == 0 {
            if self.rows == 0 {
                return Ok(false);
            }
            self.close_row_group().map_err(|e| failed("Parquet", e))?;
        }
        self.file.inner_mut().drain_into(out, FLUSH);
        Ok(true)
    }

    fn finish(&mut self, out: &mut Vec<u8>) -> Result<()> {
        while self.ease(out)? {}
        self.file.finish().map_err(|e| failed("Parquet", e))?;
        self.file.inner_mut().drain_into(out, usize::MAX);
        Ok(())
    }

    fn buffered(&self) -> usize {
        let encoded: usize = self.writers.iter().map(ColumnWriter::bytes).sum();
        // In a file, a text has a length of 4 bytes instead of a view of 16.
        let texts =
            self.columns.fields.iter().filter(|(field, _)| *field.data_type() == DataType::Utf8View).count();
        let held = self.held.iter().map(|(rows, bytes)| bytes.saturating_sub(12 * texts * rows.num_rows()));
        held.sum::<usize>() + encoded + self.file.inner().bytes()
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Int64Array, ListArray, StringArray, StringViewArray, StructArray};
    use arrow::datatypes::Int64Type;
    use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};

    use super::*;

    /// Columns with one and two leaves.
    fn rows(count: i64) -> RecordBatch {
        let column = |at: i64| {
            let values = (0..count).map(|row| (row % 7 != 0).then_some(row * 1000 + at));
            let numbers: ArrayRef = Arc::new(values.clone().collect::<Int64Array>());
            let texts: ArrayRef =
                Arc::new(values.clone().map(|n| Some(n?.to_string())).collect::<StringArray>());
            let column: ArrayRef = match at % 5 {
                0 => texts,
                1 => Arc::new(StructArray::try_from(vec![("n", numbers), ("t", texts)]).unwrap()),
                2 => {
                    Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(values.map(|n| Some([n, n]))))
                }
                _ => numbers,
            };
            (format!("c{at}"), column)
        };
        RecordBatch::try_from_iter((0..71).map(column)).unwrap()
    }

    /// The rows of each row group of a file that holds all rows.
    fn row_groups(count: usize, batch: usize, most_rows: usize) -> Vec<i64> {
        let (rows, mut file) = (rows(count as i64), Vec::new());
        let mut encoder = ParquetEncoder::open(&rows.schema(), Codec::Zstd, most_rows, 1 << 20).unwrap();
        for from in (0..count).step_by(batch) {
            assert!(encoder.encode(&rows.slice(from, batch), &mut file).unwrap().is_empty());
            assert!(encoder.memory() <= 1 << 20);
        }
        encoder.finish(&mut file).unwrap();
        let reader = ParquetRecordBatchReaderBuilder::try_new(bytes::Bytes::from(file)).unwrap();
        let groups = reader.metadata().row_groups().iter().map(|group| group.num_rows()).collect();
        let read: Vec<_> = reader.build().unwrap().map(Result::unwrap).collect();
        assert_eq!(concat_batches(&rows.schema(), &read).unwrap(), rows);
        groups
    }

    #[test]
    fn only_columns_that_repeat_get_a_dictionary_and_all_get_statistics() {
        let numbers = |distinct: i64| (0..60_000).map(move |row| row % distinct);
        let ints = |distinct| Arc::new(numbers(distinct).collect::<Int64Array>()) as ArrayRef;
        let texts = |distinct| {
            Arc::new(StringViewArray::from_iter_values(numbers(distinct).map(|n| format!("{n:60}"))))
                as ArrayRef
        };
        let columns = [("a", ints(9)), ("b", ints(60_000)), ("c", texts(300)), ("d", texts(60_000))];
        let (rows, mut file) = (RecordBatch::try_from_iter(columns).unwrap(), Vec::new());
        // Each row group takes several calls to leave the encoder.
        let mut encoder = ParquetEncoder::open(&rows.schema(), Codec::None, 30_000, 16 << 20).unwrap();
        for from in (0..60_000).step_by(400) {
            encoder.encode(&rows.slice(from, 400), &mut file).unwrap();
        }
        encoder.finish(&mut file).unwrap();
        let options = ArrowReaderOptions::new().with_schema(rows.schema());
        let reader =
            ParquetRecordBatchReaderBuilder::try_new_with_options(bytes::Bytes::from(file), options).unwrap();
        for chunks in [0, 1].map(|group| reader.metadata().row_group(group).columns()) {
            let dictionaries: Vec<_> =
                chunks.iter().map(|chunk| chunk.dictionary_page_offset().is_some()).collect();
            assert_eq!(dictionaries, [true, false, true, false]);
            assert!(
                chunks
                    .iter()
                    .all(|chunk| chunk.statistics().is_some() && chunk.column_index_offset().is_some())
            );
        }
        assert_eq!(reader.with_batch_size(60_000).build().unwrap().next().unwrap().unwrap(), rows);
    }

    #[test]
    fn row_groups_end_at_their_rows_or_bytes_whatever_the_batches_are() {
        assert_eq!(row_groups(250, 250, 100), [100, 100, 50]);
        assert_eq!(row_groups(200, 40, 100), [100, 100]);
        assert_eq!(row_groups(300, 1, 1000), [300]);
        // About 3 MB.
        let groups = row_groups(3000, 100, 10_000);
        assert!((3..=6).contains(&groups.len()), "{groups:?}");
    }
}
