//! The connector traits: parses settings, detects the protocol and calls its adapter.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::staged::HELD_BYTES;
use conveyor_model::connector::{ConnectorSpec, Descriptor, Probe};
use conveyor_model::facts::SchemaFact;
use conveyor_model::hash::fnv1a;
use conveyor_model::lookup::{KeyedTable, LookupConnector, LookupRequest};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::service::ServiceRef;
use conveyor_model::settings::{Role, Table};
use conveyor_model::sink::{
    Committer, Held, Sink, SinkConnector, SinkContext, SinkRequest, Staging, TargetInfo,
};
use conveyor_model::source::{
    DiscoverRequest, Discovered, Examined, InputInfo, Rereader, SavedRecords, Source, SourceCapabilities,
    SourceConnector, SourceContext,
};
use conveyor_model::transform::{
    CallError, Described, InputSample, Transform, TransformConnector, TransformContext, TransformRequest,
};
use conveyor_model::{Positions, Result};
use futures::future::try_join_all;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use crate::settings::{Config, Protocol, Written, invalid};
use crate::{Service, by_key, flight};

/// One of the three connectors, in any role.
#[derive(Clone, Copy)]
pub(crate) struct Connector {
    table: fn(Role) -> &'static Table,
    descriptor: fn(Role) -> Descriptor,
    parse: fn(&Value) -> Result<Config>,
}

impl Connector {
    pub(crate) fn of<W: Written>() -> Self {
        Self { table: W::table, descriptor: descriptor::<W>, parse: Config::parse::<W> }
    }

    fn reference(&self, config: &Value) -> Option<ServiceRef> {
        Some((self.parse)(config).ok()?.target.reference())
    }

    /// The service, and its protocol. Planned settings name it, so that the service is only asked when planning.
    async fn reach(&self, config: &Value) -> Result<(Service, Protocol)> {
        let service = Service::new((self.parse)(config)?);
        let protocol = protocol(&service).await?;
        Ok((service, protocol))
    }

    /// What a source reads or a sink writes. A service that reports a name stays the same when it moves.
    fn identity(&self, config: &Value) -> Value {
        let values = config["config"].as_object().into_iter().flatten();
        let plain: serde_json::Map<_, _> = values
            .filter(|(_, value)| !value.is_object())
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        let Ok(settings) = (self.parse)(config) else { return config.clone() };
        let service = settings.calls.reported_name.unwrap_or_else(|| settings.target.to_string());
        json!({"service": service, "config": plain})
    }
}

fn descriptor<W: Written>(role: Role) -> Descriptor {
    let mut descriptor = Descriptor::from_settings::<W>(role);
    W::declare_abilities(&mut descriptor.abilities);
    descriptor
}

async fn protocol(service: &Service) -> Result<Protocol> {
    if let Some(protocol) = service.settings.protocol {
        return Ok(protocol);
    }
    match flight::client::describe(&service.pool.pick().await?, None, None).await {
        Ok(_) => Ok(Protocol::Flight),
        Err(failure) if failure.is_unimplemented() => Ok(Protocol::Plain),
        Err(failure) => Err(failure.into()),
    }
}

fn planned(mut config: Value, protocol: Protocol) -> Value {
    config["protocol"] = protocol.word().into();
    config
}

struct NoSample;

#[async_trait]
impl InputSample for NoSample {
    async fn rows(&self) -> Option<arrow::array::RecordBatch> {
        None
    }

    fn earlier_output(&self) -> Option<SchemaRef> {
        None
    }
}

