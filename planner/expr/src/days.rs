//! A date plus an interval is a date, so an interval with a fraction of a day fails its row.

use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::IntervalMonthDayNanoType;
use arrow_schema::{DataType, IntervalUnit};
use datafusion_common::{DFSchema, Result, exec_err};
use datafusion_expr::{Expr as Logical, ExprSchemable};

use crate::guard::Rule;

pub(crate) const DAY: i64 = 86_400_000_000_000;

/// Checks computed intervals at run time. Literal ones are rejected during planning.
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
                *side = WholeDays.guard(side.clone());
            }
        }
    }
    node
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct WholeDays;

impl Rule for WholeDays {
    const NAME: &str = "date arithmetic";

    fn check(values: &ArrayRef) -> Result<()> {
        let mut spans = values.as_primitive::<IntervalMonthDayNanoType>().iter().flatten();
        if spans.any(|span| span.nanoseconds % DAY != 0) {
            return exec_err!("a date has no time of day; write CAST(… AS TIMESTAMP) around it");
        }
        Ok(())
    }
}
