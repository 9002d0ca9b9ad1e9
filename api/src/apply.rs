//! The request that applies several pipelines as one change.

use conveyor_model::PipelineId;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

/// Pipelines to apply: all of them, or none.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct ApplyAllBody {
    /// YAML documents: the pipelines and the objects that they name.
    pub manifest: String,
    /// Proceed even if state would be lost.
    #[serde(default)]
    pub accept_state_loss: bool,
    /// Discard all progress and start over. This may remove earlier output, and does so by default in a job.
    #[serde(default)]
    pub reset: bool,
    /// Conditions on some of the pipelines.
    #[serde(default)]
    pub expect: Vec<ExpectedPlan>,
}

/// What the caller has seen of a pipeline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct ExpectedPlan {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// The version that it must have now, 0 for none.
    #[schema(maximum = 4294967295u64)]
    #[serde(deserialize_with = "version")]
    pub version: u64,
    /// If set, its manifest must compile to a plan with this `planSha256`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan_sha256: Option<String>,
}

impl ExpectedPlan {
    /// A condition on one pipeline.
    pub fn new(id: PipelineId, version: u64, plan_sha256: Option<String>) -> Self {
        Self { namespace: id.namespace, name: id.name, version, plan_sha256 }
    }
}

/// JSON Schema counts `5.0` as an integer.
fn version<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let number = f64::deserialize(from)?;
    let is_valid = number.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(&number);
    is_valid
        .then_some(number as u64)
        .ok_or_else(|| serde::de::Error::custom("not a whole number from 0 to 4294967295"))
}
