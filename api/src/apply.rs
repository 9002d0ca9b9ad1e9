//! The request that applies several pipelines as one change.

use conveyor_model::PipelineId;
use serde::{Deserialize, Serialize};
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
    /// Discard all progress and start over. Published output stays.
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
