//! The fast path of the encoder: writes a column or a leaf of plain numbers or text with the library's encodings and statistics.

mod dictionary;
mod levels;
mod pages;
mod statistics;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::ops::Range;

use arrow::array::{Array, ArrayRef, AsArray as _, BooleanArray, NullBufferBuilder, StringViewArray};
use arrow::compute::filter;
use arrow::datatypes::{DataType, Decimal128Type};
use bytes::Bytes;
use parquet::basic::{Compression, Type};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::Result;
use parquet::file::properties::{
    DEFAULT_DATA_PAGE_ROW_COUNT_LIMIT as PAGE_ROWS, DEFAULT_PAGE_SIZE as PAGE_BYTES,
};
use parquet::schema::types::ColumnDescPtr;

use self::dictionary::Dictionary;
pub(super) use self::levels::leaves;
use self::levels::{Leaf, Levels};
use self::pages::Pages;
use self::statistics::Bounds;

/// Values that are taken at once, between two checks of the sizes of page and dictionary.
pub(super) const STEP: usize = 4096;

/// Writes one column of a row group.
pub(super) struct FlatWriter {
    physical: Type,
    pages: Pages,
    dictionary: Dictionary,
    uses_dictionary: bool,
    /// The open page. Its values are either codes or plain.
    valid: NullBufferBuilder,
    /// Only for a leaf, whose `valid` then just counts values and other entries.
    levels: Levels,
    codes: Vec<u16>,
    plain: Vec<u8>,
    /// The least and the greatest text in `plain`.
    extremes: Option<[Range<usize>; 2]>,
}

impl FlatWriter {
    /// `None` if only the library can write the column.
    pub(super) fn new(
        of: &DataType,
        column: ColumnDescPtr,
        codec: Compression,
        uses_dictionary: bool,
    ) -> Option<Self> {
        use DataType::{Date32, Decimal128, Float64, Int32, Int64, Timestamp, Utf8View};
        let physical = column.physical_type();
        let is_known = matches!(
            (of, physical),
            (Int32 | Date32 | Decimal128(..), Type::INT32)
                | (Int64 | Timestamp(..) | Decimal128(..), Type::INT64)
                | (Float64, Type::DOUBLE)
                | (Utf8View, Type::BYTE_ARRAY)
        );
        let (dictionary, levels, codes, plain, extremes) = Default::default();
        let (pages, valid) = (Pages::new(column, codec), NullBufferBuilder::new(0));
        is_known.then_some(Self {
            physical,
            pages,
            dictionary,
            uses_dictionary,
            valid,
            levels,
            codes,
            plain,
            extremes,
        })
    }

    pub(super) fn write(&mut self, values: &ArrayRef) -> Result<()> {
        let rows = values.len();
        let fit = match values.as_string_view_opt() {
            Some(texts) if (2..=STEP).contains(&rows) && texts.total_buffer_bytes_used() > PAGE_BYTES / 2 => {
                rows / 2
            }
            _ => STEP,
        };
        if rows > fit {
            return (0..rows)
                .step_by(fit)
                .try_for_each(|from| self.write(&values.slice(from, fit.min(rows - from))));
        }
        self.make_room(rows)?;
        match values.nulls().filter(|nulls| nulls.null_count() > 0) {
            Some(nulls) => {
                self.valid.append_buffer(nulls);
                self.append(&filter(values, &BooleanArray::new(nulls.inner().clone(), None))?);
            }
            None => {
                self.valid.append_n_non_nulls(rows);
                self.append(values);
            }
        }
        if self.plain.len() >= PAGE_BYTES { self.close_page() } else { Ok(()) }
    }

    /// A page ends only between two calls, and so between rows.
    pub(super) fn write_leaf(&mut self, Leaf { values, levels }: Leaf) -> Result<()> {
        self.make_room(levels.definition.len())?;
        self.valid.append_n_non_nulls(values.len());
        self.valid.append_n_nulls(levels.definition.len() - values.len());
        self.levels.repetition.extend(levels.repetition);
        self.levels.definition.extend(levels.definition);
        self.append(&values);
        if self.plain.len() >= PAGE_BYTES { self.close_page() } else { Ok(()) }
    }

    /// Closes the page or the dictionary if it cannot take so many more values.
    fn make_room(&mut self, values: usize) -> Result<()> {
        let is_full = self.uses_dictionary && self.dictionary.is_full(values);
        if is_full || self.valid.len() + values > PAGE_ROWS.next_multiple_of(STEP) {
            self.close_page()?;
            self.uses_dictionary &= !is_full;
        }
        Ok(())
    }

