//! Decodes the pages of one column of a row group.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{
    Array as _, ArrayRef, AsArray as _, BooleanArray, Decimal128Array, NullBufferBuilder, UInt32Array,
    new_empty_array,
};
use arrow::buffer::{BooleanBuffer, NullBuffer};
use arrow::compute::{FilterPredicate, concat, take};
use arrow::datatypes::{DataType, Int64Type, UInt32Type};
use bytes::{Buf as _, Bytes};
use parquet::basic::{Encoding, Type};
use parquet::column::page::{Page, PageReader as _};
use parquet::errors::Result;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;

use super::declined;
use super::hybrid::Hybrid;
use super::plain::Plain;

/// Rows that are decoded at once to be skipped.
const SKIPPED_ROWS: usize = 8192;

pub(super) struct Column {
    pages: SerializedPageReader<Bytes>,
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

    pub(super) fn new(bytes: Bytes, chunk: &ColumnChunkMetaData, to: &DataType) -> Result<Self> {
        let alone = ColumnChunkMetaData::builder(chunk.column_descr_ptr())
            .set_compression(chunk.compression())
            .set_total_compressed_size(bytes.len() as i64);
        let rows = chunk.num_values().try_into()?;
        let decimal = Some(to.clone()).filter(|to| to.is_decimal() && chunk.column_type() == Type::INT64);
        let to = if decimal.is_some() { &DataType::Int64 } else { to };
        Ok(Self {
            decimal,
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

    /// The values of those rows that pass the filter. `None` also if it is already beyond them.
    pub(super) fn read(&mut self, rows: Range<usize>, filter: Option<&FilterPredicate>) -> Option<ArrayRef> {
        self.skip_to(rows.start)?;
        let (mut valid, mut codes, mut parts) = (NullBufferBuilder::new(rows.len()), Vec::new(), Vec::new());
        while self.page.start < rows.end {
            while self.page.is_empty() {
                self.next_page()?;
            }
            let left = rows.end - self.page.start;
            let count = self.read_levels(self.page.len().min(left), &mut valid)?;
            match &mut self.values {
                Values::Plain(bytes) => {
                    parts.push(self.plain.read(bytes, count, self.dictionary.data_type())?)
                }
                Values::Codes(page) if parts.is_empty() => {
                    codes.reserve(left + 8);
                    page.read(count, &mut codes)?;
                }
                Values::Codes(_) => return None,
            }
        }
        let kept =
            |values: ArrayRef| filter.map_or(Some(values.clone()), |filter| filter.filter(&values).ok());
        let (values, places) = if parts.is_empty() {
            (
                self.dictionary.clone(),
                valid
                    .finish()
                    .map(|valid| spread(codes.iter().copied(), valid))
                    .unwrap_or_else(|| codes.into()),
            )
        } else {
            if !codes.is_empty() {
                parts.insert(0, take(&self.dictionary, &UInt32Array::from(codes), None).ok()?);
            }
            let values = concat(&Vec::from_iter(parts.iter().map(AsRef::as_ref))).ok()?;
            let Some(valid) = valid.finish() else { return self.pick(kept(values)?, None) };
            (values, spread(0.., valid))
        };
        self.pick(values, Some(kept(Arc::new(places))?.as_primitive::<UInt32Type>()))
    }

    /// The values at these places, or all, in the column's type.
    fn pick(&self, values: ArrayRef, places: Option<&UInt32Array>) -> Option<ArrayRef> {
        let Some(decimal) = &self.decimal else {
            return places.map_or(Some(values.clone()), |places| take(&values, places, None).ok());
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
                self.read(self.page.start..row.min(self.page.start + SKIPPED_ROWS), None)?;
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

    /// Returns how many of the rows have a value.
    fn read_levels(&mut self, rows: usize, valid: &mut NullBufferBuilder) -> Option<usize> {
        self.page.start += rows;
        if let Some(page) = &mut self.levels
            && !page.skip_ones(rows)?
        {
            let mut levels = Vec::new();
            page.read(rows, &mut levels)?;
            let nulls = NullBuffer::new(BooleanBuffer::collect_bool(rows, |row| levels[row] != 0));
            valid.append_buffer(&nulls);
            return Some(rows - nulls.null_count());
        }
        valid.append_n_non_nulls(rows);
        Some(rows)
    }

    fn next_page(&mut self) -> Option<()> {
        use Encoding::{PLAIN, PLAIN_DICTIONARY, RLE, RLE_DICTIONARY};
        let page = self.pages.get_next_page().ok()??;
        let (mut bytes, count) = (page.buffer().clone(), page.num_values() as usize);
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
        self.levels = Some(Hybrid::new(bytes.split_to(levels as usize), 1)).filter(|_| self.is_optional);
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

/// Puts a number into each row that is not null.
fn spread(numbers: impl Iterator<Item = u32>, valid: NullBuffer) -> UInt32Array {
    let mut all = vec![0; valid.len()];
    valid.valid_indices().zip(numbers).for_each(|(row, number)| all[row] = number);
    UInt32Array::new(all.into(), Some(valid))
}
