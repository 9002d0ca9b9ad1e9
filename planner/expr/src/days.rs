//! The days of intervals: they compare as 24 hours, and a fraction of one cannot be added to a date.

use std::sync::{Arc, LazyLock};

use arrow::array::{ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{Int64Type, IntervalMonthDayNanoType};
use arrow_schema::{DataType, IntervalUnit};
use conveyor_model::types::per_second;
use datafusion_common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion_common::{DFSchema, Result, exec_err};
use datafusion_expr::{Expr as Logical, ExprSchemable, ScalarUDF, Volatility, create_udf, lit};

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
            if !matches!(side, Logical::Literal(..)) && is(side, INTERVAL) {
                *side = WholeDays.guard(side.clone());
            }
        }
    }
    node
}

const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);

/// Arrow compares months, then days, then the rest, so 240 hours would be less than 2 days. In SQL, a month counts as 30 days.
pub(crate) fn comparable(node: Logical, schema: &DFSchema) -> Result<Logical> {
    static IN_DAYS: LazyLock<ScalarUDF> = LazyLock::new(|| {
        create_udf(
            "in_days",
            vec![INTERVAL],
            INTERVAL,
            Volatility::Immutable,
            Arc::new(|all| crate::udf::unary(&all[0], |all| Ok(in_days(all)))),
        )
    });
    let compares = match &node {
        Logical::BinaryExpr(binary) => crate::numbers::compares(binary.op),
        Logical::ScalarFunction(call) => {
            ["greatest", "least"].contains(&call.name())
                && call.args.iter().any(|one| matches!(one, Logical::Cast(_)))
        }
        other => matches!(other, Logical::Between(_) | Logical::InList(_)),
    };
    node.map_children(|operand| {
        Ok(Transformed::yes(if compares && operand.get_type(schema)? == INTERVAL {
            IN_DAYS.call(vec![operand])
        } else {
            operand
        }))
    })
    .data()
}

fn in_days(all: &ArrayRef) -> ArrayRef {
    Arc::new(all.as_primitive::<IntervalMonthDayNanoType>().unary::<_, IntervalMonthDayNanoType>(|span| {
        let days = span
            .months
            .saturating_mul(30)
            .saturating_add(span.days)
            .saturating_add(span.nanoseconds.div_euclid(DAY) as i32);
        IntervalMonthDayNanoType::make_value(0, days, span.nanoseconds.rem_euclid(DAY))
    }))
}

/// The difference of two times has whole days in SQL, where Arrow's cast to an interval gives only nanoseconds.
/// And the `epoch` of an interval has 365.25 days for a year, where DataFusion counts 360.
pub(crate) fn as_in_sql(node: Logical, schema: &DFSchema) -> Result<Logical> {
    Ok(match &node {
        Logical::Cast(to)
            if *to.field.data_type() == INTERVAL
                && let from @ DataType::Duration(unit) = to.expr.get_type(schema)? =>
        {
            let second = per_second(unit);
            let kernel = move |spans: &ArrayRef| with_days(spans, second);
            let kernel = Arc::new(move |all: &[_]| crate::udf::unary(&all[0], kernel));
            create_udf("with_days", vec![from], INTERVAL, Volatility::Immutable, kernel)
                .call(vec![(*to.expr).clone()])
        }
        Logical::ScalarFunction(call)
            if let ("date_part", [unit, span]) = (call.name(), &call.args[..])
                && unit
                    .as_literal()
                    .and_then(|unit| unit.try_as_str()?)
                    .is_some_and(|unit| unit.eq_ignore_ascii_case("epoch"))
                && span.get_type(schema)? == INTERVAL =>
        {
            let years = call.func.call(vec![lit("year"), span.clone()]);
            node.clone() + datafusion_expr::cast(years, DataType::Float64) * lit(5.25 * 86_400.0)
        }
        _ => node,
    })
}

/// `second` is the number of their units in a second.
fn with_days(spans: &ArrayRef, second: i64) -> Result<ArrayRef> {
    let day = 86_400 * second;
    let split =
        |span: i64| IntervalMonthDayNanoType::make_value(0, (span / day) as i32, span % day * (DAY / day));
    Ok(Arc::new(
        cast(spans, &DataType::Int64)?
            .as_primitive::<Int64Type>()
            .unary::<_, IntervalMonthDayNanoType>(split),
    ))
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
