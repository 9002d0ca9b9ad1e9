//! What the check `defaults-changed` needs of a manifest: the settings that it leaves out, and its plan with their earlier defaults.

use conveyor_model::PipelineId;
use conveyor_model::connector::Registry;
use conveyor_model::facts::SqlDialect;
use serde_json::Value;

use super::Objects;
use crate::diagnostic::Located;
use crate::rebuild;

/// A set of the settings of `spec` that had other defaults up to format level 6.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChangedSettings {
    /// `laterRuns`, which was `incremental`.
    pub later_runs: bool,
    /// `onReset`, which was `keep`.
    pub on_reset: bool,
    /// `dialect`, which was `datafusion`.
    pub dialect: bool,
    /// `timeZone`, which was `UTC`.
    pub time_zone: bool,
}

/// A step that calls a function or a service, as its manifest has it.
#[derive(Debug, Clone, PartialEq)]
pub struct GivenCall {
    /// Its `name`, if it has one.
    pub name: Option<String>,
    /// The settings that it gives.
    pub config: Value,
}

impl Objects {
    /// The settings that a pipeline leaves out, with `laterRuns` only if its default makes the job a rebuild. `None` if the pipeline
    /// has `edition: 2`, or is not in the manifests.
    pub fn omitted_settings(&self, pipeline: &PipelineId, registry: &Registry) -> Option<ChangedSettings> {
        let graph = self.graphs.get(pipeline).filter(|graph| !graph.settings.has_edition)?;
        Some(ChangedSettings {
            later_runs: graph.later_runs.is_empty()
                && rebuild::is_wanted(graph, registry)
                && !rebuild::is_required(graph, registry),
            on_reset: graph.settings.reset_replaces.is_none(),
            dialect: graph.settings.dialect.is_none(),
            time_zone: graph.time_zone.is_none(),
        })
    }

    /// Gives the settings in `earlier` their earlier defaults, and leaves out the others of `omitted` again. `onReset` changes no step, and stays.
    pub fn use_earlier_defaults(
        &mut self,
        pipeline: &PipelineId,
        omitted: ChangedSettings,
        earlier: ChangedSettings,
    ) {
        let Some(graph) = self.graphs.get_mut(pipeline) else { return };
        if omitted.later_runs {
            graph.later_runs =
                if earlier.later_runs { rebuild::INCREMENTAL.to_owned() } else { String::new() };
        }
        if omitted.dialect {
            graph.settings.dialect = earlier.dialect.then_some(SqlDialect::DataFusion);
        }
        if omitted.time_zone {
            graph.time_zone =
                earlier.time_zone.then(|| Located { value: "UTC".to_owned(), at: Default::default() });
            graph.settings.zone_follows_source = !earlier.time_zone;
        }
    }

    /// The steps of a pipeline that call a function or a service.
    pub fn given_calls(&self, pipeline: &PipelineId) -> Vec<GivenCall> {
        let steps = self.graphs.get(pipeline).into_iter().flat_map(|graph| &graph.steps);
        steps
            .filter_map(|step| {
                let config = step.body.remote()?.connector.config.clone();
                let name = step.name.as_ref().or(step.object.as_ref()).map(ToString::to_string);
                Some(GivenCall { name, config })
            })
            .collect()
    }

    /// The settings that the manifest gives to the sink with this name.
    pub fn given_sink_settings(&self, pipeline: &PipelineId, sink: &str) -> Option<&Value> {
        let found = self.graphs.get(pipeline)?.sinks.iter().find(|one| one.def.name.value == sink)?;
        Some(&found.def.connector.as_ref()?.config)
    }
}
