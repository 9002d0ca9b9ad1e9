//! Replaces a router's service connectors with proxies that ask sidecars.
//!
//! A proxy calls only the synchronous methods of its connector, which compute from settings. No asynchronous one is ever called, so
//! a router cannot contact a service or start a process.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use conveyor_model::connector::{ConnectorSpec, Descriptor, Registry};
use conveyor_model::lookup::{LookupConnector, LookupRequest};
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::service::ServiceRef;
use conveyor_model::sink::{
    Committer, OutputInfo, SinkConnector, SinkContext, SinkRequest, Staging, TargetInfo,
};
use conveyor_model::source::{
    DiscoverRequest, Discovered, Examined, InputInfo, SavedRecords, Source, SourceCapabilities,
    SourceConnector, SourceContext, Survival,
};
use conveyor_model::transform::{
    Described, Transform, TransformConnector, TransformContext, TransformRequest,
};
use conveyor_model::{Epoch, Error, Positions, Result};
use conveyor_proto::inquiry::{Request, SourceAnswer};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Inquiry, Need};
use crate::codes;
use crate::control::forward::{LeaderClient, Question};

/// The registry with a proxy for each service connector: one that is also a transform, or names a service whatever its settings.
pub(crate) fn through_sidecars(mut registry: Registry, leader: &Arc<LeaderClient>) -> Registry {
    let (all, any) = (registry.clone(), json!({}));
    let is_service =
        |name: &str, service: Option<ServiceRef>| service.is_some() || all.transform(name).is_some();
    for (name, source) in &mut registry.sources {
        if is_service(name, source.service(&any)) {
            *source = Arc::new(Proxy { inner: source.clone(), leader: leader.clone() });
        }
    }
    for (name, sink) in &mut registry.sinks {
        if is_service(name, sink.service(&any)) {
            *sink = Arc::new(Proxy { inner: sink.clone(), leader: leader.clone() });
        }
    }
    for (name, lookup) in &mut registry.lookups {
        if is_service(name, lookup.service(&any)) {
            *lookup = Arc::new(Proxy { inner: lookup.clone(), leader: leader.clone() });
        }
    }
    registry
}

struct Proxy<C: ?Sized> {
    inner: Arc<C>,
    leader: Arc<LeaderClient>,
}

async fn ask<T: DeserializeOwned>(
    leader: &LeaderClient,
    spec: &ConnectorSpec,
    service: Option<ServiceRef>,
    request: Request,
) -> Result<T> {
    if service == Some(ServiceRef::Process { arbitrary: true }) {
        let why = format!("`{}` starts any program, which a cluster does not allow", spec.name);
        return Err(Error::bad_input(codes::COMMAND_IN_CLUSTER, why).help(
            "start the service yourself next to a sidecar and name it with `grpc: {service: NAME}`, or use `conveyorctl run`",
        ));
    }
    // Settings that name no service can be examined on any sidecar.
    let service = service.unwrap_or(ServiceRef::Endpoints(Vec::new()));
    let need = Need { connector: spec.name.to_owned(), service };
    leader.ask(&Question::Service(Box::new(Inquiry { need, request }))).await
}

fn not_on_a_router() -> Error {
    Error::runtime(codes::SERVICE_ON_ROUTER, "a router does not exchange rows with a service")
}

