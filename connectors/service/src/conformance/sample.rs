//! The rows that a service is tested with.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringViewArray};
use conveyor_formats::{CsvOptions, DecodeOptions, TextFormat};
use conveyor_model::origin::RowIds;
use conveyor_model::predicate::Predicate;
use conveyor_model::{Batch, Error, Origin, Result};

use crate::codes;

/// Rows that are taken from a file. Each is also sent alone.
const ROWS: usize = 32;
/// Bytes that are read of it.
const BYTES: usize = 4 << 20;

/// Eight rows of `id`, `name` and `value`.
pub(super) fn built_in() -> RecordBatch {
    let columns: [(&str, ArrayRef, bool); 3] = [
        ("id", Arc::new(Int64Array::from_iter_values(1..=8)), true),
        ("name", Arc::new(StringViewArray::from_iter_values((1..=8).map(|n| format!("row {n}")))), true),
        ("value", Arc::new(Float64Array::from_iter_values((1..=8).map(|n| f64::from(n) * 12.5))), true),
    ];
    RecordBatch::try_from_iter_with_nullable(columns).expect("the columns have one length")
}

/// The first rows of a CSV or NDJSON file, with the types that a pipeline would infer.
pub(super) fn read(path: &Path) -> Result<RecordBatch> {
    let unusable = |why: &str| {
        Error::bad_input(codes::SERVICE_TEST_INPUT, format!("the rows for the test cannot be used: {why}"))
            .in_split(path.display())
            .help("give at least two rows, as NDJSON or in a `.csv` file with a header")
    };
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(BYTES as u64).read_to_end(&mut bytes))
        .map_err(|e| unusable(&e.to_string()))?;
    let is_csv = path.extension().is_some_and(|end| end.eq_ignore_ascii_case("csv"));
    let format = if is_csv { TextFormat::Csv(CsvOptions::default()) } else { TextFormat::Ndjson };
    let complete = bytes.len() < BYTES;
    let full_schema = format.infer(&bytes, complete, &[]).map_err(|e| unusable(e.message()))?.schema;
    let projection = full_schema.fields().iter().map(|field| field.name().clone()).collect();
    let predicate = Predicate::default();
    let options =
        DecodeOptions { full_schema, projection, predicate, batch_rows: ROWS, max_record_bytes: BYTES };
    let decoded = format.decoder(options)?.decode(&bytes.into(), 0, complete)?;
    match (decoded.rejected.first(), decoded.rows.num_rows()) {
        (Some(record), _) => Err(unusable(&record.error.message)),
        (None, 0 | 1) => Err(unusable("there are too few")),
        (None, rows) => Ok(decoded.rows.slice(0, rows.min(ROWS))),
    }
}

/// The rows as a source would deliver them.
pub(super) fn batch(rows: &RecordBatch) -> Batch {
    let ids = RowIds::Range { start: 0, len: rows.num_rows() };
    Batch::new(rows.clone(), Origin::new(super::STAGE.into(), super::STAGE.into(), ids))
}
