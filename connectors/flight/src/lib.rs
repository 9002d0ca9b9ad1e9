//! The `flight` source: rows that clients send with Arrow Flight.
//!
//! The Arrow Flight service shares an [`Intake`] with the connector. Batches are queued there, in bounded
//! memory, until the source task reads them, and each is acknowledged once its epoch commits. Batches still
//! uncommitted when the task ends are dropped, and their clients are notified so that they can resend.

mod codes;
mod columns;
mod intake;
mod ledger;
mod source;

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::Schema;
use async_trait::async_trait;
use conveyor_connector_sdk::settings::{ConnectorSettings, Settings};
use conveyor_connector_sdk::typed::TypedSource;
use conveyor_model::connector::{Abilities, Registry};
use conveyor_model::plan::Mode;
use conveyor_model::source::{DiscoverRequest, Examined, Source, SourceContext, Survival};
use conveyor_model::{Error, Positions, Result};

pub use intake::{Accepted, Intake, Offered};
pub use ledger::subtask_of;

/// Adds this connector to a registry.
pub fn register(registry: &mut Registry) {
    registry.add_source(FlightSource::default());
}

/// The connector's name in manifests and plans, for the process that serves its clients.
pub const NAME: &str = Config::NAME;

/// Rows that clients send with Arrow Flight's DoPut. Each batch is acknowledged after the checkpoint that contains it.
#[derive(Settings)]
#[setting(connector = "flight", since = 1, operational)]
pub struct Config {
    /// Memory for rows that wait to be read. A DoPut blocks while it is full.
    #[setting(kind = Size, default = "32MiB")]
    buffer_bytes: u64,
    /// When no batch has come for this long, the checkpoint for unacknowledged ones begins before its interval ends. A longer time
    /// makes fewer files.
    #[setting(shown_default = "100ms")]
    commit_delay: Option<Duration>,
    /// Columns that a batch may lack; they are then null. With `schemaRef`, the schema's optional columns.
    #[setting(purpose = OptionalColumns)]
    optional: Option<Vec<String>>,
    /// Whether a producer's batch under a number that it has used before must have the same rows. If false, such a batch is
    /// acknowledged and dropped whatever it holds.
    #[setting(shown_default = "true")]
    compare_resends: Option<bool>,
}

/// Takes rows from Arrow Flight clients.
#[derive(Default)]
pub struct FlightSource {
    intake: Option<Arc<Intake>>,
}

impl FlightSource {
    /// Creates the connector for a process whose Arrow Flight service feeds `intake`. Without an intake
    /// (`default`), sources can be planned but not opened.
    pub fn new(intake: Arc<Intake>) -> Self {
        Self { intake: Some(intake) }
    }
}

#[async_trait]
impl TypedSource for FlightSource {
    type Settings = Config;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.serves_clients = true;
    }

    fn is_rereadable(&self, _: &Config) -> bool {
        false
    }

    fn positions_after_edit(&self, _before: &serde_json::Value, _after: &serde_json::Value) -> Survival {
        Survival::Whole
    }

    async fn discover(&self, config: &Config, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        if request.declared.is_empty() {
            return Err(Error::bad_input(
                codes::SCHEMA_NEEDED,
                "the schema of what clients will put is not known yet",
            )
            .at(&request.name)
            .help("declare the columns under `schema`"));
        }
        if request.mode == Mode::Job {
            return Err(Error::bad_input(
                codes::ENDLESS_SOURCE,
                "what clients put is unbounded, but a job needs bounded input",
            )
            .at(&request.name)
            .help("set `mode: streaming`"));
        }
        let is_declared = |name: &String| request.declared.iter().any(|field| field.name() == name);
        if let Some(name) = config.optional.iter().flatten().find(|name| !is_declared(name)) {
            let message = format!("`optional` names the column `{name}`, which is not declared");
            return Err(Error::bad_input(codes::UNKNOWN_COLUMN, message)
                .at(&request.name)
                .help("add it to `schema`"));
        }
        let notes = vec!["clients put exactly the declared columns".to_owned()];
        Ok(Examined::new(request, Arc::new(Schema::new(request.declared.clone())), notes))
    }

    async fn open(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        let intake = self.intake.as_ref().ok_or_else(|| {
            Error::bad_input(
                codes::NO_FLIGHT_SERVICE,
                "this process does not serve Arrow Flight, so clients cannot put rows",
            )
            .at(&context.name)
            .help("`conveyorctl run` serves it, and so do the sidecars of a cluster")
        })?;
        source::open(intake, context, &config)
    }
}

#[cfg(test)]
mod tests;
