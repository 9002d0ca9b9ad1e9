//! Encodes rows as CSV.

use arrow::array::{Array, AsArray, RecordBatch, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type, SchemaRef};
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};
use fearless_simd::Simd;

use super::CsvOptions;
use crate::codes;
use crate::ndjson::{EncodeError, Value, writable};
use crate::text::column::Kind;
use crate::text::rows::{Output, Plain, Syntax, write_rows};
use crate::text::simd::{STEP, find};
use crate::text::write::TextWriter;

/// Encoder of CSV.
#[derive(Debug)]
pub struct Encoder {
    csv: CsvOptions,
    schema: SchemaRef,
    /// The header line.
    header: Vec<u8>,
    begun: bool,
    pen: TextWriter,
    /// One value that may need quotes.
    value: TextWriter,
}

/// A column being written.
enum Source {
    Text(StringViewArray),
    /// Floats include values that JSON lacks.
    Float(arrow::array::Float64Array),
    /// Nested values, which hold delimiters and quotes.
    Other(Value, Option<arrow::buffer::NullBuffer>),
}

impl Source {
    fn new(array: &arrow::array::ArrayRef) -> Result<Self> {
        let to = |data_type: &DataType| {
            cast(array, data_type).map_err(|error| {
                Error::runtime(codes::ENCODE_COLUMN, "a column could not be converted for CSV").because(error)
            })
        };
        Ok(match array.data_type() {
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => {
                Source::Text(to(&DataType::Utf8View)?.as_string_view().clone())
            }
            DataType::Float64 => Source::Float(to(&DataType::Float64)?.as_primitive::<Float64Type>().clone()),
            _ => Source::Other(Value::new(array)?, array.nulls().cloned()),
        })
    }

    fn is_null(&self, row: usize) -> bool {
        match self {
            Source::Text(array) => array.is_null(row),
            Source::Float(array) => array.is_null(row),
            Source::Other(_, nulls) => nulls.as_ref().is_some_and(|n| n.is_null(row)),
        }
    }
}

impl Encoder {
    /// An encoder.
    ///
    /// # Errors
    /// As for [`TextFormat::encoder`](crate::TextFormat::encoder).
    pub fn new(schema: &SchemaRef, csv: CsvOptions) -> Result<Self> {
        crate::check_types("CSV", schema, writable)?;
        // CSV readers understand words for NaN and infinity.
        let (mut pen, mut value) = (TextWriter::default(), TextWriter::default());
        value.words = true;
        write_names(&csv, schema, write_text, &mut pen);
        let header = pen.since(0).to_vec();
        pen.back(0);
        Ok(Self { csv, schema: schema.clone(), header, begun: false, pen, value })
    }

    fn begin(&mut self) {
        if !std::mem::replace(&mut self.begun, true) && self.csv.header {
            self.pen.plain(&self.header);
            self.pen.byte(b'\n');
        }
    }

    /// The text for null in a row of `columns` values. Many readers skip empty lines, so a lone null is
    /// written as `""`, unless that would mean empty text.
    fn null(&self, columns: usize) -> Vec<u8> {
        let alone = columns == 1 && self.csv.null_text.is_empty() && self.csv.quote.is_some();
        let kind = self.schema.fields().first().map(|field| Kind::of(field.data_type()));
        match alone && !matches!(kind, Some(Kind::Text | Kind::Other)) {
            true => b"\"\"".to_vec(),
            false => self.csv.null_text.clone().into_bytes(),
        }
    }
}

#[cold]
fn write_names(
    csv: &CsvOptions,
    schema: &SchemaRef,
    write: fn(&CsvOptions, &[u8], &mut TextWriter) -> bool,
    pen: &mut TextWriter,
) {
    for (at, field) in schema.fields().iter().enumerate() {
        pen.plain(prefix(csv, at));
        // A header cannot be rejected, so with quoting disabled its delimiters are written as is.
        if !write(csv, field.name().as_bytes(), pen) {
            pen.plain(field.name().as_bytes());
        }
    }
}

