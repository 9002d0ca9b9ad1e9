//! The settings that `aggregate` and `top` share: key, window, event time and `emit`.

use arrow_array::timezone::Tz;
use arrow_schema::{Schema, TimeUnit};
use conveyor_expr::dialect::Zone;
use conveyor_model::advice::yaml;
use conveyor_model::plan::Mode;
use conveyor_model::windows::{Emit, Grouping, Retention, TimeColumn, WINDOW_END, WINDOW_START, Window};

use super::period::{FIRST_MONDAY_US, Period, show};
use super::{DAY_US, DEFAULT_RETENTION, describe_closing, is_comparable, micros, retention, show_micros};
use crate::codes;
use crate::manifest::shape::Key;
use crate::steps::context::timeline::NoTime;
use crate::steps::prelude::*;
use crate::yaml::{Value, shown};

/// Most windows that one row is in.
const MAX_OVERLAP: i64 = 10_000;

const QUERY_HELP: &str = "read `tumble(table, INTERVAL '1 hour')` and group by `window_end`, give the sink a `key` (a table also needs `mode: changes`), or set `mode: job`";

pub(crate) const KEY: Key = key("key", NAMES, "Key columns. Without any, all rows are one group.");
pub(crate) const WINDOW: Key =
    key("window", Shape::Object(&WINDOW_KEYS), "Groups the rows by event time, too.");
pub(crate) const EMIT: Key = key(
    "emit",
    Shape::OneOf(&["final", "updates"]),
    "`final` (the default) writes a result once, when it is complete; `updates` in each epoch in which it changed.",
);
pub(crate) const EVENT_TIME: Key = key(
    "eventTime",
    Shape::Text,
    "In a job: the timestamp or date column for `window`; the source's event time by default.",
);

static WINDOW_KEYS: Table = Table {
    connector: None,
    fields: &[
        key("size", Shape::Period, "Length of a window."),
        key("every", Shape::Period, "Distance between the starts of windows; `size` by default."),
        key(
            "offset",
            Shape::Period,
            "Windows count from 1970-01-01 plus this, which may be negative; weeks from a Monday.",
        ),
        key(
            "zone",
            Shape::Text,
            "Time zone whose calendar days the windows follow, such as `America/New_York`.",
        ),
        key(
            "gap",
            Shape::Duration,
            "For sessions, instead of the other keys: the pause that ends one. Only in `aggregate`.",
        ),
    ],
};

/// A [`Grouping`] as written in a manifest.
#[derive(Debug)]
pub(crate) struct WrittenGrouping {
    pub(crate) key: Vec<Located<String>>,
    pub(crate) window: Option<Located<Window>>,
    pub(crate) emit: Emit,
    event_time: Option<Located<String>>,
    retention: Retention,
    /// The window in the step's id, however its durations are written.
    window_id: String,
    /// What to write if the groups of a stream would never be complete.
    stream_help: &'static str,
}

impl WrittenGrouping {
    pub(crate) fn by(key: Vec<Located<String>>, stream_help: &'static str) -> Self {
        let (emit, retention) = (Emit::Final, DEFAULT_RETENTION);
        Self { key, window: None, emit, event_time: None, retention, window_id: String::new(), stream_help }
    }

    pub(crate) fn read(cx: &mut Checker<'_>, node: &Node) -> Option<Self> {
        let help = "add `window: {size: 1h}`, or `emit: updates` to write each group whenever it changes";
        let mut read = Self::by(names(node.get("key")), help);
        (read.event_time, read.retention) = (text(node, "eventTime"), retention(node));
        if word(node, "emit") == "updates" {
            read.emit = Emit::Updates;
        }
        if let Some(node) = node.get("window") {
            let value = read_window(cx, node)?;
            read.window_id = serde_json::to_string(&value).expect("a window is JSON");
            read.window = Some(Located { value, at: node.at.clone() });
        }
        matches!(node.value, Value::Map(_)).then_some(read)
    }

    pub(crate) fn identity(&self) -> Vec<&str> {
        self.key.iter().map(|key| key.value.as_str()).chain([self.window_id.as_str()]).collect()
    }

    /// Where its window is written, if that is one of sessions.
    pub(crate) fn sessions(&self) -> Option<&At> {
        self.window
            .as_ref()
            .filter(|window| matches!(window.value, Window::Session { .. }))
            .map(|window| &window.at)
    }

