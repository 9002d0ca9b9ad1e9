//! Dead letters as rows for the sink of `dlq.sink`. They travel on edges of their own, so barriers commit them like other rows.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, Int64Array, RecordBatch, StringViewArray, StructArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{Field, SchemaRef};
use arrow::json::writer::{EncoderOptions, make_encoder};
use conveyor_model::dead_letter::{DeadRows, RowError};
use conveyor_model::origin::RowIds;
use conveyor_model::plan::Edge;
use conveyor_model::{Batch, Error, Origin, PipelineId, Result, RowRef};

use crate::codes;
use crate::operator::StepInfo;

/// Whether an edge carries its sender's dead letters instead of its output. The planner marks this in the edge's name.
pub fn carries_dead_letters(edge: &Edge) -> bool {
    edge.carries_dead_letters()
}

/// One row of `schema` for each dead letter, with the origin of the row that failed.
/// Fails with `plan-mismatch` if `schema` has other columns than those of this version.
pub(crate) fn rows(
    letters: &DeadRows,
    (pipeline, step): (&PipelineId, &StepInfo),
    failed_at_us: i64,
    schema: &SchemaRef,
) -> Result<Batch> {
    let (origin, errors, records): (Origin, Vec<&RowError>, StringViewArray) = match letters {
        DeadRows::Typed { rows, errors } => {
            (rows.origin().clone(), errors.iter().collect(), json(rows.rows()))
        }
        DeadRows::Raw(all) => (
            Origin::concat(&all.iter().map(|rejected| origin_of(&rejected.row)).collect::<Vec<_>>()),
            all.iter().map(|rejected| &rejected.error).collect(),
            all.iter().map(|rejected| Some(String::from_utf8_lossy(&rejected.bytes))).collect(),
        ),
    };
    let places: Vec<RowRef> = match letters {
        DeadRows::Typed { .. } => (0..errors.len()).map(|row| origin.get(row)).collect(),
        DeadRows::Raw(all) => all.iter().map(|rejected| rejected.row.clone()).collect(),
    };
    // The letters of a replay belong to the pipeline that it replays.
    let original = pipeline.original().to_string();
    let same = |text: &str| texts(errors.iter().map(|_| Some(text)));
    let columns: Vec<ArrayRef> = vec![
        same(&original),
        same(&step.id),
        texts(places.iter().map(|row| Some(&*row.source))),
        texts(places.iter().map(|row| Some(&*row.split))),
        Arc::new(Int64Array::from_iter_values(
            places.iter().map(|row| row.position.try_into().unwrap_or(i64::MAX)),
        )),
        Arc::new(Int64Array::from_iter_values(places.iter().map(|row| i64::from(row.sub)))),
        texts(errors.iter().map(|error| Some(&*error.code))),
        texts(errors.iter().map(|error| Some(error.message.as_str()))),
        texts(errors.iter().map(|error| error.column.as_deref())),
        Arc::new(records),
        Arc::new(TimestampMicrosecondArray::from_value(failed_at_us, errors.len()).with_timezone("UTC")),
    ];
    let rows = RecordBatch::try_new(schema.clone(), columns).map_err(|e| {
        Error::runtime(codes::PLAN_MISMATCH, "the plan has other columns for `dlq.sink` than this version")
            .because(e)
            .help("compile the plan again with this version")
    })?;
    Ok(Batch::new(rows, origin))
}

fn texts<'a>(values: impl Iterator<Item = Option<&'a str>>) -> ArrayRef {
    Arc::new(values.collect::<StringViewArray>())
}

fn origin_of(row: &RowRef) -> Origin {
    let ids = RowIds::Listed { at: vec![row.position].into(), sub: Some(vec![row.sub].into()) };
    Origin::new(row.source.clone(), row.split.clone(), ids)
}

/// Each row as a JSON object; null if a column has no form in JSON.
fn json(rows: &RecordBatch) -> StringViewArray {
    let array: ArrayRef = Arc::new(StructArray::from(rows.clone()));
    let field = Arc::new(Field::new("row", array.data_type().clone(), false));
    let options = EncoderOptions::default().with_explicit_nulls(true);
    let Ok(mut encoder) = make_encoder(&field, &array, &options) else {
        return StringViewArray::new_null(rows.num_rows());
    };
    let text = |row| {
        let mut line = Vec::new();
        encoder.encode(row, &mut line);
        String::from_utf8(line).ok()
    };
    (0..rows.num_rows()).map(text).collect()
}
