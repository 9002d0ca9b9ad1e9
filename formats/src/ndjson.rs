//! NDJSON: one JSON object per line.
//!
//! # Reading
//! A record is a line (`\n` or `\r\n`); blank lines are skipped. Decoding is schema-driven: only the needed
//! columns are parsed, straight from the bytes into Arrow arrays.
//!
//! - A missing key and `null` are null. Values of unknown keys are counted, with a warning. A duplicate of a needed key
//!   is ambiguous and rejects the record (`json-key-twice`).
//! - A record that fails the predicate is dropped despite other errors, provided the predicate's values are
//!   complete and the line cannot hide another record.
//! - Unneeded values are skipped, checking only strings, brackets and nesting. Once all needed columns are
//!   found, the last value must be complete, and the line must end with the object's `}` without repeating
//!   them. If few columns are needed, nothing else in between is checked.
//! - A value that does not fit its column rejects the record: `json-type` (wrong type), `json-number-range`
//!   (out of range), `invalid-utf8` (including an unpaired surrogate escape), `json-syntax` (malformed JSON,
//!   with the byte offset in the line), `json-depth` (nested deeper than 64), `record-too-long`.
//! - A text column accepts any value, with non-strings as JSON text. Integers may be written `1.0` or `1e3`.
//!   Numbers and booleans may be in quotes.
//!   Timestamps and dates are RFC 3339 strings. Binary is base64. `\u0000` is an ordinary character.
//!
//! # Writing
//! One object per row with all columns in order: null as `null`, floats as the shortest text that
//! round-trips, timestamps as RFC 3339 in UTC, binary as base64, maps and structs as objects. Rows with NaN
//! or infinity, which JSON lacks, are rejected (`json-nan`), as are dates outside the years 0 to 9999
//! (`text-year`).
//!
//! # Messages
//! A source with `otherFields: keep` also gets each line as a column, and then the whole line must be valid JSON. [`patch`] changes
//! such a message, and the encoder writes a [complete](conveyor_model::message::complete_field) one in place of its row.

mod cell;
mod decoder;
mod encoder;
mod keys;
mod members;
mod message;
mod nested;
pub mod patch;
mod resolve;
mod split;
#[cfg(test)]
mod tests;
mod tree;
mod value;

pub use decoder::Decoder;
pub use encoder::Encoder;
pub(crate) use encoder::record;
pub use encoder::texts;
pub(crate) use members::MemberIndex;
pub use nested::quote_nested;
pub(crate) use nested::{Nested, push_text, readable, unplanned_members};
pub use split::{JsonSplitter, is_list};
pub(crate) use tree::{Json, JsonField};
pub(crate) use value::{EncodeError, Value, writable};