    /// Plans the groups, and sets the event time of the results.
    pub(crate) fn check(&self, cx: &mut Context<'_>) -> Option<Grouping> {
        let key = key_columns(&self.key, self.window.is_some(), cx);
        if let Some(window) = self.window.as_ref().filter(|_| cx.follows_changes) {
            super::refuse_on_changes(
                "a window",
                "group by a computed time, such as `date_trunc('hour', t)`",
                &window.at,
                cx.diags,
            );
            return None;
        }
        let window = match &self.window {
            Some(window) => Some(in_zone(window, self.time(window, cx)?, cx)),
            None => {
                let ends = self
                    .key
                    .iter()
                    .filter_map(|key| cx.time.find(&key.value))
                    .find(|time| time.is_window_end);
                ends.map(|time| (Window::Inherited, time.clone()))
            }
        };
        if let (Some(column), None) = (&self.event_time, &self.window) {
            let help = "add `window: {size: 1h}`, or remove `eventTime`".to_owned();
            cx.diags.error_help(codes::MISSING_KEY, &column.at, "`eventTime` needs `window`", help);
        }
        let key = key.filter(|_| cx.rows.is_complete())?;
        let is_endless = window.is_none() && self.emit == Emit::Final && cx.mode == Mode::Streaming;
        cx.follows_changes |= is_endless && cx.may_emit_changes;
        if is_endless && !cx.follows_changes {
            let message = "a stream does not end, so groups without a window would never be written";
            let advice = if cx.is_query { QUERY_HELP } else { self.stream_help };
            let help = match cx.time.all().iter().find(|time| time.is_window_end) {
                Some(end) => format!(
                    "group by `{}` too, so that each group closes with its window; or {}",
                    end.column, advice
                ),
                None => advice.to_owned(),
            };
            cx.diags.error_help(codes::NEVER_COMPLETE, cx.at, message, help);
        }
        let follows = window.as_ref().is_some_and(|(_, time)| cx.time.all().contains(time));
        let by_watermark = follows && cx.time.by_watermark;
        cx.time.by_watermark = by_watermark;
        if self.window.is_some() {
            let end = TimeColumn { column: WINDOW_END.to_owned(), is_window_end: true };
            cx.time_after = Some(Timeline::at(end, by_watermark));
        }
        Some(Grouping {
            key,
            window,
            emit: if cx.follows_changes { Emit::Updates } else { self.emit },
            retention: Retention { by_watermark, ..self.retention },
        })
    }

    /// The event time that assigns rows to the step's own window.
    fn time(&self, window: &Located<Window>, cx: &mut Context<'_>) -> Option<TimeColumn> {
        let time = match (&self.event_time, &cx.time.columns) {
            (Some(column), _) => own_time(column, cx.rows, &cx.time.clone(), cx)?,
            (None, _) if !cx.rows.is_complete() => return None,
            (None, Ok(all)) => all.first()?.clone(),
            (None, Err(NoTime { why, help })) => {
                let own = if cx.mode == Mode::Job { "add `eventTime: COLUMN` to this step, or " } else { "" };
                let message = format!("`window` needs an event time, and {why}");
                cx.diags.error_help(codes::MISSING_EVENT_TIME, &window.at, message, format!("{own}{help}"));
                return None;
            }
        };
        let of = cx.rows.schema.field_with_name(&time.column).ok()?.data_type();
        if matches!(window.value, Window::Fixed { zone: Some(_), .. })
            && !matches!(of, DataType::Timestamp(_, Some(_)))
        {
            let message =
                format!("`zone` needs instants, and the event time `{}` is {}", time.column, type_name(of));
            let help =
                "remove `zone` if these are local times; if they are UTC, declare the column as `timestamp`";
            cx.diags.error_help(codes::TYPE_MISMATCH, &window.at, message, help.to_owned());
        }
        Some(time)
    }
}

