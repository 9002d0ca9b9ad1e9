//! Puts a function of one array in the place of a physical expression.

use std::sync::Arc;

use arrow::array::ArrayRef;
use arrow_schema::SchemaRef;
use datafusion_common::Result;
use datafusion_expr::{ColumnarValue, Volatility, create_udf};
use datafusion_physical_expr::{PhysicalExpr, ScalarFunctionExpr};

use crate::functions::CONFIG;
use crate::udf;

/// `kernel` must compute the values of `node` from those of `operand`.
pub(super) fn replacing(
    node: &Arc<dyn PhysicalExpr>,
    operand: Arc<dyn PhysicalExpr>,
    schema: &SchemaRef,
    kernel: impl Fn(&ArrayRef) -> Result<ArrayRef> + Send + Sync + 'static,
) -> Result<Arc<dyn PhysicalExpr>> {
    const NAME: &str = "fast kernel";
    let call = Arc::new(move |operands: &[ColumnarValue]| udf::unary(&operands[0], &kernel));
    let function = create_udf(
        NAME,
        vec![operand.data_type(schema)?],
        node.data_type(schema)?,
        Volatility::Immutable,
        call,
    );
    Ok(Arc::new(ScalarFunctionExpr::new(
        NAME,
        Arc::new(function),
        vec![operand],
        node.return_field(schema)?,
        Arc::clone(&CONFIG),
    )))
}
