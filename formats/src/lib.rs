//! Record formats, independent of where their bytes are stored.
//!
//! A [`TextDecoder`] parses a range of a text file; an [`Encoder`] writes batches to a file. The file source,
//! sink and lookup, and standard input and output, use these and contain no format code of their own.
//!
//! # Constructors
//! [`TextFormat`] names a text format with its options (`Ndjson`, `Csv(CsvOptions)`, `Lines`) and provides
//! [`TextFormat::decoder`], [`TextFormat::encoder`], [`TextFormat::infer`] and [`TextFormat::ranges`].
//!
//! # How to drive a decoder
//! 1. Collect bytes from the start of a record (`offset`) and call [`TextDecoder::decode`], then repeat with
//!    what remains after [`Decoded::consumed`].
//! 2. `consumed == 0` (only if `last` is false): the input ends within its first record. Read more and call
//!    again from the same byte. This never happens for an input longer than `max_record_bytes`, so a caller
//!    needs memory for `max_record_bytes` plus one read.
//! 3. [`Decoded::overlong`]: the last rejected record is too long and continues past the input, which is all
//!    consumed. Pass the following bytes to [`TextDecoder::skip`], discarding them, until it returns
//!    `Some(n)`: the next record starts `n` bytes into that piece. Decoders keep no other state, so any
//!    position between `decode` calls that is not followed by a skip is a valid restart point.
//! 4. `offset == 0` is the start of the file, the only place where a byte order mark and CSV header are read.
//! 5. A range of a file (if [`TextFormat::ranges`] allows it) starts after the first `\n` at or after its
//!    start - 1, and ends with the record that contains its last byte.
//!
//! Text columns are copied out of the input, so that a few rows do not keep a large input alive and its
//! buffer can be reused.

#[cfg(feature = "avro")]
pub mod avro;
mod codes;
pub mod columnar;
pub mod convert;
pub mod csv;
pub mod digest;
pub mod guard;
pub mod infer;
pub mod ipc;
pub mod lines;
pub mod ndjson;
pub mod portable;
pub mod predicate;
pub mod read;
pub mod sniff;
mod text;
pub mod unplanned;
pub mod varint;

use arrow::array::RecordBatch;
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::{DataType, FieldRef, Schema, SchemaRef};
use bytes::Bytes;
use conveyor_model::dead_letter::RowError;
use conveyor_model::dropped::Unplanned;
use conveyor_model::predicate::Predicate;
use conveyor_model::sink::Refused;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Result};

pub use csv::{CsvOptions, Multiline};
pub use infer::Inferred;
pub use text::date::DateOrder;
pub use text::number::exceeds_float;
pub use text::record::places;

/// Bytes kept of a record that is too long.
pub const OVERLONG_KEPT: usize = 64 << 10;

/// Checks that a format can represent every column's type.
///
/// # Errors
/// `type-unsupported`, listing each column that it cannot.
pub fn check_types(format: &str, schema: &Schema, takes: impl Fn(&DataType) -> bool) -> Result<()> {
    let bad = schema.fields().iter().filter(|f| !takes(f.data_type()));
    let bad: Vec<_> = bad.map(|f| format!("`{}` ({})", f.name(), type_name(f.data_type()))).collect();
    if bad.is_empty() {
        return Ok(());
    }
    let which = if bad.len() == 1 { "column" } else { "columns" };
    let message = format!("{format} cannot hold the {which} {}", bad.join(", "));
    Err(Error::bad_input(codes::TYPE_UNSUPPORTED, message)
        .help(format!("cast the {which} to another type, or leave the {which} out")))
}

/// A text format with its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TextFormat {
    /// One JSON object a line.
    Ndjson,
    /// Separated values.
    Csv(CsvOptions),
    /// One text column, `line`.
    Lines,
}

impl TextFormat {
    /// Creates a decoder.
    ///
    /// # Errors
    /// `BadInput` if the projection or predicate names an unknown column, or the format cannot read a
    /// column's type.
    pub fn decoder(&self, options: DecodeOptions) -> Result<Box<dyn TextDecoder>> {
        Ok(match self {
            TextFormat::Ndjson => Box::new(ndjson::Decoder::new(options)?),
            TextFormat::Csv(csv) => Box::new(csv::Decoder::new(options, csv.clone())?),
            TextFormat::Lines => Box::new(lines::Decoder::new(options)?),
        })
    }

    /// An encoder for one file.
    ///
    /// # Errors
    /// `BadInput` if the format cannot hold a column's type. Also use this as a check before anything runs.
    pub fn encoder(&self, schema: &SchemaRef) -> Result<Box<dyn Encoder>> {
        Ok(match self {
            TextFormat::Ndjson => Box::new(ndjson::Encoder::new(schema)?),
            TextFormat::Csv(csv) => Box::new(csv::Encoder::new(schema, csv.clone())?),
            TextFormat::Lines => Box::new(lines::Encoder::new(schema)?),
        })
    }

    /// Infers a file's schema from its first bytes (1 to 4 MiB is plenty). `complete` means that `sample` is
    /// the whole file, so an unterminated last line counts. Declared columns override inferred ones.
    ///
    /// # Errors
    /// `BadInput` if the sample is not of this format, or the declared columns do not fit it.
    pub fn infer(&self, sample: &[u8], complete: bool, declared: &[FieldRef]) -> Result<Inferred> {
        match self {
            TextFormat::Ndjson => infer::ndjson(sample, complete, declared),
            TextFormat::Csv(csv) => infer::csv(csv, sample, complete, declared),
            TextFormat::Lines => infer::lines(declared),
        }
    }

