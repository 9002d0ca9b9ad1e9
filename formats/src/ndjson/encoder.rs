//! Encodes rows as lines of JSON.

use arrow::array::{AsArray as _, RecordBatch, StringViewArray};
use arrow::datatypes::SchemaRef;
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::message::complete_column;
use conveyor_model::sink::Refused;
use fearless_simd::Simd;

use super::value::{Value, key, writable};
use crate::text::rows::{Syntax, write_rows};
use crate::text::simd::{STEP, find};
use crate::text::write::{Fixed, TextWriter};

/// Encoder of NDJSON.
#[derive(Debug)]
pub struct Encoder {
    names: Vec<String>,
    /// The prefix of each value: the preceding separator and the key.
    keys: Vec<Fixed>,
    pen: TextWriter,
    /// The column whose text is written in place of the row.
    message: Option<usize>,
}

impl Encoder {
    /// An encoder.
    ///
    /// # Errors
    /// As for [`TextFormat::encoder`](crate::TextFormat::encoder).
    pub fn new(schema: &SchemaRef) -> Result<Self> {
        let names: Vec<String> = schema.fields().iter().map(|f| f.name().clone()).collect();
        let message = complete_column(schema);
        if message.is_none() {
            crate::check_types("NDJSON", schema, writable)?;
        }
        let keys = names.iter().enumerate().map(|(i, name)| key(name, i == 0)).collect();
        Ok(Self { names, keys, pen: TextWriter::default(), message })
    }
}

/// The rows of a batch as objects.
struct Objects<'a> {
    names: &'a [String],
    keys: &'a [Fixed],
    columns: &'a [Value],
}

impl Syntax for Objects<'_> {
    const QUOTES: bool = true;

    #[inline(always)]
    fn special<S: Simd>(&self, simd: S, step: &[u8; STEP]) -> u64 {
        find(simd, step, *b"\"\\", b' ')
    }

    #[inline(always)]
    fn is_verbatim(&self, _text: &[u8]) -> bool {
        true
    }

    #[inline(always)]
    fn null(&self, space: &mut [u8]) -> Option<usize> {
        space[..4].copy_from_slice(b"null");
        Some(4)
    }

    #[inline(never)]
    fn value(&mut self, column: usize, row: usize, pen: &mut TextWriter) -> Result<(), Box<RowError>> {
        pen.fixed(&self.keys[column]);
        self.columns[column].write(row, pen).map_err(|unfit| unfit.error(&self.names[column]).into())
    }

    #[inline(always)]
    fn end_row(&self, _start: usize, pen: &mut TextWriter) {
        pen.room(0);
        if self.columns.is_empty() {
            pen.byte(b'{');
        }
        pen.bytes(b"}\n");
    }
}

impl crate::Encoder for Encoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused> {
        if let Some(column) = self.message {
            return Ok(write_messages(rows.column(column).as_string_view(), out));
        }
        let columns: Vec<Value> = rows.columns().iter().map(Value::new).collect::<Result<_>>()?;
        let outputs: Vec<_> =
            columns.iter().zip(&self.keys).map(|(column, key)| column.output(key.as_bytes())).collect();
        let mut objects = Objects { names: &self.names, keys: &self.keys, columns: &columns };
        Ok(write_rows(&mut objects, &outputs, rows.num_rows(), &mut self.pen, out))
    }

    fn finish(&mut self, _out: &mut Vec<u8>) -> Result<()> {
        Ok(())
    }
}

fn write_messages(messages: &StringViewArray, out: &mut Vec<u8>) -> Refused {
    let mut refused = Refused::new();
    for (row, message) in messages.iter().enumerate() {
        match message {
            Some(message) => {
                out.extend_from_slice(message.as_bytes());
                out.push(b'\n');
            }
            None => refused.push((row, super::patch::malformed())),
        }
    }
    refused
}

/// Encodes one row as an object that our decoder accepts, even if others do not; `None` if impossible.
pub(crate) fn record(row: &RecordBatch) -> Option<Vec<u8>> {
    use crate::Encoder as _;
    let mut encoder = Encoder::new(&row.schema()).ok()?;
    (encoder.pen.words, encoder.pen.long_years) = (true, true);
    let mut text = Vec::new();
    encoder.encode(row, &mut text).ok()?;
    text.pop()?;
    Some(text)
}

/// Each value as JSON text; null if JSON cannot represent it.
///
/// # Errors
/// If JSON cannot represent the type.
pub fn texts(array: &arrow::array::ArrayRef) -> Result<StringViewArray> {
    use crate::Encoder as _;
    let rows = RecordBatch::try_from_iter([("v", array.clone())]).expect("one column has one length");
    let mut bytes = Vec::new();
    let refused = Encoder::new(&rows.schema())?.encode(&rows, &mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    // A union has no validity of its own.
    let (mut lines, nulls) = (text.lines(), array.logical_nulls());
    let value = |row| {
        refused.binary_search_by_key(&row, |(row, _)| *row).err()?;
        lines
            .next()?
            .strip_prefix("{\"v\":")?
            .strip_suffix('}')
            .filter(|_| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)))
    };
    Ok((0..array.len()).map(value).collect())
}