/// Gives the pipeline's time zone to a window of whole days over instants, unless it has its own.
fn in_zone(written: &Located<Window>, time: TimeColumn, cx: &mut Context<'_>) -> (Window, TimeColumn) {
    let mut window = written.value.clone();
    let is_instant = cx
        .rows
        .schema
        .field_with_name(&time.column)
        .is_ok_and(|field| matches!(field.data_type(), DataType::Timestamp(_, Some(_))));
    if let Window::Fixed { every_us, zone: zone @ None, .. } = &mut window
        && is_instant
        && (*every_us < 0 || *every_us % DAY_US == 0)
    {
        if let Err(error) = cx.zone.check() {
            cx.diags.error_help(error.code, &written.at, error.message, error.help);
        }
        if let Zone::Named(name) = cx.zone {
            *zone = Some(name.clone());
        }
    }
    (window, time)
}

/// The names of key columns; `None` after reporting one that cannot be a key.
pub(crate) fn key_columns(
    keys: &[Located<String>],
    has_window: bool,
    cx: &mut Context<'_>,
) -> Option<Vec<String>> {
    let mut good = Vec::new();
    for key @ Located { value: name, at } in keys {
        let is_bound = has_window && [WINDOW_START, WINDOW_END].contains(&name.as_str());
        if is_bound || good.contains(name) {
            let why = if is_bound { "`window` adds a column of that name" } else { "it is there twice" };
            let help = "remove it from `key`".to_owned();
            cx.diags.error_help(
                codes::DUPLICATE_COLUMN,
                at,
                format!("`key` cannot have `{name}`: {why}"),
                help,
            );
            continue;
        }
        match cx.column(key) {
            Some(of) if is_comparable(&of) => good.push(name.clone()),
            Some(of) => {
                let message = format!("`{name}` is {}, which cannot be a key", type_name(&of));
                let help = "put the entry to group by in a column with `compute`".to_owned();
                cx.diags.error_help(codes::TYPE_MISMATCH, at, message, help);
            }
            None => {}
        }
    }
    (good.len() == keys.len()).then_some(good)
}

/// The column that a step's `eventTime` names.
pub(crate) fn own_time(
    column: &Located<String>,
    rows: &Rows,
    time: &Timeline,
    cx: &mut Context<'_>,
) -> Option<TimeColumn> {
    let (of, name) = (rows.column(column, cx.diags)?, &column.value);
    if let Some(time) = time.find(name) {
        return Some(time.clone());
    }
    if cx.mode == Mode::Streaming {
        let message = format!("in a stream the watermark closes windows, and it does not follow `{name}`");
        let help = format!("remove this, and set `eventTime: {{column: {}}}` on the source", yaml(name));
        cx.diags.error_help(codes::NO_WATERMARK, &column.at, message, help);
        return None;
    }
    if !matches!(of, DataType::Timestamp(..) | DataType::Date32) {
        crate::steps::dedupe::report_no_timestamp(column, &of, cx);
        return None;
    }
    Some(TimeColumn { column: name.clone(), is_window_end: false })
}