/// Defines methods that call those of the connector.
macro_rules! delegate {
    ($(fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {
        $(fn $name(&self, $($argument: $kind),*) -> $result {
            self.inner.$name($($argument),*)
        })*
    };
}

#[async_trait]
impl SourceConnector for Proxy<dyn SourceConnector> {
    delegate! {
        fn spec() -> &'static ConnectorSpec;
        fn descriptor() -> Descriptor;
        fn service(config: &Value) -> Option<ServiceRef>;
        fn capabilities() -> SourceCapabilities;
        fn input(config: &Value) -> InputInfo;
        fn reads_product(config: &Value, product: &str) -> bool;
        fn shares_memory(config: &Value, mode: Mode) -> bool;
        fn listen_address(config: &Value) -> Option<std::net::SocketAddr>;
        fn port_share(config: &Value) -> Option<conveyor_model::listen::PortShare>;
        fn inferred_settings() -> &'static [&'static str];
        fn positions_after_edit(before: &Value, after: &Value) -> Survival;
        fn is_rereadable(config: &Value) -> bool;
        fn alters_rows(setting: &str) -> bool;
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        Ok(self.examine(request, &Positions::new()).await?.discovered)
    }

    async fn examine(&self, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        let service = self.inner.service(&request.config);
        let SourceAnswer(examined) =
            ask(&self.leader, self.inner.spec(), service, Request::Source(request.clone())).await?;
        Ok(examined)
    }

    async fn open(&self, _: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        Err(not_on_a_router())
    }
}

#[async_trait]
impl TransformConnector for Proxy<dyn TransformConnector> {
    delegate! {
        fn spec() -> &'static ConnectorSpec;
        fn service(config: &Value) -> Option<ServiceRef>;
    }

    async fn describe(&self, request: &TransformRequest) -> Result<Described> {
        let service = self.inner.service(&request.config);
        ask(&self.leader, self.inner.spec(), service, Request::Transform(request.clone())).await
    }

    async fn open(&self, _: TransformContext) -> Result<Arc<dyn Transform>> {
        Err(not_on_a_router())
    }
}

#[async_trait]
impl LookupConnector for Proxy<dyn LookupConnector> {
    delegate! {
        fn spec() -> &'static ConnectorSpec;
        fn descriptor() -> Descriptor;
        fn service(config: &Value) -> Option<ServiceRef>;
        fn is_only_transform() -> bool;
    }

    fn as_transform(&self) -> Option<Arc<dyn TransformConnector>> {
        Some(Arc::new(Proxy { inner: self.inner.as_transform()?, leader: self.leader.clone() }))
    }

    async fn discover(&self, request: &LookupRequest) -> Result<SchemaRef> {
        Ok(self.examine(request).await?.0)
    }

    async fn examine(&self, request: &LookupRequest) -> Result<(SchemaRef, Vec<String>)> {
        let service = self.inner.service(&request.config);
        ask(&self.leader, self.inner.spec(), service, Request::Lookup(request.clone())).await
    }

    async fn load(&self, _: &LookupRequest) -> Result<Vec<RecordBatch>> {
        Err(not_on_a_router())
    }
}

#[async_trait]
impl SinkConnector for Proxy<dyn SinkConnector> {
    delegate! {
        fn spec() -> &'static ConnectorSpec;
        fn descriptor() -> Descriptor;
        fn service(config: &Value) -> Option<ServiceRef>;
        fn delivery(config: &Value) -> Delivery;
        fn writes_at_commit(config: &Value, delivery: Delivery) -> bool;
        fn check_schema(config: &Value, schema: &SchemaRef, mode: Mode) -> Result<()>;
        fn routes_by() -> Option<&'static str>;
        fn likely_mistakes(config: &Value, schema: &SchemaRef) -> Vec<String>;
        fn target_info(config: &Value) -> TargetInfo;
        fn output_info(config: &Value, schema: &SchemaRef, mode: Mode) -> OutputInfo;
        fn same_target(one: &Value, other: &Value) -> bool;
        fn alters_rows(setting: &str) -> bool;
    }

    async fn describe(&self, request: &SinkRequest) -> Result<Value> {
        let service = self.inner.service(&request.config);
        ask(&self.leader, self.inner.spec(), service, Request::Sink(request.clone())).await
    }

    async fn committer(&self, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(Box::new(UnreadLedger))
    }
}

/// A service's ledger as a router sees it. Routers read ledgers only to object early: the sidecar checks it at every start, before it
/// writes anything.
struct UnreadLedger;

#[async_trait]
impl Committer for UnreadLedger {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        Ok(None)
    }

    async fn commit(&mut self, _: Epoch, _: &[StagedRef], _: bool) -> Result<()> {
        Err(not_on_a_router())
    }
}
