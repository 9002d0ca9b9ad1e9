//! Chooses the accumulator of an aggregate call.

use conveyor_expr::{AggregateCall, AggregateFunction as F, Expr, Extended, OVERFLOW, VALUE_TOO_LARGE};
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::types::type_name;

use super::accumulator::{self, Accumulator, Count};
use super::bag::BagFunction;
use super::codec::Encoding;
use super::extreme::{ExtremeNumber, ExtremeRow};
use super::moments::Moments;
use super::percentile::Percentile;
use super::sketch::ApproxDistinct;
use super::sum::sum_of;

/// That of `count(DISTINCT)` only counts: the caller finds the distinct values.
pub(crate) fn accumulator_of(
    call: &AggregateCall,
    extended: Option<&Extended>,
) -> Result<Box<dyn Accumulator>> {
    if let Some(function) = extended.cloned() {
        return Ok(match function {
            Extended::Percentile { fraction, is_continuous: true } => accumulator::of(Percentile(fraction)),
            _ if has_bag(extended) => {
                accumulator::of(BagFunction { function, encoding: Encoding::new(call)? })
            }
            _ if call.operands().count() == 1 => accumulator::of(Moments::<3>(function)),
            _ => accumulator::of(Moments::<8>(function)),
        });
    }
    let greatest = takes_greatest(call);
    Ok(match (call.function, call.argument.as_ref().map(Expr::data_type)) {
        (F::Count | F::CountDistinct, _) | (_, None) => accumulator::of(Count),
        (F::ApproxDistinct, _) => accumulator::of(ApproxDistinct(Encoding::new(call)?)),
        (F::Sum | F::Avg, Some(of)) => sum_of(of, call.function),
        (F::Min | F::Max | F::BoolAnd | F::BoolOr, Some(of)) if ExtremeNumber::takes(of) => {
            accumulator::of(ExtremeNumber { greatest, data_type: of.clone() })
        }
        (F::Min | F::Max | F::BoolAnd | F::BoolOr | F::FirstValue | F::LastValue, _) => {
            accumulator::of(ExtremeRow { greatest, encoding: Encoding::new(call)? })
        }
    })
}

/// Whether the state has all values.
pub(crate) fn has_bag(extended: Option<&Extended>) -> bool {
    !matches!(extended, None | Some(Extended::Covariance { .. } | Extended::Correlation))
}

pub(super) fn takes_greatest(call: &AggregateCall) -> bool {
    matches!(call.function, F::Max | F::BoolOr | F::LastValue)
}

/// The error for one of the [`Overflows`](accumulator::Overflows).
pub(crate) fn overflow(call: &AggregateCall, exact: &str) -> RowError {
    match call.data_type.is_numeric() {
        true => RowError::new(
            OVERFLOW,
            format!("{} is {exact}, which does not fit {}", call.id, type_name(&call.data_type)),
        ),
        false => RowError::new(VALUE_TOO_LARGE, format!("{} is {exact}, more than 8 MiB", call.id)),
    }
}
