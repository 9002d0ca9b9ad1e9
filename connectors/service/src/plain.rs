//! The plain gRPC contract of `proto/proto/conveyor_etl`: clients of users' services, and the two servers that sidecars run.

mod calls;
mod envelope;
mod lookup;
mod pull;
mod push;
mod registry;
mod rows;
mod sink;
mod split;
mod transform;
pub mod wire;

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::lookup::{KeyedTable, LookupRequest};
use conveyor_model::plan::Mode;
use conveyor_model::retry::RetryPolicy;
use conveyor_model::sink::{Sink, SinkContext, SinkRequest, Staging};
use conveyor_model::source::{DiscoverRequest, Examined, Rereader, Source, SourceContext};
use conveyor_model::transform::{Described, Transform, TransformContext, TransformRequest};
use conveyor_model::{Error, Result};
use serde_json::Value;

pub use self::push::Pushes;
pub use self::registry::{Registered, Registrations, registered};
use crate::adapter::Adapter;
use crate::{Service, codes};

/// Longest wait of a source before it reports that it is idle.
const IDLE: Duration = Duration::from_millis(100);
/// Delays between calls to a service that is unavailable, and before records are sent again.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(100), Duration::from_secs(2));

/// Whether these are the settings of a `grpc` source that pushes its records.
pub fn is_pushed(config: &Value) -> bool {
    config["proto"].as_str().is_some_and(|proto| calls::names(proto, push::NAME))
}

/// Parses the payloads that a source has rejected.
pub(crate) fn rereader(context: &SourceContext) -> Result<Box<dyn Rereader>> {
    let wanted = rows::projected(&context.full_schema, &context.projection)?;
    Ok(Box::new(split::Payloads { full: context.full_schema.clone(), wanted }))
}

pub(crate) struct Plain;

#[async_trait]
impl Adapter for Plain {
    async fn describe_transform(&self, service: &Service, request: &TransformRequest) -> Result<Described> {
        transform::describe(service, request).await
    }

    async fn open_transform(
        &self,
        service: Service,
        context: TransformContext,
    ) -> Result<Arc<dyn Transform>> {
        Ok(transform::open(service, context))
    }

    async fn examine_source(&self, service: &Service, request: &DiscoverRequest) -> Result<Examined> {
        calls::check_proto(service, &[pull::NAME, push::NAME])?;
        let (schema, note) = rows::planned(&request.declared)?;
        let mut notes = vec![note];
        if !is_pushed(&request.config) {
            pull::examine(service).await?;
        } else if request.mode == Mode::Job {
            return Err(Error::bad_input(
                codes::ENDLESS_SOURCE,
                "pushed records are unbounded, but a job needs bounded input",
            )
            .help("set `mode: streaming`"));
        } else {
            notes
                .push("the service pushes its records; a batch that it sends again is read again".to_owned());
        }
        Ok(Examined::new(request, schema, notes))
    }

    async fn open_source(&self, service: Service, context: SourceContext) -> Result<Box<dyn Source>> {
        if is_pushed(&context.config) {
            push::open(&service, &context)
        } else {
            pull::open(service, &context)
        }
    }

    async fn discover_lookup(&self, service: &Service, request: &LookupRequest) -> Result<SchemaRef> {
        lookup::open(service, request, &[]).await?;
        lookup::schema(request)
    }

    async fn open_lookup(
        &self,
        service: Service,
        request: &LookupRequest,
        keys: &[String],
    ) -> Result<Arc<dyn KeyedTable>> {
        lookup::open(&service, request, keys).await
    }

    async fn describe_sink(&self, service: &Service, request: &SinkRequest) -> Result<Value> {
        sink::describe(service, request).await?;
        Ok(request.config.clone())
    }

    async fn open_sink(
        &self,
        service: Service,
        context: SinkContext,
        _: Arc<dyn Staging>,
    ) -> Result<Box<dyn Sink>> {
        Ok(sink::open(service, context.name))
    }
}
