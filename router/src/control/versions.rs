//! The retained versions of a pipeline: their manifests, authors, graphs and differences.

use conveyor_api::graph::Graph;
use conveyor_api::status::VersionEntry;
use conveyor_api::versions::{PipelineManifest, PipelineVersion};
use conveyor_model::log::{PipelineState, PlanVersion};
use conveyor_model::{Error, PipelineId, Result};
use conveyor_planner::PlanDiff;
use conveyor_store::Provenance;
use futures::future::{join_all, try_join_all};

use super::Control;
use super::objects::record::Record;
use super::objects::{Planned, Submitted};
use crate::{codes, graph};

impl Control {
    /// The versions to which a pipeline can be rolled back, oldest first.
    ///
    /// # Errors
    /// `unknown-pipeline`, or those of the log and the store.
    pub async fn versions(&self, id: &PipelineId) -> Result<Vec<PipelineVersion>> {
        let state = self.state(id).await?;
        let records =
            try_join_all(state.plans.iter().map(|version| self.0.store.provenance(id, version))).await?;
        let versions = state.plans.iter().zip(records);
        Ok(versions
            .map(|(version, record)| PipelineVersion { entry: entry(version), applied_by: record.applied_by })
            .collect())
    }

    /// The manifest of a version. By default it is the one that was applied last, even if it still waits for its plan.
    pub async fn manifest(&self, id: &PipelineId, version: Option<u64>) -> Result<PipelineManifest> {
        if let Some(record) = Record::of(&*self.stored().await?, id)?.filter(|_| version.is_none()) {
            return Ok(PipelineManifest {
                version: self.plan_version(id).await?,
                manifest: Some(record.text()),
            });
        }
        let found = retained(id, &self.state(id).await?, version)?;
        Ok(PipelineManifest {
            version: found.version,
            manifest: self.0.store.provenance(id, &found).await?.manifest,
        })
    }

    /// The stages and links of a version, the current one by default.
    pub async fn graph(&self, id: &PipelineId, version: Option<u64>) -> Result<Graph> {
        let found = retained(id, &self.state(id).await?, version)?;
        Ok(graph::of(&self.0.store.get_plan(&found.plan).await?, found.version, &self.0.registry))
    }

    /// What changes from the plan of one version to that of another.
    pub async fn diff(&self, id: &PipelineId, from: u64, to: u64) -> Result<PlanDiff> {
        let current = Some(self.state(id).await?).filter(|state| state.version == from);
        let (from, to) = (self.plan_of(id, Some(from)).await?, self.plan_of(id, Some(to)).await?);
        match current {
            // That is what a rollback would do, which depends on the checkpoint.
            Some(state) => {
                crate::migration::diff(&self.0.store, &self.0.registry, &state, Some(&from), &to).await
            }
            None => Ok(conveyor_planner::diff(Some(&from), &to, &self.0.registry)),
        }
    }

    /// Records the manifests of the plans that a change has made, and its author.
    pub(crate) async fn record_change(&self, done: &Submitted, by: Option<&str>) {
        let records = done.pipelines.iter().filter_map(|one| {
            let Planned::Ready(proposal) = &one.planned else { return None };
            let by = by.filter(|_| one.version != proposal.version);
            Some(self.record_version(&one.id, one.version, by, Some(one.manifest.clone())))
        });
        join_all(records.collect::<Vec<_>>()).await;
    }

    /// Records a version's manifest, and its author unless it has one. The plan is in force either way, so a failure is only logged.
    pub async fn record_version(
        &self,
        id: &PipelineId,
        version: u64,
        by: Option<&str>,
        manifest: Option<String>,
    ) {
        let record = async {
            let version = retained(id, &self.state(id).await?, Some(version))?;
            let old = self.0.store.provenance(id, &version).await?;
            let new = Provenance {
                applied_by: old.applied_by.as_deref().or(by).map(str::to_owned),
                manifest: manifest.or_else(|| old.manifest.clone()),
            };
            if new == old { Ok(()) } else { self.0.store.put_provenance(id, &version, &new).await }
        };
        if let Err(error) = record.await {
            tracing::warn!(pipeline = %id, %error, "the manifest and author of version {version} were not recorded");
        }
    }
}

/// A version of a pipeline's plan, the current one by default.
pub(super) fn retained(id: &PipelineId, state: &PipelineState, version: Option<u64>) -> Result<PlanVersion> {
    let version = version.unwrap_or(state.version);
    let current = || {
        state.plan.clone().filter(|_| version == state.version).map(|plan| PlanVersion {
            version,
            plan,
            at_us: 0,
        })
    };
    state.plans.iter().find(|one| one.version == version).cloned().or_else(current).ok_or_else(|| {
        let kept: Vec<_> = state.plans.iter().map(|one| one.version.to_string()).collect();
        Error::bad_input(codes::UNKNOWN_VERSION, format!("version {version} of the plan is not kept"))
            .in_pipeline(id)
            .help(format!("these are: {}", kept.join(", ")))
    })
}

pub(super) fn entry(version: &PlanVersion) -> VersionEntry {
    VersionEntry { version: version.version, plan_sha256: version.plan.sha256.clone(), at_us: version.at_us }
}
