//! Decodes the pages of one column of a row group.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{
    Array as _, ArrayRef, AsArray as _, BooleanArray, Decimal128Array, NullBufferBuilder, UInt32Array,
    new_empty_array,
};
use arrow::buffer::NullBuffer;
use arrow::compute::{concat, take};
use arrow::datatypes::{DataType, Int64Type, UInt32Type};
use bytes::{Buf as _, Bytes, BytesMut};
use conveyor_model::gather;
use conveyor_model::key_filter::bits_of;
use conveyor_model::simd::vectorized;
use parquet::basic::{Compression, Encoding, Type};
use parquet::column::page::{Page, PageReader as _};
use parquet::errors::Result;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;

use super::declined;
use super::hybrid::Hybrid;
use super::plain::Plain;
use crate::parquet::PAGE_BYTES;

/// Rows of a column before its dictionary is applied.
pub(super) struct Encoded {
    pub(super) values: ArrayRef,
    /// The index in `values` of each row; `None` if they are the rows.
    pub(super) places: Option<UInt32Array>,
    /// `values` are the same for the whole row group.
    pub(super) is_dictionary: bool,
}

impl Encoded {
    /// Keeps only these rows.
    pub(super) fn narrow(&mut self, rows: &UInt32Array) -> Result<()> {
        self.places = Some(match &self.places {
            Some(places) => gather::take(places, rows)?.as_primitive::<UInt32Type>().clone(),
            None => rows.clone(),
        });
        Ok(())
    }
}

pub(super) struct Column {
    pages: SerializedPageReader<Bytes>,
    /// For Snappy: the buffer of the current page. It is reused, while the library would fill a new one with zeros.
    pub(super) buffer: Option<Bytes>,
    plain: Plain,
    is_optional: bool,
    /// The type of decimals that are stored in 64 bits. They are widened last, so that their dictionary is half as large.
    decimal: Option<DataType>,
    /// Empty until its page is read.
    dictionary: ArrayRef,
    /// The rows that are left of the current page, and the number of all rows.
    page: Range<usize>,
    rows: usize,
    levels: Option<Hybrid>,
    values: Values,
}

enum Values {
    Plain(Bytes),
    Codes(Hybrid),
}

impl Column {
    /// Whether it can read a chunk of so many rows as this type.
    #[allow(deprecated, reason = "old writers list `BIT_PACKED` for levels that a flat column does not have")]
    pub(super) fn reads(chunk: &ColumnChunkMetaData, rows: i64, to: &DataType) -> bool {
        use Encoding::{BIT_PACKED, PLAIN, PLAIN_DICTIONARY, RLE, RLE_DICTIONARY};
        chunk.num_values() == rows
            && Plain::new(chunk.column_descr(), to).is_some()
            && chunk
                .encodings()
                .all(|one| matches!(one, PLAIN | PLAIN_DICTIONARY | RLE | RLE_DICTIONARY | BIT_PACKED))
    }

    pub(super) fn new(
        bytes: Bytes,
        chunk: &ColumnChunkMetaData,
        to: &DataType,
        spare: Bytes,
    ) -> Result<Self> {
        let buffer = (chunk.compression() == Compression::SNAPPY).then_some(spare);
        let alone = ColumnChunkMetaData::builder(chunk.column_descr_ptr())
            .set_compression(if buffer.is_some() { Compression::UNCOMPRESSED } else { chunk.compression() })
            .set_total_compressed_size(bytes.len() as i64);
        let rows = chunk.num_values().try_into()?;
        let decimal = Some(to.clone()).filter(|to| to.is_decimal() && chunk.column_type() == Type::INT64);
        let to = if decimal.is_some() { &DataType::Int64 } else { to };
        Ok(Self {
            decimal,
            buffer,
            pages: SerializedPageReader::new(Arc::new(bytes), &alone.build()?, rows, None)?,
            plain: Plain::new(chunk.column_descr(), to).ok_or_else(declined)?,
            is_optional: chunk.column_descr().max_def_level() > 0,
            dictionary: if *to == DataType::Boolean {
                Arc::new(BooleanArray::from(vec![false, true]))
            } else {
                new_empty_array(to)
            },
            page: 0..0,
            rows,
            levels: None,
            values: Values::Plain(Bytes::new()),
        })
    }

