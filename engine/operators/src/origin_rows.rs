//! Encodes row origins as snapshot columns and as sort keys.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, StringBuilder, UInt32Array, UInt64Array};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef, UInt32Type, UInt64Type};
use conveyor_model::origin::{NO_MARK, RowIds};
use conveyor_model::{Batch, Origin, Result};

use super::layout::{conform, kernel};
use crate::labels;

/// Columns that [`schema`] adds.
const ADDED: usize = 4;

/// Source and split by rank within the batch, position, number within the record, and rank with the labels.
pub(super) type OrderKey = (u32, u64, u32, u32);

/// A step's columns, made nullable, followed by the origin columns.
pub(super) fn schema(rows: &SchemaRef) -> SchemaRef {
    let mut fields: Vec<_> = rows.fields().iter().cloned().collect();
    fields.push(Arc::new(Field::new("conveyor_source", DataType::Utf8, false)));
    fields.push(Arc::new(Field::new("conveyor_split", DataType::Utf8, false)));
    fields.push(Arc::new(Field::new("conveyor_position", DataType::UInt64, false)));
    fields.push(Arc::new(Field::new("conveyor_sub", DataType::UInt32, false)));
    Arc::new(Schema::new(fields))
}

/// As [`schema`], followed by the marks.
pub(super) fn marked_schema(rows: &SchemaRef) -> SchemaRef {
    let mut fields = schema(rows).fields().to_vec();
    fields.push(Arc::new(Field::new("conveyor_mark", DataType::Int64, false)));
    Arc::new(Schema::new(fields))
}

/// The batch with its origin as columns, in the schema of [`schema`] or [`marked_schema`].
/// Fails if the batch is not of that schema.
pub(super) fn write(batch: &Batch, saved: &SchemaRef) -> Result<RecordBatch> {
    let (mut sources, mut splits) = (StringBuilder::new(), StringBuilder::new());
    let mut places = Vec::with_capacity(batch.num_rows());
    for segment in batch.origin().segments() {
        for _ in 0..segment.rows.len() {
            sources.append_value(&segment.source);
            splits.append_value(&segment.split);
        }
        push_places(&segment.rows, &mut places);
    }
    let mut columns = batch.rows().columns().to_vec();
    columns.push(Arc::new(sources.finish()));
    columns.push(Arc::new(splits.finish()));
    columns.push(Arc::new(places.iter().map(|p| p.0).collect::<UInt64Array>()));
    columns.push(Arc::new(places.iter().map(|p| p.1).collect::<UInt32Array>()));
    if columns.len() < saved.fields().len() {
        let marks = batch.origin().marks().cloned().unwrap_or_else(|| vec![NO_MARK; batch.num_rows()].into());
        columns.push(Arc::new(Int64Array::new(marks, None)));
    }
    conform(saved, columns, batch.num_rows())
}

/// The batch that [`write`] made columns of.
/// Fails if the columns do not fit.
pub(super) fn read(saved: &RecordBatch, rows: &SchemaRef) -> Result<Batch> {
    let (columns, added) = saved.columns().split_at(rows.fields().len());
    let (sources, splits) = (added[0].as_string::<i32>(), added[1].as_string::<i32>());
    let positions = added[2].as_primitive::<UInt64Type>();
    let subs = added[3].as_primitive::<UInt32Type>();
    let mut parts = Vec::new();
    let mut from = 0;
    while from < saved.num_rows() {
        let of = (sources.value(from), splits.value(from));
        let same = |row: &usize| (sources.value(*row), splits.value(*row)) == of;
        let count = (from..saved.num_rows()).take_while(same).count();
        let sub = subs.values().slice(from, count);
        let ids = RowIds::Listed {
            at: positions.values().slice(from, count),
            sub: sub.iter().any(|&s| s != 0).then_some(sub),
        };
        parts.push(Origin::new(of.0.into(), of.1.into(), ids));
        from += count;
    }
    let batch = conform(rows, columns.to_vec(), saved.num_rows())?;
    let marks = added.get(ADDED).map(|marks| marks.as_primitive::<Int64Type>().values().clone());
    Ok(Batch::new(batch, Origin::concat(&parts).with_marks(marks)))
}

/// One sort key per row: by split name, then by position within the split.
pub(super) fn order_keys(origin: &Origin) -> Vec<OrderKey> {
    let mut names: Vec<_> = origin.segments().iter().map(|s| (&s.source, &*s.split)).collect();
    names.sort_unstable();
    names.dedup();
    let mut keys = Vec::with_capacity(origin.len());
    let mut places = Vec::new();
    for segment in origin.segments() {
        let rank = |split: &str| names.partition_point(|name| *name < (&segment.source, split)) as u32;
        let (plain, labelled) = (rank(labels::plain(&segment.split)), rank(&segment.split));
        places.clear();
        push_places(&segment.rows, &mut places);
        keys.extend(places.iter().map(|&(position, sub)| (plain, position, sub, labelled)));
    }
    keys
}

fn push_places(ids: &RowIds, to: &mut Vec<(u64, u32)>) {
    match ids {
        RowIds::Range { start, len } => to.extend((*start..*start + *len as u64).map(|p| (p, 0))),
        RowIds::Listed { at, sub: None } => to.extend(at.iter().map(|&p| (p, 0))),
        RowIds::Listed { at, sub: Some(sub) } => to.extend(at.iter().copied().zip(sub.iter().copied())),
    }
}

/// A copy of the rows alone, without the buffers that they were cut from.
pub(super) fn compact(batch: Batch) -> Result<Batch> {
    let all: UInt32Array = (0..batch.num_rows() as u32).collect();
    let rows = batch.rows();
    let columns = rows.columns().iter().map(|column| {
        let copied = arrow::compute::take(column, &all, None).map_err(kernel)?;
        Ok(match copied.as_string_view_opt() {
            Some(text) => Arc::new(text.gc()) as ArrayRef,
            None => copied,
        })
    });
    let columns = columns.collect::<Result<Vec<_>>>()?;
    let rows = conform(&rows.schema(), columns, rows.num_rows())?;
    Ok(batch.with_rows(rows))
}
