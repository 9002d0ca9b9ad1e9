//! The JSON forms of what a router asks a sidecar about a user's service while planning, and of the answers.

use std::sync::Arc;

use arrow_schema::{FieldRef, SchemaRef};
use conveyor_model::PipelineId;
use conveyor_model::lookup::LookupRequest;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::SinkRequest;
use conveyor_model::source::{DiscoverRequest, Discovered, Examined, Pushdown};
use conveyor_model::transform::TransformRequest;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A call of a connector's method.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// `examine`; the answer is a [`SourceAnswer`].
    Source(#[serde(with = "DiscoverRequestForm")] DiscoverRequest),
    /// `describe`; the answer is a `Described`.
    Transform(TransformRequest),
    /// `discover_with_warnings`; the answer is the schema and the warnings.
    Lookup(#[serde(with = "LookupRequestForm")] LookupRequest),
    /// `describe`; the answer is the planned settings.
    Sink(#[serde(with = "SinkRequestForm")] SinkRequest),
}

/// The answer to [`Request::Source`].
#[derive(Debug, Serialize, Deserialize)]
pub struct SourceAnswer(#[serde(with = "ExaminedForm")] pub Examined);

#[derive(Serialize, Deserialize)]
#[serde(remote = "DiscoverRequest")]
struct DiscoverRequestForm {
    name: Arc<str>,
    config: Value,
    declared: Vec<FieldRef>,
    mode: Mode,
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
