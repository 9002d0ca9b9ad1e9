//! The event-time column of a stateful step, in microseconds since 1970-01-01T00:00:00Z.

use arrow::array::{Array, ArrayRef, AsArray, Int16Array, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, TimeUnit, TimestampNanosecondType};
use conveyor_model::step::Step;
use conveyor_model::{Error, Result};

use super::layout::{column_index, kernel};
use crate::codes;

/// Index of the step's event-time column.
/// Fails if it is missing or neither a timestamp nor a date.
pub(super) fn column(step: &Step, name: &str) -> Result<usize> {
    let index = column_index(step, name)?;
    let of = step.input.field(index).data_type();
    if !matches!(of, DataType::Timestamp(_, _) | DataType::Date32 | DataType::Date64) {
        return Err(Error::bad_input(
            codes::EVENT_TIME_TYPE,
            format!("`{name}` is {of}, which is not an event time"),
        )
        .at(&step.name)
        .help("name a timestamp or date column, or cast it first"));
    }
    Ok(index)
}

/// Whether times of this type have digits that [`micros`] leaves out.
pub(super) fn has_nanos(of: &DataType) -> bool {
    matches!(of, DataType::Timestamp(TimeUnit::Nanosecond, _))
}

/// The nanoseconds, 0 to 999, by which each time is after its [`micros`]; `None` for a type without them.
pub(super) fn nanos(column: &ArrayRef) -> Option<Int16Array> {
    Some(column.as_primitive_opt::<TimestampNanosecondType>()?.unary(|time| time.rem_euclid(1000) as i16))
}

/// One of [`nanos`]; 0 if there is none.
#[inline]
pub(super) fn nanos_at(nanos: Option<&Int16Array>, row: usize) -> i16 {
    nanos.filter(|nanos| nanos.is_valid(row)).map_or(0, |nanos| nanos.value(row))
}

/// Event times in microseconds, rounded down; null stays null.
/// Fails if the column is of another type than planned.
pub(super) fn micros(column: &ArrayRef) -> Result<Int64Array> {
    if let Some(times) = column.as_primitive_opt::<TimestampNanosecondType>() {
        return Ok(times.unary(|time| time.div_euclid(1000)));
    }
    let zone = match column.data_type() {
        DataType::Timestamp(_, zone) => zone.clone(),
        _ => None,
    };
    let micros = cast(column, &DataType::Timestamp(TimeUnit::Microsecond, zone)).map_err(kernel)?;
    Ok(cast(&micros, &DataType::Int64).map_err(kernel)?.as_primitive::<Int64Type>().clone())
}
