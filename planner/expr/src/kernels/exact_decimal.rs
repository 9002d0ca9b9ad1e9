//! `exact_decimal(value)`: a decimal with 12 digits after the point. It fails where a cast would round.

use arrow::array::{ArrayRef, AsArray as _};
use arrow::datatypes::Decimal128Type;
use arrow_schema::{ArrowError, DataType};
use datafusion_common::{Result, plan_err};

const SCALE: i8 = 12;
pub(super) const TYPE: DataType = DataType::Decimal128(38, SCALE);

pub(super) fn run(all: &[ArrayRef]) -> Result<ArrayRef> {
    let Some(values) = all[0].as_primitive_opt::<Decimal128Type>().filter(|of| of.scale() >= SCALE) else {
        return plan_err!("`exact_decimal` takes a decimal with at least {SCALE} digits after the point");
    };
    let unit = 10_i128.pow((values.scale() - SCALE) as u32);
    let reduced = values.try_unary::<_, Decimal128Type, _>(|value| {
        (value % unit == 0).then_some(value / unit).ok_or_else(|| {
            ArrowError::ComputeError(format!(
                "a product has more than {SCALE} digits after the point, and is multiplied again; round it first"
            ))
        })
    })?;
    Ok(std::sync::Arc::new(reduced.with_data_type(TYPE)))
}
