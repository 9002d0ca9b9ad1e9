//! CSV: values between delimiters.
//!
//! # Reading
//! The header, where there is one, names the columns: in any order and letter case, and some may be missing, whose values are
//! null. A column that the schema does not know refuses the file (`csv-header`). Without a header columns go by their place. Byte
//! order marks, [`CsvOptions::skip_lines`], empty lines and a header that stands again between records of joined files are skipped.
//!
//! - A record of nothing but delimiters is a row of nulls, and so is an empty line where there is one column.
//! - An unquoted value that is empty or one of `null_values` is null. A quoted value is null only in a column that is not text, or where
//!   all values stand in quotes. Blanks around numbers, booleans and times do not count.
//! - A record is a line, or, where a quoted value is still open at its end, as many lines as that value needs. If the lines do
//!   not become a record of the right form in that way, the quote was left open by mistake: the first line is rejected
//!   (`csv-quote`) and the next is a record again. [`Multiline`] says otherwise.
//! - Delimiters at the end of a record are no values. One with too many or too few is rejected (`csv-columns`), before the predicate is looked at. A
//!   record for which the predicate is not true is left out whatever its other values are.
//! - A value that cannot be converted, or only with something lost, rejects its record: `cast-failed`, `invalid-utf8`; also
//!   `record-too-long`. Values of unwanted columns are not looked at.
//! - Rejected records of a file whose columns stand in another order than the schema's begin with a byte order mark and the
//!   file's header line.
//!
//! # Writing
//! The header first, even if no row follows. Values are quoted where they must be: for a delimiter, a quote, a line end, blanks at
//! an end, a text that reads as null. Timestamps as RFC 3339, binary as base64, nested values as JSON.

mod cell;
mod decoder;
mod encoder;
mod fields;
mod layout;
mod lines;
mod misfit;
mod numerals;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod whole;

pub(crate) use cell::cell;
pub use decoder::Decoder;
pub(crate) use decoder::is_blank;
pub use encoder::Encoder;
pub(crate) use fields::{Fields, unquote};
pub(crate) use layout::unnamed;
pub(crate) use lines::{Ending, ending, skip_lines, strip};
pub(crate) use numerals::may_be_thousands;
pub(crate) use numerals::{marks, ungrouped};

use super::DateOrder;

/// How values are separated and quoted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CsvOptions {
    /// Whether the first record names the columns. Read and written.
    pub header: bool,
    /// Byte between values.
    pub delimiter: u8,
    /// Byte around values that hold a delimiter, a quote or a line end; `None` means that quotes are ordinary.
    pub quote: Option<u8>,
    /// Byte before a quote within a quoted value, beside doubling it.
    pub escape: Option<u8>,
    /// Lines that start with this byte are skipped.
    pub comment: Option<u8>,
    /// Unquoted values that mean null, beside the empty one.
    pub null_values: Vec<String>,
    /// What is written for null.
    pub null_text: String,
    /// Whether quoted values may hold line ends.
    pub multiline: Multiline,
    /// Lines before the header, or before the first record.
    pub skip_lines: usize,
    /// Byte between a number's whole part and its fraction.
    pub decimal: u8,
    /// Byte between groups of three digits before the fraction: a comma, a point, an apostrophe, or a blank of any kind.
    pub thousands: Option<u8>,
    /// Columns, by their places in the file, in which a point before three digits may stand before a fraction or between thousands, and
    /// nothing tells which: `1.234` is no number there.
    pub unclear: Vec<usize>,
    /// All values stand in quotes, whether they need them or not: an empty one is null then, and so is one of `null_values`.
    pub quotes_all: bool,
    /// Whether blanks around values, also around quotes, do not count.
    pub trim: bool,
    /// Which comes first in dates such as `01/02/2024`; without it they are text.
    pub dates: Option<DateOrder>,
}

/// Whether quoted values may hold line ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Multiline {
    /// Where they do, it is found out.
    #[default]
    Auto,
    /// They may, and a quote that is left open takes all that follows. Such a file is read in one piece.
    Always,
    /// They never do: a record is a line.
    Never,
}

impl Default for CsvOptions {
    fn default() -> Self {
        Self {
            header: true,
            delimiter: b',',
            quote: Some(b'"'),
            escape: None,
            comment: None,
            null_values: Vec::new(),
            null_text: String::new(),
            multiline: Multiline::Auto,
            skip_lines: 0,
            decimal: b'.',
            thousands: None,
            unclear: Vec::new(),
            quotes_all: false,
            trim: false,
            dates: None,
        }
    }
}

/// What is wrong with a record as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Malformed {
    /// A quote is not closed.
    Open,
    /// Something stands behind a closing quote.
    Behind,
}

impl Malformed {
    /// In words.
    pub(crate) fn message(self) -> &'static str {
        match self {
            Malformed::Open => "a quoted value is not closed in its record",
            Malformed::Behind => "something stands between a closing quote and the next delimiter",
        }
    }
}
