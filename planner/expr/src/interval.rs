//! Reads `INTERVAL` literals as the lengths of windows and joins, and the clock times in the text of an interval.

use arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use conveyor_sql::ast::Expr;
use conveyor_sql::tree::bare;

/// The months and the milliseconds; `None` for another expression, or a fraction of a millisecond.
pub fn length(tree: &Expr) -> Option<(i32, i64)> {
    let Expr::Interval(interval) = bare(tree) else { return None };
    let unit = interval.leading_field.as_ref().map(ToString::to_string).unwrap_or_default();
    let text = format!("{} {unit}", interval.value.to_string().trim_matches('\''));
    let parsed = parse_interval_month_day_nano(text.trim())
        .ok()
        .filter(|of| of.nanoseconds % 1_000_000 == 0 && text.contains(char::is_alphabetic))?;
    Some((parsed.months, i64::from(parsed.days) * 86_400_000 + parsed.nanoseconds / 1_000_000))
}

/// As the `size` of a window. Weeks start on a Monday.
pub fn period(tree: &Expr) -> Option<String> {
    const WEEK_MS: i64 = 7 * 86_400_000;
    match length(tree)? {
        (0, ms @ 1..) if ms % WEEK_MS == 0 && tree.to_string().to_lowercase().contains("week") => {
            Some(format!("{}w", ms / WEEK_MS))
        }
        (0, ms @ 1..) => Some(format!("{ms}ms")),
        (months @ 1.., 0) => Some(format!("{months}mo")),
        _ => None,
    }
}

/// `1 day -2:30` as `1 day -2 hours -30 minutes`, which Arrow can parse.
pub(crate) fn clock_in_words(text: &str) -> String {
    let in_words = |word: &str| {
        let (sign, clock) = word.strip_prefix('-').map_or(("", word), |rest| ("-", rest));
        let parts = clock.splitn(3, ':').zip(["hours", "minutes", "seconds"]);
        Vec::from_iter(parts.map(|(count, unit)| format!("{sign}{count} {unit}"))).join(" ")
    };
    let words =
        text.split_whitespace().map(|word| if word.contains(':') { in_words(word) } else { word.to_owned() });
    Vec::from_iter(words).join(" ")
}
