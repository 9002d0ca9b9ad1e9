//! Properties of all operators, and per-operator cases: every row is exactly one of emitted, failed or
//! filtered; good rows keep their order; results do not depend on batch boundaries.

mod aggregate;
mod cases;
mod enrich;
mod join;
mod laws;
mod row_encoding;
mod stateful;
mod top;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use arrow::json::LineDelimitedWriter;
use conveyor_model::dead_letter::RowError;
use conveyor_model::origin::RowIds;
use conveyor_model::secret::SecretRef;
use conveyor_model::step::{Op, Step};
use conveyor_model::{Batch, Origin, Result, RowRef, Watermark};

use super::build;
use crate::lookups::LookupTables;
use crate::operator::{BuildContext, Emitter, Operator};
use crate::testing::*;

/// Everything an operator gave.
#[derive(Debug, Default, Clone, PartialEq)]
struct Given {
    /// Rows as JSON, with their origin.
    rows: Vec<(RowRef, String)>,
    /// Failed rows, likewise.
    failed: Vec<(RowRef, RowError)>,
    filtered: u64,
    expanded: u64,
}

impl Given {
    fn take(&mut self, out: &mut Emitter, output: Option<&SchemaRef>) {
        for batch in out.take_batches() {
            if let Some(output) = output {
                assert_eq!(batch.schema(), *output, "the output has the planned schema");
            }
            let lines = lines(batch.rows());
            assert_eq!(lines.len(), batch.num_rows());
            self.rows.extend(lines.into_iter().enumerate().map(|(i, line)| (batch.origin().get(i), line)));
        }
        for failed in out.take_failed() {
            let rows = (0..failed.rows.num_rows()).map(|i| failed.rows.origin().get(i));
            self.failed.extend(rows.zip(failed.errors));
        }
        let (filtered, expanded) = out.take_counts();
        self.filtered += filtered;
        self.expanded += expanded;
    }

    fn lines(&self) -> Vec<&str> {
        self.rows.iter().map(|(_, line)| line.as_str()).collect()
    }

    fn positions(&self) -> Vec<u64> {
        self.rows.iter().map(|(at, _)| at.position).collect()
    }

    /// `(position, code)` of the failed rows.
    fn codes(&self) -> Vec<(u64, &str)> {
        self.failed.iter().map(|(at, e)| (at.position, e.code.as_ref())).collect()
    }
}

fn lines(rows: &RecordBatch) -> Vec<String> {
    let mut text = Vec::new();
    LineDelimitedWriter::new(&mut text).write(rows).expect("rows have a JSON form");
    String::from_utf8(text).expect("JSON is UTF-8").lines().map(str::to_owned).collect()
}

/// Runs batches through an operator to its end.
fn run(operator: &mut dyn Operator, batches: impl IntoIterator<Item = Batch>) -> Result<Given> {
    let (mut given, mut out) = (Given::default(), Emitter::default());
    for batch in batches {
        operator.on_batch(batch, &mut out)?;
    }
    operator.on_watermark(Watermark::MAX, &mut out)?;
    operator.on_end(&mut out)?;
    given.take(&mut out, None);
    Ok(given)
}

/// Runs one batch through a new operator, with the schema checked.
fn run_one(step: &Step, batch: Batch) -> Result<Given> {
    let (mut given, mut out) = (Given::default(), Emitter::default());
    let rows = batch.num_rows() as u64;
    build_alone(step)?.on_batch(batch, &mut out)?;
    given.take(&mut out, Some(&step.output));
    assert_eq!(
        rows + given.expanded,
        given.rows.len() as u64 + given.failed.len() as u64 + given.filtered,
        "no row is lost or made up"
    );
    Ok(given)
}
