//! CSV for spreadsheet programs, which need a byte order mark to read UTF-8 and evaluate cells that look like formulas.

use std::borrow::Cow;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringViewArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::error::ArrowError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conveyor_formats::{Encoder, TextFormat};
use conveyor_model::Result;
use conveyor_model::sink::Refused;

use super::failed;

/// The UTF-8 byte order mark.
pub(crate) const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The characters that can begin a formula.
const FORMULA: [char; 6] = ['=', '+', '-', '@', '\t', '\r'];

/// A CSV encoder that escapes formulas.
pub(super) struct SpreadsheetEncoder {
    csv: Box<dyn Encoder>,
    /// What is still to be written before the first line.
    mark: &'static [u8],
}

impl SpreadsheetEncoder {
    /// An encoder whose output either `begins` a file or continues one.
    pub(super) fn new(format: &TextFormat, schema: &SchemaRef, begins: bool) -> Result<Self> {
        let fields = schema.fields().iter().map(|field| Field::clone(field).with_name(escaped(field.name())));
        let csv = format.encoder(&Arc::new(Schema::new(fields.collect::<Vec<_>>())))?;
        Ok(Self { csv, mark: if begins { BYTE_ORDER_MARK } else { &[] } })
    }
}

impl Encoder for SpreadsheetEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused> {
        out.extend_from_slice(std::mem::take(&mut self.mark));
        self.csv.encode(&escaped_rows(rows).map_err(|e| failed("CSV", e))?, out)
    }

    fn finish(&mut self, out: &mut Vec<u8>) -> Result<()> {
        out.extend_from_slice(std::mem::take(&mut self.mark));
        self.csv.finish(out)
    }

    fn buffered(&self) -> usize {
        self.csv.buffered()
    }
}

fn escaped(text: &str) -> Cow<'_, str> {
    if text.starts_with(FORMULA) { format!("'{text}").into() } else { text.into() }
}

fn escaped_rows(rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let mut columns = Vec::with_capacity(rows.num_columns());
    for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        columns.push((field.name(), escaped_column(column)?));
    }
    RecordBatch::try_from_iter(columns)
}

/// Only text and base64 can begin like a formula without being a number.
fn escaped_column(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let text: StringViewArray = match column.data_type() {
        DataType::Dictionary(_, values) => return escaped_column(&cast(column, values)?),
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => {
            cast(column, &DataType::Utf8View)?.as_string_view().clone()
        }
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_) => {
            let bytes = cast(column, &DataType::LargeBinary)?;
            bytes.as_binary::<i64>().iter().map(|value| value.map(|value| STANDARD.encode(value))).collect()
        }
        _ => return Ok(column.clone()),
    };
    if !text.iter().flatten().any(|value| value.starts_with(FORMULA)) {
        return Ok(Arc::new(text));
    }
    Ok(Arc::new(text.iter().map(|value| value.map(escaped)).collect::<StringViewArray>()))
}
