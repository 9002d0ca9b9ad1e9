//! Which columns a function gets, and how those that it returns are combined with its input.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, BooleanArray, RecordBatch, UInt32Array};
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use conveyor_formats::convert::{canonical, fit};
use conveyor_model::credit::cost;
use conveyor_model::dead_letter::RowError;
use conveyor_model::transform::Answer;
use conveyor_model::types::{like, type_name, without_views};
use conveyor_model::{Error, Result};

use crate::settings::Config;
use crate::{codes, shortened};

/// A returned column of booleans: a row is filtered out unless it is true.
const KEEP: &str = "_keep";
/// A returned column of text: a row is a dead letter unless it is null.
const ERROR: &str = "_error";

fn is_reserved(name: &str) -> bool {
    [KEEP, ERROR].contains(&name)
}

pub(crate) fn names(schema: &Schema) -> Vec<String> {
    schema.fields().iter().map(|field| field.name().clone()).collect()
}

/// The schema of a call: without views, which older Arrow libraries lack, and with `config` as its metadata.
pub(crate) fn sent(input: &Schema, config: &Config) -> Result<SchemaRef> {
    let mut fields = Vec::new();
    for name in config.reads.clone().unwrap_or_else(|| names(input)) {
        let field = input.field_with_name(&name).map_err(|_| {
            Error::bad_input(
                codes::UNKNOWN_COLUMN,
                format!("`reads` names the column `{name}`, which the rows do not have"),
            )
            .help(format!("they have {}", names(input).join(", ")))
        })?;
        // A function that returned it unchanged would drop or fail rows by accident.
        if is_reserved(&name) {
            let message = format!("the column `{name}` is reserved for the answers of a function");
            return Err(Error::bad_input(codes::DUPLICATE_COLUMN, message)
                .help("rename it before this step, or leave it out of `reads`"));
        }
        fields.push(like(&name, field).with_data_type(without_views(field.data_type())));
    }
    Ok(Arc::new(Schema::new_with_metadata(fields, config.resolved()?)))
}

/// The columns that a function returns, and the step's output, from the schema of an answer.
/// Fails if the manifest declares a column that the output cannot have.
pub(crate) fn plan(input: &Schema, answer: &Schema, declared: &[FieldRef]) -> Result<(SchemaRef, SchemaRef)> {
    let (mut returned, mut output) = (Vec::new(), input.fields().to_vec());
    for field in answer.fields().iter().filter(|field| !is_reserved(field.name())) {
        let kind = declared.iter().find(|declared| declared.name() == field.name());
        let kind = kind.map_or_else(|| canonical(field.data_type()), |field| field.data_type().clone());
        let field = Arc::new(like(field.name(), field).with_data_type(kind));
        match input.index_of(field.name()) {
            Ok(at) => output[at] = field.clone(),
            Err(_) => output.push(field.clone()),
        }
        returned.push(field);
    }
    let is_there = |wanted: &&FieldRef| {
        output.iter().any(|field| field.name() == wanted.name() && field.data_type() == wanted.data_type())
    };
    if let Some(missing) = declared.iter().find(|field| !is_there(field)) {
        let (name, kind) = (missing.name(), type_name(missing.data_type()));
        let message = format!("`schema` declares `{name}: {kind}`, which the function does not return");
        return Err(Error::bad_input(codes::WASM_COLUMNS, message)
            .help("return the column, or remove it from `schema`"));
    }
    Ok((Arc::new(Schema::new(returned)), Arc::new(Schema::new(output))))
}

/// Combines answers with their input.
pub(crate) struct Merger {
    /// The function's columns, as planned.
    pub(crate) returned: SchemaRef,
    pub(crate) output: SchemaRef,
    pub(crate) max_bytes: u64,
}

impl Merger {
    /// `parts` have one row for each of `input`, in order.
    pub(crate) fn merge(&self, input: &RecordBatch, parts: &[RecordBatch]) -> Result<Answer, String> {
        let (mut answer, mut first, mut bytes) = (Answer::default(), 0, 0);
        for part in parts {
            let count = part.num_rows();
            let (own, passed) = (self.fitted(part)?, input.slice(first, count));
            bytes += cost(&own);
            if bytes > self.max_bytes {
                return Err(format!(
                    "it takes more than {} bytes; return less, or raise `maxMemory`",
                    self.max_bytes
                ));
            }
            let column =
                |field: &FieldRef| own.column_by_name(field.name()).or(passed.column_by_name(field.name()));
            let columns = self.output.fields().iter().filter_map(column).cloned().collect();
            let rows = RecordBatch::try_new(self.output.clone(), columns).map_err(|e| e.to_string())?;
            let indices = first as u32..(first + count) as u32;
            answer.rows.push(match kept(part, first, &mut answer.failed)? {
                None => (rows, UInt32Array::from_iter_values(indices)),
                Some(kept) => {
                    let indices = indices.zip(&kept).filter_map(|(index, kept)| kept.then_some(index));
                    let indices = UInt32Array::from(indices.collect::<Vec<_>>());
                    (
                        filter_record_batch(&rows, &BooleanArray::from(kept)).map_err(|e| e.to_string())?,
                        indices,
                    )
                }
            });
            first += count;
        }
        Ok(answer)
    }

    /// The function's own columns in their planned types, if no value changes.
    fn fitted(&self, part: &RecordBatch) -> Result<RecordBatch, String> {
        let schema = part.schema_ref();
        let own: Vec<_> =
            (0..part.num_columns()).filter(|at| !is_reserved(schema.field(*at).name())).collect();
        let mut fields = own.iter().map(|at| schema.field(*at));
        if let Some(extra) = fields.find(|field: &&Field| self.returned.index_of(field.name()).is_err()) {
            return Err(format!(
                "it has the column `{}`, which the answer to an empty batch lacked",
                extra.name()
            ));
        }
        let own = part.project(&own).map_err(|e| e.to_string())?;
        fit(&self.returned, &own).map_err(|e| e.message().to_owned())
    }
}

/// Which rows of a part are output, or `None` for all. Appends its failed rows, numbered from `first`.
fn kept(
    part: &RecordBatch,
    first: usize,
    failed: &mut Vec<(u32, RowError)>,
) -> Result<Option<Vec<bool>>, String> {
    let (keep, errors) = (part.column_by_name(KEEP), part.column_by_name(ERROR));
    let mut kept = match keep {
        Some(keep) => {
            let keep = keep.as_boolean_opt().ok_or("`_keep` must be a column of booleans")?;
            keep.iter().map(|keep| keep == Some(true)).collect()
        }
        None if errors.is_some() => vec![true; part.num_rows()],
        None => return Ok(None),
    };
    if let Some(errors) = errors {
        let errors = texts(errors).ok_or("`_error` must be a column of text")?;
        for (row, message) in errors.as_string_view().iter().enumerate() {
            let Some(message) = message else { continue };
            kept[row] = false;
            let message = format!("the function rejected the row: {}", shortened(message));
            failed.push(((first + row) as u32, RowError::new(codes::WASM_ROW_FAILED, message)));
        }
    }
    Ok(Some(kept))
}

fn texts(column: &ArrayRef) -> Option<ArrayRef> {
    let is_text = column.data_type().is_string() || column.data_type().is_null();
    is_text.then(|| cast(column, &DataType::Utf8View).ok())?
}
