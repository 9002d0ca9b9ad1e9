//! Fetches the bytes of a Parquet file.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

use bytes::Bytes;
use conveyor_data_files::parquet::{PAGE_BYTES, legacy, pages};
use conveyor_model::Error;
use futures::FutureExt;
use futures::future::BoxFuture;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::basic::Compression;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{ParquetMetaData, ParquetMetaDataReader};

use crate::base::chunks::get;
use crate::base::listing::SourceFile;
use crate::codes;

/// Adjacent ranges are fetched together if they begin in the same part of the file of this size.
const TOGETHER: u64 = 4 << 20;

/// Serves byte ranges to the Parquet library, only from the listed version and within its size.
#[derive(Clone)]
pub(super) struct Ranges {
    pub(super) file: Arc<SourceFile>,
    /// When reading pages: the byte ranges of gzip-compressed columns.
    pub(super) gzip: Option<Vec<Range<u64>>>,
    /// A local file is read on the calling thread. Two hand-overs to the blocking pool take longer than most reads of a column.
    pub(super) may_block: bool,
}

impl AsyncFileReader for Ranges {
    fn get_bytes(&mut self, range: Range<u64>) -> BoxFuture<'_, Result<Bytes>> {
        self.get_byte_ranges(vec![range]).map(|all| Ok(all?.remove(0))).boxed()
    }

    fn get_byte_ranges(&mut self, ranges: Vec<Range<u64>>) -> BoxFuture<'_, Result<Vec<Bytes>>> {
        let local = self.may_block.then(|| open_unchanged(&self.file)).flatten();
        let (file, gzip, ours) = (&self.file, &self.gzip, |e: Error| ParquetError::External(Box::new(e)));
        async move {
            if let Some(Range { start, end }) =
                ranges.iter().find(|range| range.start > range.end || range.end > file.size)
            {
                return Err(ParquetError::General(format!("bytes {start}..{end} are outside the file")));
            }
            let mut found = Vec::with_capacity(ranges.len());
            for adjacent in Vec::from_iter(
                ranges.chunk_by(|a, b| a.end == b.start && a.start / TOGETHER == b.start / TOGETHER),
            ) {
                let whole = adjacent[0].start..adjacent[adjacent.len() - 1].end;
                let mut all = match local.as_ref().and_then(|local| read_at(local, whole.clone())) {
                    Some(bytes) => bytes,
                    None => get(file, whole, false).await.map_err(ours)?,
                };
                for range in adjacent {
                    let bytes = all.split_to((range.end - range.start) as usize);
                    if let Some(gzip) = gzip {
                        pages::check(&bytes, gzip.iter().any(|r| r.contains(&range.start)))
                            .map_err(|size| ours(page_too_large(&file.url, size)))?;
                    }
                    found.push(bytes);
                }
            }
            Ok(found)
        }
        .boxed()
    }

    fn get_metadata<'a>(
        &'a mut self,
        options: Option<&'a ArrowReaderOptions>,
    ) -> BoxFuture<'a, Result<Arc<ParquetMetaData>>> {
        let size = self.file.size;
        async move {
            let reader = ParquetMetaDataReader::new().with_arrow_reader_options(options);
            let found = match reader.load_and_finish(&mut *self, size).await {
                Ok(found) => found,
                Err(e @ ParquetError::External(_)) => return Err(e),
                Err(e) => legacy::essential(self, size).await.ok_or(e)?,
            };
            Ok(Arc::new(legacy::corrected(found, self, size).await?))
        }
        .boxed()
    }
}

/// A local file, if it is still the listed version. Otherwise the store is asked, which words the errors.
pub(super) fn open_unchanged(file: &SourceFile) -> Option<File> {
    let inode = u64::from_str_radix(file.inode().filter(|_| file.handle.is_none())?, 16).ok()?;
    let opened = File::open(format!("/{}", file.path)).ok()?;
    let now = opened.metadata().ok()?;
    let modified_us = now.mtime().checked_mul(1_000_000)?.checked_add(now.mtime_nsec() / 1000)?;
    ((now.ino(), now.size(), modified_us) == (inode, file.size, file.modified_us)).then_some(opened)
}

/// Unlike `read_exact_at`, this needs no buffer of zeros.
fn read_at(mut file: &File, range: Range<u64>) -> Option<Bytes> {
    let length = range.end - range.start;
    let mut bytes = Vec::with_capacity(length as usize);
    file.seek(SeekFrom::Start(range.start)).and_then(|_| file.take(length).read_to_end(&mut bytes)).ok()?;
    (bytes.len() as u64 == length).then(|| bytes.into())
}

fn page_too_large(url: &str, size: u64) -> Error {
    let message = format!("a page decompresses to {size} bytes or more; the limit is {PAGE_BYTES}");
    Error::bad_input(codes::DECOMPRESSION_LIMIT, message)
        .in_split(url)
        .help("if the file is valid, write it with smaller pages")
}

/// The byte ranges of a file's gzip-compressed columns.
pub(super) fn gzip_columns(metadata: &ParquetMetaData) -> Vec<Range<u64>> {
    let columns = metadata.row_groups().iter().flat_map(|group| group.columns());
    let gzip = columns.filter(|column| matches!(column.compression(), Compression::GZIP(_)));
    gzip.map(|column| {
        let (start, length) = column.byte_range();
        start..start.saturating_add(length)
    })
    .collect()
}
