//! The `blackhole` sink: discards rows, optionally at a limited rate.

use std::sync::Arc;

use arrow::array::Array;
use async_trait::async_trait;
use conveyor_connector_sdk::plain::{NoLedger, Pace};
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::{SinkCapabilities, TargetInfo, TypedSink};
use conveyor_model::connector::Registry;
use conveyor_model::manifest::StagedRef;
use conveyor_model::rebuild::Support;
use conveyor_model::sink::{Committer, Refused, Sink, SinkContext, Staging};
use conveyor_model::{Batch, Epoch, Result};
use serde_json::Value;

/// Adds this connector to a registry.
pub fn register(registry: &mut Registry) {
    registry.add_sink(Blackhole);
}

/// Discards all rows.
#[derive(Settings)]
#[setting(connector = "blackhole", since = 1, operational)]
pub struct Config {
    /// Rate limit for each subtask, in bytes of memory.
    #[setting(kind = Size)]
    bytes_per_second: Option<u64>,
}

/// Discards rows. Trivially exactly-once, since no row is ever visible.
#[derive(Debug, Default)]
pub struct Blackhole;

struct Hole {
    pace: Pace,
    bytes: u64,
}

#[async_trait]
impl Sink for Hole {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let columns = batch.rows().columns().iter();
        let bytes: usize = columns.map(|c| c.to_data().get_slice_memory_size().unwrap_or(0)).sum();
        self.bytes += bytes as u64;
        self.pace.spend(bytes as u64).await;
        Ok(Refused::new())
    }

    async fn prepare(&mut self, _epoch: Epoch) -> Result<Vec<StagedRef>> {
        Ok(Vec::new())
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[async_trait]
impl TypedSink for Blackhole {
    type Settings = Config;

    fn rebuilds(&self, _: Self::Settings) -> Support {
        Support::KeepsNothing
    }

    async fn open(&self, config: Config, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        Ok(Box::new(Hole { pace: Pace::new(config.bytes_per_second), bytes: 0 }))
    }

    async fn committer(&self, _: Config, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(Box::new(NoLedger::default()))
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { exactly_once: true, ..SinkCapabilities::default() }
    }

    fn target_info(&self, _: Config) -> TargetInfo {
        TargetInfo { identity: Some(Value::Null), ..TargetInfo::default() }
    }
}

#[cfg(test)]
mod tests;
