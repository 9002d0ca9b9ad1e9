//! The standard conditions of a status, and Kubernetes' timestamps.

use conveyor_model::Error;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use crate::kubernetes::items;

/// Longest message, in characters.
const MAX_MESSAGE: usize = 4096;

/// A condition without its times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Condition {
    /// Its `type`.
    pub(crate) name: &'static str,
    pub(crate) status: bool,
    /// In `CamelCase`.
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl Condition {
    pub(crate) fn new(name: &'static str, status: bool, reason: &str, message: impl Into<String>) -> Self {
        Self { name, status, reason: reason.to_owned(), message: message.into() }
    }

    /// The error's code becomes the reason: `NoLeader` for `no-leader`.
    pub(crate) fn of_error(name: &'static str, status: bool, error: &Error) -> Self {
        let words = error.code().split('-').filter_map(|word| word.split_at_checked(1));
        let reason = words.map(|(first, rest)| first.to_uppercase() + rest).collect();
        Self { name, status, reason, message: error.to_string() }
    }
}

/// The object's new `status.conditions`. A condition keeps its transition time as long as its status stays.
pub(crate) fn merge(object: &Value, conditions: &[Condition], now: i64) -> Value {
    let before = items(&object["status"]["conditions"]);
    let merged = conditions.iter().map(|condition| {
        let status = if condition.status { "True" } else { "False" };
        let same = before.iter().find(|old| old["type"] == condition.name && old["status"] == status);
        json!({
            "type": condition.name,
            "status": status,
            "reason": condition.reason,
            "message": condition.message.chars().take(MAX_MESSAGE).collect::<String>(),
            "observedGeneration": object["metadata"]["generation"],
            "lastTransitionTime": same.map_or_else(|| timestamp(now).into(), |old| old["lastTransitionTime"].clone()),
        })
    });
    merged.collect()
}

/// The schema of `status.conditions`.
pub(crate) fn schema() -> Value {
    json!({
        "description": "The current conditions.",
        "type": "array",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
        "items": {"type": "object", "required": ["type", "status"], "properties": {
            "type": {"type": "string", "description": "What the condition is about."},
            "status": {"type": "string", "description": "`True` or `False`."},
            "reason": {"type": "string", "description": "Why, as a stable word."},
            "message": {"type": "string", "description": "Why, and what to do."},
            "observedGeneration": {"type": "integer", "description": "The generation that it describes."},
            "lastTransitionTime": {"type": "string", "format": "date-time", "description": "When `status` last changed."},
        }},
    })
}

/// Seconds since 1970 in RFC 3339.
pub(crate) fn timestamp(seconds: i64) -> String {
    Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX).to_string()
}

/// An RFC 3339 time in seconds since 1970.
pub(crate) fn parse_time(value: &Value) -> Option<i64> {
    value.as_str()?.parse().ok().map(Timestamp::as_second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_transition_time_follows_the_status_only() {
        let ready = |status, reason| [Condition::new("Ready", status, reason, "")];
        let object = json!({"status": {"conditions": merge(&Value::Null, &ready(false, "A"), 10)}});
        let time = |status| parse_time(&merge(&object, &ready(status, "B"), 20)[0]["lastTransitionTime"]);
        assert_eq!((time(false), time(true)), (Some(10), Some(20)));
    }
}
