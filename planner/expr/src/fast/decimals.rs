//! Adds, subtracts and multiplies decimals with 64-bit operands, where no result can overflow 128 bits.

use std::sync::Arc;

use arrow::array::{Array as _, AsArray as _, Decimal128Array};
use arrow::buffer::NullBuffer;
use arrow::compute::kernels::numeric;
use arrow::datatypes::Decimal128Type;
use arrow_schema::{DataType, SchemaRef};
use conveyor_model::simd::magnitude_bits;
use datafusion_common::Result;
use datafusion_common::tree_node::{Transformed, TransformedResult as _, TreeNode as _};
use datafusion_expr::{
    ColumnarValue, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use datafusion_physical_expr::expressions::BinaryExpr;
use datafusion_physical_expr::{PhysicalExpr, ScalarFunctionExpr};

use crate::functions::CONFIG;
use crate::udf;

/// The same expression, which computes so for each batch whose values fit.
pub(crate) fn with_narrow_decimals(
    physical: Arc<dyn PhysicalExpr>,
    schema: &SchemaRef,
) -> Result<Arc<dyn PhysicalExpr>> {
    let replace = |node: Arc<dyn PhysicalExpr>| {
        let is_decimal =
            |of: &Arc<dyn PhysicalExpr>| matches!(of.data_type(schema), Ok(DataType::Decimal128(_, 0..)));
        let Some(binary) = node.downcast_ref::<BinaryExpr>().filter(|binary| {
            matches!(binary.op(), Operator::Plus | Operator::Minus | Operator::Multiply)
                && [binary.left(), binary.right(), &node].into_iter().all(is_decimal)
        }) else {
            return Ok(Transformed::no(node));
        };
        let function =
            Arithmetic(*binary.op(), node.data_type(schema)?, Signature::any(2, Volatility::Immutable));
        let (function, operands) = (
            Arc::new(ScalarUDF::new_from_impl(function)),
            vec![binary.left().clone(), binary.right().clone()],
        );
        let call = ScalarFunctionExpr::new(
            NAME,
            function,
            operands,
            node.return_field(schema)?,
            Arc::clone(&CONFIG),
        );
        Ok(Transformed::yes(Arc::new(call) as Arc<dyn PhysicalExpr>))
    };
    physical.transform_up(replace).data()
}

const NAME: &str = "narrow decimals";

#[derive(Debug, PartialEq, Eq, Hash)]
struct Arithmetic(Operator, DataType, Signature);

impl Arithmetic {
    /// An operand with one value stands for all rows.
    fn narrow(&self, left: &Decimal128Array, right: &Decimal128Array) -> Option<Decimal128Array> {
        let DataType::Decimal128(_, scale) = self.1 else { return None };
        let factor = |of: &Decimal128Array| 10_i64.checked_pow(u32::try_from(scale - of.scale()).ok()?);
        let times = |a: i64, b: i64| i128::from(a) * i128::from(b);
        let values = match self.0 {
            Operator::Multiply => apply(left, right, times).filter(|_| scale - left.scale() == right.scale()),
            sign => {
                let factors = (factor(left)?, factor(right)? * if sign == Operator::Minus { -1 } else { 1 });
                apply(left, right, |a, b| times(a, factors.0) + times(b, factors.1))
            }
        };
        Some(values?.with_data_type(self.1.clone()))
    }
}

#[inline(always)]
fn apply(
    left: &Decimal128Array,
    right: &Decimal128Array,
    compute: impl Fn(i64, i64) -> i128,
) -> Option<Decimal128Array> {
    magnitude_bits(left.values()).and(magnitude_bits(right.values()))?;
    match (&left.values()[..], &right.values()[..]) {
        (&[a], _) => left.is_valid(0).then(|| right.unary(|b| compute(a as i64, b as i64))),
        (_, &[b]) => right.is_valid(0).then(|| left.unary(|a| compute(a as i64, b as i64))),
        (a, b) => {
            let values = Vec::from_iter(a.iter().zip(b).map(|(a, b)| compute(*a as i64, *b as i64)));
            Some(Decimal128Array::new(values.into(), NullBuffer::union(left.nulls(), right.nulls())))
        }
    }
}

impl ScalarUDFImpl for Arithmetic {
    fn name(&self) -> &str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.2
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.1.clone())
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = call.args.iter().all(|operand| matches!(operand, ColumnarValue::Scalar(_)));
        let (left, right) = (call.args[0].to_array(1)?, call.args[1].to_array(1)?);
        if let Some(values) = self.narrow(left.as_primitive::<Decimal128Type>(), right.as_primitive()) {
            return udf::result(Arc::new(values), is_constant);
        }
        let kernel = match self.0 {
            Operator::Plus => numeric::add,
            Operator::Minus => numeric::sub,
            _ => numeric::mul,
        };
        let operands = ColumnarValue::values_to_arrays(&call.args)?;
        udf::result(kernel(&operands[0], &operands[1])?, is_constant)
    }
}
