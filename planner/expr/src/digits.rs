//! Detects decimal results that exceed their type's precision; Arrow only checks the underlying integer.

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, Decimal128Type, Decimal256Type};
use arrow_schema::DataType;
use conveyor_model::simd::magnitude_bits;
use datafusion_common::{DFSchema, Result, exec_err};
use datafusion_expr::{Expr as Logical, ExprSchemable};

use crate::arith::is_arithmetic;
use crate::guard::Rule;

/// Makes a node fail for such results. Only the widest types have them: narrower ones grow with the operation.
pub(crate) fn checked(node: Logical, schema: &DFSchema) -> Logical {
    let may_exceed = matches!(&node, Logical::BinaryExpr(binary) if is_arithmetic(binary.op))
        && matches!(
            node.get_type(schema),
            Ok(DataType::Decimal128(DECIMAL128_MAX_PRECISION, _)
                | DataType::Decimal256(DECIMAL256_MAX_PRECISION, _))
        );
    if may_exceed { DigitCheck.guard(node) } else { node }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct DigitCheck;

impl Rule for DigitCheck {
    const NAME: &str = "decimal arithmetic";

    fn check(values: &ArrayRef) -> Result<()> {
        let (digits, fits) = match *values.data_type() {
            DataType::Decimal128(DECIMAL128_MAX_PRECISION, _)
                if magnitude_bits(values.as_primitive::<Decimal128Type>().values()).is_some() =>
            {
                return Ok(());
            }
            DataType::Decimal128(n, _) => {
                (n, values.as_primitive::<Decimal128Type>().validate_decimal_precision(n))
            }
            DataType::Decimal256(n, _) => {
                (n, values.as_primitive::<Decimal256Type>().validate_decimal_precision(n))
            }
            _ => return Ok(()),
        };
        fits.or_else(|_| exec_err!("the result has more than {digits} digits"))
    }
}
