//! Connectors for planning only: nothing is ever opened except the targets' ledgers, which are empty.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use async_trait::async_trait;
use conveyor_model::connector::{ConnectorSpec, FieldKind, FieldSpec, Registry};
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{Committer, Sink, SinkConnector, SinkContext, Staging};
use conveyor_model::source::{
    DiscoverRequest, Discovered, Pushdown, SavedRecords, Source, SourceConnector, SourceContext,
};
use conveyor_model::{Epoch, Error, Result};
use parking_lot::Mutex;

static IN: ConnectorSpec = ConnectorSpec { name: "in", doc: "Rows.", fields: &[PATH] };
static OUT: ConnectorSpec = ConnectorSpec { name: "out", doc: "Rows.", fields: &[PATH] };
const PATH: FieldSpec =
    FieldSpec { name: "path", kind: FieldKind::Text, required: true, default: None, doc: "Where." };

struct In;
struct Out;

fn never<T>() -> Result<T> {
    Err(Error::runtime("not-here", "routers open no connector"))
}

#[async_trait]
impl SourceConnector for In {
    fn spec(&self) -> &'static ConnectorSpec {
        &IN
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        if request.config["path"] == "away" {
            return Err(Error::unavailable("source-away", "the source does not answer"));
        }
        // An absolute path stands for a service, which is up once that file exists.
        let path = std::path::Path::new(request.config["path"].as_str().unwrap_or_default());
        if path.is_absolute() && !path.exists() {
            return Err(Error::unavailable(crate::codes::SERVICE_UNAVAILABLE, "it does not answer"));
        }
        let schema = Schema::new(vec![
            Field::new("id", DataType::Int64, true),
            Field::new("name", DataType::Utf8, true),
            Field::new("at", DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())), true),
        ]);
        Ok(Discovered {
            schema: Arc::new(schema),
            projection: true,
            predicate: Pushdown::No,
            notes: Vec::new(),
        })
    }

    async fn open(&self, _: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        never()
    }
}

#[async_trait]
impl SinkConnector for Out {
    fn spec(&self) -> &'static ConnectorSpec {
        &OUT
    }

    fn delivery(&self, _: &serde_json::Value) -> Delivery {
        Delivery::ExactlyOnce
    }

    fn check_schema(&self, _: &serde_json::Value, _: &SchemaRef, _: Mode) -> Result<()> {
        Ok(())
    }

    async fn open(&self, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        never()
    }

    async fn committer(&self, context: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(Box::new(Target { slow: context.config["path"] == "slow" }))
    }
}

/// Targets that are being asked, and the most that ever were at the same time.
pub(super) static ASKED: Mutex<(u32, u32)> = Mutex::new((0, 0));

/// A target without rows; a slow one answers as an object store elsewhere does.
struct Target {
    slow: bool,
}

#[async_trait]
impl Committer for Target {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        if self.slow {
            {
                let mut asked = ASKED.lock();
                asked.0 += 1;
                asked.1 = asked.1.max(asked.0);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
            ASKED.lock().0 -= 1;
        }
        Ok(None)
    }

    async fn commit(&mut self, _: Epoch, _: &[StagedRef], _: bool) -> Result<()> {
        never()
    }
}

/// `in` reads, `out` writes.
pub(super) fn registry() -> Registry {
    Registry {
        sources: BTreeMap::from([("in", Arc::new(In) as Arc<dyn SourceConnector>)]),
        sinks: BTreeMap::from([("out", Arc::new(Out) as Arc<dyn SinkConnector>)]),
        lookups: BTreeMap::new(),
    }
}
