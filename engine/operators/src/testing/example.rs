//! `example`: caps the values of an integer column.

use std::sync::Arc;

use arrow::array::{AsArray, Int64Array};
use arrow::datatypes::{DataType, Int64Type};
use conveyor_model::step::{Extension, Step};
use conveyor_model::{Batch, Result};
use serde::Deserialize;

use crate::layout::{Layout, column_index};
use crate::operator::{BuildContext, Emitter, Operator};

/// As the planner stores them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    column: String,
    max: i64,
}

struct Example {
    index: usize,
    max: i64,
    layout: Layout,
}

pub(crate) fn build(step: &Step, extension: &Extension, _: &BuildContext<'_>) -> Result<Box<dyn Operator>> {
    let Settings { column, max } = extension.settings()?;
    let index = column_index(step, &column)?;
    // The columns that the operator makes; all others pass through.
    let layout = Layout::new(step, &[(column, DataType::Int64)])?;
    Ok(Box::new(Example { index, max, layout }))
}

impl Operator for Example {
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        let values = batch.rows().column(self.index).as_primitive::<Int64Type>();
        let capped: Int64Array = values.unary(|value| value.min(self.max));
        let rows = self.layout.assemble(batch.rows(), &[Arc::new(capped)])?;
        out.emit(batch.with_rows(rows));
        Ok(())
    }
}