/// What precedes the values of a column.
fn prefix(csv: &CsvOptions, column: usize) -> &[u8] {
    if column > 0 { std::slice::from_ref(&csv.delimiter) } else { &[] }
}

/// The rows of a batch as records.
struct Records<'a> {
    csv: &'a CsvOptions,
    schema: &'a SchemaRef,
    header: &'a [u8],
    sources: &'a [Source],
    null: Vec<u8>,
    value: &'a mut TextWriter,
    /// The delimiter, the quote and the escape.
    special: [u8; 3],
    /// Marks the bytes with which a text may need quotes if they come first.
    initials: [bool; 256],
}

/// See [`Records::initials`]. It must cover [`write_text`] and [`is_ambiguous`].
fn initials(csv: &CsvOptions) -> [bool; 256] {
    let nulls = csv.null_values.iter().chain([&csv.null_text]).filter_map(|null| null.bytes().next());
    let mut initials = [false; 256];
    for byte in nulls.chain(csv.comment).chain(*b" \\\x1A\xEF") {
        initials[usize::from(byte)] = true;
    }
    initials
}

impl Syntax for Records<'_> {
    const QUOTES: bool = false;

    #[inline(always)]
    fn special<S: Simd>(&self, simd: S, step: &[u8; STEP]) -> u64 {
        find(simd, step, self.special, b'\r' + 1)
    }

    #[inline(always)]
    fn is_verbatim(&self, text: &[u8]) -> bool {
        text.first().is_some_and(|first| !self.initials[usize::from(*first)]) && text.last() != Some(&b' ')
    }

    #[inline(always)]
    fn null(&self, _space: &mut [u8]) -> Option<usize> {
        self.null.is_empty().then_some(0)
    }

    #[inline(never)]
    fn value(&mut self, column: usize, row: usize, pen: &mut TextWriter) -> Result<(), Box<RowError>> {
        pen.space(0)[0] = self.csv.delimiter;
        pen.advance(prefix(self.csv, column).len());
        if self.sources[column].is_null(row) {
            pen.plain(&self.null);
            return Ok(());
        }
        self.write(&self.sources[column], row, pen).map_err(|unfit| {
            let name = self.schema.field(column).name();
            unfit.map_or_else(|| unquoted(name), |unfit| unfit.error(name)).into()
        })
    }

    #[inline(always)]
    fn end_row(&self, start: usize, pen: &mut TextWriter) {
        if pen.since(start) == self.header && self.csv.quote.is_some() {
            // Quote a row that equals the header, to distinguish the two.
            pen.back(start);
            write_names(self.csv, self.schema, write_quoted, pen);
        }
        pen.room(1);
        pen.byte(b'\n');
    }
}

impl<'a> Records<'a> {
    /// The columns for the fast path.
    fn outputs(&self) -> Vec<Output<'a>> {
        let may_need_quotes = |byte: &u8| self.special.contains(byte) || self.initials[usize::from(*byte)];
        let has_plain_integers = !b"-0123456789".iter().any(may_need_quotes);
        let output = |(at, source): (usize, &'a Source)| {
            let prefix = prefix(self.csv, at);
            match source {
                Source::Text(array) => Output::new(prefix, Plain::text(array), array.nulls()),
                Source::Float(array) => Output::new(prefix, Plain::Float(array.values()), array.nulls()),
                Source::Other(value, _)
                    if has_plain_integers && self.schema.field(at).data_type().is_integer() =>
                {
                    value.output(prefix)
                }
                Source::Other(..) => Output::new(prefix, Plain::Other, None),
            }
        };
        self.sources.iter().enumerate().map(output).collect()
    }

    /// Writes one value that is not null.
    ///
    /// # Errors
    /// If it cannot be represented. `None` means that it needs quoting, which is disabled.
    #[inline(always)]
    fn write(
        &mut self,
        source: &Source,
        row: usize,
        pen: &mut TextWriter,
    ) -> Result<(), Option<EncodeError>> {
        let quoted = |written: bool| written.then_some(()).ok_or(None);
        match source {
            Source::Text(array) => quoted(write_text(self.csv, array.value(row).as_bytes(), pen)),
            Source::Float(array) if array.value(row).is_finite() => {
                pen.float(array.value(row));
                Ok(())
            }
            Source::Float(array) => {
                let value = array.value(row);
                pen.plain(if value.is_nan() {
                    b"NaN"
                } else if value > 0.0 {
                    b"inf"
                } else {
                    b"-inf"
                });
                Ok(())
            }
            Source::Other(value, _) => {
                self.value.clear();
                value.write(row, self.value)?;
                quoted(self.write_other(pen))
            }
        }
    }

    /// Writes the value already formatted as JSON; `false` if it needs quoting, which is disabled.
    fn write_other(&self, pen: &mut TextWriter) -> bool {
        // Times and binary come as JSON strings without escapes.
        let text: &[u8] = match self.value.since(0) {
            [b'"', text @ .., b'"'] => text,
            b"Infinity" => b"inf",
            b"-Infinity" => b"-inf",
            text => text,
        };
        write_text(self.csv, text, pen)
    }
}

