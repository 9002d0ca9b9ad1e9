//! The Arrow Flight service of a process: edges to other processes, and what clients may watch and feed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_connector_flight::{FlightSource, Intake};
use conveyor_connector_service::plain::wire::registry::service_registry_server::ServiceRegistryServer;
use conveyor_connector_service::plain::wire::source::source_router_server::SourceRouterServer;
use conveyor_connector_service::plain::{Pushes, Registrations};
use conveyor_flight::{Dial, Directory, FlightExchange, Lane, Public, Settings, Wire};
use conveyor_model::{Clock, Error, Result};
use conveyor_net::{
    Callers, Dialer, Expect, Exposure, Guard, Listener, Protocol, RELOAD_PERIOD, Reload, Role, Tls, Tokens,
    Traffic, limits, watch as keep_fresh,
};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::codes;
use crate::feed::Feeds;
use crate::filters::SqlFilters;
use crate::guard::GuardLayer;

/// A process's listening address and access control.
#[derive(Clone)]
pub struct Listen {
    /// The address to bind.
    pub address: SocketAddr,
    /// Identity towards clients; plain connections without it.
    pub tls: Option<Arc<Tls>>,
    /// Tokens accepted from clients.
    pub tokens: Option<Arc<Tokens>>,
    /// Allows an address that is not loopback without TLS and tokens.
    pub insecure: bool,
}

/// Connections to other sidecars.
struct Edges(Dialer);

#[async_trait]
impl Dial for Edges {
    async fn dial(&self, peer: &str, _: Lane) -> Result<Box<dyn Wire>> {
        let connection = self.0.dial(peer, &Expect::Role(Role::Sidecar), Protocol::Http2).await?;
        if !self.0.is_tls() {
            return Ok(Box::new(connection));
        }
        // The peer verifies our certificate after our side of the handshake has ended. It then sends either its HTTP/2
        // settings or an alert, which the HTTP/2 client would report only as a closed connection.
        let mut connection = BufReader::with_capacity(1, connection);
        connection.fill_buf().await.map_err(|e| {
            Error::unavailable(
                codes::PEER_TLS,
                format!("{peer} did not complete the TLS handshake"),
            )
            .because(e)
            .help(
                "check that this sidecar's certificate is currently valid, and that the other trusts its CA",
            )
        })?;
        Ok(Box::new(connection))
    }
}

/// A port that is bound, and what will be served there.
pub(crate) struct Service {
    listener: Listener,
    guard: Guard,
    reloads: Vec<Arc<dyn Reload>>,
    settings: Settings,
    exchange: Arc<FlightExchange>,
    intake: Arc<Intake>,
}

impl Service {
    /// Binds the port without serving yet. `boot` distinguishes this process from others with its name.
    /// Fails with `BadInput` if the address is in use or exposed without protection.
    pub(crate) async fn bind(
        listen: Listen,
        settings: Settings,
        clock: Arc<dyn Clock>,
        boot: String,
    ) -> Result<Self> {
        let Listen { address, tls, tokens, insecure } = listen;
        let exposure = Exposure {
            what: "Arrow Flight",
            address,
            callers: Callers::Grpc,
            tokens: tokens.is_some(),
            insecure,
        };
        let listener = Listener::bind(&exposure, tls.clone()).await?;
        let dial = Arc::new(Edges(Dialer::new(tls.clone())));
        let parts = conveyor_flight::FlightComponents { dial, clock, boot };
        let guard = Guard::new(tls.is_some(), tokens.clone());
        let tls = tls.map(|tls| tls as Arc<dyn Reload>);
        let reloads = tls.into_iter().chain(tokens.map(|tokens| tokens as Arc<dyn Reload>)).collect();
        let exchange = Arc::new(FlightExchange::new(settings.clone(), parts));
        Ok(Self { listener, guard, reloads, settings, exchange, intake: Arc::default() })
    }

    /// The address that was bound.
    /// Fails if the system does not say.
    pub(crate) fn address(&self) -> Result<SocketAddr> {
        self.listener.local_address()
    }

    pub(crate) fn guard(&self) -> &Guard {
        &self.guard
    }

    /// The edges to other processes, which can be watched here.
    pub(crate) fn exchange(&self) -> &Arc<FlightExchange> {
        &self.exchange
    }

    /// The connector of `flight` sources that take what clients put here.
    pub(crate) fn source(&self) -> Arc<FlightSource> {
        Arc::new(FlightSource::new(self.intake.clone()))
    }

    /// Serves processes and clients until it is closed; `directory` knows what there is to watch and to feed.
    pub(crate) fn serve(self, directory: Arc<dyn Directory>) -> Serving {
        let public = Public {
            taps: self.exchange.taps(),
            filters: Arc::new(SqlFilters),
            ingest: Arc::new(Feeds(self.intake)),
            directory,
        };
        let over = CancellationToken::new();
        let server = self
            .settings
            .server(limits::server(Traffic::Data))
            .layer(GuardLayer(self.guard))
            .add_service(self.exchange.service_with(public))
            .add_service(SourceRouterServer::new(Pushes))
            .add_service(ServiceRegistryServer::new(Registrations))
            .serve_with_incoming_shutdown(self.listener, over.clone().cancelled_owned());
        let served = tokio::spawn(server);
        let reloading = tokio::spawn(keep_fresh(self.reloads, RELOAD_PERIOD, over.clone()));
        Serving { exchange: self.exchange, over, served, reloading }
    }
}

/// A running service.
pub(crate) struct Serving {
    exchange: Arc<FlightExchange>,
    over: CancellationToken,
    served: JoinHandle<std::result::Result<(), tonic::transport::Error>>,
    reloading: JoinHandle<()>,
}

impl Serving {
    /// Waits for the server to stop unexpectedly. Cancel-safe.
    pub(crate) async fn broken(&mut self) -> Error {
        let served = (&mut self.served).await;
        Error::runtime(codes::SERVER_ENDED, "the Arrow Flight service ended")
            .because(served.map_or_else(|e| e.to_string(), |s| format!("{s:?}")))
    }

    /// Stops accepting calls, gives running ones a grace period, and closes all edges.
    pub(crate) async fn close(self, grace: Duration) {
        self.over.cancel();
        if !self.served.is_finished() {
            // Its result no longer matters.
            drop(timeout(grace, self.served).await);
        }
        self.exchange.close().await;
        self.reloading.abort();
    }
}
