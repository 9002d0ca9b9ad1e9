//! The row loop of the text encoders, with their fast path: nulls, numbers, and text that needs no escapes.

use std::hint::select_unpredictable;

use arrow::array::StringViewArray;
use arrow::buffer::NullBuffer;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use fearless_simd::{Level, Simd, dispatch};

use super::simd::{self, STEP};
use super::write::{SHORT, TextWriter, write_float, write_integer};

/// The longest prefix of a value that the fast path writes.
const PREFIX: usize = 32;

/// What differs between formats.
pub(crate) trait Syntax {
    /// Whether all text stands in double quotes.
    const QUOTES: bool;

    /// One bit for each byte that only [`Syntax::value`] can write.
    fn special<S: Simd>(&self, simd: S, step: &[u8; STEP]) -> u64;

    /// Whether a text without special bytes is written as it is.
    fn is_verbatim(&self, text: &[u8]) -> bool;

    /// Writes null at the start of [`SHORT`] or more bytes and returns its length, unless that is left to the scalar path.
    fn null(&self, space: &mut [u8]) -> Option<usize>;

    /// The scalar path: writes any value with its prefix.
    ///
    /// # Errors
    /// If the format cannot represent it.
    fn value(&mut self, column: usize, row: usize, pen: &mut TextWriter) -> Result<(), Box<RowError>>;

    /// Ends the row that was written from `start` on.
    fn end_row(&self, start: usize, pen: &mut TextWriter);
}

/// The values of a column, as the fast path reads them.
#[repr(u8)]
pub(crate) enum Plain<'a> {
    Int(&'a [i64]),
    Float(&'a [f64]),
    /// The views, and the bytes that texts are in: those of the views, followed by the buffers.
    Text(&'a [u128], Vec<&'a [u8]>),
    /// Left to the scalar path.
    Other,
}

impl<'a> Plain<'a> {
    pub(crate) fn text(array: &'a StringViewArray) -> Self {
        let buffers = std::iter::once(array.views().inner()).chain(array.data_buffers().iter());
        Self::Text(array.views(), buffers.map(|buffer| buffer.as_slice()).collect())
    }
}

/// A column with the text that precedes each of its values.
pub(crate) struct Output<'a> {
    prefix: [u8; PREFIX],
    prefix_len: usize,
    nulls: Option<&'a NullBuffer>,
    values: Plain<'a>,
}

impl<'a> Output<'a> {
    pub(crate) fn new(before: &[u8], values: Plain<'a>, nulls: Option<&'a NullBuffer>) -> Self {
        let (mut prefix, prefix_len) = ([0; PREFIX], before.len().min(PREFIX));
        prefix[..prefix_len].copy_from_slice(&before[..prefix_len]);
        let is_fast = before.len() < PREFIX && simd::level().is_some();
        let nulls = nulls.filter(|nulls| is_fast && nulls.null_count() > 0);
        Self { prefix, prefix_len, nulls, values: if is_fast { values } else { Plain::Other } }
    }

    /// Writes a value with its prefix and returns their length; `None` leaves it to the scalar path.
    #[inline(always)]
    fn write<S: Simd, F: Syntax>(&self, simd: S, syntax: &F, row: usize, space: &mut [u8]) -> Option<usize> {
        if space.len() < PREFIX + 2 * SHORT {
            return None;
        }
        space[..PREFIX].copy_from_slice(&self.prefix);
        // The remainder changes nothing, but lets the compiler drop bounds checks.
        let prefix_len = self.prefix_len % PREFIX;
        let space = &mut space[prefix_len..];
        if self.nulls.is_some_and(|nulls| nulls.is_null(row)) {
            return Some(prefix_len + syntax.null(space)?);
        }
        let len = match &self.values {
            Plain::Text(views, buffers) => {
                let view = views[row];
                let len = view as u32 as usize;
                let buffer = select_unpredictable(len > 12, 1 + (view >> 64) as u32 as usize, 0);
                let start = select_unpredictable(len > 12, (view >> 96) as usize, 16 * row + 4);
                write_text(simd, syntax, &buffers[buffer][start..], len, space)?
            }
            Plain::Int(values) => write_integer(values[row], space),
            Plain::Float(values) if values[row].is_finite() => write_float(values[row], space),
            _ => return None,
        };
        Some(prefix_len + len)
    }
}

