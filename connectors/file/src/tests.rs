//! Conformance tests of the file connector, and cases that the suite does not cover.

mod avro;
mod backlog;
mod columnar;
mod edits;
mod epochs;
mod files;
mod framing;
mod generations;
mod known;
mod lookups;
mod many;
mod pieces;
mod positions;
mod remembered;
mod rotated;
mod runs;
mod saved;
mod shapes;
mod shared;
mod sinks;
mod sources;
mod stores;
mod unfinished;
mod upserted;
mod waiting;
mod watched;

use std::path::Path;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::FieldRef;
use conveyor_connector_sdk::conformance::fixtures::{predicates, rows};
use conveyor_connector_sdk::conformance::{TestClock, show};
use conveyor_model::origin::RowIds;
use conveyor_model::plan::Mode;
use conveyor_model::predicate::Predicate;
use conveyor_model::source::{DiscoverRequest, Examined, Read, Source, SourceConnector, SourceContext};
use conveyor_model::{Batch, Error, Origin, PipelineId, Positions, Result};
use serde_json::Value;

use crate::FileSourceConnector;

/// Wraps rows as a source's output.
fn batch_of(rows: RecordBatch) -> Batch {
    let ids = RowIds::Range { start: 0, len: rows.num_rows() };
    Batch::new(rows, Origin::new("s".into(), "x".into(), ids))
}

fn batch(from: i64, len: i64) -> Batch {
    batch_of(rows(from, len))
}

/// Opens a file source on all columns.
async fn open(config: &Value, mode: Mode, restore: Positions) -> Result<Box<dyn Source>> {
    open_ordered(config, mode, restore, false).await
}

/// As [`open`]; `ordered` as for a source with an event time.
async fn open_ordered(
    config: &Value,
    mode: Mode,
    restore: Positions,
    ordered: bool,
) -> Result<Box<dyn Source>> {
    open_declared(config, mode, restore, ordered, Vec::new()).await
}

/// As [`open_ordered`]; the manifest declares these columns.
async fn open_declared(
    config: &Value,
    mode: Mode,
    restore: Positions,
    ordered: bool,
    declared: Vec<FieldRef>,
) -> Result<Box<dyn Source>> {
    let connector = FileSourceConnector::default();
    let request = DiscoverRequest {
        name: "s".into(),
        config: config.clone(),
        declared,
        mode,
        keeps_other_fields: false,
        queried_tables: Vec::new(),
    };
    let examined = connector.examine(&request, &Positions::new()).await?;
    connector.open(SourceContext { ordered, ..context(examined, mode, restore) }, None).await
}

/// The context for a file source's only subtask, with all columns.
fn context(examined: Examined, mode: Mode, restore: Positions) -> SourceContext {
    let found = examined.discovered;
    SourceContext {
        pipeline: PipelineId::new("default", "case"),
        name: "s".into(),
        config: examined.config,
        projection: found.schema.fields().iter().map(|f| f.name().clone()).collect(),
        full_schema: found.schema,
        predicate: Predicate::default(),
        mode,
        ordered: false,
        subtask: 0,
        parallelism: 1,
        batch_rows: 10,
        restore,
        clock: Arc::new(TestClock::default()),
        usage: Default::default(),
    }
}

/// Reads a source to its end, or to an error.
async fn drain(source: &mut dyn Source) -> (Vec<String>, Option<Error>) {
    let mut seen = Vec::new();
    loop {
        match source.read().await {
            Ok(Read::Rows(rows)) => seen.extend(show(rows.batch.rows())),
            Ok(Read::Idle) => {}
            Ok(Read::End) => return (seen, None),
            Err(e) => return (seen, Some(e)),
        }
    }
}

/// All rows under a path, as text; empty if there are no files.
async fn read_path(config: &Value) -> Vec<String> {
    match open(config, Mode::Job, Positions::new()).await {
        Ok(mut source) => {
            let (rows, error) = drain(&mut *source).await;
            assert!(error.is_none(), "{error:?}");
            rows
        }
        Err(e) if ["no-files", "file-not-found"].contains(&e.code()) => Vec::new(),
        Err(e) => panic!("{e}"),
    }
}

fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}