    /// These rows, or the `chosen` ones, which count from the first. `None` also if it is already beyond them.
    pub(super) fn read(&mut self, rows: Range<usize>, mut chosen: Option<&[u32]>) -> Option<Encoded> {
        self.skip_to(rows.start)?;
        let (mut valid, mut codes, mut parts) = (NullBufferBuilder::new(rows.len()), Vec::new(), Vec::new());
        while self.page.start < rows.end {
            while self.page.is_empty() {
                self.next_page()?;
            }
            let (first, end) = (self.page.start - rows.start, self.page.end.min(rows.end) - rows.start);
            let mut own = chosen.as_mut().and_then(|rest| {
                let own = rest.split_off(..rest.partition_point(|row| (*row as usize) < end))?;
                Some(Vec::from_iter(own.iter().map(|row| row - first as u32)))
            });
            let (count, to) =
                (self.read_levels(end - first, own.as_mut(), &mut valid)?, self.dictionary.data_type());
            match (&mut self.values, own) {
                (Values::Plain(bytes), None) => parts.push(self.plain.read(bytes, count, to)?),
                (Values::Plain(bytes), Some(own)) => {
                    parts.push(self.plain.read(&mut self.plain.choose(bytes, count, &own)?, own.len(), to)?)
                }
                (Values::Codes(_), _) if !parts.is_empty() => return None,
                (Values::Codes(page), None) => page.read(count, &mut codes)?,
                (Values::Codes(page), Some(own)) => page.read_chosen(count, &own, &mut codes)?,
            }
        }
        if parts.is_empty() {
            let places = match valid.finish() {
                Some(valid) => {
                    codes.extend([0; 8]);
                    spread(valid, |before, ranks| {
                        let next: &[u32; 8] =
                            codes[before as usize..].first_chunk().expect("the codes are padded");
                        ranks.map(|rank| next[usize::from(rank % 8)])
                    })
                }
                None => codes.into(),
            };
            return Some(Encoded {
                values: self.dictionary.clone(),
                places: Some(places),
                is_dictionary: true,
            });
        }
        if !codes.is_empty() {
            parts.insert(0, take(&self.dictionary, &UInt32Array::from(codes), None).ok()?);
        }
        let values = concat(&Vec::from_iter(parts.iter().map(AsRef::as_ref))).ok()?;
        let last = (values.len() as u32).saturating_sub(1);
        let places = valid
            .finish()
            .map(|valid| spread(valid, |before, ranks| ranks.map(|rank| last.min(before + u32::from(rank)))));
        Some(Encoded { values, places, is_dictionary: false })
    }

    /// The values at these places, or all, in the column's type.
    pub(super) fn pick(&self, values: &ArrayRef, places: Option<&UInt32Array>) -> Option<ArrayRef> {
        let Some(decimal) = &self.decimal else {
            return places.map_or(Some(values.clone()), |places| gather::take(values, places).ok());
        };
        let values = values.as_primitive::<Int64Type>();
        let numbers = &values.values()[..];
        let wide = match places {
            None => values.unary(i128::from),
            Some(places) if places.null_count() == places.len() => Decimal128Array::new_null(places.len()),
            Some(places) => places.unary(move |at| numbers[at as usize].into()),
        };
        Some(Arc::new(wide.with_data_type(decimal.clone())))
    }

    /// Whole pages are not decompressed.
    fn skip_to(&mut self, row: usize) -> Option<()> {
        while self.page.start < row {
            if row < self.page.end {
                self.read(self.page.start..row, Some(&[]))?;
                continue;
            }
            self.page.start = self.page.end;
            match self.pages.peek_next_page().ok()??.num_levels.filter(|rows| *rows <= row - self.page.end) {
                Some(rows) => {
                    self.pages.skip_next_page().ok()?;
                    self.page = self.page.end + rows..self.page.end + rows;
                }
                None => self.next_page()?,
            }
        }
        (self.page.start == row).then_some(())
    }

    /// Returns how many of the rows have a value. It turns the `chosen` rows into the places of their values.
    fn read_levels(
        &mut self,
        rows: usize,
        chosen: Option<&mut Vec<u32>>,
        valid: &mut NullBufferBuilder,
    ) -> Option<usize> {
        self.page.start += rows;
        let levels = if let Some(page) = &mut self.levels {
            Some(NullBuffer::new(page.read_bits(rows)?))
        } else {
            None
        };
        let Some(nulls) = levels.filter(|nulls| nulls.null_count() > 0) else {
            valid.append_n_non_nulls(chosen.map_or(rows, |chosen| chosen.len()));
            return Some(rows);
        };
        if let Some(chosen) = chosen {
            valid.append_buffer(&NullBuffer::new(bits_of(chosen, |row| nulls.is_valid(row as usize))));
            to_ranks(chosen, &nulls);
        } else {
            valid.append_buffer(&nulls);
        }
        Some(rows - nulls.null_count())
    }

