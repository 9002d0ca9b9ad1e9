//! Assigns event times to panes, and panes to windows.
//!
//! A *pane* is the time between the starts of two successive windows, so a window is a whole number of panes. A
//! pane is named by its end, which is also the end of its first window.

use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use arrow::array::timezone::Tz;
use arrow::array::{ArrayRef, TimestampMicrosecondArray};
use arrow::datatypes::{DataType, TimestampSecondType};
use arrow::temporal_conversions::as_datetime_with_timezone;
use conveyor_model::windows::Window;
use conveyor_model::{Error, Result};

use crate::codes;

const SECOND: i128 = 1_000_000;
/// More than any zone's distance from UTC.
const MAX_ZONE_OFFSET: i128 = 16 * 3600 * SECOND;
/// The calendar covers this many seconds before and after 1970.
const CALENDAR_SECONDS: i128 = 8_000_000_000_000;
/// The average length of a month.
const MONTH: i128 = 2_629_746 * SECOND;

/// A window: its first instant, and the first one after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) start: i64,
    pub(crate) end: i64,
}

impl Bounds {
    /// `window_start` and `window_end` of `rows` rows, with the zone of the timestamp type `of`.
    pub(crate) fn columns(self, of: &DataType, rows: usize) -> [ArrayRef; 2] {
        let zone = if let DataType::Timestamp(_, zone) = of { zone.clone() } else { None };
        let column = |at| TimestampMicrosecondArray::from_value(at, rows).with_timezone_opt(zone.clone());
        [Arc::new(column(self.start)), Arc::new(column(self.end))]
    }

    /// The names of its panes.
    pub(super) fn panes(self) -> RangeInclusive<i64> {
        self.start + 1..=self.end
    }
}

/// The windows of a step. Pane `n` lies between the bounds `n` and `n + 1`, and is the last one of window `n`.
#[derive(Debug, Clone)]
pub(crate) struct Windows {
    every: i128,
    offset: i128,
    /// If `every` counts calendar months: the month of bound 0, counted from January 1970.
    first_month: Option<i128>,
    /// Number of panes in a window.
    length: i128,
    zone: Option<Tz>,
    /// The pane that was asked for last.
    recent: Range<i64>,
}

impl Windows {
    /// Without a window, all of time is one pane. Inherited windows are panes of 1 µs.
    /// Fails with `plan-mismatch` for sessions, an unknown zone or impossible lengths.
    pub(crate) fn new(window: Option<&Window>) -> Result<Self> {
        let unusable = || {
            Error::runtime(codes::PLAN_MISMATCH, format!("this step cannot use the window {window:?}"))
                .help("compile the plan again with this version")
        };
        let unit = Self { every: 1, offset: 0, first_month: None, length: 1, zone: None, recent: 0..0 };
        Ok(match window {
            None => {
                Self { every: u64::MAX.into(), offset: i64::MIN.into(), recent: i64::MIN..i64::MAX, ..unit }
            }
            Some(Window::Inherited) => unit,
            Some(Window::Fixed { size_us, every_us, offset_us, zone })
                if size_us.checked_div(*every_us).is_some_and(|panes| panes > 0) =>
            {
                // Negative lengths are months.
                let (offset, is_monthly) = (i128::from(*offset_us), *every_us < 0);
                Self {
                    every: every_us.unsigned_abs().into(),
                    offset: if is_monthly { offset.max(0) } else { offset },
                    first_month: is_monthly.then_some(-offset.min(0)),
                    length: (size_us / every_us).into(),
                    zone: zone.as_deref().map(str::parse).transpose().map_err(|_| unusable())?,
                    ..unit
                }
            }
            Some(_) => return Err(unusable()),
        })
    }

    /// The pane of a time; `None` if a bound of one of its windows is beyond the range of timestamps.
    #[inline]
    pub(crate) fn pane(&mut self, time: i64) -> Option<i64> {
        if !self.recent.contains(&time) {
            self.recent = self.find_pane(time)?;
        }
        Some(self.recent.end)
    }

    fn find_pane(&self, time: i64) -> Option<Range<i64>> {
        let number = self.number(time);
        let margin = if self.zone.is_some() { MAX_ZONE_OFFSET } else { 0 };
        let fits = self.local_bound(number + 1 - self.length) - margin > i64::MIN.into()
            && self.local_bound(number + self.length) + margin < i64::MAX.into();
        fits.then(|| self.bound(number) as i64..self.bound(number + 1) as i64)
    }

    /// Whether a pane is in several windows.
    pub(super) fn overlap(&self) -> bool {
        self.length > 1
    }

    /// The number of the first window that ends after `time`.
    pub(super) fn number(&self, time: i64) -> i128 {
        let time = i128::from(time);
        let local = time + self.zone.map_or(0, |zone| zone_offset(zone, time));
        let since = local - self.offset;
        // An estimate of the month that is never too high.
        let since = self.first_month.map_or(since, |first| since.div_euclid(MONTH) - 1 - first);
        let mut number = since.div_euclid(self.every);
        // Clocks that go back may return to before a bound that has passed.
        while self.bound(number + 1) <= time {
            number += 1;
        }
        number
    }

    /// The numbers of the windows that a pane is in.
    pub(super) fn of_pane(&self, pane: i64) -> Range<i128> {
        let first = self.number(pane - 1);
        first..first + self.length
    }

    /// The bounds of a window, limited to the range of timestamps.
    pub(super) fn bounds(&self, number: i128) -> Bounds {
        let bound = |number| self.bound(number).clamp(i64::MIN.into(), i64::MAX.into()) as i64;
        Bounds { start: bound(number + 1 - self.length), end: bound(number + 1) }
    }

