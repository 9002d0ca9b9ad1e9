//! Flattens Avro type names, because the decoder cannot resolve the dotted names that Python writes.

use serde_json::{Value, json};

/// Types without a name.
const PLAIN: [&str; 11] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string", "array", "map", "error_union"];

/// Removes namespaces from a schema's type names: `a.b.c` becomes `a_b_c`.
pub fn simple(mut schema: Value) -> Value {
    rename(&mut schema, "");
    schema
}

/// The name of a recursive type, in a schema with [`simple`] names.
pub fn recursive(schema: &Value) -> Option<String> {
    holds_open(schema, &mut Vec::new())
}

/// The name of a type nested within itself; `open` lists the enclosing types.
fn holds_open<'a>(kind: &'a Value, open: &mut Vec<&'a str>) -> Option<String> {
    match kind {
        Value::String(name) => open.contains(&name.as_str()).then(|| name.clone()),
        Value::Array(branches) => branches.iter().find_map(|branch| holds_open(branch, open)),
        Value::Object(object) => {
            let name = object.get("name").and_then(Value::as_str);
            let of_name = name.filter(|_| object.contains_key("fields"));
            open.extend(of_name);
            let fields = object.get("fields").and_then(Value::as_array).into_iter().flatten();
            let types = fields.filter_map(|field| field.get("type"));
            let inner = object.get("type").filter(|kind| name.is_none() || !kind.is_string());
            let parts = inner.into_iter().chain(object.get("items")).chain(object.get("values"));
            let found = types.chain(parts).find_map(|part| holds_open(part, open));
            open.truncate(open.len() - usize::from(of_name.is_some()));
            found
        }
        _ => None,
    }
}

fn full(name: &str, space: &str) -> String {
    if name.contains('.') || space.is_empty() { name.to_owned() } else { format!("{space}.{name}") }
}

fn rename(kind: &mut Value, space: &str) {
    match kind {
        Value::String(name) if !PLAIN.contains(&name.as_str()) => *name = full(name, space).replace('.', "_"),
        Value::Array(branches) => branches.iter_mut().for_each(|branch| rename(branch, space)),
        Value::Object(kind) => {
            let mut space = space.to_owned();
            let word = kind.get("type").and_then(Value::as_str).unwrap_or_default();
            let named = matches!(word, "record" | "error" | "enum" | "fixed");
            if named && let Some(name) = kind.get("name").and_then(Value::as_str) {
                let own = kind.get("namespace").and_then(Value::as_str).unwrap_or(&space);
                let name = full(name, own);
                space = name.rsplit_once('.').map_or(String::new(), |(space, _)| space.to_owned());
                kind.insert("name".to_owned(), json!(name.replace('.', "_")));
                kind.remove("namespace");
                kind.remove("aliases");
            } else if let Some(inner) = kind.get_mut("type") {
                rename(inner, &space);
            }
            for part in ["items", "values"] {
                kind.get_mut(part).into_iter().for_each(|part| rename(part, &space));
            }
            let fields = kind.get_mut("fields").and_then(Value::as_array_mut);
            let types = fields.into_iter().flatten().filter_map(|field| field.get_mut("type"));
            types.for_each(|kind| rename(kind, &space));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_has_one_name_wherever_it_stands() {
        let schema = json!({"type": "record", "name": "x.y.r", "fields": [
            {"name": "a", "type": {"type": "fixed", "name": "id", "size": 2}},
            {"name": "b", "type": ["null", "id", "x.y.id"]},
            {"name": "c", "type": {"type": "array", "items": {"type": "enum", "name": "e", "namespace": "z", "symbols": ["id"]}}},
            {"name": "d", "type": {"type": "map", "values": "z.e"}},
            {"name": "e", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        ]});
        let wanted = json!({"type": "record", "name": "x_y_r", "fields": [
            {"name": "a", "type": {"type": "fixed", "name": "x_y_id", "size": 2}},
            {"name": "b", "type": ["null", "x_y_id", "x_y_id"]},
            {"name": "c", "type": {"type": "array", "items": {"type": "enum", "name": "z_e", "symbols": ["id"]}}},
            {"name": "d", "type": {"type": "map", "values": "z_e"}},
            {"name": "e", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        ]});
        assert_eq!(simple(schema), wanted);
    }

    #[test]
    fn a_type_that_holds_itself_is_named() {
        let with = |next: Value| {
            simple(json!({"type": "record", "name": "a.node", "fields": [
                {"name": "v", "type": {"type": "record", "name": "leaf", "fields": []}},
                {"name": "w", "type": "leaf"},
                {"name": "next", "type": next},
            ]}))
        };
        assert_eq!(recursive(&with(json!(["null", "node"]))).as_deref(), Some("a_node"));
        assert_eq!(recursive(&with(json!({"type": "array", "items": "node"}))).as_deref(), Some("a_node"));
        assert_eq!(recursive(&with(json!({"type": "map", "values": ["null", "leaf"]}))), None);
    }
}
