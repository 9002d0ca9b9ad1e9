//! Runs a plan on its real sources, lookups and transforms, and keeps in memory what the sinks would get.

mod sinks;
mod sources;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Array, RecordBatch};
use arrow::util::display::array_value_to_string;
use conveyor_engine::{Config, MemberContext, Metrics};
use conveyor_epoch::Handle;
use conveyor_model::Epoch;
use conveyor_model::Result;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::secret::Secrets;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

pub use self::sinks::with_offline_sinks;
pub use self::sources::with_read_only_sources;
use self::sources::{Sampled, Samples};
use crate::run::{published, remove_timers};
use crate::{Capture, MemoryBudget, Sandbox};

/// The memory for the rows of each sink, and for the dead letters. Further ones are only counted.
const KEPT_BYTES: usize = 64 << 20;

/// How far a dry run reads.
#[derive(Clone)]
pub struct DryRun {
    /// Most records of each source.
    pub limit: usize,
    /// Ends a source that has had no record for this long, unless it knows of more.
    pub idle: Option<Duration>,
    /// Ends all sources.
    pub interrupt: CancellationToken,
    /// The memory of all state.
    pub budget: MemoryBudget,
    /// Resolves the secrets of steps.
    pub secrets: Arc<dyn Secrets>,
}

/// What was read of a source.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// Rows, and records that could not be parsed.
    pub records: usize,
    /// Why there are no more.
    pub ending: Ending,
}

/// Why a source ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// It has read all that exists.
    End,
    /// See [`DryRun::limit`].
    Limit,
    /// See [`DryRun::idle`].
    Idle,
    /// See [`DryRun::interrupt`].
    Interrupted,
}

impl DryRun {
    /// Runs a plan as at its first start, with one subtask for each node. All windows close at the end.
    ///
    /// # Errors
    /// If a source refuses dry runs, and what stops the pipeline.
    pub async fn run(&self, plan: &Plan, registry: &Registry) -> Result<(BTreeMap<String, Sample>, Capture)> {
        let sandbox = Sandbox { output: Capture::keeping(KEPT_BYTES), ..Sandbox::new(Registry::default())? };
        let (mut plan, samples) = (plan.clone(), Samples::default());
        let mut connectors = Registry { lookups: registry.lookups.clone(), ..Registry::default() };
        for connector in registry.sources.values().cloned() {
            let Self { limit, idle, interrupt, .. } = self.clone();
            connectors.add_source(Sampled { connector, limit, idle, interrupt, samples: samples.clone() });
        }
        sandbox.output.replace_sinks(&mut plan, &mut connectors);
        remove_timers(&mut plan);
        plan.nodes.iter_mut().for_each(|node| node.parallelism = 1);
        let (metrics, stop) = (Arc::new(Metrics::new(&plan)), CancellationToken::new());
        let (mut driver, Handle { progress, reports }, part) = sandbox.start(&Arc::new(plan)).await?;
        let mut watched = progress.clone();
        let place = MemberContext {
            compute: tokio::runtime::Handle::current(),
            progress,
            reports,
            stop: stop.clone(),
        };
        let driven = async {
            let _stop = stop.drop_guard();
            // Neither is polled again, so they need not be cancel-safe.
            tokio::select! {
                biased;
                end = driver.drive(CancellationToken::new()) => match end? {
                    conveyor_epoch::End::Paused(error) => Err(error),
                    _ => Ok(()),
                },
                aborted = published(&mut watched, Epoch(u64::MAX)) => aborted,
            }
        };
        let components = sandbox.components(connectors, self.secrets.clone());
        let config = Config { room: self.budget.clone(), ..Config::default() };
        let member = Box::pin(conveyor_engine::work(part, components, config, metrics, place));
        tokio::join!(Box::pin(driven), member).0?;
        let samples = samples.lock().clone();
        Ok((samples, sandbox.output))
    }
}

/// Each row as a JSON object, with the values that an NDJSON sink writes. One that JSON cannot hold, such as NaN, is a string.
pub fn json_rows(rows: &RecordBatch) -> Vec<String> {
    let mut all = vec![Vec::new(); rows.num_rows()];
    for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        let (texts, nulls) = (conveyor_formats::ndjson::texts(column).ok(), column.logical_nulls());
        let name = Value::from(field.name().as_str());
        for (row, members) in all.iter_mut().enumerate() {
            members.push(match &texts {
                _ if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) => format!("{name}:null"),
                Some(texts) if texts.is_valid(row) => format!("{name}:{}", texts.value(row)),
                _ => format!(
                    "{name}:{}",
                    Value::from(array_value_to_string(column, row).unwrap_or_else(|e| e.to_string()))
                ),
            });
        }
    }
    all.iter().map(|members| format!("{{{}}}", members.join(","))).collect()
}
