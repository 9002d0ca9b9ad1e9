//! `dedupe`: keeps the first row of each key within a window of event time.

use conveyor_model::step::Dedupe;
use conveyor_model::units::show_duration;

use super::prelude::*;
use crate::codes;

pub(super) const KIND: StepKind = StepKind::fixed::<Written>(key(
    "dedupe",
    Shape::Object(&DEDUPE),
    "Keeps the first row of each key within a window of event time.",
));

const DEFAULT_MAX_KEYS: u64 = 10_000_000;

static DEDUPE: Table = Table {
    connector: None,
    fields: &[
        required("key", NAMES, "Key columns."),
        required(
            "within",
            Shape::Duration,
            "Rows with the same key within this span of event time are duplicates.",
        ),
        key("eventTime", Shape::Text, "Event-time column; the source's by default."),
        key(
            "maxKeys",
            Shape::Integer { min: 1, max: 1_000_000_000 },
            "Maximum number of keys per subtask; 10 million by default.",
        ),
    ],
};

#[derive(Debug)]
struct Written {
    keys: Vec<Located<String>>,
    within_ms: u64,
    event_time: Option<Located<String>>,
    max_keys: u64,
}

impl Definition for Written {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        Some(Self {
            keys: names(node.get("key")),
            within_ms: duration(node, "within")?,
            event_time: text(node, "eventTime"),
            max_keys: integer(node, "maxKeys").and_then(|v| v.try_into().ok()).unwrap_or(DEFAULT_MAX_KEYS),
        })
    }

    fn identity(&self) -> Vec<&str> {
        self.keys.iter().map(|key| key.value.as_str()).collect()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        for key in &self.keys {
            cx.column(key);
        }
        if self.keys.is_empty() {
            cx.diags.error(codes::MISSING_KEY, cx.at, "`key` names no column");
        }
        let event_time = match &self.event_time {
            Some(column) => column.clone(),
            None => {
                let mut columns: Vec<_> = cx.event_times.iter().flatten().collect();
                columns.sort();
                columns.dedup();
                let [column] = columns.as_slice() else {
                    let message = match columns.len() {
                        0 => "`dedupe` needs an event time, and the source has none",
                        _ => "`dedupe` needs an event time, and the sources have different ones",
                    };
                    let help =
                        "add `eventTime: {column: ...}` to the source, or `eventTime: column` to the step";
                    cx.diags.error_help(codes::MISSING_EVENT_TIME, cx.at, message, help.to_owned());
                    return None;
                };
                Located { value: (*column).clone(), at: cx.at.clone() }
            }
        };
        match cx.column(&event_time)? {
            DataType::Timestamp(..) => {}
            other => {
                let message =
                    format!("the event time `{}` is {}, not timestamp", event_time.value, type_name(&other));
                let help = format!("cast it first: `cast: {{{}: timestamp}}`", event_time.value);
                cx.diags.error_help(codes::TYPE_MISMATCH, &event_time.at, message, help);
                return None;
            }
        }
        if cx.event_times.iter().any(Option::is_none) {
            let help = "add `eventTime: {column: ...}` to the source".to_owned();
            cx.diags.warning(
                codes::NO_WATERMARK,
                cx.at,
                "with a source that has no event time, `dedupe` can never expire its keys",
                help,
            );
        }
        Some(Op::Dedupe(Dedupe {
            keys: self.keys.iter().map(|k| k.value.clone()).collect(),
            event_time: event_time.value,
            within_ms: self.within_ms,
            max_keys: self.max_keys,
        }))
    }
}

impl Operation for &Dedupe {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        Ok(input.schema.clone())
    }

    fn needs(&self, columns: &mut BTreeSet<String>, _: &SchemaRef) {
        columns.extend(self.keys.iter().chain([&self.event_time]).cloned());
    }

    fn describe(&self) -> String {
        format!("by {} within {} of {}", self.keys.join(", "), show_duration(self.within_ms), self.event_time)
    }

    fn state_name(&self) -> &'static str {
        "keys"
    }

    fn state_after_edit(&self, before: &Step, after: Option<&Step>) -> (StateVerdict, String) {
        let Some(after @ Step { op: Op::Dedupe(new), .. }) = after else {
            let reason = "the keys seen so far would be forgotten, so their duplicates would pass";
            return (StateVerdict::Drop, reason.into());
        };
        let types = |d: &Dedupe, s: &Step| -> Vec<_> {
            d.keys.iter().map(|k| s.input.field_with_name(k).ok().map(|f| f.data_type().clone())).collect()
        };
        if self.keys != new.keys || types(self, before) != types(new, after) {
            return (
                StateVerdict::Drop,
                "the key columns change, so the keys seen so far no longer apply".into(),
            );
        }
        if self.event_time != new.event_time {
            return (
                StateVerdict::Drop,
                "the event time changes, so the keys seen so far no longer apply".into(),
            );
        }
        if new.within_ms > self.within_ms {
            let reason = format!(
                "keys older than {} have already expired; {} applies from now on",
                show_duration(self.within_ms),
                show_duration(new.within_ms)
            );
            return (StateVerdict::Migrate, reason);
        }
        (StateVerdict::Keep, String::new())
    }
}
