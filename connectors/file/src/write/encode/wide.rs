//! Parquet with thousands of columns: buffers rows as is, and encodes a row group a few columns at a time.
//!
//! Each column writer needs about 100 KiB for compression. With one open per column, each batch would touch
//! far more memory than it has data.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::Schema;
use conveyor_formats::Encoder;
use conveyor_formats::portable::PortableCast;
use conveyor_model::Result;
use conveyor_model::credit;
use conveyor_model::sink::Refused;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::{ArrowRowGroupWriterFactory, compute_leaves};
use parquet::errors::ParquetError;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::Type;

use super::failed;
use super::parking::Shared;

/// Columns whose writers are open at once.
const BAND: usize = 4;
/// Approximate overhead of an array, excluding its buffers.
const ARRAY_BYTES: usize = 160;
/// Small batches are concatenated once there are this many.
const LOOSE: usize = 8;

pub(super) struct WideEncoder {
    file: SerializedFileWriter<Shared>,
    /// Each makes the writers of [`BAND`] columns.
    bands: Vec<ArrowRowGroupWriterFactory>,
    fit: PortableCast,
    sink: Shared,
    row_group_bytes: usize,
    /// The open row group: batches, each with the bytes of its buffers.
    held: Vec<(RecordBatch, usize)>,
}

impl WideEncoder {
    /// Takes over a writer that has no rows yet.
    pub(super) fn new(
        writer: ArrowWriter<Shared>,
        fit: PortableCast,
        sink: Shared,
        row_group_bytes: usize,
    ) -> Result<Self, ParquetError> {
        let (file, _) = writer.into_serialized_writer()?;
        let (root, mut bands) = (file.schema_descr().root_schema(), Vec::new());
        for (types, fields) in root.get_fields().chunks(BAND).zip(fit.schema().fields().chunks(BAND)) {
            // The library only creates writers for all columns of a file, so each band poses as a file.
            let band = Type::group_type_builder(root.name()).with_fields(types.to_vec()).build()?;
            let band = SerializedFileWriter::new(std::io::sink(), Arc::new(band), file.properties().clone())?;
            bands.push(ArrowRowGroupWriterFactory::new(&band, Arc::new(Schema::new(fields))));
        }
        Ok(Self { file, bands, fit, sink, row_group_bytes, held: Vec::new() })
    }

    fn write(&mut self, mut rows: RecordBatch) -> Result<(), ParquetError> {
        let most = self.file.properties().max_row_group_row_count().unwrap_or(usize::MAX);
        loop {
            let room = most - self.held.iter().map(|(rows, _)| rows.num_rows()).sum::<usize>();
            if rows.num_rows() < room {
                break;
            }
            self.held.push((rows.slice(0, room), 0));
            self.close_row_group()?;
            rows = rows.slice(room, rows.num_rows() - room);
        }
        if rows.num_rows() > 0 {
            self.hold(rows)?;
        }
        if self.memory() > self.row_group_bytes { self.close_row_group() } else { Ok(()) }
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
        let (held, number) = (std::mem::take(&mut self.held), self.file.flushed_row_groups().len());
        let mut group = self.file.next_row_group()?;
        for (at, (band, fields)) in self.bands.iter().zip(self.fit.schema().fields().chunks(BAND)).enumerate()
        {
            let mut writers = band.create_column_writers(number)?;
            for (rows, _) in &held {
                let mut writers = writers.iter_mut();
                for (field, column) in fields.iter().zip(&rows.columns()[at * BAND..]) {
                    for (leaf, writer) in compute_leaves(field, column)?.iter().zip(&mut writers) {
                        writer.write(leaf)?;
                    }
                }
            }
            for writer in writers {
                writer.close()?.append_to_row_group(&mut group)?;
            }
        }
        group.close().map(drop)
    }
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

impl Encoder for WideEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused> {
        let (rows, refused) = self.fit.rows(rows).map_err(|e| failed("Parquet", e))?;
        self.write(rows).map_err(|e| failed("Parquet", e))?;
        self.sink.drain_into(out);
        Ok(refused)
    }

    fn memory(&self) -> usize {
        self.buffered() + self.held.len() * self.fit.schema().fields().len() * ARRAY_BYTES
    }

    fn ease(&mut self, out: &mut Vec<u8>) -> Result<bool> {
        if self.held.is_empty() {
            return Ok(false);
        }
        self.close_row_group().map_err(|e| failed("Parquet", e))?;
        self.sink.drain_into(out);
        Ok(true)
    }

    fn finish(&mut self, out: &mut Vec<u8>) -> Result<()> {
        self.ease(out)?;
        self.file.finish().map_err(|e| failed("Parquet", e))?;
        self.sink.drain_into(out);
        Ok(())
    }

    fn buffered(&self) -> usize {
        self.held.iter().map(|(_, bytes)| bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Int64Array, ListArray, StringArray, StructArray};
    use arrow::datatypes::Int64Type;
    use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

    use super::super::ParquetEncoder;
    use super::*;
    use crate::write::config::Codec;

    /// Columns with one and two leaves, and a partial last band.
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
    fn row_groups_end_at_their_rows_or_bytes_whatever_the_batches_are() {
        assert_eq!(row_groups(250, 250, 100), [100, 100, 50]);
        assert_eq!(row_groups(200, 40, 100), [100, 100]);
        assert_eq!(row_groups(300, 1, 1000), [300]);
        // About 3 MB.
        let groups = row_groups(3000, 100, 10_000);
        assert!((3..=6).contains(&groups.len()), "{groups:?}");
    }
}
