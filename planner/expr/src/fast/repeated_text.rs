//! Evaluates functions of one text column once for each distinct value of a batch, if there are few.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use arrow::array::{ArrayRef, AsArray as _, RecordBatch, UInt32Array};
use arrow::compute::take;
use arrow_schema::{DataType, SchemaRef};
use conveyor_model::distinct::Distinct;
use datafusion_common::Result;
use datafusion_common::tree_node::{Transformed, TransformedResult as _, TreeNode as _, TreeNodeRecursion};
use datafusion_physical_expr::expressions::{Column, LikeExpr};
use datafusion_physical_expr::utils::{collect_columns, reassign_expr_columns};
use datafusion_physical_expr::{PhysicalExpr, ScalarFunctionExpr};

use super::kernel;

const LEAST_ROWS: usize = 1024;
/// After a batch with many distinct values, this many are evaluated as they are.
const PAUSE_BATCHES: u32 = 16;
/// Longer results need the check of their total size.
const MOST_BYTES: u32 = 1024;

pub(super) fn rewrite(physical: Arc<dyn PhysicalExpr>, schema: &SchemaRef) -> Result<Arc<dyn PhysicalExpr>> {
    if schema.fields().iter().all(|field| *field.data_type() != DataType::Utf8View) {
        return Ok(physical);
    }
    let replace = |node: Arc<dyn PhysicalExpr>| {
        let Some(column) = only_text(&node, schema) else { return Ok(Transformed::no(node)) };
        let alone = Arc::new(schema.project(&[column.index()])?);
        let function = Function {
            inner: reassign_expr_columns(node.clone(), &alone)?,
            schema: alone,
            paused: AtomicU32::new(0),
        };
        let new = kernel::replacing(&node, Arc::new(column), schema, move |texts| function.evaluate(texts))?;
        Ok(Transformed::new(new, true, TreeNodeRecursion::Jump))
    };
    physical.transform_down(replace).data()
}

/// The one column of a function with a flat result, if it is text.
fn only_text(node: &Arc<dyn PhysicalExpr>, schema: &SchemaRef) -> Option<Column> {
    let result =
        (node.is::<ScalarFunctionExpr>() || node.is::<LikeExpr>()).then(|| node.data_type(schema))?.ok()?;
    let [column] = Vec::from_iter(collect_columns(node)).try_into().ok()?;
    let is_flat =
        result.is_primitive() || matches!(result, DataType::Boolean | DataType::Utf8 | DataType::Utf8View);
    Some(column)
        .filter(|column: &Column| is_flat && *schema.field(column.index()).data_type() == DataType::Utf8View)
}

struct Function {
    inner: Arc<dyn PhysicalExpr>,
    schema: SchemaRef,
    paused: AtomicU32,
}

impl Function {
    fn each(&self, texts: ArrayRef) -> Result<ArrayRef> {
        let rows = RecordBatch::try_new(self.schema.clone(), vec![texts])?;
        self.inner.evaluate(&rows)?.into_array(rows.num_rows())
    }

    fn evaluate(&self, texts: &ArrayRef) -> Result<ArrayRef> {
        if texts.len() >= LEAST_ROWS
            && self.paused.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_err()
        {
            if let Some(distinct) = Distinct::of(std::slice::from_ref(texts), texts.len() / 2) {
                let values = self.each(take(texts, &distinct.firsts, None)?)?;
                if longest(&values) <= MOST_BYTES {
                    return Ok(take(&values, &UInt32Array::from(distinct.codes), None)?);
                }
            }
            self.paused.store(PAUSE_BATCHES, Relaxed);
        }
        self.each(texts.clone())
    }
}

fn longest(values: &ArrayRef) -> u32 {
    let plain = values
        .as_string_opt::<i32>()
        .and_then(|texts| texts.offsets().lengths().max())
        .map(|bytes| bytes as u32);
    plain.or_else(|| values.as_string_view_opt()?.lengths().max()).unwrap_or(0)
}