    fn decompressed(&mut self, page: &Page) -> Option<Bytes> {
        let (buffer, levels) = match (&mut self.buffer, page) {
            (None, _) | (_, Page::DataPageV2 { is_compressed: false, .. }) => {
                return Some(page.buffer().clone());
            }
            (Some(buffer), Page::DataPageV2 { def_levels_byte_len, .. }) => {
                (buffer, *def_levels_byte_len as usize)
            }
            (Some(buffer), _) => (buffer, 0),
        };
        let (levels, body) = page.buffer().split_at_checked(levels)?;
        if body.is_empty() {
            return Some(page.buffer().clone());
        }
        let length = levels.len()
            + snap::raw::decompress_len(body).ok().filter(|length| *length as u64 <= PAGE_BYTES)?;
        (self.levels, self.values) = (None, Values::Plain(Bytes::new()));
        let spare = std::mem::take(buffer).try_into_mut().ok().filter(|spare| spare.len() >= length);
        let mut out = spare.unwrap_or_else(|| BytesMut::zeroed(length + length / 32));
        out[..levels.len()].copy_from_slice(levels);
        snap::raw::Decoder::new().decompress(body, &mut out[levels.len()..length]).ok()?;
        *buffer = out.freeze();
        Some(buffer.slice(..length))
    }

    fn next_page(&mut self) -> Option<()> {
        use Encoding::{PLAIN, PLAIN_DICTIONARY, RLE, RLE_DICTIONARY};
        let page = self.pages.get_next_page().ok()??;
        let (mut bytes, count) = (self.decompressed(&page)?, page.num_values() as usize);
        let levels = match page {
            Page::DictionaryPage { encoding: PLAIN | PLAIN_DICTIONARY, .. }
                if self.page.end == 0 && self.dictionary.is_empty() =>
            {
                self.dictionary = self.plain.read(&mut bytes, count, self.dictionary.data_type())?;
                return Some(());
            }
            Page::DataPage { .. } if !self.is_optional => 0,
            Page::DataPage { def_level_encoding: RLE, .. } => bytes.try_get_u32_le().ok()?,
            Page::DataPageV2 { def_levels_byte_len, rep_levels_byte_len: 0, .. } => def_levels_byte_len,
            _ => return None,
        };
        self.levels = self.is_optional.then_some(Hybrid::new(bytes.split_to(levels as usize), 1));
        self.values = match (page.encoding(), matches!(self.plain, Plain::Booleans)) {
            (PLAIN, false) => Values::Plain(bytes),
            (PLAIN_DICTIONARY | RLE_DICTIONARY, false) => {
                let bits = bytes.try_get_u8().ok()?;
                Values::Codes(Hybrid::new(bytes, bits))
            }
            (PLAIN, true) => Values::Codes(Hybrid::bitmap(bytes)),
            (RLE, true) => Values::Codes(Hybrid::new(
                bytes.try_get_u32_le().ok().map(|length| bytes.slice(..length as usize))?,
                1,
            )),
            _ => return None,
        };
        self.page.end += count;
        (self.page.end <= self.rows).then_some(())
    }
}

/// Replaces each row by the number of values before it, and removes those that are null.
fn to_ranks(rows: &mut Vec<u32>, nulls: &NullBuffer) {
    let (mut words, mut kept) =
        (Vec::from_iter(nulls.inner().bit_chunks().iter_padded().map(|word| (word, 0))), 0);
    vectorized(
        #[inline(always)]
        || {
            let mut total = 0;
            for (word, through) in &mut words {
                total += word.count_ones();
                *through = total;
            }
            let rows = rows.as_mut_slice();
            for at in 0..rows.len() {
                let (word, through) = words[rows[at] as usize / 64];
                let rest = word >> (rows[at] % 64);
                rows[kept] = through - rest.count_ones();
                kept += (rest & 1) as usize;
            }
        },
    );
    rows.truncate(kept);
}

/// For each byte, how many bits are set below each of its bits.
const RANKS: [[u8; 8]; 256] = {
    let (mut all, mut at) = ([[0; 8]; 256], 0_usize);
    while at < 8 * 256 {
        all[at / 8][at % 8] = ((at / 8) & ((1 << (at % 8)) - 1)).count_ones() as u8;
        at += 1;
    }
    all
};

/// Gives each row a number, eight rows at a time. `numbers` gets the count of values before them, and the [`RANKS`] of their bits.
/// The number of a null row is not used, but must be a valid one too.
#[inline(always)]
fn spread(valid: NullBuffer, numbers: impl Fn(u32, [u8; 8]) -> [u32; 8]) -> UInt32Array {
    let mut all = vec![[0; 8]; valid.len().div_ceil(8)];
    vectorized(
        #[inline(always)]
        || {
            let mut before = 0;
            for (rows, word) in all.chunks_mut(8).zip(valid.inner().bit_chunks().iter_padded()) {
                for (rows, byte) in rows.iter_mut().zip(word.to_le_bytes()) {
                    *rows = numbers(before, RANKS[usize::from(byte)]);
                    before += byte.count_ones();
                }
            }
        },
    );
    let mut all = all.into_flattened();
    all.truncate(valid.len());
    UInt32Array::new(all.into(), Some(valid))
}
