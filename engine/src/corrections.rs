//! Applies the recorded corrections of a rebuild: to the rows that a source reads, and to the records and rows that fail again.
//! Drops those that fail again and were purged.
//!
//! A correction that lacks a column of the current plan, or has another type there, is not applied. Its row is a dead letter again.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, SchemaRef};
use arrow::error::ArrowError;
use conveyor_model::batch::record_batch;
use conveyor_model::dead_letter::Rejected;
use conveyor_model::origin::{Origin, RowIds};
use conveyor_model::plan::Plan;
use conveyor_model::predicate::Predicate;
use conveyor_model::rebuild::{Content, Corrections};
use conveyor_model::source::{SourceConnector, SourceContext, SourceRows};
use conveyor_model::{Batch, Error, Result, RowRef};

use crate::codes;
use crate::edge::labels;
use crate::operator::Failed;

/// Corrects the rows that fail in steps.
pub(crate) struct RowCorrector {
    pub(crate) corrections: Arc<dyn Corrections>,
    pub(crate) plan: Arc<Plan>,
}

impl RowCorrector {
    /// Takes the rows that have a correction out of `failed`, and returns them corrected.
    pub(crate) fn take(&self, operator: &str, failed: &mut Failed) -> Result<Option<Batch>> {
        let (plain, schema) = (labels::removed(failed.rows.clone()), failed.rows.schema());
        let (mut corrected, mut stays) = (Vec::new(), Vec::new());
        for one in (0..plain.num_rows()).map(|row| plain.slice(row, 1)) {
            let place = one.origin().get(0);
            let is_whole = self.is_whole(&place, &schema);
            let row =
                match self.corrections.find(operator, &place, &Content::Row(one.rows().clone()), is_whole)? {
                    Some(Content::Row(row)) => conformed(&row, &schema),
                    _ => None,
                };
            stays.push(row.is_none());
            corrected.extend(row.map(|row| one.with_rows(row)));
        }
        if corrected.is_empty() {
            return Ok(None);
        }
        retain(failed, stays)?;
        Batch::concat(&schema, &corrected).map(Some).map_err(unfit)
    }

    /// Removes the rows that were purged from `failed`, and returns their number.
    pub(crate) fn drop_purged(&self, operator: &str, failed: &mut Failed) -> Result<u64> {
        let (plain, before) = (labels::removed(failed.rows.clone()), failed.count());
        let stays = (0..plain.num_rows()).map(|row| {
            let (place, content) = (plain.origin().get(row), Content::Row(plain.rows().slice(row, 1)));
            Ok(!self.corrections.is_purged(
                operator,
                &place,
                &content,
                self.is_whole(&place, &plain.schema()),
            )?)
        });
        retain(failed, stays.collect::<Result<_>>()?)?;
        Ok(before - failed.count())
    }

    /// Whether a row has all columns of its source.
    fn is_whole(&self, place: &RowRef, schema: &SchemaRef) -> bool {
        let source = self.plan.sources().find(|(_, source)| *source.name == *place.source);
        source.is_some_and(|(_, source)| has_all(schema, &source.full_schema))
    }
}

fn has_all(schema: &SchemaRef, wanted: &SchemaRef) -> bool {
    wanted.fields().iter().all(|field| schema.index_of(field.name()).is_ok())
}

fn retain(failed: &mut Failed, stays: Vec<bool>) -> Result<()> {
    failed.errors =
        failed.errors.drain(..).zip(&stays).filter_map(|(error, stays)| stays.then_some(error)).collect();
    failed.rows = failed.rows.filter(&BooleanArray::from(stays)).map_err(unfit)?;
    Ok(())
}

/// Corrects the rows that a source has read, before any step gets them.
pub(crate) struct InputCorrector {
    corrections: Arc<dyn Corrections>,
    /// The conditions on corrected columns, which the source must not apply.
    predicate: Predicate,
    /// The number of planned columns. Those that only the predicate needs follow them.
    planned: usize,
    full_schema: SchemaRef,
}

impl InputCorrector {
    /// `None` if the source has no such corrections. Otherwise `context` is changed so that the source delivers the rows that they need.
    pub(crate) fn new(corrections: &Arc<dyn Corrections>, context: &mut SourceContext) -> Option<Self> {
        let (columns, planned) = (corrections.corrected_columns(&context.name), context.projection.len());
        if columns.is_empty() {
            return None;
        }
        let pushed =
            Vec::from_iter(context.predicate.all.extract_if(.., |test| !columns.contains(test.column())));
        let predicate = context.take_predicate();
        context.predicate.all = pushed;
        Some(Self {
            corrections: corrections.clone(),
            predicate,
            planned,
            full_schema: context.full_schema.clone(),
        })
    }

