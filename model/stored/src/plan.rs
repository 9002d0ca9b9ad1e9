//! The stored forms of a plan. Format 7 is the plain form of [`Plan`]; earlier ones have markers.

use std::borrow::Cow;

use conveyor_model::plan::Plan;
use conveyor_model::{Result, level, nested};
use serde::de::Error as _;
use serde_json::Value;

use crate::marked_plan;

#[cfg(test)]
mod tests;

/// The first format without markers.
const PLAIN: u32 = 7;

/// The bytes of a plan in the format that it names. Equal plans have equal bytes.
///
/// # Errors
/// If it nests too deeply to be read back.
pub fn to_bytes(plan: &Plan) -> Result<Vec<u8>> {
    let unsorted = nested::to_json("plan", &in_its_format(plan))?;
    let mut document: Value = nested::from_json(&unsorted).expect("`to_json` has checked the depth");
    sort_metadata(&mut document);
    nested::to_json("plan", &document)
}

/// The plan with these bytes. It keeps the number of their format.
///
/// # Errors
/// If they are no plan of a known format.
pub fn from_bytes(bytes: &[u8]) -> serde_json::Result<Plan> {
    nested::from_json(bytes).and_then(with_fields)
}

/// The JSON of a plan in the format that it names, as routers send it to clients.
///
/// # Errors
/// If it cannot be written as JSON.
pub fn to_json(plan: &Plan) -> serde_json::Result<Value> {
    serde_json::to_value(in_its_format(plan))
}

/// The plan with this JSON.
///
/// # Errors
/// If it is no plan of a known format.
pub fn from_json(json: Value) -> serde_json::Result<Plan> {
    serde_json::from_value(json).and_then(with_fields)
}

/// Whether two plans differ at most in their format. The order of their settings counts.
///
/// # Errors
/// As for [`to_bytes`].
pub fn are_same(one: &Plan, other: &Plan) -> Result<bool> {
    let plain = |plan: &Plan| to_bytes(&Plan { format: level::NEWEST, ..plan.clone() });
    Ok(plain(one)? == plain(other)?)
}

fn in_its_format(plan: &Plan) -> Cow<'_, Plan> {
    let mut stored = Cow::Borrowed(plan);
    if plan.format < PLAIN {
        marked_plan::encode(stored.to_mut());
    }
    stored
}

fn with_fields(mut plan: Plan) -> serde_json::Result<Plan> {
    if !(1..=level::NEWEST).contains(&plan.format) {
        return Err(serde_json::Error::custom(format!("it has the unknown format {}", plan.format)));
    }
    if plan.format < PLAIN {
        marked_plan::decode(&mut plan);
    }
    Ok(plan)
}

/// Arrow writes the metadata of schemas and fields in the order of a hash map. All other members keep their order.
fn sort_metadata(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(sort_metadata),
        Value::Object(members) => {
            let is_schema = members.keys().eq(["fields", "metadata"]);
            let is_field = members.contains_key("data_type");
            if (is_schema || is_field)
                && let Some(Value::Object(metadata)) = members.get_mut("metadata")
            {
                metadata.sort_keys();
            }
            members.values_mut().for_each(sort_metadata);
        }
        _ => {}
    }
}