    /// Takes values without nulls.
    fn append(&mut self, values: &ArrayRef) {
        match (self.physical, self.uses_dictionary) {
            (Type::BYTE_ARRAY, true) => self.dictionary.add_texts(values, &mut self.codes),
            (Type::BYTE_ARRAY, false) => self.append_texts(values.as_string_view()),
            (Type::INT32, _) => self.append_numbers::<4>(values),
            _ => self.append_numbers::<8>(values),
        }
    }

    fn append_numbers<const N: usize>(&mut self, values: &ArrayRef) {
        let data;
        let numbers: Cow<'_, [[u8; N]]> = match values.as_primitive_opt::<Decimal128Type>() {
            Some(decimals) => decimals
                .values()
                .iter()
                .map(|decimal| *decimal.to_le_bytes().first_chunk().expect("a number has at most 8 bytes"))
                .collect(),
            None => {
                data = values.to_data();
                Cow::Borrowed(&data.buffers()[0].as_chunks().0[data.offset()..][..data.len()])
            }
        };
        match self.uses_dictionary {
            true => self.dictionary.add_numbers(&numbers, &mut self.codes),
            false => self.plain.extend_from_slice(numbers.as_flattened()),
        }
    }

    fn append_texts(&mut self, texts: &StringViewArray) {
        self.plain.reserve(4 * texts.len() + texts.total_bytes_len());
        // The first four bytes decide most comparisons. These are those of the extremes, or lie between them.
        let (mut low, mut high) = (u32::MAX, 0);
        for (text, view) in texts.bytes_iter().zip(texts.views()) {
            let (place, prefix) = (put_text(text, &mut self.plain), ((view >> 32) as u32).swap_bytes());
            if prefix <= low || prefix >= high {
                let [least, greatest] = self.extremes.get_or_insert_with(|| [place.clone(), place.clone()]);
                if prefix >= high && text > &self.plain[greatest.clone()] {
                    *greatest = place;
                } else if prefix <= low && text < &self.plain[least.clone()] {
                    *least = place;
                }
                (low, high) = (low.min(prefix), high.max(prefix));
            }
        }
    }

    fn close_page(&mut self) -> Result<()> {
        let (rows, nulls) = (self.valid.len(), self.valid.finish());
        if rows == 0 {
            return Ok(());
        }
        let (bounds, text_bytes) = if self.uses_dictionary {
            let uses = self.dictionary.uses(&self.codes, self.physical);
            self.plain.push(pages::code_bits(self.dictionary.len()) as u8);
            pages::put_codes(&self.codes, self.dictionary.len(), &mut self.plain);
            let mut bytes = 0;
            let values = uses.inspect(|(value, uses)| bytes += value.len() * uses).map(|(value, _)| value);
            (Bounds::of(self.physical, values), bytes)
        } else if let Some(extremes) = self.extremes.take() {
            let values = rows - nulls.as_ref().map_or(0, |nulls| nulls.null_count());
            (
                Bounds::of(self.physical, extremes.into_iter().map(|place| &self.plain[place])),
                self.plain.len() - 4 * values,
            )
        } else {
            (Bounds::of(self.physical, self.plain.chunks_exact(width(self.physical))), 0)
        };
        let levels = std::mem::take(&mut self.levels);
        self.pages.add(rows, nulls, &levels, (&self.plain, self.uses_dictionary), bounds, text_bytes)?;
        self.codes.clear();
        self.plain.clear();
        self.plain.shrink_to(2 * PAGE_BYTES);
        Ok(())
    }

    /// About the size that the column would have now, with its open page uncompressed.
    pub(super) fn bytes(&self) -> usize {
        self.pages.bytes
            + self.dictionary.plain.len()
            + self.plain.len()
            + self.codes.len() * pages::code_bits(self.dictionary.len()) / 8
    }

    pub(super) fn memory(&self) -> usize {
        let page = self.plain.capacity() + 2 * self.codes.capacity() + 4 * self.levels.definition.capacity();
        self.pages.bytes + self.dictionary.memory() + page
    }

    pub(super) fn close(mut self) -> Result<(Bytes, ColumnCloseResult)> {
        self.close_page()?;
        self.pages.close(&self.dictionary)
    }
}

/// The bytes of a number.
fn width(physical: Type) -> usize {
    if physical == Type::INT32 { 4 } else { 8 }
}

/// Appends a text in the plain encoding, and returns where its bytes are.
#[inline]
fn put_text(text: &[u8], plain: &mut Vec<u8>) -> Range<usize> {
    plain.extend_from_slice(&(text.len() as u32).to_le_bytes());
    plain.extend_from_slice(text);
    plain.len() - text.len()..plain.len()
}
