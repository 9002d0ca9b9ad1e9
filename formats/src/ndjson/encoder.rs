//! Encodes rows as lines of JSON.

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use conveyor_model::Result;
use conveyor_model::sink::Refused;

use super::value::{Value, key, writable};
use crate::text::write::{Fixed, TextWriter};

/// Encoder of NDJSON.
#[derive(Debug)]
pub struct Encoder {
    names: Vec<String>,
    /// The prefix of each value: the preceding separator and the key.
    keys: Vec<Fixed>,
    pen: TextWriter,
}

impl Encoder {
    /// An encoder.
    ///
    /// # Errors
    /// As for [`TextFormat::encoder`](crate::TextFormat::encoder).
    pub fn new(schema: &SchemaRef) -> Result<Self> {
        let names: Vec<String> = schema.fields().iter().map(|f| f.name().clone()).collect();
        crate::check_types("NDJSON", schema, writable)?;
        let keys = names.iter().enumerate().map(|(i, name)| key(name, i == 0)).collect();
        Ok(Self { names, keys, pen: TextWriter::default() })
    }
}

impl crate::Encoder for Encoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused> {
        let columns: Vec<Value> = rows.columns().iter().map(Value::new).collect::<Result<_>>()?;
        let mut refused = Refused::new();
        let pen = &mut self.pen;
        'rows: for row in 0..rows.num_rows() {
            let start = pen.at();
            for (at, (column, key)) in columns.iter().zip(&self.keys).enumerate() {
                pen.fixed(key);
                if let Err(unfit) = column.write(row, pen) {
                    pen.back(start);
                    refused.push((row, unfit.error(&self.names[at])));
                    continue 'rows;
                }
            }
            if columns.is_empty() {
                pen.room(1);
                pen.byte(b'{');
            }
            pen.room(2);
            pen.byte(b'}');
            pen.byte(b'\n');
            pen.send(out);
        }
        pen.flush(out);
        Ok(refused)
    }

    fn finish(&mut self, _out: &mut Vec<u8>) -> Result<()> {
        Ok(())
    }

    fn buffered(&self) -> usize {
        0
    }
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
pub fn texts(array: &arrow::array::ArrayRef) -> Result<arrow::array::StringViewArray> {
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
