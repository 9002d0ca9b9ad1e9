//! Measures the memory of a job that has real connectors and keeps its checkpoints on disk.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use conveyor_engine::state::MemoryBudget;
use conveyor_engine::{Config, EngineComponents, Metrics, Shutdown, SystemClock};
use conveyor_epoch::testing::MemoryLog;
use conveyor_planner::Document;
use conveyor_router::manifests::{Selection, compile};
use conveyor_store::{DeadLetterStore, EnvSecrets, Store};
use serde::Deserialize;
use serde_json::{Value, json};

use super::heap::peak_during;

/// Batches and queues are small, so that they do not hide a small budget.
const BATCH_ROWS: usize = 64;
const EDGE_BYTES: u64 = 512 << 10;

/// A job, and the bytes of memory for its state.
#[derive(Deserialize)]
pub(crate) struct Job {
    manifest: String,
    budget: u64,
}

impl Job {
    /// Returns its peak heap bytes and the number of rows that it wrote.
    pub(crate) async fn measure(self, folder: &Path) -> Result<Value> {
        let (registry, clock) = (conveyor_connectors::registry(), Arc::new(SystemClock::new()));
        let documents = [Document { name: "job.yaml".into(), text: self.manifest }];
        let selection = Selection { look_outside: true, ..Selection::default() };
        let loaded = compile(&documents, &selection, &registry).await;
        let mut plan = loaded.map_err(|failure| anyhow!("{failure:?}"))?.compiled.remove(0).plan;
        plan.edges.iter_mut().for_each(|edge| edge.window_bytes = EDGE_BYTES);
        let place = |name: &str| folder.join(name).display().to_string();
        let store = Arc::new(Store::open(place("store"))?);
        let components = EngineComponents {
            dlq: Arc::new(DeadLetterStore::new(place("dlq"), clock.clone())?),
            registry,
            manifests: store.clone(),
            state: store,
            clock,
            secrets: Arc::new(EnvSecrets),
            seed: None,
            before: None,
            exchange: None,
        };
        let room = MemoryBudget::new(self.budget, folder.join("spill"));
        let config = Config {
            worker_threads: 1,
            batch_rows: BATCH_ROWS,
            coalesce_rows: BATCH_ROWS,
            room,
            // A combiner has a fixed size, which is not part of the budget.
            combine: false,
            ..Config::default()
        };
        let (metrics, log) = (Arc::new(Metrics::new(&plan)), Arc::new(MemoryLog::new()));
        let run =
            conveyor_engine::run(Arc::new(plan), 1, log, components, config, metrics, Shutdown::default());
        let (summary, peak) = peak_during(Box::pin(run)).await;
        let sinks = summary?.nodes.into_iter().filter(|node| node.kind == "sink");
        Ok(json!({"peak": peak, "rows": sinks.map(|node| node.counters.rows_out).sum::<u64>()}))
    }
}
