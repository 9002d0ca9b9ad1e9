//! Encodes rows as CSV.

use arrow::array::{Array, AsArray, RecordBatch, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type, SchemaRef};
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};

use super::CsvOptions;
use crate::codes;
use crate::ndjson::{EncodeError, Value, writable};
use crate::text::column::Kind;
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
    scratch: Vec<u8>,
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
        let (pen, mut value) = (TextWriter::default(), TextWriter::default());
        value.words = true;
        let schema = schema.clone();
        let mut encoder =
            Self { csv, schema, header: Vec::new(), begun: false, pen, value, scratch: Vec::new() };
        encoder.names(write_text);
        encoder.header = encoder.pen.since(0).to_vec();
        encoder.pen.back(0);
        Ok(encoder)
    }

    fn names(&mut self, write: fn(&CsvOptions, &[u8], &mut TextWriter) -> bool) {
        let schema = self.schema.clone();
        for (at, field) in schema.fields().iter().enumerate() {
            self.delimit(at);
            // A header cannot be rejected, so with quoting disabled its delimiters are written as is.
            if !write(&self.csv, field.name().as_bytes(), &mut self.pen) {
                self.pen.plain(field.name().as_bytes());
            }
        }
    }

    fn begin(&mut self) {
        if std::mem::replace(&mut self.begun, true) || !self.csv.header {
            return;
        }
        self.pen.plain(&self.header);
        self.end();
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

    #[inline(always)]
    fn delimit(&mut self, at: usize) {
        if at > 0 {
            self.pen.room(1);
            self.pen.byte(self.csv.delimiter);
        }
    }

    fn end(&mut self) {
        self.pen.room(1);
        self.pen.byte(b'\n');
    }

    /// Writes one value that is not null.
    ///
    /// # Errors
    /// If it cannot be represented. `None` means that it needs quoting, which is disabled.
    #[inline(always)]
    fn write(&mut self, source: &Source, row: usize) -> Result<(), Option<EncodeError>> {
        let quoted = |written: bool| written.then_some(()).ok_or(None);
        match source {
            Source::Text(array) => quoted(write_text(&self.csv, array.value(row).as_bytes(), &mut self.pen)),
            Source::Float(array) if array.value(row).is_finite() => {
                self.pen.float(array.value(row));
                Ok(())
            }
            Source::Float(array) => {
                let value = array.value(row);
                self.pen.plain(if value.is_nan() {
                    b"NaN"
                } else if value > 0.0 {
                    b"inf"
                } else {
                    b"-inf"
                });
                Ok(())
            }
            Source::Other(value, _) => {
                if let Err(unfit) = value.write(row, &mut self.value) {
                    self.value.back(0);
                    return Err(Some(unfit));
                }
                quoted(self.write_other())
            }
        }
    }

    /// Writes the value already formatted as JSON; `false` if it needs quoting, which is disabled.
    fn write_other(&mut self) -> bool {
        self.scratch.clear();
        self.value.flush(&mut self.scratch);
        // Times and binary come as JSON strings without escapes.
        let text: &[u8] = match self.scratch.as_slice() {
            [b'"', text @ .., b'"'] => text,
            b"Infinity" => b"inf",
            b"-Infinity" => b"-inf",
            text => text,
        };
        write_text(&self.csv, text, &mut self.pen)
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
        let null = self.null(sources.len());
        let mut refused = Refused::new();
        'rows: for row in 0..rows.num_rows() {
            let start = self.pen.at();
            for (at, source) in sources.iter().enumerate() {
                self.delimit(at);
                if source.is_null(row) {
                    self.pen.plain(&null);
                } else if let Err(unfit) = self.write(source, row) {
                    self.pen.back(start);
                    let name = rows.schema_ref().field(at).name();
                    refused.push((row, unfit.map_or_else(|| unquoted(name), |unfit| unfit.error(name))));
                    continue 'rows;
                }
            }
            if self.pen.since(start) == self.header && self.csv.quote.is_some() {
                // Quote a row that equals the header, to distinguish the two.
                self.pen.back(start);
                self.names(write_quoted);
            }
            self.end();
            self.pen.send(out);
        }
        self.pen.flush(out);
        Ok(refused)
    }

    fn finish(&mut self, out: &mut Vec<u8>) -> Result<()> {
        self.begin();
        self.pen.flush(out);
        Ok(())
    }

    fn buffered(&self) -> usize {
        0
    }
}
