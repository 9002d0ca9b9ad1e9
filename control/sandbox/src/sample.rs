//! Reads the first rows of a function's input, on which the function is planned.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use conveyor_model::connector::Registry;
use conveyor_model::functions;
use conveyor_model::plan::Plan;
use conveyor_model::step::{Op, Step};
use conveyor_model::transform::RemoteStep;
use conveyor_store::EnvSecrets;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::MemoryBudget;
use crate::dry_run::{DryRun, Ending};

/// The records that are read of each source at first.
const FEW_RECORDS: usize = 1024;
/// The same if no row of those arrives, or if a step combines rows.
const MANY_RECORDS: usize = 100_000;
/// The most rows of a sample.
const ROWS: usize = 10_000;
/// A source that has no record for this long counts as empty.
const IDLE: Duration = Duration::from_secs(2);
/// After this time the sources end with what they have read.
const READ_WITHIN: Duration = Duration::from_secs(20);

/// The first rows that reach the only sink of a plan. `None` if a source cannot be read twice, or if the plan fails.
pub async fn first_rows(mut plan: Plan, registry: &Registry) -> Option<RecordBatch> {
    for (_, source) in plan.sources().filter(|(_, source)| !source.full_schema.fields().is_empty()) {
        let connector = registry.sources.get(source.connector.as_str())?;
        // A user's source may have an effect of its own, or be a generator that is read once.
        let is_service = connector.service(&source.config).is_some();
        // A later run can get the same standard input, but this process gets it once.
        if is_service || connector.capabilities().reads_stdin || !connector.is_rereadable(&source.config) {
            return None;
        }
    }
    (plan.dlq.enabled, plan.dlq.max_ratio) = (true, 1.0);
    let combines = plan.nodes.iter().flat_map(|node| &node.steps).any(Step::folds_rows);
    match read(&mut plan, registry, if combines { MANY_RECORDS } else { FEW_RECORDS }).await? {
        (rows, true) if rows.num_rows() == 0 && !combines => {
            Some(read(&mut plan, registry, MANY_RECORDS).await?.0)
        }
        (rows, _) => Some(rows),
    }
}

/// The rows, and whether a source has more records than `limit`.
async fn read(plan: &mut Plan, registry: &Registry, limit: usize) -> Option<(RecordBatch, bool)> {
    mark_functions(plan);
    let interrupt = CancellationToken::new();
    let guard = interrupt.clone().drop_guard();
    let _timer = AbortOnDropHandle::new(tokio::spawn(async move {
        tokio::time::sleep(READ_WITHIN).await;
        drop(guard);
    }));
    let run = DryRun {
        limit,
        idle: Some(IDLE),
        interrupt,
        budget: MemoryBudget::default(),
        secrets: Arc::new(EnvSecrets),
    };
    let ran = run.run(plan, registry).await;
    let (sources, output) = ran.inspect_err(|error| tracing::debug!(%error, "no sample can be read")).ok()?;
    let (node, sink) = plan.sinks().next()?;
    let batches = output.rows(&sink.name);
    let rows = concat_batches(&node.schema, batches.iter().map(|(_, batch)| batch.rows())).ok()?;
    Some((
        rows.slice(0, rows.num_rows().min(ROWS)),
        sources.values().any(|source| source.ending == Ending::Limit),
    ))
}

/// Tells the earlier functions to keep their results for the real run.
fn mark_functions(plan: &mut Plan) {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let id = format!("{}-{}", std::process::id(), RUNS.fetch_add(1, Ordering::Relaxed));
    for step in plan.nodes.iter_mut().flat_map(|node| &mut node.steps) {
        if let Ok(Some(mut remote)) = RemoteStep::of(&step.op)
            && functions::per(&remote.config).is_some()
        {
            remote.config[functions::SAMPLE_RUN] = id.as_str().into();
            step.op = Op::from(remote);
        }
    }
}
