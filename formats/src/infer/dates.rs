//! Dates with a year of two digits. They stay text, and a warning says how to convert them.

use crate::text::date::{DateOrder, spelled};

/// The form of a date such as `31.12.24`, `1/31/24` or `31-DEC-24`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ShortDate {
    separator: char,
    /// The format specifier of the month.
    month: &'static str,
    /// `None` if the date does not tell.
    order: Option<DateOrder>,
}

impl ShortDate {
    /// The form of a text, if it is such a date.
    pub(crate) fn of(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok().filter(|text| (6..=9).contains(&text.len()))?;
        let separator = text.chars().find(|c| matches!(c, '.' | '/' | '-'))?;
        let [first, second, year] = text.split(separator).collect::<Vec<_>>()[..] else { return None };
        let digits = |part: &str| part.len() <= 2 && part.bytes().all(|b| b.is_ascii_digit());
        if year.len() != 2 || !digits(year) || !digits(first) {
            return None;
        }
        if separator == '-' && second.len() == 3 {
            spelled(format!("{first}-{second}-20{year}").as_bytes(), None)?;
            return Some(Self { separator, month: "%b", order: Some(DateOrder::DayFirst) });
        }
        // `1.2.10` is a version, and `12-04-56` a code.
        if !digits(second) || separator == '-' || separator == '.' && text.len() != 8 {
            return None;
        }
        let order = match (first.parse::<u8>().ok()?, second.parse::<u8>().ok()?) {
            (1..=12, 1..=12) => (separator == '.').then_some(DateOrder::DayFirst),
            (13..=31, 1..=12) => Some(DateOrder::DayFirst),
            (1..=12, 13..=31) => Some(DateOrder::MonthFirst),
            _ => return None,
        };
        Some(Self { separator, month: "%m", order })
    }

    /// Takes the order from another date of the column, if this one does not tell it.
    pub(super) fn and(self, other: Self) -> Self {
        Self { order: self.order.or(other.order), ..self }
    }

    /// The format for `to_date`; and that for the month first, if the order is unknown.
    pub(super) fn formats(self, of_file: Option<DateOrder>) -> (String, Option<String>) {
        let Self { separator, month, order } = self;
        let day_first = format!("%d{separator}{month}{separator}%y");
        let month_first = format!("{month}{separator}%d{separator}%y");
        match order.or(of_file) {
            Some(DateOrder::DayFirst) => (day_first, None),
            Some(DateOrder::MonthFirst) => (month_first, None),
            None => (day_first, Some(month_first)),
        }
    }
}
