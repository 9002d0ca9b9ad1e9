//! The lengths and the offset of a window: durations, weeks or calendar months.

use conveyor_model::units::duration_ms;

use super::{DAY_US, MAX_DAYS, show_micros};
use crate::codes;
use crate::steps::prelude::*;

/// 1970-01-05 was a Monday.
pub(super) const FIRST_MONDAY_US: i64 = 4 * DAY_US;

/// A length as it is written, with its sign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Period {
    Micros(i64),
    Weeks(i64),
    Months(i64),
}

impl Period {
    /// Reads `90m`, `2w`, `1mo`, `1q` or `1y`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (sign, text) = text.trim().strip_prefix('-').map_or((1, text.trim()), |rest| (-1, rest));
        if let Some(ms) = duration_ms(text) {
            return Some(Self::Micros(sign * i64::try_from(ms.saturating_mul(1000)).unwrap_or(i64::MAX)));
        }
        let (count, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit())?);
        let count = sign * i64::from(count.parse::<u32>().ok()?);
        match unit.trim_start() {
            "w" | "week" | "weeks" => Some(Self::Weeks(count)),
            "mo" | "month" | "months" => Some(Self::Months(count)),
            "q" | "quarter" | "quarters" => Some(Self::Months(3 * count)),
            "y" | "year" | "years" => Some(Self::Months(12 * count)),
            _ => None,
        }
    }

    /// The period at `key`, or `default` if there is none. `None` after a mistake.
    pub(super) fn read(cx: &mut Checker<'_>, node: &Node, key: &str, default: Self) -> Option<Self> {
        let Some(given) = node.get(key) else { return Some(default) };
        let period = Self::parse(given.text()?)?;
        let most = if period.is_months() { MAX_DAYS / 31 } else { MAX_DAYS * DAY_US };
        if !(-most..=most).contains(&period.count()) {
            cx.diags.error(codes::OUT_OF_BOUNDS, &given.at, format!("`{key}` can be at most {MAX_DAYS}d"));
            return None;
        }
        Some(period)
    }

    pub(super) fn is_months(self) -> bool {
        matches!(self, Self::Months(_))
    }

    /// Its months, or else its microseconds.
    pub(super) fn count(self) -> i64 {
        match self {
            Self::Micros(count) | Self::Months(count) => count,
            Self::Weeks(weeks) => weeks.saturating_mul(7 * DAY_US),
        }
    }

    /// A positive period as a plan stores it.
    pub(super) fn stored(self) -> i64 {
        if self.is_months() { -self.count() } else { self.count() }
    }
}

/// The text of a [stored](Period::stored) period.
pub(super) fn show(stored: i64) -> String {
    if stored < 0 { format!("{}mo", stored.unsigned_abs()) } else { show_micros(stored) }
}
