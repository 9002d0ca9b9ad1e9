//! Encodes the JSON default of an Avro field, so that it is decoded like any other value.

use serde_json::Value;

use crate::varint::put_signed;

/// Appends `value` as the type `kind`, which refers to no other type by name. `None` if it is not of that type.
pub(super) fn encode(kind: &Value, value: &Value, out: &mut Vec<u8>) -> Option<()> {
    if let Value::Array(branches) = kind {
        let start = out.len();
        return branches.iter().zip(0..).find_map(|(branch, index)| {
            out.truncate(start);
            put_signed(out, index);
            encode(branch, value, out)
        });
    }
    let Some(word) = kind.as_str().or(kind["type"].as_str()) else {
        return encode(kind.get("type")?, value, out);
    };
    // Each character of a default for bytes stands for one byte.
    let bytes = || value.as_str()?.chars().map(|c| u8::try_from(c).ok()).collect::<Option<Vec<u8>>>();
    let number = || value.as_f64().or_else(|| value.as_str()?.parse().ok().filter(|n: &f64| !n.is_finite()));
    match word {
        "null" => value.as_null()?,
        "boolean" => out.push(value.as_bool()?.into()),
        "int" => put_signed(out, i32::try_from(value.as_i64()?).ok()?.into()),
        "long" => put_signed(out, value.as_i64()?),
        "float" => out.extend((number()? as f32).to_le_bytes()),
        "double" => out.extend(number()?.to_le_bytes()),
        "string" => with_length(value.as_str()?.as_bytes(), out),
        "bytes" => with_length(&bytes()?, out),
        "fixed" => out.extend(bytes().filter(|bytes| kind["size"] == bytes.len())?),
        "enum" => put_signed(out, kind["symbols"].as_array()?.iter().position(|one| one == value)? as i64),
        "array" => {
            for item in value.as_array()? {
                put_signed(out, 1);
                encode(&kind["items"], item, out)?;
            }
            out.push(0);
        }
        "map" => {
            for (key, item) in value.as_object()? {
                put_signed(out, 1);
                with_length(key.as_bytes(), out);
                encode(&kind["values"], item, out)?;
            }
            out.push(0);
        }
        _ => {
            for field in kind["fields"].as_array()? {
                let given = value.as_object()?.get(field["name"].as_str()?);
                encode(&field["type"], given.unwrap_or(&field["default"]), out)?;
            }
        }
    }
    Some(())
}

pub(super) fn with_length(bytes: &[u8], out: &mut Vec<u8>) {
    put_signed(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}