fn read_window(cx: &mut Checker<'_>, node: &Node) -> Option<Window> {
    let Value::Map(entries) = &node.value else { return None };
    let none = Period::Micros(0);
    let (size, gap_us) = (Period::read(cx, node, "size", none)?, micros(cx, node, "gap", 0)?);
    let (every, offset) = (Period::read(cx, node, "every", size)?, Period::read(cx, node, "offset", none)?);
    let (size_us, every_us) = (size.stored(), every.stored());
    let zone = text(node, "zone").map(|zone| zone.value);
    let mut refuse = |key: &str, message: String, help: &str| {
        cx.diags.error_help(codes::BAD_WINDOW, &node.get(key).unwrap_or(node).at, message, help.to_owned());
        None
    };
    let forms = "write `{size: 1h}`, `{size: 3h, every: 30m}` or, for sessions, `{gap: 30m}`";
    let lengths = [("size", size.count()), ("every", every.count()), ("gap", gap_us)];
    if let Some((key, _)) = lengths.into_iter().find(|(key, us)| *us <= 0 && node.get(key).is_some()) {
        return refuse(key, format!("`{key}` must be more than zero"), forms);
    }
    if gap_us > 0 {
        return match entries.iter().find(|entry| entry.key != "gap") {
            Some(other) => {
                refuse(&other.key, format!("sessions have only a `gap`, no `{}`", shown(&other.key)), forms)
            }
            None => Some(Window::Session { gap_us }),
        };
    }
    if size_us == 0 {
        return refuse("size", "a window needs `size` or `gap`".to_owned(), forms);
    }
    if size.is_months() != every.is_months() {
        let message =
            "months differ in length, so `size` and `every` must both be months, or neither".to_owned();
        return refuse("every", message, "write `{size: 3mo, every: 1mo}` or `{size: 30d, every: 1d}`");
    }
    let offset_us = match (every, offset) {
        (Period::Months(every), Period::Months(offset)) => -offset.rem_euclid(every),
        (Period::Months(_), _) if (0..28 * DAY_US).contains(&offset.count()) => offset.count(),
        (Period::Months(_), _) | (_, Period::Months(_)) => {
            let help = "shift months by months or by 0d to 27d, and other windows by a duration";
            return refuse("offset", "this `offset` does not fit `size`".to_owned(), help);
        }
        (Period::Weeks(_), _) => (FIRST_MONDAY_US + offset.count()).rem_euclid(every_us),
        (Period::Micros(_), _) => offset.count().rem_euclid(every_us),
    };
    let (size, every, overlap) = (show(size_us), show(every_us), size_us / every_us);
    if size_us % every_us != 0 {
        let help = format!("change one of them, as with `size: {}`", show((overlap + 1) * every_us));
        return refuse("every", format!("`size` ({size}) is not a multiple of `every` ({every})"), &help);
    }
    if overlap > MAX_OVERLAP {
        let message = format!("each row would be in {overlap} windows, more than {MAX_OVERLAP}");
        return refuse("every", message, "make `every` longer or `size` shorter");
    }
    match &zone {
        Some(zone) if zone.parse::<Tz>().is_err() => {
            let message = format!("there is no time zone `{}`", shown(zone));
            refuse("zone", message, "write a name of the IANA database, such as `America/New_York`")
        }
        Some(_) if every_us > 0 && every_us % DAY_US != 0 => {
            let help = "write `size: 1d`, or remove `zone` and shift the windows with `offset`";
            refuse("zone", format!("`zone` needs whole days, not {every}"), help)
        }
        _ => Some(Window::Fixed { size_us, every_us, offset_us, zone }),
    }
}

/// The input columns that decide the group of a row.
pub(crate) fn group_columns(grouping: &Grouping) -> impl Iterator<Item = &String> {
    grouping.key.iter().chain(grouping.window.iter().map(|(_, time)| &time.column))
}

/// `window_start` and `window_end`, if the step has a window of its own.
pub(crate) fn bounds(grouping: &Grouping, input: &Schema) -> Vec<FieldRef> {
    let Some((Window::Fixed { .. } | Window::Session { .. }, time)) = &grouping.window else {
        return Vec::new();
    };
    let is_local = input
        .field_with_name(&time.column)
        .is_ok_and(|f| matches!(f.data_type(), DataType::Timestamp(_, None)));
    let of = DataType::Timestamp(TimeUnit::Microsecond, (!is_local).then(|| "UTC".into()));
    vec![column(WINDOW_START, of.clone()), column(WINDOW_END, of)]
}

pub(crate) fn describe(grouping: &Grouping) -> String {
    let mut parts = vec![match grouping.key.is_empty() {
        true => "of all rows".to_owned(),
        false => format!("by {}", grouping.key.join(", ")),
    }];
    match &grouping.window {
        Some((Window::Fixed { size_us, every_us, offset_us, zone }, time)) => {
            parts.push(format!("in {} windows of {}", show(*size_us), time.column));
            parts.extend((every_us != size_us).then(|| format!("every {}", show(*every_us))));
            parts.extend((*offset_us != 0).then(|| format!("with an offset of {}", show(*offset_us))));
            parts.extend(zone.iter().map(|zone| format!("in {zone}")));
        }
        Some((Window::Session { gap_us }, time)) => {
            parts.push(format!("in sessions of {} with a gap of {}", time.column, show_micros(*gap_us)));
        }
        Some((Window::Inherited, _)) | None => {}
    }
    let closing = describe_closing(grouping.retention);
    let when = match grouping.emit {
        Emit::Final => closing,
        Emit::Updates if grouping.retention.by_watermark => format!("updated each epoch, {closing}"),
        Emit::Updates => "updated each epoch".to_owned(),
    };
    format!("{}; {when}", parts.join(" "))
}
