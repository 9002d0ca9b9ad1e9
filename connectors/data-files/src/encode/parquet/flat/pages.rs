//! The compressed pages of a column, with its metadata and its page index.

use std::cell::RefCell;

use arrow::buffer::NullBuffer;
use bytes::Bytes;
use conveyor_formats::varint;
use parquet::basic::{BoundaryOrder, Compression, Encoding, PageType, Type};
use parquet::column::page::{CompressedPage, Page, PageWriter as _};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::Result;
use parquet::file::metadata::{
    ColumnChunkMetaData, ColumnIndexBuilder, OffsetIndexBuilder, PageEncodingStats,
};
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::ColumnDescPtr;

use super::dictionary::Dictionary;
use super::levels::Levels;
use super::statistics::{self, Bounds};

/// Values in a run of the hybrid of run-length encoding and bit packing: the most that other writers pack.
const RUN: usize = 504;

pub(super) struct Pages {
    column: ColumnDescPtr,
    codec: Compression,
    pages: Vec<CompressedPage>,
    summaries: Vec<Summary>,
    /// Their size.
    pub(super) bytes: usize,
}

struct Summary {
    rows: i64,
    /// Values and nulls. A row with a list may have several.
    entries: i64,
    nulls: i64,
    bounds: Option<Bounds>,
    text_bytes: Option<i64>,
}

impl Pages {
    pub(super) fn new(column: ColumnDescPtr, codec: Compression) -> Self {
        Self { column, codec, pages: Vec::new(), summaries: Vec::new(), bytes: 0 }
    }

    /// Adds a page of encoded values.
    pub(super) fn add(
        &mut self,
        entries: usize,
        nulls: Option<NullBuffer>,
        Levels { repetition, definition }: &Levels,
        (values, are_codes): (&[u8], bool),
        bounds: Option<Bounds>,
        text_bytes: usize,
    ) -> Result<()> {
        let mut body = Vec::with_capacity(values.len() + entries / 7 + definition.len() + 16);
        let both = [(repetition, self.column.max_rep_level()), (definition, self.column.max_def_level())];
        for (levels, greatest) in both.into_iter().filter(|(_, greatest)| *greatest > 0) {
            body.extend([0; 4]);
            let start = body.len();
            match levels.is_empty() {
                true => put_validity(entries, nulls.as_ref(), &mut body),
                false => put_codes(levels, greatest as usize + 1, &mut body),
            }
            let length = (body.len() - start) as u32;
            body[start - 4..start].copy_from_slice(&length.to_le_bytes());
        }
        body.extend_from_slice(values);
        let buf = self.compress(&body)?;
        self.bytes += buf.len();
        let (encoding, levels) =
            (if are_codes { Encoding::RLE_DICTIONARY } else { Encoding::PLAIN }, Encoding::RLE);
        let page = Page::DataPage {
            buf,
            num_values: entries as u32,
            encoding,
            def_level_encoding: levels,
            rep_level_encoding: levels,
            statistics: None,
        };
        self.pages.push(CompressedPage::new(page, body.len()));
        let text_bytes = (self.column.physical_type() == Type::BYTE_ARRAY).then_some(text_bytes as i64);
        self.summaries.push(Summary {
            rows: (entries - repetition.iter().filter(|level| **level > 0).count()) as i64,
            entries: entries as i64,
            nulls: nulls.map_or(0, |nulls| nulls.null_count() as i64),
            bounds,
            text_bytes,
        });
        Ok(())
    }

    fn compress(&self, bytes: &[u8]) -> Result<Bytes> {
        thread_local! {
            /// A context takes far more memory than a page, so columns share it.
            static ZSTD: RefCell<zstd::bulk::Compressor<'static>> = RefCell::default();
        }
        let compressed = match self.codec {
            Compression::ZSTD(level) => ZSTD.with_borrow_mut(|zstd| {
                zstd.set_compression_level(level.compression_level()).and_then(|()| zstd.compress(bytes))
            })?,
            Compression::SNAPPY => snap::raw::Encoder::new().compress_vec(bytes)?,
            _ => bytes.to_vec(),
        };
        Ok(compressed.into_boxed_slice().into())
    }

