//! What differs for plain gRPC services: they do not describe themselves, and a source is only read once.

use conveyor_model::Positions;
use conveyor_model::lookup::LookupRequest;
use conveyor_model::plan::Mode;
use conveyor_model::predicate::Predicate;
use conveyor_model::source::{DiscoverRequest, Read, SourceContext};
use conveyor_model::transform::TransformRequest;

use super::{STAGE, Seen, Suite, sink, skip};
use crate::codes;
use crate::settings::Protocol;

/// The first kind that planning would accept the service as. A lookup comes first, since it can also be a step.
pub(super) async fn kind(suite: &Suite) -> Seen<Option<&'static str>> {
    let (adapter, service, rows) = (Protocol::Plain.adapter(), &suite.service, suite.rows());
    let (config, input) = (suite.settings.clone(), rows.schema());
    let keys: Vec<_> = input.fields().iter().map(|field| field.name().clone()).collect();
    let declared = input.fields().to_vec();
    let lookup =
        LookupRequest { name: STAGE.into(), config: config.clone(), declared, projection: Vec::new() };
    let transform = TransformRequest { name: STAGE.into(), config, input, declared: Vec::new() };
    for kind in ["lookup", "transform", "sink", "source"] {
        let planned = match kind {
            "lookup" => adapter.open_lookup(service.clone(), &lookup, &keys).await.map(drop),
            "transform" => adapter.describe_transform(service, &transform).await.map(drop),
            "sink" => adapter.describe_sink(service, &sink::request(suite, &rows)).await.map(drop),
            _ => adapter.examine_source(service, &source_request(suite)).await.map(drop),
        };
        match planned {
            Ok(()) => return Ok(Some(kind)),
            Err(error) if error.code() == codes::SERVICE_KIND => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

fn source_request(suite: &Suite) -> DiscoverRequest {
    DiscoverRequest {
        name: STAGE.into(),
        config: suite.settings.clone(),
        declared: Vec::new(),
        mode: Mode::Job,
        keeps_other_fields: false,
        queried_tables: Vec::new(),
    }
}

/// Reads one batch, and acknowledges nothing.
pub(super) async fn read(suite: &Suite) -> Seen {
    let examined = suite.adapter().examine_source(&suite.service, &source_request(suite)).await?;
    let schema = examined.discovered.schema;
    let context = SourceContext {
        pipeline: suite.pipeline.clone(),
        name: STAGE.into(),
        config: examined.config,
        projection: schema.fields().iter().map(|field| field.name().clone()).collect(),
        full_schema: schema,
        predicate: Predicate::default(),
        mode: Mode::Job,
        ordered: false,
        subtask: 0,
        parallelism: 1,
        batch_rows: 8,
        restore: Positions::default(),
        clock: suite.clock.clone(),
        usage: Default::default(),
    };
    let mut source = suite.adapter().open_source(suite.service.clone(), context).await?;
    let reading = async {
        loop {
            match source.read().await? {
                Read::Rows(rows) => return Ok(format!("a batch of {} rows", rows.batch.rows().num_rows())),
                Read::End => return skip("it has no rows"),
                Read::Idle => tokio::time::sleep(std::time::Duration::from_millis(20)).await,
            }
        }
    };
    let timeout = suite.service.settings.calls.timeout;
    tokio::time::timeout(timeout, reading)
        .await
        .unwrap_or_else(|_| skip("it sent no rows; give it some, or raise --timeout"))
}
