//! Default implementations of the connector traits. Releases inferred this behaviour from setting names,
//! `docs/connectors.md` promises it, and connectors written for them rely on it.

use serde_json::Value;

use super::{FieldKind, Purpose, Syntax};
use crate::source::Survival;

/// Settings that determine the unit of positions.
const UNITS: [&str; 2] = ["format", "compression"];
/// The setting that holds a sink's destination.
const PLACE: &str = "path";

/// The purpose of a setting that declares none.
pub(super) fn purpose(name: &str) -> Option<Purpose> {
    match name {
        "url" | "brokers" => Some(Purpose::Address),
        "follow" | "incremental" => Some(Purpose::Incremental),
        "function" => Some(Purpose::StepName),
        _ => None,
    }
}

/// The syntax of a setting that declares none.
pub(super) fn syntax(name: &str, kind: &FieldKind) -> Option<Syntax> {
    match (kind, name) {
        (FieldKind::Path, PLACE | "paths") => Some(Syntax::Glob),
        (FieldKind::Text, "query") => Some(Syntax::Query),
        (FieldKind::Text, "body" | "envelope") => Some(Syntax::Body),
        (FieldKind::Text, "table" | "tables" | "topic" | "topics") => Some(Syntax::Target),
        (FieldKind::Text, _) if name == "url" || name.ends_with("Url") => Some(Syntax::Url),
        (FieldKind::Text, _) if name == "pattern" || name.ends_with("Pattern") => Some(Syntax::Regex),
        _ => None,
    }
}

/// Whether a sink can delete rows by these key columns.
pub(super) fn deletes_by_key(config: &Value, key: &[String]) -> bool {
    match config["mode"].as_str() {
        Some("upsert") => false,
        Some("changes") => !key.is_empty(),
        _ => true,
    }
}

/// Whether saved positions survive a change of settings.
pub(crate) fn positions_after(before: &Value, after: &Value) -> Survival {
    if before == after {
        return Survival::Whole;
    }
    if UNITS.iter().any(|unit| before[unit] != after[unit]) {
        return Survival::Lost(
            "positions do not carry over to another format or compression; everything is read from the start"
                .to_owned(),
        );
    }
    Survival::Partly("splits that still exist are resumed, others are read from the start".to_owned())
}

/// Identifies a sink's target. Without a `path`, every setting except secrets is part of the identity:
/// confusing two targets would publish a committed epoch to the wrong one.
pub(crate) fn target(config: &Value) -> Value {
    match config.get(PLACE) {
        Some(place) => place.clone(),
        None => without_secrets(config),
    }
}

fn without_secrets(value: &Value) -> Value {
    let Value::Object(all) = value else { return value.clone() };
    let is_secret =
        |value: &Value| value.as_object().is_some_and(|one| one.len() == 1 && one.contains_key("secret"));
    let rest = all.iter().filter(|(_, value)| !is_secret(value));
    Value::Object(rest.map(|(name, value)| (name.clone(), without_secrets(value))).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn targets_without_a_path_are_told_apart_by_all_but_secrets() {
        let table = |name: &str, key: &str| json!({"table": name, "login": {"user": "u", "password": {"secret": {"env": key}}}});
        assert_eq!(target(&table("a", "OLD")), target(&table("a", "NEW")));
        assert_ne!(target(&table("a", "OLD")), target(&table("b", "OLD")));
        let path = |path: &str, more: u32| json!({"path": path, "batch": more});
        assert_eq!(target(&path("a", 1)), target(&path("a", 2)));
        assert_ne!(target(&path("a", 1)), target(&path("b", 1)));
        assert_ne!(target(&path("a", 1)), target(&json!({"batch": 1})));
    }

    #[test]
    fn positions_go_on_unless_they_are_counted_otherwise() {
        let before = json!({"path": "a", "format": "csv"});
        assert_eq!(positions_after(&before, &before), Survival::Whole);
        assert!(matches!(
            positions_after(&before, &json!({"path": "b", "format": "csv"})),
            Survival::Partly(_)
        ));
        assert!(matches!(positions_after(&before, &json!({"path": "a"})), Survival::Lost(_)));
    }
}