    /// Whether a file may be read in ranges: a record never spans lines, or [`TextDecoder::first_record`] finds the first one.
    pub fn ranges(&self) -> bool {
        match self {
            TextFormat::Ndjson | TextFormat::Lines => true,
            TextFormat::Csv(csv) => csv.multiline != Multiline::Always,
        }
    }
}

/// Options that determine a text decoder's output.
#[derive(Debug, Clone)]
pub struct DecodeOptions {
    /// Full schema of the records, in file order where the format has one.
    pub full_schema: SchemaRef,
    /// Columns to deliver, by name, in this order.
    pub projection: Vec<String>,
    /// Applied exactly: rows for which it is not true are dropped and counted as pruned.
    pub predicate: Predicate,
    /// Target number of rows per batch.
    pub batch_rows: usize,
    /// Maximum record size in bytes; a longer record is rejected, keeping its first bytes.
    pub max_record_bytes: usize,
}

/// A record that could not become a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejectedRecord {
    /// Byte offset of the record's first byte in the (decompressed) file; its row number or offset in other formats.
    pub offset: u64,
    /// Why.
    pub error: RowError,
    /// Its bytes without the line break. An overlong record is cut to [`OVERLONG_KEPT`] or
    /// `max_record_bytes`, whichever is less.
    pub bytes: Vec<u8>,
}

/// The result of one `decode` call.
#[derive(Debug)]
pub struct Decoded {
    /// The rows.
    pub rows: RecordBatch,
    /// Byte offset of each row's record.
    pub at: ScalarBuffer<u64>,
    /// Records that could not become rows.
    pub rejected: Vec<RejectedRecord>,
    /// Rows dropped by the predicate.
    pub pruned: u64,
    /// Values of the rows that the schema has no place for.
    pub unplanned: Unplanned,
    /// Bytes of input consumed; 0 means that the input ends within its first record.
    pub consumed: usize,
    /// The last record was rejected as too long and continues past the input: see [`TextDecoder::skip`].
    pub overlong: bool,
}

/// Decodes whole records of a line-oriented text format. Stateless between calls, except for reused buffers
/// and skipping an overlong record, so results do not depend on where the input is cut.
pub trait TextDecoder: Send {
    /// Schema of the rows.
    fn schema(&self) -> SchemaRef;

    /// Decodes records from the front of `input`, which starts with a record at file offset `offset`, until
    /// there are `batch_rows` rows or the input ends. `last` means that nothing follows `input`, so its last
    /// record may lack a line break.
    ///
    /// # Errors
    /// Only for problems with the whole file. Bad records are returned in [`Decoded::rejected`].
    fn decode(&mut self, input: &Bytes, offset: u64, last: bool) -> Result<Decoded>;

    /// Whether this decoder needs [`TextDecoder::learn`].
    fn learns(&self) -> bool {
        false
    }

    /// The columns that are read or tested, and that the file's header lacks.
    fn absent_columns(&self) -> Vec<&str> {
        Vec::new()
    }

    /// Learns the column layout from the file's first bytes. Required before decoding from anywhere but the
    /// start of the file. Returns `false` if it needs more bytes.
    ///
    /// # Errors
    /// If the file does not match the schema.
    fn learn(&mut self, _head: &[u8], _complete: bool) -> Result<bool> {
        Ok(true)
    }

    /// Bytes before a range that [`TextDecoder::first_record`] has to see.
    fn lookback(&self) -> u64 {
        1
    }

    /// Whether each record is exactly one line, whatever it contains.
    fn is_line(&self) -> bool {
        true
    }

    /// Finds the first record of a range that starts at `at` in `text`. `text` must include the
    /// [`TextDecoder::lookback`] bytes before that, if they exist. `None` if more input is needed.
    fn first_record(&self, text: &[u8], at: usize, _last: bool) -> Option<usize> {
        memchr::memchr(b'\n', &text[at - 1..]).map(|end| at + end)
    }

    /// The end of the record at the start of `text`, including its line break, if it is within `text`.
    fn first_end(&self, text: &[u8], last: bool) -> Option<usize> {
        memchr::memchr(b'\n', text).map(|end| end + 1).or(last.then_some(text.len()))
    }

    /// Sets the maximum rows per call, overriding [`DecodeOptions::batch_rows`].
    fn set_batch_rows(&mut self, rows: usize);

    /// Searches the following bytes for the end of an overlong record: `Some(n)` if it ends after `n` bytes
    /// of `piece` (line break included), `None` if it continues past `piece`.
    fn skip(&mut self, piece: &[u8]) -> Option<usize> {
        memchr::memchr(b'\n', piece).map(|end| end + 1)
    }
}

/// Encodes batches into one output file.
pub trait Encoder: Send {
    /// Appends rows, writing finished bytes to `out`. Rows the format cannot hold are skipped and returned.
    ///
    /// # Errors
    /// When no row can be encoded.
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused>;

    /// Appends what is left (footers, last blocks) to `out`.
    fn finish(&mut self, out: &mut Vec<u8>) -> Result<()>;

    /// Bytes buffered in memory, not yet in `out`.
    fn buffered(&self) -> usize {
        0
    }

    /// Memory used by the buffered rows.
    fn memory(&self) -> usize {
        self.buffered()
    }

    /// Flushes buffered rows early, if the format allows smaller blocks. Returns whether there were any; it
    /// may take several calls to flush all.
    fn ease(&mut self, _out: &mut Vec<u8>) -> Result<bool> {
        Ok(false)
    }
}
