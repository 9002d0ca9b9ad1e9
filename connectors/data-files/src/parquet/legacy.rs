//! Corrects the known mistakes that old writers made in Parquet footers.

use std::ops::Range;

use parquet::arrow::async_reader::AsyncFileReader;
use parquet::errors::Result;
use parquet::file::metadata::{
    ColumnChunkMetaData, FileMetaData, FooterTail, ParquetMetaData, ParquetMetaDataBuilder,
    ParquetMetaDataReader,
};

use super::thrift::Thrift;

/// The field numbers that lead from the footer to a column's metadata: row groups, columns, metadata.
const COLUMN_METADATA: [i64; 3] = [4, 1, 3];
/// The last field of that metadata which reading needs. Some writers gave later numbers their own meaning.
const LAST_NEEDED: i64 = 13;
/// More than the size of a dictionary page's header.
const HEADER_BYTES: i64 = 100;

/// The position of the footer in a file of this size.
async fn footer_range(file: &mut impl AsyncFileReader, size: u64) -> Result<Range<u64>> {
    let end = size.saturating_sub(8);
    let tail = FooterTail::try_from(&file.get_bytes(end..size).await?[..])?;
    Ok(end.saturating_sub(tail.metadata_length() as u64)..end)
}

/// Reads a footer that the library refuses, without the optional fields of its columns.
pub async fn essential(file: &mut impl AsyncFileReader, size: u64) -> Option<ParquetMetaData> {
    let range = footer_range(file, size).await.ok()?;
    let (bytes, mut kept) = (file.get_bytes(range).await.ok()?, Vec::new());
    copy_needed(&mut Thrift(&bytes), &COLUMN_METADATA, &mut kept)?;
    ParquetMetaDataReader::decode_metadata(&kept).ok()
}

/// Copies a structure. The structures at the end of `path` stop after [`LAST_NEEDED`].
fn copy_needed(from: &mut Thrift<'_>, path: &[i64], to: &mut Vec<u8>) -> Option<()> {
    let (mut id, mut is_cut) = (0, false);
    loop {
        let start = from.0;
        let (next, kind) = from.field(id)?;
        if kind == 0 {
            to.push(0);
            return Some(());
        }
        id = next;
        is_cut |= path.is_empty() && id > LAST_NEEDED;
        let inner = match (path.first() == Some(&id), kind) {
            (true, 9) => from.list()?.0,
            (true, 12) => 1,
            _ => from.skip(kind, 0).map(|()| 0)?,
        };
        if !is_cut {
            to.extend_from_slice(&start[..start.len() - from.0.len()]);
        }
        (0..inner).try_for_each(|_| copy_needed(from, &path[1..], to))?;
    }
}

/// Corrects a total of rows that is too low, a dictionary offset of 0, and chunk sizes without the dictionary's header.
pub async fn corrected(
    found: ParquetMetaData,
    file: &mut impl AsyncFileReader,
    size: u64,
) -> Result<ParquetMetaData> {
    let head = found.file_metadata();
    let head = FileMetaData::new(
        head.version(),
        found.row_groups().iter().map(|group| group.num_rows()).fold(0, i64::saturating_add),
        head.created_by().map(str::to_owned),
        head.key_value_metadata().cloned(),
        head.schema_descr_ptr(),
        head.column_orders().cloned(),
    );
    // Those writers left no gaps, so a chunk ends where the next one or the footer begins.
    let mut next = match omits_dictionary_headers(head.created_by().unwrap_or_default()) {
        true => Some(footer_range(file, size).await?.start as i64),
        false => None,
    };
    let mut found = found.into_builder();
    let mut groups = found.take_row_groups();
    for column in groups.iter_mut().flat_map(|group| group.columns_mut()).rev() {
        correct_chunk(column, next)?;
        next = next.map(|_| column.dictionary_page_offset().unwrap_or(column.data_page_offset()));
    }
    Ok(ParquetMetaDataBuilder::new(head)
        .set_row_groups(groups)
        .set_column_index(found.take_column_index())
        .set_offset_index(found.take_offset_index())
        .build())
}

fn correct_chunk(column: &mut ColumnChunkMetaData, end: Option<i64>) -> Result<()> {
    let (dictionary, stated) =
        (column.dictionary_page_offset().filter(|at| *at != 0), column.compressed_size());
    let size = end.map(|end| end.saturating_sub(dictionary.unwrap_or(column.data_page_offset())));
    let size = size.filter(|size| (1..HEADER_BYTES).contains(&size.saturating_sub(stated)));
    if size.is_some() || dictionary != column.dictionary_page_offset() {
        let builder = column.clone().into_builder().set_dictionary_page_offset(dictionary);
        *column = builder.set_total_compressed_size(size.unwrap_or(stated)).build()?;
    }
    Ok(())
}

/// Whether the writer is parquet-mr before 1.2.9.
fn omits_dictionary_headers(writer: &str) -> bool {
    let Some(version) = writer.strip_prefix("parquet-mr") else { return false };
    version
        .split(|c: char| !c.is_ascii_digit())
        .filter_map(|part| part.parse::<u32>().ok())
        .take(3)
        .lt([1, 2, 9])
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, RecordBatch};
    use parquet::arrow::ArrowWriter;
    use parquet::file::properties::{EnabledStatistics, WriterProperties};

    use super::*;

    #[tokio::test]
    async fn totals_offsets_and_sizes_of_old_writers_are_corrected() {
        let ids: ArrayRef = Arc::new(Int64Array::from(vec![1, 2, 2]));
        let rows = RecordBatch::try_from_iter([("a", ids.clone()), ("b", ids)]).unwrap();
        let plain = WriterProperties::builder().set_statistics_enabled(EnabledStatistics::None);
        let plain = plain.set_offset_index_disabled(true).set_column_dictionary_enabled("a".into(), false);
        let mut file = Vec::new();
        let mut writer = ArrowWriter::try_new(&mut file, rows.schema(), Some(plain.build())).unwrap();
        writer.write(&rows).unwrap();
        let right = writer.close().unwrap();

        let mut group = right.row_group(0).clone();
        let [a, b] = group.columns_mut() else { panic!("two columns") };
        *a = a.clone().into_builder().set_dictionary_page_offset(Some(0)).build().unwrap();
        *b = b.clone().into_builder().set_total_compressed_size(b.compressed_size() - 14).build().unwrap();
        let writer = Some("parquet-mr version 1.2.8".to_owned());
        let head = FileMetaData::new(1, 0, writer, None, group.schema_descr_ptr(), None);
        let (wrong, size) = (ParquetMetaData::new(head, vec![group]), file.len() as u64);
        let found = corrected(wrong, &mut Cursor::new(file), size).await.unwrap();
        assert_eq!(found.file_metadata().num_rows(), 3);
        assert_eq!(found.row_groups(), right.row_groups());
        assert!(
            omits_dictionary_headers("parquet-mr") && !omits_dictionary_headers("parquet-mr version 1.12.0")
        );
    }

    #[test]
    fn private_fields_of_a_column_are_left_out() {
        // Field 3 is a structure with the number 13 and the list 15; field 4 follows it.
        let (chunk, mut kept) = ([0x3c, 0xd5, 2, 0x29, 0x15, 2, 0, 0x16, 8, 0], Vec::new());
        copy_needed(&mut Thrift(&chunk), &[3], &mut kept).unwrap();
        assert_eq!(kept, [0x3c, 0xd5, 2, 0, 0x16, 8, 0]);
    }
}
