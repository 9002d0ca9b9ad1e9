//! What each protocol implements.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::plain::NoLedger;
use conveyor_model::Result;
use conveyor_model::lookup::{KeyedTable, LookupRequest};
use conveyor_model::sink::{Committer, Sink, SinkContext, SinkRequest, Staging};
use conveyor_model::source::{DiscoverRequest, Examined, Source, SourceContext};
use conveyor_model::transform::{Described, Transform, TransformContext, TransformRequest};
use serde_json::Value;

use crate::Service;
use crate::settings::Protocol;

/// The connector traits for one protocol.
///
/// The caller adds `protocol` to the returned settings, and divides rows for `balance: key`. Transforms, sources and sinks must open
/// while their service is down.
#[async_trait]
pub(crate) trait Adapter: Send + Sync {
    async fn describe_transform(&self, service: &Service, request: &TransformRequest) -> Result<Described>;

    async fn open_transform(&self, service: Service, context: TransformContext)
    -> Result<Arc<dyn Transform>>;

    async fn examine_source(&self, service: &Service, request: &DiscoverRequest) -> Result<Examined>;

    async fn open_source(&self, service: Service, context: SourceContext) -> Result<Box<dyn Source>>;

    async fn discover_lookup(&self, service: &Service, request: &LookupRequest) -> Result<SchemaRef>;

    /// Called at the first query, and again after it has failed with `Unavailable`.
    async fn open_lookup(
        &self,
        service: Service,
        request: &LookupRequest,
        keys: &[String],
    ) -> Result<Arc<dyn KeyedTable>>;

    /// Returns the planned settings.
    async fn describe_sink(&self, service: &Service, request: &SinkRequest) -> Result<Value>;

    async fn open_sink(
        &self,
        service: Service,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Sink>>;

    async fn committer(
        &self,
        _service: Service,
        _context: SinkContext,
        _staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        Ok(Box::new(NoLedger::default()))
    }
}

impl Protocol {
    pub(crate) fn adapter(self) -> &'static dyn Adapter {
        match self {
            Self::Flight => &crate::flight::Flight,
            Self::Plain => &crate::plain::Plain,
        }
    }
}
