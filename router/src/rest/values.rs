//! Requests with a manifest and the values of its parameters.

use std::collections::BTreeMap;

use conveyor_planner::Document;
use conveyor_planner::params::{bind, values_document};
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::control::Control;
use crate::manifests::Failure;

const VALUES: &str = "values";

fn example() -> &'static str {
    "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: orders}\nspec:\n  mode: job\n  \
     source: {name: in, generator: {rows: 1000}}\n  sink: {name: out, blackhole: {}}\n"
}

/// Manifests to plan.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PlanBody {
    /// YAML documents.
    #[schema(example = example)]
    pub(super) manifest: String,
    /// Values of the pipelines' parameters, by name.
    #[serde(default)]
    pub(super) values: BTreeMap<String, Value>,
}

/// A manifest to apply.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct ApplyBody {
    /// YAML documents: the pipeline and the objects that it names. Other pipelines among them are left alone.
    #[schema(example = example)]
    pub(super) manifest: String,
    /// Values of its parameters, by name. For a job they select an instance, whose name is in the response.
    #[serde(default)]
    pub(super) values: BTreeMap<String, Value>,
    /// Proceed even if state would be lost.
    #[serde(default)]
    pub(super) accept_state_loss: bool,
    /// Discard all progress and start over. This may remove earlier output, and does so by default in a job.
    #[serde(default)]
    pub(super) reset: bool,
    /// If set, the manifest must compile to a plan with this `planSha256`, as returned by `POST /v1/plan`.
    pub(super) plan_sha256: Option<String>,
}

/// The documents of a request.
pub(super) async fn documents(
    control: &Control,
    text: String,
    values: &BTreeMap<String, Value>,
) -> Result<Vec<Document>, Failure> {
    let mut documents = vec![Document { name: "manifest".to_owned(), text }];
    let given = (!values.is_empty()).then(|| values_document(VALUES, values));
    bind(&mut documents, given.as_slice(), control.connectors()).map_err(|mut all| {
        // Lines are those of the manifest.
        for found in all.iter_mut().filter(|found| found.file == VALUES) {
            (found.line, found.path) = (0, format!("{VALUES}.{}", found.path));
        }
        Failure::Diagnostics(all)
    })?;
    control.resolve_instances(&mut documents).await?;
    Ok(documents)
}
