//! A date with an interval added stays a date, so an interval with a part of a day fails its row.

use arrow::array::AsArray;
use arrow::datatypes::IntervalMonthDayNanoType;
use arrow_schema::{DataType, FieldRef, IntervalUnit};
use datafusion::common::{DFSchema, Result, exec_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr as Logical, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};

/// Nanoseconds of a day.
pub(crate) const DAY: i64 = 86_400_000_000_000;

/// Checks such an interval where it is computed. One that is written down is refused when it is planned, see [`crate::meant`].
pub(crate) fn checked(mut node: Logical, schema: &DFSchema) -> Logical {
    let is = |expr: &Logical, kind: DataType| expr.get_type(schema).is_ok_and(|found| found == kind);
    if matches!(node, Logical::BinaryExpr(_))
        && is(&node, DataType::Date32)
        && let Logical::BinaryExpr(binary) = &mut node
    {
        for side in [&mut *binary.left, &mut *binary.right] {
            if !matches!(side, Logical::Literal(..))
                && is(side, DataType::Interval(IntervalUnit::MonthDayNano))
            {
                let check = ScalarUDF::new_from_impl(WholeDays(Signature::any(1, Volatility::Immutable)));
                *side = check.call(vec![side.clone()]);
            }
        }
    }
    node
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct WholeDays(Signature);

impl ScalarUDFImpl for WholeDays {
    fn name(&self) -> &str {
        "date arithmetic"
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
        let spans = call.args.remove(0);
        let values = spans.to_array(1)?;
        if values
            .as_primitive::<IntervalMonthDayNanoType>()
            .iter()
            .flatten()
            .any(|span| span.nanoseconds % DAY != 0)
        {
            return exec_err!("a date has no time of day; write CAST(… AS TIMESTAMP) around it");
        }
        Ok(spans)
    }
}
