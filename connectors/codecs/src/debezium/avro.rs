//! Translates between Avro and the JSON of Kafka Connect.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conveyor_formats::portable::Form;
use serde_json::{Value, json};

use super::{DECIMAL, PRECISION, fields};
use crate::avro::word;
use crate::varint::signed;

/// The Connect schema of an Avro type that refers to no other by name.
pub(super) fn to_connect(kind: &Value) -> Value {
    if let Value::Array(branches) = kind {
        return branches.iter().find(|branch| *branch != "null").map(to_connect).unwrap_or_default();
    }
    let field = |field: &Value| {
        let mut schema = to_connect(&field["type"]);
        (schema["field"], schema["default"]) = (field["name"].clone(), field["default"].clone());
        schema
    };
    let plain = match word(kind) {
        "int" => kind["connect.type"].as_str().unwrap_or("int32"),
        "long" => "int64",
        "fixed" => "bytes",
        other => other,
    };
    json!({
        "type": plain,
        "name": kind["connect.name"],
        "parameters": kind["connect.parameters"],
        "items": kind.get("items").map(to_connect),
        "fields": fields(kind).iter().map(field).collect::<Value>(),
    })
}

/// The Avro type of a Connect schema. `defined` has the names of the records so far.
pub(super) fn from_connect(schema: &Value, defined: &mut Vec<Value>) -> Value {
    let mut kind = match word(schema) {
        "struct" if defined.contains(&schema["name"]) => schema["name"].clone(),
        "struct" => {
            defined.push(schema["name"].clone());
            let all: Value = fields(schema).iter().map(|one| field(one, defined)).collect();
            json!({"type": "record", "name": schema["name"], "fields": all})
        }
        "array" => json!({"type": "array", "items": from_connect(&schema["items"], defined)}),
        "int16" => json!({"type": "int", "connect.type": "int16"}),
        "int32" => json!({"type": "int"}),
        "int64" => json!({"type": "long"}),
        "bytes" if schema["name"] == DECIMAL => {
            let number = |name| schema["parameters"][name].as_str().and_then(|text| text.parse::<i64>().ok());
            json!({"type": "bytes", "logicalType": "decimal", "precision": number(PRECISION), "scale": number("scale")})
        }
        other => json!({"type": other}),
    };
    if let Value::Object(kind) = &mut kind {
        let carried = |name| Some((format!("connect.{name}"), schema.get(name)?.clone()));
        kind.extend(["name", "version", "parameters"].into_iter().filter_map(carried));
    }
    if schema["optional"] == true { json!(["null", kind]) } else { kind }
}

fn field(schema: &Value, defined: &mut Vec<Value>) -> Value {
    let name = Form::Avro.column_name(schema["field"].as_str().unwrap_or_default());
    let mut field = json!({"name": name, "type": from_connect(schema, defined)});
    if schema["optional"] == true {
        field["default"] = Value::Null;
    }
    field
}

/// Takes a value from `bytes`, which passed the check of its size, as the JSON converter would write it.
pub(super) fn value(kind: &Value, bytes: &mut &[u8]) -> Option<Value> {
    if let Value::Array(branches) = kind {
        return value(branches.get(signed(bytes)? as usize)?, bytes);
    }
    let float = |number: f64| if number.is_finite() { json!(number) } else { json!(number.to_string()) };
    Some(match word(kind) {
        "null" => Value::Null,
        "boolean" => (*bytes.split_off_first()? != 0).into(),
        "int" | "long" => signed(bytes)?.into(),
        "float" => {
            float(f32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?).to_string().parse().ok()?)
        }
        "double" => float(f64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?)),
        "string" => text(bytes)?.into(),
        "bytes" => STANDARD.encode(sized(bytes)?).into(),
        "fixed" => STANDARD.encode(bytes.split_off(..kind["size"].as_u64()? as usize)?).into(),
        "enum" => kind["symbols"].get(signed(bytes)? as usize)?.clone(),
        "array" => blocks(bytes, &|bytes| value(&kind["items"], bytes))?.into(),
        "map" => blocks(bytes, &|bytes| Some((text(bytes)?, value(&kind["values"], bytes)?)))?
            .into_iter()
            .collect(),
        "record" => {
            let members =
                fields(kind).iter().map(|one| Some((one["name"].as_str()?, value(&one["type"], bytes)?)));
            members.collect::<Option<Value>>()?
        }
        _ => return None,
    })
}

fn sized<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = signed(bytes)? as usize;
    bytes.split_off(..length)
}

fn text(bytes: &mut &[u8]) -> Option<String> {
    String::from_utf8(sized(bytes)?.to_vec()).ok()
}

fn blocks<T>(bytes: &mut &[u8], item: &dyn Fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    let mut all = Vec::new();
    loop {
        let count = signed(bytes)?;
        if count == 0 {
            return Some(all);
        }
        if count < 0 {
            // The block's size in bytes.
            signed(bytes)?;
        }
        for _ in 0..count.unsigned_abs() {
            all.push(item(bytes)?);
        }
    }
}
