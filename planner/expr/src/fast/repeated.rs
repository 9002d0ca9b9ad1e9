//! Evaluates costly functions of one column once for each distinct value of a batch, if there are few.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow_schema::{DataType, SchemaRef};
use conveyor_model::distinct::Distinct;
use conveyor_model::gather::take;
use datafusion_common::Result;
use datafusion_common::tree_node::{Transformed, TransformedResult as _, TreeNode as _, TreeNodeRecursion};
use datafusion_physical_expr::expressions::{CastExpr, Column, LambdaVariable, LikeExpr};
use datafusion_physical_expr::utils::{collect_columns, reassign_expr_columns};
use datafusion_physical_expr::{PhysicalExpr, ScalarFunctionExpr};

use super::kernel;
use crate::size::sizes;

const LEAST_ROWS: usize = 1024;
/// After a batch with many distinct values, this many are evaluated as they are.
const PAUSE_BATCHES: u32 = 16;
/// Longer results need the check of their total size.
const MOST_BYTES: u64 = 1024;
/// Functions of numbers that take far longer than finding the distinct values.
const COSTLY: &[&str] = &[
    "acos",
    "acosh",
    "asin",
    "asinh",
    "atan",
    "atan2",
    "atanh",
    "cbrt",
    "cos",
    "cosh",
    "cot",
    "exp",
    "factorial",
    "gcd",
    "lcm",
    "ln",
    "log",
    "log10",
    "log2",
    "make_date",
    "make_time",
    "make_timestamp",
    "power",
    "sin",
    "sinh",
    "tan",
    "tanh",
];

pub(super) fn rewrite(physical: Arc<dyn PhysicalExpr>, schema: &SchemaRef) -> Result<Arc<dyn PhysicalExpr>> {
    let replace = |node: Arc<dyn PhysicalExpr>| {
        let Some(column) = only_column(&node, schema) else { return Ok(Transformed::no(node)) };
        let alone = Arc::new(schema.project(&[column.index()])?);
        let function = Function {
            inner: reassign_expr_columns(node.clone(), &alone)?,
            schema: alone,
            paused: AtomicU32::new(0),
        };
        let new =
            kernel::replacing(&node, Arc::new(column), schema, move |values| function.evaluate(values))?;
        Ok(Transformed::new(new, true, TreeNodeRecursion::Jump))
    };
    physical.transform_down(replace).data()
}

/// The one column of a costly expression, if it is text or an integer.
fn only_column(node: &Arc<dyn PhysicalExpr>, schema: &SchemaRef) -> Option<Column> {
    let [column]: [Column; 1] = Vec::from_iter(collect_columns(node)).try_into().ok()?;
    let (of, result) = (schema.field(column.index()).data_type(), node.data_type(schema).ok()?);
    let is_text = *of == DataType::Utf8View;
    let is_costly = |part: &Arc<dyn PhysicalExpr>| {
        let name = part.downcast_ref::<ScalarFunctionExpr>().map(ScalarFunctionExpr::name);
        let has_text = |of: DataType| of.is_string() || of.is_nested();
        Ok(match name {
            Some(name) => is_text || COSTLY.contains(&name) || has_text(part.data_type(schema)?),
            None => part.is::<LikeExpr>() || is_text && part.is::<CastExpr>(),
        })
    };
    let is_flat = |of: &DataType| of.is_primitive() || of.is_string() || *of == DataType::Boolean;
    let is_usable = (is_text || of.is_integer())
        && (is_flat(&result) || matches!(&result, DataType::List(field) if is_flat(field.data_type())))
        && node.exists(is_costly).ok()?
        && !node.exists(|part| Ok(part.is::<LambdaVariable>())).ok()?;
    is_usable.then_some(column)
}

struct Function {
    inner: Arc<dyn PhysicalExpr>,
    schema: SchemaRef,
    paused: AtomicU32,
}

impl Function {
    fn each(&self, column: ArrayRef) -> Result<ArrayRef> {
        let rows = RecordBatch::try_new(self.schema.clone(), vec![column])?;
        self.inner.evaluate(&rows)?.into_array(rows.num_rows())
    }

    fn evaluate(&self, column: &ArrayRef) -> Result<ArrayRef> {
        if column.len() >= LEAST_ROWS
            && self.paused.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_err()
        {
            if let Some(distinct) = Distinct::of(std::slice::from_ref(column), column.len() / 2) {
                let values = self.each(take(column, &distinct.firsts)?)?;
                let bytes = sizes(&values);
                if (0..values.len()).all(|row| bytes.at(row) <= MOST_BYTES) {
                    return Ok(take(&values, &UInt32Array::from(distinct.codes))?);
                }
            }
            self.paused.store(PAUSE_BATCHES, Relaxed);
        }
        self.each(column.clone())
    }
}
