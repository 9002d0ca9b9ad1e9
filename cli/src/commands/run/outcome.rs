//! How the pipelines of a run have ended. Commands decide from these types what to print, and their exit code.

use std::sync::Arc;

use conveyor_api::removals::Removal;
use conveyor_engine::Summary;
use conveyor_model::plan::Plan;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::relational::is_script;
use conveyor_model::{Error, Result};

use super::accept::check_outputs;
use super::pipeline::PipelineRun;
use super::windows::Windows;
use crate::{codes, summary};

/// The outcome of a run that has started its pipelines.
pub(crate) struct Outcome {
    /// In the order of the manifests.
    pub(crate) pipelines: Vec<PipelineOutcome>,
}

/// The outcome of one pipeline.
pub(crate) struct PipelineOutcome {
    /// The plan of its last start.
    pub(crate) plan: Arc<Plan>,
    pub(crate) ending: Ending,
    /// `None` if an error has ended the engine.
    pub(crate) summary: Option<Summary>,
    /// Warnings about skipped files, refused requests and missing output.
    pub(crate) warnings: Vec<String>,
    pub(super) windows: Windows,
    /// What the run was permitted to remove.
    pub(super) removals: Vec<Removal>,
    /// An earlier run has committed.
    pub(super) follows_a_run: bool,
}

/// Why a pipeline no longer runs.
pub(crate) enum Ending {
    /// All input is read and committed.
    Finished,
    /// The sources have stopped, and what they had read is committed.
    Drained,
    /// The pipeline was stopped without a last commit.
    Stopped,
    /// All input is read, but more rows have failed than the plan allows.
    TooManyFailedRows(Error),
    /// Any other error.
    Failed(Error),
}

impl PipelineOutcome {
    pub(super) fn new(pipeline: &PipelineRun, end: Result<Summary>) -> Self {
        let start = pipeline.current();
        let removals = pipeline.effects.removals.clone();
        let follows_a_run = pipeline.effects.follows_a_run;
        let done = match end {
            Ok(done) => done,
            Err(error) => {
                return Self {
                    ending: Ending::Failed(with_script_advice(&start.plan, error)),
                    plan: start.plan,
                    summary: None,
                    warnings: Vec::new(),
                    windows: start.windows,
                    removals,
                    follows_a_run,
                };
            }
        };
        let nodes = start.metrics.snapshot().nodes;
        let outputs = check_outputs(&pipeline.effects.missing, &done);
        let mut warnings = Vec::from_iter(summary::aside(&nodes));
        warnings.extend(summary::refused(&nodes));
        if start.is_later_run && done.finished && done.nodes.iter().all(|node| node.counters.rows_in == 0) {
            warnings.extend(summary::unasked_queries(&start.plan));
        }
        warnings.extend(outputs.iter().flatten().cloned());
        let ending = if let Some(error) = start.ratio_error(&done) {
            Ending::TooManyFailedRows(error)
        } else if let Err(error) = outputs {
            Ending::Failed(error)
        } else if done.finished {
            Ending::Finished
        } else if done.drained {
            Ending::Drained
        } else {
            Ending::Stopped
        };
        Self {
            plan: start.plan,
            ending,
            summary: Some(done),
            warnings,
            windows: start.windows,
            removals,
            follows_a_run,
        }
    }
}

impl Ending {
    /// Whether a run of this plan has succeeded. A rebuild publishes nothing before its end, so a drain fails it.
    pub(crate) fn into_result(self, plan: &Plan) -> Result<()> {
        let error = match self {
            Self::Drained | Self::Stopped if is_rebuild(plan) => Error::runtime(
                codes::STOPPED,
                "the run was stopped before its end, so the output is not up to date",
            )
            .help("run it again"),
            Self::Finished | Self::Drained => return Ok(()),
            Self::Stopped => Error::runtime(
                codes::STOPPED,
                "the run was stopped immediately; nothing after its last epoch is committed",
            )
            .help("the next run resumes from the last committed epoch"),
            Self::TooManyFailedRows(error) | Self::Failed(error) => error,
        };
        Err(error.in_pipeline(&plan.pipeline))
    }
}

/// Connectors name their settings as a manifest does. The user of a script knows them as options of `read_csv`.
fn with_script_advice(plan: &Plan, error: Error) -> Error {
    if !is_script(plan) {
        return error;
    }
    let advice = error.help_text().map(conveyor_planner::for_script);
    error.maybe_help(advice)
}