#[async_trait]
impl TransformConnector for Connector {
    fn spec(&self) -> &'static ConnectorSpec {
        &(self.table)(Role::Lookup).spec
    }

    fn service(&self, config: &Value) -> Option<ServiceRef> {
        self.reference(config)
    }

    async fn describe(&self, request: &TransformRequest) -> Result<Described> {
        self.describe_with(request, &NoSample).await
    }

    async fn describe_with(&self, request: &TransformRequest, sample: &dyn InputSample) -> Result<Described> {
        let (service, protocol) = self.reach(&request.config).await?;
        let described = match protocol {
            Protocol::Flight if service.settings.step.per.is_some() => {
                flight::describe_function(&service, request, sample).await?
            }
            _ => protocol.adapter().describe_transform(&service, request).await?,
        };
        by_key::check(&service.settings, &described.reads)?;
        let mut output = described.output.as_ref().clone();
        if service.settings.step.per.is_some() && !SchemaFact::CODE_HASH.is_set(&output) {
            return Err(invalid(format!("{service} does not support `per`, `groupBy` and `takes`"))
                .help("remove these settings, or serve it with the Python SDK of this release"));
        }
        if let Some(script) = request.config["file"].as_str().and_then(|path| std::fs::read(path).ok()) {
            SchemaFact::CODE_HASH.set(&mut output, &format!("{:016x}", fnv1a(script)));
        }
        let mut config = planned(described.config, protocol);
        // As a setting, a new hash is an edit like any other.
        if service.settings.step.per.is_some() {
            config["code"] = SchemaFact::CODE_HASH.take(&mut output).into();
        }
        Ok(Described { config, output: output.into(), ..described })
    }

    async fn open(&self, context: TransformContext) -> Result<Arc<dyn Transform>> {
        let (service, protocol) = self.reach(&context.config).await?;
        let open = |part| protocol.adapter().open_transform(part, context.clone());
        Ok(by_key::transform(&service, try_join_all(by_key::parts(&service).into_iter().map(open)).await?))
    }
}

#[async_trait]
impl SourceConnector for Connector {
    fn spec(&self) -> &'static ConnectorSpec {
        &(self.table)(Role::Source).spec
    }

    fn descriptor(&self) -> Descriptor {
        (self.descriptor)(Role::Source)
    }

    fn service(&self, config: &Value) -> Option<ServiceRef> {
        self.reference(config)
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        Ok(SourceConnector::examine(self, request, &Positions::new()).await?.discovered)
    }

    async fn examine(&self, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        if !(self.parse)(&request.config)?.key.is_empty() {
            return Err(invalid("a source sends no rows, so it cannot use `balance: key`")
                .help("remove `balance` and `key`"));
        }
        let (service, protocol) = self.reach(&request.config).await?;
        let examined = protocol.adapter().examine_source(&service, request).await?;
        Ok(Examined { config: planned(examined.config, protocol), ..examined })
    }

    fn is_rereadable(&self, config: &Value) -> bool {
        !crate::plain::is_pushed(config)
    }

    fn capabilities(&self) -> SourceCapabilities {
        SourceCapabilities { schema_from_catalog: true, ..SourceCapabilities::default() }
    }

    fn input(&self, config: &Value) -> InputInfo {
        InputInfo { identity: Some(self.identity(config)), ..InputInfo::default() }
    }

    fn inferred_settings(&self) -> &'static [&'static str] {
        &(self.table)(Role::Source).inferred
    }

    fn alters_rows(&self, setting: &str) -> bool {
        !(self.table)(Role::Source).operational.contains(&setting)
    }

    fn replay_decoder(&self, context: &SourceContext, _split: &str) -> Result<Box<dyn Rereader>> {
        let json = crate::plain::rereader(context)?;
        if (self.parse)(&context.config)?.protocol == Some(Protocol::Plain) {
            return Ok(json);
        }
        Ok(Box::new(flight::rejected::Corrected {
            json,
            rejects_json: context.config["reportedName"] == "dlt",
        }))
    }

    async fn open_read_only(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        if crate::plain::is_pushed(&context.config) {
            return Err(conveyor_model::source::no_dry_run(
                &context,
                "the records that the service pushes would be lost",
            ));
        }
        SourceConnector::open(self, context, None).await
    }

    async fn open(&self, context: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        let (service, protocol) = self.reach(&context.config).await?;
        protocol.adapter().open_source(service, context).await
    }
}

