//! Applies the recorded corrections of a rebuild to the records and rows that fail again.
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
use conveyor_model::{Batch, Error, Result};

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
            let source = self.plan.sources().find(|(_, source)| *source.name == *place.source);
            let is_whole = source.is_some_and(|(_, source)| {
                source.full_schema.fields().iter().all(|field| schema.index_of(field.name()).is_ok())
            });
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
        failed.errors =
            failed.errors.drain(..).zip(&stays).filter_map(|(error, stays)| stays.then_some(error)).collect();
        failed.rows = failed.rows.filter(&BooleanArray::from(stays)).map_err(unfit)?;
        Batch::concat(&schema, &corrected).map(Some).map_err(unfit)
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
            match found {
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
                    let read =
                        self.connector.rereader(&self.context, &rejected.row.split)?.reread(&bytes.into())?;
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
