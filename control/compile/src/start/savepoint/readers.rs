//! Finds the pipelines that have read the files which a rollback removes and writes again.

use conveyor_model::Result;
use conveyor_model::log::{Log, PipelineState};
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::Plan;
use conveyor_model::rebuild::is_rebuild;

use super::is_running;
use crate::start::Checks;

/// One line for each pipeline that reads a target which `plan` rolls back to `saved`.
pub(super) async fn find(
    checks: &Checks<'_>,
    log: &dyn Log,
    state: &PipelineState,
    saved: &Manifest,
    plan: &Plan,
) -> Result<Vec<String>> {
    let (registry, id) = (checks.targets.registry, &plan.pipeline);
    let Some(last) = &state.committed else { return Ok(Vec::new()) };
    let last = checks.store.read(id, &last.manifest).await?;
    let may_write = is_running(checks, state);
    let mut products = Vec::new();
    for (node, sink) in plan.sinks() {
        let written = |at: &Manifest| at.totals.get(&node.name).map_or(0, |rows| rows.rows_out);
        if let Some(connector) = registry.sinks.get(sink.connector.as_str())
            && connector.can_roll_back(&sink.config)
            && (may_write || written(&last) > written(saved))
        {
            products.extend(
                connector.output_info(&sink.config, &node.schema, plan.mode).product.map(|of| (sink, of)),
            );
        }
    }
    let mut found = Vec::new();
    let others = if products.is_empty() { Vec::new() } else { log.list().await? };
    for (other, state) in others.iter().filter(|(other, _)| other != id) {
        let Some(reference) = state.plan.as_ref().filter(|_| state.committed.is_some()) else { continue };
        let theirs = checks.store.get_plan(reference).await?;
        for (sink, product) in products.iter().filter(|_| !is_rebuild(&theirs)) {
            let connector = registry.sources.get(sink.connector.as_str());
            let mut sources = theirs.sources().filter(|(_, source)| source.connector == sink.connector);
            if sources.any(|(_, source)| {
                connector.is_some_and(|of| of.reads_product(&source.config, &product.name))
            }) {
                found.push(format!(
                    "sink {}: the pipeline {other} reads its files, and would get the rows since the savepoint \
                     a second time unless it is rolled back or reset too",
                    sink.name
                ));
            }
        }
    }
    Ok(found)
}
