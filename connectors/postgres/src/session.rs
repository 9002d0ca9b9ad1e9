//! The settings of sessions.
//!
//! A setting for the text form of values also changes what the user's queries, defaults and triggers mean.
//! Where those run, the time zone and the order of day and month stay, and a form is set only if a column needs it.

use super::sql::{list, literal, quoted};
use super::types::{Builtin, Type};

/// A parameter of the server and its value.
pub(super) type Setting<'a> = (&'a str, &'a str);

/// For all sessions: floats keep their digits, and a role's timeouts do not end a long read.
const COMMON: [Setting<'static>; 9] = [
    ("extra_float_digits", "3"),
    ("client_min_messages", "error"),
    ("jit", "off"),
    ("default_transaction_isolation", "read committed"),
    ("statement_timeout", "0"),
    ("transaction_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("idle_in_transaction_session_timeout", "0"),
    ("tcp_keepalives_idle", "30"),
];

/// ISO output of dates. The order in which the server reads them stays.
pub(super) const ISO_DATES: Setting<'static> = ("DateStyle", "ISO");
const INTERVALS: Setting<'static> = ("IntervalStyle", "iso_8601");
const BYTES: Setting<'static> = ("bytea_output", "hex");

/// Makes the text form of all values the same on every server. For sessions that run no SQL of the user.
pub(super) const FIXED_STYLE: [Setting<'static>; 4] =
    [("DateStyle", "ISO, YMD"), ("TimeZone", "UTC"), INTERVALS, BYTES];

/// The settings of a new session: these, and the common ones that they do not replace.
pub(super) fn with_common<'a>(own: &[Setting<'a>], application: &'a str) -> Vec<Setting<'a>> {
    let mut all = own.to_vec();
    // PgBouncer would pass a name from the login on to other clients, and polls would not wait for their transactions.
    all.push(("application_name", application));
    all.extend(COMMON.into_iter().filter(|(name, _)| own.iter().all(|(other, _)| other != name)));
    all
}

/// A query for the names and values of those settings that the server knows. It may also `apply` them to the session.
pub(super) fn known(settings: &[Setting<'_>], apply: bool) -> String {
    let values =
        list(settings.iter().map(|(name, value)| format!("({}, {})", literal(name), literal(value))));
    let value = if apply { "set_config(name, value, false)" } else { "value" };
    format!(
        "SELECT name, {value} FROM (VALUES {values}) wanted (name, value) WHERE current_setting(name, true) IS NOT NULL"
    )
}

/// The settings that are needed to read these columns.
pub(super) fn style_for(columns: &[(String, Type)]) -> Vec<Setting<'static>> {
    // Records and user-defined types may contain anything, and their arrays count as arrays of text.
    let has = |words: &[&str]| {
        columns.iter().map(|(_, kind)| kind.builtin()).any(|kind| {
            [Builtin::UNKNOWN, Builtin::RECORD, Builtin::RECORD_ARRAY, Builtin::TEXT_ARRAY].contains(&kind)
                || words.iter().any(|word| kind.name().contains(word))
        })
    };
    let needs = [
        (ISO_DATES, has(&["date", "timestamp", "range"])),
        (INTERVALS, has(&["interval"])),
        (BYTES, has(&["bytea"])),
    ];
    needs.into_iter().filter(|(_, needed)| *needed).map(|(setting, _)| setting).collect()
}

/// A select list in which instants are in UTC. In another zone, old dates have offsets with seconds, and the
/// first and last days are out of range.
pub(super) fn selected(names: &[String], columns: &[(String, Type)], is_utc: bool) -> String {
    list(names.iter().map(|name| {
        let is_instant = columns.iter().any(|(known, kind)| known == name && kind.builtin() == Builtin::TIMESTAMPTZ);
        match quoted(name) {
            name if is_instant && !is_utc => format!(
                "replace(({name} AT TIME ZONE 'UTC')::text || CASE WHEN isfinite({name}) THEN '+00' ELSE '' END, \
                 ' BC+00', '+00 BC')"
            ),
            name => name,
        }
    }))
}
