//! Differences of times by the calendar, and conversions between times, numbers and text.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, PrimitiveArray, StringViewArray, TimestampMicrosecondArray};
use arrow::compute::kernels::numeric::mul;
use arrow::compute::{CastOptions, cast_with_options, try_binary};
use arrow::datatypes::{
    ArrowPrimitiveType, DurationMicrosecondType, Float64Type, Int64Type, IntervalMonthDayNano,
    IntervalMonthDayNanoType, TimestampMicrosecondType,
};
use arrow_schema::{ArrowError, DataType, TimeUnit};
use chrono::{DateTime, Datelike, Months, NaiveDate, NaiveDateTime};
use datafusion_common::{Result, exec_datafusion_err};

use super::{INTERVAL, LOCAL};

const DAY_US: i64 = 86_400_000_000;

fn cast(values: &dyn Array, to: &DataType) -> Result<ArrayRef> {
    Ok(cast_with_options(values, to, &CastOptions { safe: false, ..CastOptions::default() })?)
}

/// Applies a function to the earlier and the later of two times. It also gets -1 if the first argument is the earlier one, and 1 otherwise.
fn of_pair<T: ArrowPrimitiveType>(
    all: &[ArrayRef],
    of: impl Fn(NaiveDateTime, NaiveDateTime, i32) -> T::Native,
) -> Result<ArrayRef> {
    let time = |us| {
        DateTime::from_timestamp_micros(us)
            .map(|time| time.naive_utc())
            .ok_or_else(|| ArrowError::ComputeError("the time is out of range".to_owned()))
    };
    let [first, second] = [0, 1].map(|at| all[at].as_primitive::<TimestampMicrosecondType>());
    let values: PrimitiveArray<T> = try_binary(first, second, |a, b| {
        Ok(of(time(a.min(b))?, time(a.max(b))?, if a < b { -1 } else { 1 }))
    })?;
    Ok(Arc::new(values))
}

fn months_between(earlier: NaiveDateTime, later: NaiveDateTime) -> i32 {
    12 * (later.year() - earlier.year()) + later.month() as i32 - earlier.month() as i32
}

/// Subtracts field by field. Missing days are borrowed from the month of the earlier time.
pub(super) fn age(all: &[ArrayRef]) -> Result<ArrayRef> {
    of_pair::<IntervalMonthDayNanoType>(all, |earlier, later, sign| {
        let micros = (later.time() - earlier.time()).num_microseconds().unwrap_or(0);
        let days = later.day() as i32 - earlier.day() as i32 - i32::from(micros < 0);
        let months = months_between(earlier, later) - i32::from(days < 0);
        let days = if days < 0 { days + i32::from(earlier.num_days_in_month()) } else { days };
        IntervalMonthDayNano::new(
            sign * months,
            sign * days,
            i64::from(sign) * micros.rem_euclid(DAY_US) * 1000,
        )
    })
}

/// From the first time to the second. A month after 31 January is complete on the last day of February.
pub(super) fn whole_months(all: &[ArrayRef]) -> Result<ArrayRef> {
    of_pair::<Int64Type>(all, |earlier, later, sign| {
        let months = months_between(earlier, later);
        let is_incomplete = earlier.checked_add_months(Months::new(months.unsigned_abs())) > Some(later);
        i64::from(-sign * (months - i32::from(is_incomplete)))
    })
}

/// Milliseconds since 1970 as a time, or a time or a duration as milliseconds.
pub(super) fn epoch_ms(all: &[ArrayRef]) -> Result<ArrayRef> {
    let micros = match all[0].data_type() {
        of if of.is_numeric() => {
            return cast(
                &mul(&cast(&all[0], &DataType::Int64)?, &PrimitiveArray::<Int64Type>::new_scalar(1000))?,
                &LOCAL,
            );
        }
        DataType::Duration(_) => cast(&all[0], &DataType::Duration(TimeUnit::Microsecond))?,
        _ => cast(&all[0], &LOCAL)?,
    };
    Ok(Arc::new(
        cast(&micros, &DataType::Int64)?.as_primitive::<Int64Type>().unary::<_, Int64Type>(|us| us / 1000),
    ))
}

pub(super) fn make_timestamp(all: &[ArrayRef]) -> Result<ArrayRef> {
    let time =
        |row: usize| {
            let part = |at: usize| u32::try_from(all[at].as_primitive::<Int64Type>().value(row)).ok();
            let seconds = Some(all[5].as_primitive::<Float64Type>().value(row))
                .filter(|seconds| (0.0..=60.0).contains(seconds))?;
            let minute = NaiveDate::from_ymd_opt(part(0)?.try_into().ok()?, part(1)?, part(2)?)?
                .and_hms_opt(part(3)?, part(4)?, 0)?;
            Some(minute.and_utc().timestamp_micros() + (seconds * 1e6).round() as i64)
        };
    let times = (0..all[0].len()).map(|row| {
        all.iter()
            .all(|part| part.is_valid(row))
            .then(|| time(row).ok_or_else(|| exec_datafusion_err!("there is no such time")))
            .transpose()
    });
    Ok(Arc::new(times.collect::<Result<TimestampMicrosecondArray>>()?))
}

/// An interval or a duration as DuckDB prints it: `1 year 2 months 3 days 04:05:06.7`.
pub(super) fn interval_text(all: &[ArrayRef]) -> Result<ArrayRef> {
    let texts: StringViewArray = if let DataType::Duration(_) = all[0].data_type() {
        let spans = cast(&all[0], &DataType::Duration(TimeUnit::Microsecond))?;
        spans
            .as_primitive::<DurationMicrosecondType>()
            .iter()
            .map(|us| us.map(|us| print(0, us / DAY_US, us % DAY_US)))
            .collect()
    } else {
        let spans = cast(&all[0], &INTERVAL)?;
        spans
            .as_primitive::<IntervalMonthDayNanoType>()
            .iter()
            .map(|span| span.map(|of| print(of.months.into(), of.days.into(), of.nanoseconds / 1000)))
            .collect()
    };
    Ok(Arc::new(texts))
}

fn print(months: i64, days: i64, micros: i64) -> String {
    let counts = [(months / 12, "year"), (months % 12, "month"), (days, "day")]
        .into_iter()
        .filter(|(count, _)| *count != 0);
    let mut parts = Vec::from_iter(
        counts.map(|(count, unit)| format!("{count} {unit}{}", if count.abs() == 1 { "" } else { "s" })),
    );
    if micros != 0 || parts.is_empty() {
        let (sign, seconds) = (if micros < 0 { "-" } else { "" }, micros.abs() / 1_000_000);
        let clock = format!(
            "{sign}{:02}:{:02}:{:02}.{:06}",
            seconds / 3600,
            seconds / 60 % 60,
            seconds % 60,
            micros.abs() % 1_000_000
        );
        parts.push(clock.trim_end_matches('0').trim_end_matches('.').to_owned());
    }
    parts.join(" ")
}

/// The months and days of an interval, or else the rest.
pub(super) fn interval_part(all: &[ArrayRef], is_days: bool) -> Result<ArrayRef> {
    let part = |of: IntervalMonthDayNano| match is_days {
        true => IntervalMonthDayNano::new(of.months, of.days, 0),
        false => IntervalMonthDayNano::new(0, 0, of.nanoseconds),
    };
    Ok(Arc::new(all[0].as_primitive::<IntervalMonthDayNanoType>().unary::<_, IntervalMonthDayNanoType>(part)))
}
