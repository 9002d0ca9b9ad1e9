//! Responses of routers for unit tests.

use conveyor_api::client::Typed;
use conveyor_api::open::PipelineStatus;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The object `base` with `fields` added or replaced.
pub(super) fn with(mut base: Value, fields: Value) -> Value {
    let Value::Object(fields) = fields else { panic!("no object") };
    base.as_object_mut().expect("an object").extend(fields);
    base
}

/// A response as the client reads it.
pub(super) fn typed<T: DeserializeOwned>(json: Value) -> Typed<T> {
    Typed::parse(json).expect("a complete response")
}

/// The status of a running pipeline, apart from `fields`.
pub(super) fn status(fields: Value) -> PipelineStatus {
    let base = json!({"namespace": "default", "name": "p", "version": 1, "phase": "running", "incarnation": 1, "sidecars": [],
        "planSha256": "", "epochsFailed": 0, "tasks": []});
    typed(with(base, fields)).value
}

/// The `epochs` of a status.
pub(super) fn epochs(age_seconds: f64, commits: u64) -> Value {
    json!({"commits": commits, "failures": 0, "ageSeconds": age_seconds, "lastDurationSeconds": 0, "durationSeconds": 0, "durations": []})
}
