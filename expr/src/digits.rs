//! Decimal arithmetic whose result has more digits than its type: Arrow only notices when the integer underneath overflows.

use arrow::array::AsArray;
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, Decimal128Type, Decimal256Type};
use arrow_schema::{DataType, FieldRef};
use datafusion::common::{DFSchema, Result, exec_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr as Logical, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};

use crate::arith::is_arithmetic;

/// Makes a node fail for such results. Only the widest types have them: narrower ones grow with the operation.
pub(crate) fn checked(node: Logical, schema: &DFSchema) -> Logical {
    let may_exceed = matches!(&node, Logical::BinaryExpr(binary) if is_arithmetic(binary.op))
        && matches!(
            node.get_type(schema),
            Ok(DataType::Decimal128(DECIMAL128_MAX_PRECISION, _)
                | DataType::Decimal256(DECIMAL256_MAX_PRECISION, _))
        );
    if !may_exceed {
        return node;
    }
    ScalarUDF::new_from_impl(DigitCheck(Signature::any(1, Volatility::Immutable))).call(vec![node])
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct DigitCheck(Signature);

impl ScalarUDFImpl for DigitCheck {
    fn name(&self) -> &str {
        "decimal arithmetic"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, arguments: &[DataType]) -> Result<DataType> {
        Ok(arguments[0].clone())
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(arguments.arg_fields[0].clone())
    }

    fn invoke_with_args(&self, mut call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let result = call.args.remove(0);
        let values = result.to_array(1)?;
        let (digits, fits) = match *values.data_type() {
            DataType::Decimal128(n, _) => {
                (n, values.as_primitive::<Decimal128Type>().validate_decimal_precision(n))
            }
            DataType::Decimal256(n, _) => {
                (n, values.as_primitive::<Decimal256Type>().validate_decimal_precision(n))
            }
            _ => return Ok(result),
        };
        if fits.is_ok() { Ok(result) } else { exec_err!("the result has more than {digits} digits") }
    }
}