#[async_trait]
impl SinkConnector for Connector {
    fn spec(&self) -> &'static ConnectorSpec {
        &(self.table)(Role::Sink).spec
    }

    fn descriptor(&self) -> Descriptor {
        (self.descriptor)(Role::Sink)
    }

    fn service(&self, config: &Value) -> Option<ServiceRef> {
        self.reference(config)
    }

    async fn describe(&self, request: &SinkRequest) -> Result<Value> {
        let (service, protocol) = self.reach(&request.config).await?;
        Ok(planned(protocol.adapter().describe_sink(&service, request).await?, protocol))
    }

    fn delivery(&self, config: &Value) -> Delivery {
        if config["ledger"] == true { Delivery::ExactlyOnce } else { Delivery::AtLeastOnce }
    }

    fn writes_at_commit(&self, _: &Value, delivery: Delivery) -> bool {
        delivery == Delivery::ExactlyOnce
    }

    fn check_schema(&self, config: &Value, schema: &SchemaRef, _mode: Mode) -> Result<()> {
        let columns: Vec<_> = schema.fields().iter().map(|field| field.name().clone()).collect();
        by_key::check(&(self.parse)(config)?, &columns)
    }

    fn target_info(&self, config: &Value) -> TargetInfo {
        let settings = (self.parse)(config).ok();
        TargetInfo {
            identity: Some(self.identity(config)),
            description: settings.as_ref().map(|settings| settings.target.to_string()),
            key_columns: settings.map(|settings| settings.key).unwrap_or_default(),
            memory_estimate: Held {
                bytes: if config["ledger"] == true { HELD_BYTES } else { 0 },
                setting: None,
            },
            ..TargetInfo::default()
        }
    }

    fn alters_rows(&self, setting: &str) -> bool {
        !(self.table)(Role::Sink).operational.contains(&setting)
    }

    async fn test_connection(&self, request: &SinkRequest) -> Result<Probe> {
        let planned = SinkConnector::describe(self, request).await?;
        Ok(Probe::of([if planned["ledger"] == true { "keeps a ledger" } else { "keeps no ledger" }]))
    }

    async fn open(&self, context: SinkContext, staging: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        let (service, protocol) = self.reach(&context.config).await?;
        let open = |part| protocol.adapter().open_sink(part, context.clone(), staging.clone());
        Ok(by_key::sink(&service, try_join_all(by_key::parts(&service).into_iter().map(open)).await?))
    }

    async fn committer(&self, context: SinkContext, staging: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        let (service, protocol) = self.reach(&context.config).await?;
        protocol.adapter().committer(service, context, staging).await
    }
}

#[async_trait]
impl LookupConnector for Connector {
    fn spec(&self) -> &'static ConnectorSpec {
        &(self.table)(Role::Lookup).spec
    }

    fn descriptor(&self) -> Descriptor {
        (self.descriptor)(Role::Lookup)
    }

    fn service(&self, config: &Value) -> Option<ServiceRef> {
        self.reference(config)
    }

    fn as_transform(&self) -> Option<Arc<dyn TransformConnector>> {
        Some(Arc::new(*self))
    }

    async fn discover(&self, request: &LookupRequest) -> Result<SchemaRef> {
        let (service, protocol) = self.reach(&request.config).await?;
        protocol.adapter().discover_lookup(&service, request).await
    }

    async fn load(&self, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        Err(invalid("a service can only be queried by key, not loaded")
            .at(&request.name)
            .help("use it in a `lookup` step with `on`"))
    }

    async fn open_keyed(
        &self,
        request: &LookupRequest,
        keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        let service = Service::new((self.parse)(&request.config)?);
        by_key::check(&service.settings, keys)?;
        Ok(Some(Arc::new(Lookup {
            service,
            request: request.clone(),
            keys: keys.to_vec(),
            table: OnceCell::new(),
        })))
    }
}

/// A lookup that is opened at its first query. Its plan does not name the protocol, and its service may be down at the start.
struct Lookup {
    service: Service,
    request: LookupRequest,
    keys: Vec<String>,
    table: OnceCell<Arc<dyn KeyedTable>>,
}

impl Lookup {
    async fn open(&self) -> Result<Arc<dyn KeyedTable>> {
        let adapter = protocol(&self.service).await?.adapter();
        let open = |part| adapter.open_lookup(part, &self.request, &self.keys);
        let parts = try_join_all(by_key::parts(&self.service).into_iter().map(open)).await?;
        Ok(by_key::table(&self.service, parts))
    }
}

#[async_trait]
impl KeyedTable for Lookup {
    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        self.table.get_or_try_init(|| self.open()).await?.find(keys).await
    }

    async fn call(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>, CallError> {
        self.table.get_or_try_init(|| self.open()).await.map_err(CallError::Failed)?.call(keys).await
    }

    fn concurrency(&self) -> usize {
        self.service.settings.calls.max_batch_rows
    }
}