/// Writes text, quoted if necessary; `false` if it needs quoting, which is disabled.
#[inline(always)]
fn write_text(csv: &CsvOptions, text: &[u8], pen: &mut TextWriter) -> bool {
    let special = |b: &u8| matches!(*b, b'\n' | b'\r') || *b == csv.delimiter || csv.quote == Some(*b);
    let reads_as_null =
        text == csv.null_text.as_bytes() || csv.null_values.iter().any(|n| n.as_bytes() == text);
    let comment = csv.comment.is_some() && csv.comment == text.first().copied();
    let escapes = csv.escape.is_some_and(|e| text.contains(&e));
    let must = text.is_empty() || reads_as_null || comment || escapes || text.iter().any(special);
    if !must && (csv.quote.is_none() || !is_ambiguous(text)) {
        pen.plain(text);
        return true;
    }
    write_quoted(csv, text, pen)
}

/// Whether unquoted text could be misread: as null, as a marker at the start of a file, or as trimmed.
#[inline(always)]
fn is_ambiguous(text: &[u8]) -> bool {
    matches!(text, [b' ', ..] | [.., b' '] | b"\\N" | [0x1A] | [0xEF, 0xBB, 0xBF, ..])
}

/// Writes text in quotes; `false` if quoting is disabled.
fn write_quoted(csv: &CsvOptions, text: &[u8], pen: &mut TextWriter) -> bool {
    let Some(quote) = csv.quote else {
        return false;
    };
    pen.room(2 * text.len() + 2);
    pen.byte(quote);
    for &b in text {
        if csv.escape == Some(b) {
            pen.byte(b);
        } else if b == quote {
            pen.byte(csv.escape.unwrap_or(quote));
        }
        pen.byte(b);
    }
    pen.byte(quote);
    true
}

#[cold]
fn unquoted(name: &str) -> RowError {
    let message = format!("column `{name}`: the value needs quotes, but the format has no quote character");
    RowError::new(codes::CSV_QUOTE, message).column(name)
}

impl crate::Encoder for Encoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused> {
        self.begin();
        let sources: Vec<Source> = rows.columns().iter().map(Source::new).collect::<Result<_>>()?;
        let csv = &self.csv;
        let mut records = Records {
            csv,
            schema: &self.schema,
            header: &self.header,
            sources: &sources,
            null: self.null(sources.len()),
            value: &mut self.value,
            special: [None, csv.quote, csv.escape].map(|byte| byte.unwrap_or(csv.delimiter)),
            initials: initials(csv),
        };
        let outputs = records.outputs();
        Ok(write_rows(&mut records, &outputs, rows.num_rows(), &mut self.pen, out))
    }

    fn finish(&mut self, out: &mut Vec<u8>) -> Result<()> {
        self.begin();
        self.pen.flush(out);
        Ok(())
    }
}
