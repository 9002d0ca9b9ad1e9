//! The columns that `lookup` and `join` add to a row, as their `select` and `result` say.

use std::sync::Arc;

use arrow::array::{ArrayRef, StructArray};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DataType, Fields};
use conveyor_model::Result;
use conveyor_model::step::{LookupResult, Step};

use super::layout::{kernel, no_such_column};

/// Turns selected columns into output columns.
pub(super) struct Selected {
    /// Names and types of the output columns.
    pub(super) made: Vec<(String, DataType)>,
    /// Fields of the one struct column, where the result is nested.
    nested: Option<Fields>,
}

impl Selected {
    /// For selected columns of these names and types.
    /// Fails with `plan-mismatch` if the planned struct has other fields.
    pub(super) fn new(step: &Step, result: &LookupResult, mut made: Vec<(String, DataType)>) -> Result<Self> {
        if let LookupResult::Prefix(prefix) = result {
            made.iter_mut().for_each(|(name, _)| name.insert_str(0, prefix));
        }
        let LookupResult::Nest(name) = result else { return Ok(Self { made, nested: None }) };
        let planned = step.output.field_with_name(name).map_err(|_| no_such_column(step, name))?;
        let DataType::Struct(children) = planned.data_type() else { return Err(no_such_column(step, name)) };
        if !children.iter().map(|c| (c.name(), c.data_type())).eq(made.iter().map(|(n, t)| (n, t))) {
            return Err(no_such_column(step, name));
        }
        Ok(Self { made: vec![(name.clone(), planned.data_type().clone())], nested: Some(children.clone()) })
    }

    /// The output columns. `hits` is null for rows without a match.
    /// Fails if the columns have other types than planned.
    pub(super) fn arrange(
        &self,
        columns: Vec<ArrayRef>,
        hits: Option<NullBuffer>,
        rows: usize,
    ) -> Result<Vec<ArrayRef>> {
        let Some(fields) = &self.nested else { return Ok(columns) };
        Ok(vec![Arc::new(
            StructArray::try_new_with_length(fields.clone(), columns, hits, rows).map_err(kernel)?,
        )])
    }
}