/// Copies the first `len` bytes in whole steps, unless one is special or either side has too few bytes after them.
#[inline(always)]
fn write_text<S: Simd, F: Syntax>(
    simd: S,
    syntax: &F,
    bytes: &[u8],
    len: usize,
    space: &mut [u8],
) -> Option<usize> {
    let (quote, mut at) = (usize::from(F::QUOTES), 0);
    space[0] = b'"';
    loop {
        let step = simd::step(bytes, at)?;
        let plain = syntax.special(simd, step).trailing_zeros() as usize;
        space.get_mut(quote + at..quote + at + STEP)?.copy_from_slice(step);
        if at + plain >= len {
            break;
        }
        if plain < STEP {
            return None;
        }
        at += STEP;
    }
    if F::QUOTES {
        *space.get_mut(1 + len)? = b'"';
    }
    syntax.is_verbatim(bytes.get(..len)?).then_some(len + 2 * quote)
}

/// Appends rows to `out`, and returns those that the format cannot represent.
pub(crate) fn write_rows<F: Syntax>(
    syntax: &mut F,
    columns: &[Output],
    rows: usize,
    pen: &mut TextWriter,
    out: &mut Vec<u8>,
) -> Refused {
    let mut refused = Refused::new();
    dispatch!(simd::level().unwrap_or(Level::baseline()), simd => {
        for row in 0..rows {
            let start = pen.at();
            match write_row(simd, syntax, columns, row, pen) {
                Ok(()) => syntax.end_row(start, pen),
                Err(error) => {
                    pen.back(start);
                    refused.push((row, *error));
                }
            }
            pen.send(out);
        }
    });
    pen.flush(out);
    refused
}

#[inline(always)]
fn write_row<S: Simd, F: Syntax>(
    simd: S,
    syntax: &mut F,
    columns: &[Output],
    row: usize,
    pen: &mut TextWriter,
) -> Result<(), Box<RowError>> {
    // A local slice stays in registers, which the writer's position would not.
    let mut space = pen.unused();
    for (index, column) in columns.iter().enumerate() {
        if let Some(len) = column.write(simd, syntax, row, space) {
            space = &mut space[len..];
        } else {
            let left = space.len();
            pen.leave_unused(left);
            syntax.value(index, row, pen)?;
            space = pen.unused();
        }
    }
    let left = space.len();
    pen.leave_unused(left);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, BooleanArray, Float64Array, Int64Array, RecordBatch};
    use proptest::option::weighted;
    use proptest::prelude::*;

    use super::*;
    use crate::text::testing::same_on_all_paths;
    use crate::{CsvOptions, TextFormat};

    fn format(setting: usize) -> TextFormat {
        let mut csv = CsvOptions::default();
        match setting {
            0 => (csv.null_values, csv.null_text) = (vec!["N".into(), "-1".into()], "a".into()),
            1 => (csv.comment, csv.escape) = (Some(b'#'), Some(b'\\')),
            2 => csv.quote = None,
            3 => csv.delimiter = b'-',
            4 => {}
            _ => return TextFormat::Ndjson,
        }
        TextFormat::Csv(csv)
    }

    proptest! {
        #[test]
        fn the_fast_path_writes_what_the_scalar_path_writes(
            rows in prop::collection::vec((
                weighted(0.9, "(a{0,13}|a{60,66}|a{120,2000})?[aNé,\"\\\\\n\r\t #\\x1a\u{feff}-]{0,2}"),
                weighted(0.9, prop_oneof![-2..2_i64, any::<i64>()]),
                weighted(0.9, prop_oneof![prop::num::f64::ANY, (-9999..9999).prop_map(|n| f64::from(n) / 100.0)]),
                any::<Option<bool>>(),
            ), 1..80),
            (name, setting, width) in ("a|a{25,32}", 0..8_usize, 1..=4_usize),
        ) {
            let columns: [(&str, ArrayRef); 4] = [
                (&name, Arc::new(rows.iter().map(|row| row.0.clone()).collect::<StringViewArray>())),
                ("int", Arc::new(rows.iter().map(|row| row.1).collect::<Int64Array>())),
                ("float", Arc::new(rows.iter().map(|row| row.2).collect::<Float64Array>())),
                ("bool", Arc::new(rows.iter().map(|row| row.3).collect::<BooleanArray>())),
            ];
            let batch = RecordBatch::try_from_iter(columns.into_iter().take(width)).unwrap().slice(1, rows.len() - 1);
            same_on_all_paths(|| {
                let mut out = Vec::new();
                let refused = format(setting).encoder(&batch.schema()).unwrap().encode(&batch, &mut out).unwrap();
                (String::from_utf8(out).unwrap(), refused)
            });
        }
    }
}
