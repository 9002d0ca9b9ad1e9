//! The SQL that converts between instants and local times, and that moves an instant by the days of a zone.

use conveyor_sql::ast::{BinaryOperator as Operator, Expr};
use conveyor_sql::tree::{arguments, name_of, string, template};

use crate::ExprError;
use crate::interval::{Units, length, split};

/// The call that gives the distance of a frame a zone, as in `in_zone(INTERVAL 7 DAYS, 'Europe/Berlin')`.
pub(crate) const IN_ZONE: &str = "in_zone";

/// The interval and the zone of a stored distance that has one.
pub(crate) fn zoned_distance(distance: &Expr) -> Option<(&Expr, &str)> {
    let Expr::Function(call) = distance else { return None };
    let [interval, zone] = arguments(call).filter(|_| name_of(call) == IN_ZONE)?[..] else { return None };
    Some((interval, string(zone)?))
}

/// The SQL for the local time of an instant.
pub(crate) fn local(instant: &str, zone: &str) -> String {
    format!("(CAST({instant} AS TIMESTAMPTZ) AT TIME ZONE '{zone}')")
}

/// The SQL for the instant of a date or a local time.
pub(crate) fn instant(local: &str, zone: &str) -> String {
    format!("(CAST({local} AS TIMESTAMP) AT TIME ZONE '{zone}')")
}

/// An instant plus or minus an interval. Days and months are steps in the calendar of the zone, and hours are elapsed time.
/// `None` for an interval that has only hours.
pub(crate) fn shifted(
    time: &Expr,
    op: &Operator,
    interval: &Expr,
    zone: &str,
) -> Result<Option<Expr>, ExprError> {
    let by_days = instant(&format!("{} {op} $2", local("$1", zone)), zone);
    match (Units::of(interval), split(interval)?) {
        (Units { has_days: true, has_hours: false }, _) => template(&by_days, &[time, interval]).map(Some),
        (_, Some([days, hours])) => in_two_steps(&by_days, time, op, [&days, &hours]).map(Some),
        (Units { has_days: false, has_hours }, _) if has_hours || length(interval).is_some() => Ok(None),
        // Its units are only known from its value. Without days, a time in the hour that the clocks repeat must stay in it.
        _ => {
            let [days, hours] =
                ["days", "hours"].map(|part| template(&format!("interval_{part}($1)"), &[interval]));
            let by_days =
                format!("CASE WHEN $2 = INTERVAL '0 days' THEN CAST($1 AS TIMESTAMPTZ) ELSE {by_days} END");
            in_two_steps(&by_days, time, op, [&days?, &hours?]).map(Some)
        }
    }
}

/// `by_days` is a template for the time and the days.
fn in_two_steps(
    by_days: &str,
    time: &Expr,
    op: &Operator,
    [days, hours]: [&Expr; 2],
) -> Result<Expr, ExprError> {
    // As in DuckDB, subtracting reverses the order of the two steps.
    if *op == Operator::Minus {
        template(by_days, &[&template("$1 - $2", &[time, hours])?, days])
    } else {
        template(&format!("({by_days} {op} $3)"), &[time, days, hours])
    }
}
