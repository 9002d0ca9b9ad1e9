//! The manifests' JSON Schema, as `conveyorctl schema` prints it. A test keeps the copy current.

use std::sync::LazyLock;

use serde_json::Value;

use crate::kubernetes::{items, text};

static SCHEMA: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../manifest.schema.json")).expect("the file is generated JSON")
});

/// The schema of a kind's spec.
pub(crate) fn spec(kind: &str) -> Option<&'static Value> {
    let is_for =
        |case: &&Value| items(&case["if"]["properties"]["kind"]["enum"]).iter().any(|one| one == kind);
    items(&SCHEMA["allOf"]).iter().find(is_for).map(|case| &case["then"]["properties"]["spec"])
}

/// The alternatives of a schema, with references resolved. No two of them have the same type.
pub(crate) fn forms(schema: &Value) -> Vec<&Value> {
    if let Some(reference) = text(&schema["$ref"]).strip_prefix('#') {
        return forms(SCHEMA.pointer(reference).expect("generated references resolve"));
    }
    match items(&schema["anyOf"]) {
        [] => vec![schema],
        all => all.iter().flat_map(forms).collect(),
    }
}

/// The JSON types of one of the [`forms`].
pub(crate) fn types(form: &Value) -> Vec<&str> {
    match &form["type"] {
        Value::String(one) => vec![one],
        Value::Array(all) => all.iter().map(text).collect(),
        _ if form["enum"].is_array() => vec!["string"],
        _ => vec!["object"],
    }
}

/// For a mapping whose order matters, the form of its list. Exactly those mappings have one.
pub(crate) fn ordered<'a>(all: &[&'a Value]) -> Option<&'a Value> {
    let is_mapping = all.iter().any(|form| form["additionalProperties"].is_object());
    all.iter().copied().find(|form| is_mapping && form["type"] == "array")
}

/// Whether the items of such a list have fixed keys, as `{name, rule}`.
pub(crate) fn has_rules(list: &Value) -> bool {
    forms(&list["items"]).iter().any(|item| item["properties"].is_object())
}
