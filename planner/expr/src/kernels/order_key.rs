//! `order_key(x)`: an integer that orders the values of one type as they order themselves. An as-of join uses it as a time.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{Decimal128Type, Float64Type, Int64Type};
use arrow_schema::DataType;
use conveyor_model::floats::canonical;
use datafusion_common::{Result, exec_datafusion_err};

pub(super) fn run(all: &[ArrayRef]) -> Result<ArrayRef> {
    let cast = |to| cast_with_options(&all[0], to, &CastOptions { safe: false, ..CastOptions::default() });
    Ok(match all[0].data_type() {
        DataType::Decimal128(..) => {
            let narrow = |digits| {
                i64::try_from(digits).map_err(|_| exec_datafusion_err!("a value has over 18 digits"))
            };
            Arc::new(all[0].as_primitive::<Decimal128Type>().try_unary::<_, Int64Type, _>(narrow)?)
        }
        of if of.is_floating() => {
            let key = |float: f64| float.abs().to_bits().cast_signed() * if float < 0.0 { -1 } else { 1 };
            Arc::new(
                canonical(&cast(&DataType::Float64)?)
                    .as_primitive::<Float64Type>()
                    .unary::<_, Int64Type>(key),
            )
        }
        _ => cast(&DataType::Int64)?,
    })
}