    pub(crate) fn apply(&self, read: &mut SourceRows) -> Result<()> {
        let are_whole = has_all(&read.batch.schema(), &self.full_schema);
        let rows = self.corrections.correct_rows(&read.batch, are_whole, i64::MAX)?;
        let passes = conveyor_formats::predicate::evaluate(&self.predicate, &rows)?;
        let rows = rows.project(&Vec::from_iter(0..self.planned)).map_err(unfit)?;
        let kept = read.batch.clone().with_rows(rows).filter(&passes).map_err(unfit)?;
        read.pruned += (read.batch.num_rows() - kept.num_rows()) as u64;
        read.batch = read.batch.unplanned().cloned().into_iter().fold(kept, Batch::with_unplanned);
        Ok(())
    }
}

/// Corrects the records that a source rejects.
pub(crate) struct RecordCorrector {
    corrections: Arc<dyn Corrections>,
    connector: Arc<dyn SourceConnector>,
    /// Without the predicate, whose columns end its projection.
    context: SourceContext,
    predicate: Predicate,
}

impl RecordCorrector {
    pub(crate) fn new(
        corrections: Arc<dyn Corrections>,
        connector: Arc<dyn SourceConnector>,
        mut context: SourceContext,
    ) -> Self {
        let predicate = context.take_predicate();
        Self { corrections, connector, context, predicate }
    }

    /// Moves the rejected records that have a correction to the end of the rows.
    pub(crate) fn apply(&self, read: &mut SourceRows) -> Result<()> {
        let (schema, mut parts) = (read.batch.schema(), vec![read.batch.clone()]);
        for rejected in std::mem::take(&mut read.rejected) {
            let found = self.row(&rejected)?.and_then(|row| {
                Some((
                    conformed(&row, &schema)?,
                    conveyor_formats::predicate::evaluate(&self.predicate, &row).ok()?,
                ))
            });
            let content = Content::Record(rejected.bytes.clone());
            match found {
                None if self.corrections.is_purged(&self.context.name, &rejected.row, &content, true)? => {
                    read.pruned += 1;
                }
                None => read.rejected.push(rejected),
                Some((_, passes)) if passes.true_count() == 0 => read.pruned += 1,
                Some((row, _)) => {
                    let ids = RowIds::Listed {
                        at: vec![rejected.row.position].into(),
                        sub: Some(vec![rejected.row.sub].into()),
                    };
                    parts.push(Batch::new(row, Origin::new(rejected.row.source, rejected.row.split, ids)));
                }
            }
        }
        if parts.len() > 1 {
            let all = Batch::concat(&schema, &parts).map_err(unfit)?;
            read.batch = read.batch.unplanned().cloned().into_iter().fold(all, Batch::with_unplanned);
        }
        Ok(())
    }

    fn row(&self, rejected: &Rejected) -> Result<Option<RecordBatch>> {
        Ok(
            match self.corrections.find(
                &self.context.name,
                &rejected.row,
                &Content::Record(rejected.bytes.clone()),
                true,
            )? {
                Some(Content::Row(row)) => Some(row),
                Some(Content::Record(bytes)) => {
                    let read = self
                        .connector
                        .replay_decoder(&self.context, &rejected.row.split)?
                        .reread(&bytes.into())?;
                    (read.rows.num_rows() == 1 && read.rejected.is_empty()).then_some(read.rows)
                }
                _ => None,
            },
        )
    }
}

/// The columns of `schema` from a corrected row, if it has them.
fn conformed(row: &RecordBatch, schema: &SchemaRef) -> Option<RecordBatch> {
    let columns = schema.fields().iter().map(|field| {
        let column = row.column_by_name(field.name())?;
        if matches!(field.data_type(), DataType::Dictionary(..)) {
            cast(column, field.data_type()).ok()
        } else {
            Some(column.clone())
        }
    });
    record_batch(schema.clone(), columns.collect::<Option<_>>()?, 1).ok()
}

fn unfit(cause: ArrowError) -> Error {
    Error::runtime(codes::PLAN_BROKEN, "corrected rows cannot be combined with the others").because(cause)
}
