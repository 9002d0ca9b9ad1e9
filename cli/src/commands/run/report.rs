//! Shows the outcome of a run as text, as JSON or as events.

use conveyor_engine::Summary;
use conveyor_model::Result;
use conveyor_model::connector::Registry;
use conveyor_model::relational::is_script;
use serde_json::json;

use super::failed_rows;
use super::outcome::{Ending, Outcome, PipelineOutcome};
use crate::args::{Format, Global};
use crate::output::talk;
use crate::{events, exit, output, summary};

impl Outcome {
    /// Shows all summaries and errors, except the last error, which it returns.
    /// A text summary is a message; a JSON one is output.
    pub(crate) fn report(self, global: &Global, format: Format, registry: &Registry) -> Result<()> {
        let mut last_error = None;
        let mut documents = Vec::new();
        for pipeline in self.pipelines {
            let plan = &pipeline.plan;
            if let Some(done) = &pipeline.summary {
                let mut document = pipeline.windows.add_to(summary::json(&plan.pipeline, done));
                document["removals"] = json!(pipeline.removals);
                if events::is_on() {
                    if is_script(plan) {
                        // For `sql` of the Python package.
                        let nodes = failed_rows::unaccepted(plan, done);
                        events::emit(
                            "unaccepted",
                            json!({"pipeline": plan.pipeline.to_string(), "nodes": nodes}),
                        );
                    }
                    events::emit("summary", document.clone());
                } else if format == Format::Text {
                    show_summary(&pipeline, done, global, registry);
                }
                documents.push(document);
            }
            pipeline.warnings.iter().for_each(talk);
            if let Err(error) = pipeline.ending.into_result(plan)
                && let Some(earlier) = last_error.replace(error)
            {
                exit::report_in_lines(&earlier);
            }
        }
        if format != Format::Text {
            output::documents(documents, format)?;
        }
        last_error.map_or(Ok(()), Err)
    }
}

fn show_summary(pipeline: &PipelineOutcome, done: &Summary, global: &Global, registry: &Registry) {
    let plan = &pipeline.plan;
    if !global.quiet {
        let error = match &pipeline.ending {
            Ending::TooManyFailedRows(error) => Some(error),
            _ => None,
        };
        let counters = summary::text_with(plan, done, error);
        talk(
            counters
                + &summary::destinations(plan, registry)
                + &removals(pipeline)
                + &pipeline.windows.text(),
        );
    } else {
        for warning in result_warnings(pipeline, done) {
            talk(format_args!("warning: {warning}"));
        }
    }
}

/// Further lines of the summary of a finished run. A first run has no earlier output, and the trash announces that of other writers.
fn removals(pipeline: &PipelineOutcome) -> String {
    let has_replaced = pipeline.follows_a_run && matches!(pipeline.ending, Ending::Finished);
    pipeline.removals.iter().filter(|_| has_replaced).map(|removal| format!("\n  {removal}")).collect()
}

/// The lines of the summary which say that the output lacks or repeats rows. `--quiet` does not hide them.
fn result_warnings(pipeline: &PipelineOutcome, done: &Summary) -> Vec<String> {
    let mut warnings = Vec::new();
    if !done.dead_letters_by_code.is_empty() {
        warnings.push(summary::dead_letters(&pipeline.plan.pipeline, done));
    }
    for node in &done.nodes {
        warnings.extend(summary::notices(&node.counters).map(|notice| format!("{}: {notice}", node.name)));
    }
    warnings.extend(pipeline.windows.partial_results());
    warnings
}
