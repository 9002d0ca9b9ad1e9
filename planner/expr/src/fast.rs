//! Faster ways to the values of the libraries' kernels. They decline whatever could fail.

mod conversions;
mod decimals;
mod kernel;
mod like;
mod repeated_text;

use std::sync::Arc;

use arrow_schema::SchemaRef;
use datafusion_common::Result;
use datafusion_physical_expr::PhysicalExpr;

pub(crate) fn with_fast_kernels(
    physical: Arc<dyn PhysicalExpr>,
    schema: &SchemaRef,
) -> Result<Arc<dyn PhysicalExpr>> {
    [decimals::with_narrow_decimals, like::rewrite, conversions::rewrite, repeated_text::rewrite]
        .iter()
        .try_fold(physical, |physical, rewrite| rewrite(physical, schema))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Date32Array, Decimal128Array, RecordBatch};
    use proptest::prelude::*;

    use crate::Expr;
    use crate::checked::Node;

    fn check(expr: &Expr, rows: &RecordBatch) {
        let (compiled, fast) = (expr.compiled(), expr.evaluate(rows));
        let plain = Node::new(&compiled.physical, &compiled.schema, false)
            .evaluate(&rows.project(&compiled.indices).unwrap());
        let plain = plain.unwrap().finish(&compiled.data_type);
        assert_eq!((&fast.values, fast.failures), (&plain.values, plain.failures), "{}", expr.sql());
    }

    fn decimals() -> impl Strategy<Value = ArrayRef> {
        (1..=38_u8, 0..=38_i8, 0..128, prop::collection::vec(prop::option::weighted(0.9, any::<i128>()), 6))
            .prop_map(|(digits, scale, shift, values)| {
                let values: Decimal128Array = values
                    .into_iter()
                    .map(|value| Some((value? >> shift) % 10_i128.pow(digits.into())))
                    .collect();
                Arc::new(values.with_precision_and_scale(digits, scale.min(digits as i8) / 2).unwrap())
                    as ArrayRef
            })
    }

    proptest! {
        #[test]
        fn narrow_decimals_give_what_wide_ones_give(a in decimals(), b in decimals()) {
            let rows = RecordBatch::try_from_iter([("a", a), ("b", b)]).unwrap();
            for sql in ["a + b", "a - b", "a * b", "a * (1 - b)", "(a - 7) * 3", "a + CAST(NULL AS DECIMAL(3, 1))"] {
                check(&Expr::compile(sql, rows.schema_ref()).unwrap(), &rows);
            }
        }
    }

    #[test]
    fn the_values_of_days_are_those_of_rows() {
        let batches = [(0, 50), (10, 5), (-300, 400), (i32::MAX - 9, 9), (9000, 5000), (31, 28)].map(
            |(first, count)| {
                let days: Date32Array =
                    (0..1100).map(|row| (row % 13 > 0).then_some(first + row * 7 % count)).collect();
                RecordBatch::try_from_iter([("d", Arc::new(days) as ArrayRef)]).unwrap()
            },
        );
        for sql in [
            "to_char(d, '%Y-%m')",
            "coalesce(to_char(d, '%A, %d %B %Y'), 'none')",
            "date_trunc('month', d)",
            "10 / (date_part('day', d) - 30)",
        ] {
            let expr = Expr::compile(sql, batches[0].schema_ref()).unwrap();
            batches.iter().for_each(|rows| check(&expr, rows));
        }
    }
}
