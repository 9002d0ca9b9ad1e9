//! The JSON forms of what a router asks a sidecar about a user's service while planning, and of the answers.

use std::sync::Arc;

use arrow_schema::{FieldRef, SchemaRef};
use conveyor_model::PipelineId;
use conveyor_model::facts::ConfigFact;
use conveyor_model::lookup::LookupRequest;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::SinkRequest;
use conveyor_model::source::{DiscoverRequest, Discovered, Examined, Pushdown};
use conveyor_model::transform::TransformRequest;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// A call of a connector's method.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// `examine`; the answer is a [`SourceAnswer`].
    Source(#[serde(serialize_with = "write_discovery", deserialize_with = "read_discovery")] DiscoverRequest),
    /// `describe`; the answer is a `Described`.
    Transform(TransformRequest),
    /// `examine`; the answer is the schema and the warnings.
    Lookup(#[serde(with = "LookupRequestForm")] LookupRequest),
    /// `describe`; the answer is the planned settings.
    Sink(#[serde(with = "SinkRequestForm")] SinkRequest),
}

/// The answer to [`Request::Source`].
#[derive(Debug, Serialize, Deserialize)]
pub struct SourceAnswer(#[serde(with = "ExaminedForm")] pub Examined);

/// `keeps_other_fields` travels among the settings. No query names the tables of a service.
#[derive(Serialize, Deserialize)]
struct DiscoverRequestForm {
    name: Arc<str>,
    config: Value,
    declared: Vec<FieldRef>,
    mode: Mode,
}

fn write_discovery<S: Serializer>(request: &DiscoverRequest, to: S) -> Result<S::Ok, S::Error> {
    let DiscoverRequest { name, mut config, declared, mode, keeps_other_fields, queried_tables: _ } =
        request.clone();
    if keeps_other_fields {
        ConfigFact::KEEPS_OTHER_FIELDS.set(&mut config, &true);
    }
    DiscoverRequestForm { name, config, declared, mode }.serialize(to)
}

fn read_discovery<'de, D: Deserializer<'de>>(from: D) -> Result<DiscoverRequest, D::Error> {
    let DiscoverRequestForm { name, mut config, declared, mode } = DiscoverRequestForm::deserialize(from)?;
    let keeps_other_fields = ConfigFact::KEEPS_OTHER_FIELDS.take(&mut config) == Some(true);
    Ok(DiscoverRequest { name, config, declared, mode, keeps_other_fields, queried_tables: Vec::new() })
}

/// A sidecar of the previous release answers with all settings of the request.
fn read_settings<'de, D: Deserializer<'de>>(from: D) -> Result<Value, D::Error> {
    let mut config = Value::deserialize(from)?;
    ConfigFact::KEEPS_OTHER_FIELDS.take(&mut config);
    Ok(config)
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "LookupRequest")]
struct LookupRequestForm {
    name: Arc<str>,
    config: Value,
    declared: Vec<FieldRef>,
    projection: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "SinkRequest")]
struct SinkRequestForm {
    pipeline: PipelineId,
    name: Arc<str>,
    config: Value,
    schema: SchemaRef,
    mode: Mode,
    delivery: Delivery,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Examined")]
struct ExaminedForm {
    #[serde(with = "DiscoveredForm")]
    discovered: Discovered,
    #[serde(deserialize_with = "read_settings")]
    config: Value,
    warnings: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Discovered")]
struct DiscoveredForm {
    schema: SchemaRef,
    projection: bool,
    #[serde(with = "PushdownForm")]
    predicate: Pushdown,
    notes: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Pushdown", rename_all = "snake_case")]
enum PushdownForm {
    No,
    Prune,
    Exact,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn other_fields_travel_among_the_settings_and_reach_no_connector_or_plan() {
        let plain = json!({"a": 1});
        let marked = json!({"a": 1, "#otherFields": true});
        let sent = json!({"source": {"name": "in", "config": marked, "declared": [], "mode": Mode::Job}});
        let Request::Source(request) = Request::deserialize(&sent).unwrap() else { panic!("a discovery") };
        assert_eq!((&request.config, request.keeps_other_fields), (&plain, true));
        assert_eq!(json!(Request::Source(request.clone())), sent);

        let examined = Examined::new(&request, Arc::new(arrow_schema::Schema::empty()), Vec::new());
        let answer = json!(SourceAnswer(Examined { config: marked, ..examined }));
        assert_eq!(SourceAnswer::deserialize(&answer).unwrap().0.config, plain);
    }
}
