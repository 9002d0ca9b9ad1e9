//! The stored bytes of a plan. Their digest tells whether a pipeline has changed, so equal plans must have equal bytes.

use bytes::Bytes;
use conveyor_model::plan::Plan;
use conveyor_model::{Result, nested};
use serde_json::Value;

pub(crate) fn of(plan: &Plan) -> Result<Bytes> {
    let unsorted = nested::to_json("plan", plan)?;
    let mut document: Value = nested::from_json(&unsorted).expect("`to_json` has checked the depth");
    sort_metadata(&mut document);
    nested::to_json("plan", &document).map(Bytes::from)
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

#[cfg(test)]
mod tests {
    use arrow_schema::{DataType, Field, Schema};
    use serde_json::json;

    use super::*;

    #[test]
    fn equal_schemas_give_equal_text_and_settings_keep_their_order() {
        let metadata = || ('a'..='z').map(|key| (key.to_string(), String::new())).collect();
        let text = || {
            let field = Field::new("n", DataType::Int64, true).with_metadata(metadata());
            let schema = Schema::new_with_metadata(vec![field], metadata());
            let mut document = json!({"config": {"metadata": {"b": 1, "a": 2}}, "nodes": [schema]});
            sort_metadata(&mut document);
            document.to_string()
        };
        assert_eq!(text(), text());
        assert!(text().starts_with(r#"{"config":{"metadata":{"b":1,"a":2}}"#));
    }
}
