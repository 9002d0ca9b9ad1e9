//! Converts rows that were written earlier to the schema of the file that they go into.

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use conveyor_formats::convert::convert;
use conveyor_formats::portable::Form;
use conveyor_model::{Error, Result};

use crate::codes;

/// Selects columns by name and casts them to the types of `schema`.
///
/// # Errors
/// If a column is missing, or a value does not fit.
pub fn conform_to_schema(rows: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    let unlike = |why: String| Error::bad_input(codes::FILE_SCHEMA, why);
    let found = rows.schema_ref();
    let columns = schema.fields().iter().map(|field| {
        let place = |name: &str| found.column_with_name(name);
        let name = field.name();
        let (at, from) = place(name)
            .or_else(|| place(&Form::Avro.column_name(name)))
            .ok_or_else(|| unlike(format!("no column `{name}`")))?;
        let column = convert(rows.column(at), from, field)?;
        // A value that does not fit is an error, not a null.
        match column.null_count() > rows.column(at).logical_null_count() {
            true => Err(unlike(format!("a value of `{name}` does not fit"))),
            false => Ok(column),
        }
    });
    let columns = columns.collect::<Result<Vec<_>>>()?;
    RecordBatch::try_new(schema.clone(), columns)
        .map_err(|e| unlike("the columns do not fit".to_owned()).because(e))
}