    /// The bytes of the column, and what its row group records of it.
    pub(super) fn close(mut self, dictionary: &Dictionary) -> Result<(Bytes, ColumnCloseResult)> {
        let (mut encodings, has_dictionary) = (
            vec![Encoding::PLAIN, Encoding::RLE],
            self.pages.iter().any(|page| page.encoding() != Encoding::PLAIN),
        );
        if has_dictionary {
            let (buf, num_values) = (self.compress(&dictionary.plain)?, dictionary.len() as u32);
            self.bytes += buf.len();
            let page = Page::DictionaryPage { buf, num_values, encoding: Encoding::PLAIN, is_sorted: false };
            self.pages.insert(0, CompressedPage::new(page, dictionary.plain.len()));
            encodings.push(Encoding::RLE_DICTIONARY);
        }
        let alike = self.pages.chunk_by(|a, b| a.encoding() == b.encoding());
        let counts = alike
            .map(|all| PageEncodingStats {
                page_type: all[0].page_type(),
                encoding: all[0].encoding(),
                count: all.len() as i32,
            })
            .collect();
        let mut out = TrackedWrite::new(Vec::with_capacity(self.bytes + 32 * self.pages.len()));
        let (mut offsets, mut uncompressed, mut first) = (OffsetIndexBuilder::new(), 0, None);
        for page in self.pages.drain(..) {
            let written = SerializedPageWriter::new(&mut out).write_page(page)?;
            uncompressed += written.uncompressed_size as i64;
            if written.page_type == PageType::DATA_PAGE {
                first.get_or_insert(written.offset as i64);
                offsets.append_offset_and_size(written.offset as i64, written.compressed_size as i32);
            }
        }
        let (pages, bytes) = (|| self.summaries.iter(), Bytes::from(out.into_inner()?));
        for page in pages() {
            offsets.append_row_count(page.rows);
            offsets.append_unencoded_byte_array_data_bytes(page.text_bytes);
        }
        let (rows, nulls) =
            (pages().map(|page| page.rows).sum::<i64>(), pages().map(|page| page.nulls as u64).sum());
        let bounds = pages().filter_map(|page| page.bounds.clone()).reduce(Bounds::union);
        let metadata = ColumnChunkMetaData::builder(self.column.clone())
            .set_compression(self.codec)
            .set_encodings(encodings)
            .set_page_encoding_stats(counts)
            .set_total_compressed_size(bytes.len() as i64)
            .set_total_uncompressed_size(uncompressed)
            .set_num_values(pages().map(|page| page.entries).sum())
            .set_dictionary_page_offset(has_dictionary.then_some(0))
            .set_data_page_offset(first.unwrap_or(0))
            .set_statistics(statistics::of_column(self.column.physical_type(), bounds, nulls))
            .set_unencoded_byte_array_data_bytes(pages().map(|page| page.text_bytes).sum())
            .build()?;
        let (bytes_written, rows_written, column_index, offset_index) =
            (bytes.len() as u64, rows as u64, self.index()?, Some(offsets.build()));
        Ok((
            bytes,
            ColumnCloseResult {
                bytes_written,
                rows_written,
                metadata,
                bloom_filter: None,
                column_index,
                offset_index,
            },
        ))
    }

    /// `None` if a page has only NaN, which has no place in the order.
    fn index(&self) -> Result<Option<ColumnIndexMetaData>> {
        let mut index = ColumnIndexBuilder::new(self.column.physical_type());
        for Summary { entries, nulls, bounds, .. } in &self.summaries {
            match bounds {
                Some(Bounds(min, max)) => index.append(false, min.bytes(), max.bytes(), *nulls),
                None if entries == nulls => index.append(true, Vec::new(), Vec::new(), *nulls),
                None => return Ok(None),
            }
        }
        let (all, rises) =
            (self.summaries.iter().flat_map(|page| &page.bounds), |a: &&Bounds, b: &&Bounds| {
                a.0 <= b.0 && a.1 <= b.1
            });
        if all.clone().is_sorted_by(rises) {
            index.set_boundary_order(BoundaryOrder::ASCENDING);
        } else if all.rev().is_sorted_by(rises) {
            index.set_boundary_order(BoundaryOrder::DESCENDING);
        }
        index.build().map(Some)
    }
}

/// Begins a run that repeats the value which follows.
fn put_repeats(count: usize, out: &mut Vec<u8>) {
    varint::put_unsigned(out, (count as u64) << 1);
}

/// The definition levels of a flat column. Packed, they are Arrow's validity bits.
fn put_validity(rows: usize, nulls: Option<&NullBuffer>, out: &mut Vec<u8>) {
    match nulls {
        Some(nulls) => nulls.inner().sliced()[..rows.div_ceil(8)].chunks(RUN / 8).for_each(|run| {
            out.push((run.len() << 1 | 1) as u8);
            out.extend_from_slice(run);
        }),
        None => {
            put_repeats(rows, out);
            out.push(1);
        }
    }
}

pub(super) fn code_bits(distinct: usize) -> usize {
    distinct.max(2).next_power_of_two().ilog2() as usize
}

/// Encodes levels or the codes of a dictionary, which are below `distinct`.
pub(super) fn put_codes(codes: &[u16], distinct: usize, out: &mut Vec<u8>) {
    let bits = code_bits(distinct);
    let mut rest = codes;
    while let Some(first) = rest.first() {
        let repeats = rest.iter().take_while(|code| *code == first).count();
        if repeats >= 8 {
            put_repeats(repeats, out);
            out.extend_from_slice(&first.to_le_bytes()[..bits.div_ceil(8)]);
            rest = &rest[repeats..];
            continue;
        }
        let (run, later) = rest.split_at(RUN.min(rest.len()));
        let (groups, tail) = run.as_chunks::<8>();
        let padded = (!tail.is_empty()).then(|| std::array::from_fn(|at| tail.get(at).copied().unwrap_or(0)));
        let (mut packed, count) = ([0; 2 * RUN], run.len().div_ceil(8));
        for (number, group) in groups.iter().chain(&padded).enumerate() {
            let [low, high] = [0, 4]
                .map(|at| group[at..at + 4].iter().rfold(0, |all, code| all << bits | u64::from(*code)));
            packed[number * bits..][..16]
                .copy_from_slice(&(u128::from(low) | u128::from(high) << (4 * bits)).to_le_bytes());
        }
        out.push((count << 1 | 1) as u8);
        out.extend_from_slice(&packed[..count * bits]);
        rest = later;
    }
}