    fn local_bound(&self, number: i128) -> i128 {
        let since = number * self.every;
        self.first_month.map_or(since, |first| month_start(first + since)) + self.offset
    }

    fn bound(&self, number: i128) -> i128 {
        let local = self.local_bound(number);
        self.zone.map_or(local, |zone| first_instant(zone, local))
    }
}

/// The start of a month, counted from January 1970. Unlike a calendar library it covers all timestamps.
fn month_start(month: i128) -> i128 {
    // In years that begin in March, the leap day is the last.
    let (year, month) = (1970 + (month - 2).div_euclid(12), (month - 2).rem_euclid(12));
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    (365 * year + leap_days + (153 * month + 2) / 5 - 719_468) * 86_400 * SECOND
}

/// How far local time is ahead of UTC at an instant.
fn zone_offset(zone: Tz, instant: i128) -> i128 {
    let seconds = instant.div_euclid(SECOND).clamp(-CALENDAR_SECONDS, CALENDAR_SECONDS) as i64;
    let time =
        as_datetime_with_timezone::<TimestampSecondType>(seconds, zone).expect("it is in the calendar");
    i128::from(time.fixed_offset().offset().local_minus_utc()) * SECOND
}

/// The first instant at which clocks show `local` or a later time.
fn first_instant(zone: Tz, local: i128) -> i128 {
    let (mut unchanged, mut changed) = (local - MAX_ZONE_OFFSET, local + MAX_ZONE_OFFSET);
    let before = zone_offset(zone, unchanged);
    if zone_offset(zone, local - before) == before {
        return local - before;
    }
    while changed - unchanged > 1 {
        let middle = unchanged.midpoint(changed);
        *(if zone_offset(zone, middle) == before { &mut unchanged } else { &mut changed }) = middle;
    }
    changed.max(local - zone_offset(zone, changed))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const MINUTE: i64 = 60_000_000;
    const DAY: i64 = 24 * 60 * MINUTE;

    fn fixed(size_us: i64, every_us: i64, offset_us: i64, zone: Option<&str>) -> Windows {
        Windows::new(Some(&Window::Fixed { size_us, every_us, offset_us, zone: zone.map(Into::into) }))
            .unwrap()
    }

    #[test]
    fn a_time_is_in_exactly_the_windows_that_cover_it_also_before_1970() {
        let mut windows = fixed(30, 10, 4, None);
        for time in -50..50 {
            let pane = windows.pane(time).unwrap();
            let found: Vec<_> = windows.of_pane(pane).map(|number| windows.bounds(number)).collect();
            let starts = (time - 29..=time).filter(|start| start.rem_euclid(10) == 4);
            assert_eq!(found, starts.map(|start| Bounds { start, end: start + 30 }).collect::<Vec<_>>());
        }
    }

    #[test]
    fn times_whose_windows_leave_the_range_of_timestamps_have_no_pane() {
        for zone in [None, Some("Pacific/Apia")] {
            let mut windows = fixed(3 * DAY, DAY, 0, zone);
            for (days, fits) in [(0, false), (1, false), (5, true)] {
                assert_eq!(windows.pane(i64::MIN + days * DAY).is_some(), fits);
                assert_eq!(windows.pane(i64::MAX - days * DAY).is_some(), fits);
            }
        }
    }

    #[test]
    fn months_are_those_of_the_calendar() {
        let text = |time: i64| conveyor_model::Watermark(time).to_string();
        let mut windows = fixed(-1, -1, 0, None);
        // From before 1900 until after 2100.
        for time in (-26_000..48_000).flat_map(|day| [day * DAY - 1, day * DAY]).step_by(7) {
            let pane = windows.find_pane(time).unwrap();
            assert!(pane.contains(&time) && text(pane.end).contains("-01T00:00:00"));
            assert!(text(pane.start).starts_with(&format!("{}-01T00:00:00", &text(time)[..7])));
        }
        assert_eq!((windows.pane(i64::MIN), windows.pane(i64::MAX)), (None, None));
    }

    /// Through 2010 and 2011, a day starts when clocks first show a time of it.
    #[test]
    fn local_days_leave_no_gap() {
        let zones: [(_, _, &[i64]); 6] = [
            ("America/New_York", 0, &[1380, 1440, 1500]),
            ("America/New_York", 150 * MINUTE, &[1410, 1440, 1500]),
            ("Australia/Lord_Howe", 0, &[1410, 1440, 1470]),
            ("America/Havana", 0, &[1380, 1440, 1500]),
            ("America/St_Johns", 0, &[1380, 1440, 1500]),
            ("Pacific/Apia", 0, &[1380, 1440, 1500]),
        ];
        for (name, offset, minutes) in zones {
            let (windows, zone) = (fixed(DAY, DAY, offset, Some(name)), name.parse().unwrap());
            let day = |time: i64| (time + zone_offset(zone, time.into()) as i64 - offset).div_euclid(DAY);
            let (mut pane, mut lengths) = (windows.find_pane(14_610 * DAY).unwrap(), BTreeSet::new());
            for time in (pane.start..15_345 * DAY).step_by(30 * MINUTE as usize) {
                let found = windows.find_pane(time).unwrap();
                if day(time) > day(pane.start) {
                    assert_eq!((pane.end, found.start), (time, time), "{name}");
                    lengths.insert((pane.end - pane.start) / MINUTE);
                    pane = found;
                } else {
                    assert_eq!(found, pane, "{name}");
                }
            }
            assert_eq!(Vec::from_iter(lengths), minutes, "{name}");
        }
    }
}
