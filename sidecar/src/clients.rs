//! The Arrow Flight API of a standalone process, which is the same as that of a cluster's sidecars.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_connector_flight::{FlightSource, NAME as FLIGHT};
use conveyor_connector_service::plain::is_pushed;
use conveyor_engine::EngineComponents;
use conveyor_flight::{Directory, Flight, FlightExchange, Settings};
use conveyor_model::plan::{NodeInput, Plan};
use conveyor_model::{Clock, PipelineId, Result};

use crate::directory::flights;
use crate::service::{Listen, Service, Serving};

/// Grace period for clients to receive the last acknowledgements and disconnect.
const CLOSE_GRACE: Duration = Duration::from_secs(2);

/// Whether clients have to feed a source of the plan.
pub fn is_fed(plan: &Plan) -> bool {
    let fed = |input: &NodeInput| matches!(input, NodeInput::Source(source) if source.connector == FLIGHT || is_pushed(&source.config));
    plan.nodes.iter().any(|node| fed(&node.input))
}

/// Lets `flight` sources open in a start that no client reaches, such as one that only publishes.
pub fn without_clients(components: &mut EngineComponents) {
    components.registry.sources.insert(FLIGHT, Arc::new(FlightSource::new(Arc::default())));
}

/// Serves Flight clients for pipelines that run entirely in this process.
pub struct Clients {
    serving: Serving,
    exchange: Arc<FlightExchange>,
    source: Arc<FlightSource>,
    uri: String,
}

impl Clients {
    /// Binds the address and serves these pipelines. Each is available once it runs after [`Self::connect`].
    ///
    /// # Errors
    /// `BadInput` if the address is in use or exposed without protection.
    pub async fn serve(listen: Listen, clock: Arc<dyn Clock>, plans: Vec<Plan>) -> Result<Self> {
        let scheme = if listen.tls.is_some() { "grpc+tls" } else { "grpc" };
        // No other process has an edge to this one, so it needs no unique boot id.
        let service = Service::bind(listen, Settings::default(), clock, String::new()).await?;
        let uri = format!("{scheme}://{}", service.address()?);
        let (exchange, source) = (service.exchange().clone(), service.source());
        let serving = service.serve(Arc::new(LocalDirectory { plans, uri: uri.clone() }));
        Ok(Self { serving, exchange, source, uri })
    }

    /// The URI for clients: `grpc://host:port` or `grpc+tls://host:port`.
    pub fn uri(&self) -> &str {
        &self.uri
    }

    /// Lets clients feed and watch what runs with these components.
    pub fn connect(&self, components: &mut EngineComponents) {
        components.registry.sources.insert(FLIGHT, self.source.clone());
        components.exchange = Some(self.exchange.clone());
    }

    /// Stops the service once clients have received their acknowledgements.
    pub async fn close(self) {
        self.serving.close(CLOSE_GRACE).await;
    }
}

/// A directory in which all flights are local.
struct LocalDirectory {
    plans: Vec<Plan>,
    uri: String,
}

#[async_trait]
impl Directory for LocalDirectory {
    async fn flights(&self, pipeline: Option<&PipelineId>) -> Result<Vec<Flight>> {
        let meant = self.plans.iter().filter(|plan| pipeline.is_none_or(|id| *id == plan.pipeline));
        Ok(meant.flat_map(|plan| flights(plan, |_| Some(self.uri.clone()))).collect())
    }
}
