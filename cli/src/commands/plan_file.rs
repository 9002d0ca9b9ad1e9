//! Saved plans: after `plan --out FILE`, `apply FILE` applies exactly that, unless the cluster has changed.

use std::collections::BTreeSet;
use std::path::Path;

use conveyor_api::client::Typed;
use conveyor_api::open::AppliedPipeline;
use conveyor_model::connector::Registry;
use conveyor_model::{Error, PipelineId, Result};
use conveyor_planner::{Diagnostic, Document, ManifestText};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::codes;
use crate::manifests::{self, Bundle, Checked, Failure};

/// File format version.
const FORMAT: u64 = 2;

/// What is to be applied.
pub(super) struct ApplySet {
    /// Each pipeline.
    pub(super) pipelines: Vec<Candidate>,
    /// The manifests of all of them.
    pub(super) parts: BTreeSet<ManifestText>,
    /// Warnings about the manifests as a whole.
    pub(super) warnings: Vec<Diagnostic>,
}

/// A pipeline that is to be applied.
pub(super) struct Candidate {
    /// Which.
    pub(super) id: PipelineId,
    /// Its manifests.
    pub(super) manifest: Bundle,
    /// Its state when the plan was made, if there is a saved plan.
    pub(super) seen: Option<Baseline>,
}

/// The state of a pipeline that a plan was based on.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Baseline {
    namespace: String,
    name: String,
    /// The version that it had then, 0 for none.
    pub(super) from_version: u64,
    /// SHA-256 of the plan.
    pub(super) plan_sha256: String,
}

/// A file of the current [`FORMAT`].
#[derive(Deserialize)]
struct PlanFile {
    manifest: String,
    pipelines: Vec<Baseline>,
}

impl ApplySet {
    /// Takes the current manifests, with no baseline from the cluster.
    pub(super) fn of(checked: Checked) -> Self {
        let one =
            |(id, parts): (PipelineId, Vec<_>)| Candidate { id, manifest: Bundle::of(&parts), seen: None };
        let parts = checked.pipelines.values().flatten().cloned().collect();
        Self { parts, pipelines: checked.pipelines.into_iter().map(one).collect(), warnings: checked.unused }
    }

    /// Whether a file is a saved plan, from any version of this program, rather than a manifest.
    pub(super) fn is_in(path: &Path) -> bool {
        let read = || serde_json::from_slice::<Value>(&std::fs::read(path).ok()?).ok();
        path.is_file() && read().is_some_and(|value| value.get("format").is_some())
    }

    /// Reads a file.
    /// Fails if it cannot be read, or is not a plan.
    pub(super) fn read(path: &Path, registry: &Registry) -> Result<Self, Failure> {
        let bytes = std::fs::read(path).map_err(|e| {
            Error::bad_input(codes::PLAN_FILE, "the plan cannot be read").in_split(path.display()).because(e)
        })?;
        let no_plan = || {
            Error::bad_input(codes::PLAN_FILE, "the file is not a plan from `conveyorctl plan --out`")
                .in_split(path.display())
                .help("manifests are given with -f")
        };
        let value: Value = serde_json::from_slice(&bytes).map_err(|e| no_plan().because(e))?;
        match value["format"].as_u64() {
            Some(FORMAT) => {}
            Some(_) => {
                return Err(no_plan()
                    .help("it was made by another version of conveyorctl: plan again")
                    .into());
            }
            None => return Err(no_plan().into()),
        }
        let file = PlanFile::deserialize(value).map_err(|_| no_plan())?;
        let document = Document { name: path.display().to_string(), text: file.manifest };
        let mut checked = manifests::check(&[document], registry)?;
        let (mut pipelines, mut all) = (Vec::new(), BTreeSet::new());
        for seen in file.pipelines {
            let id = PipelineId::new(&seen.namespace, &seen.name);
            let parts = checked.pipelines.remove(&id).ok_or_else(no_plan)?;
            pipelines.push(Candidate { id, manifest: Bundle::of(&parts), seen: Some(seen) });
            all.extend(parts);
        }
        Ok(Self { pipelines, parts: all, warnings: Vec::new() })
    }

    /// Writes the plans that a router made of the manifest's `own` pipelines.
    /// Fails if one of them has no plan yet, or the file cannot be written.
    pub(super) fn write(
        path: &Path,
        manifest: &str,
        planned: &[Typed<AppliedPipeline>],
        own: &[PipelineId],
    ) -> Result<()> {
        let planned: Vec<_> =
            planned.iter().filter(|one| own.contains(&PipelineId::new(&one.namespace, &one.name))).collect();
        if let Some((name, waits)) = planned.iter().find_map(|one| Some((&one.name, one.waiting.as_ref()?))) {
            let why = format!("the pipeline {name} has no plan to save: {}", waits.reason);
            return Err(Error::bad_input(codes::PIPELINE_WAITS, why).help("plan it without --out"));
        }
        let baseline = |planned: &Typed<AppliedPipeline>| {
            let AppliedPipeline { namespace, name, from_version, plan_sha256, .. } = planned.value.clone();
            Baseline { namespace, name, from_version, plan_sha256 }
        };
        let pipelines: Vec<_> = planned.into_iter().map(baseline).collect();
        let file = json!({"format": FORMAT, "manifest": manifest, "pipelines": pipelines});
        std::fs::write(path, format!("{file:#}\n")).map_err(|e| {
            Error::bad_input(codes::PLAN_FILE, "the plan cannot be written")
                .in_split(path.display())
                .because(e)
        })
    }
}
