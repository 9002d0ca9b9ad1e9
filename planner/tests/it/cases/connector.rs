//! The connector `stub`, in every role. A case lists what it can do, as in `stub: {path: a, has: [changes]}`.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use conveyor_model::Result;
use conveyor_model::connector::fields::{optional, required};
use conveyor_model::connector::files::{Files, RefusedOption};
use conveyor_model::connector::{ConnectorSpec, Descriptor, FieldKind, Registry};
use conveyor_model::lookup::{LookupConnector, LookupRequest};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::rebuild::Support;
use conveyor_model::replica::{ReplicaSink, ReplicaSource};
use conveyor_model::runs::WriteMode;
use conveyor_model::service::ServiceRef;
use conveyor_model::sink::{OutputInfo, Product, SinkConnector, TargetInfo};
use conveyor_model::source::{
    DiscoverRequest, Discovered, SavedRecords, Source, SourceConnector, SourceContext,
};
use conveyor_model::transform::{
    Described, Transform, TransformConnector, TransformContext, TransformRequest,
};
use serde_json::{Value, json};

use crate::support::not_here;

const TRAITS: &[&str] = &[
    "changes",
    "tables",
    "oneRead",
    "service",
    "unchangedValues",
    "marksRejected",
    "noDeletes",
    "equalRows",
    "deletionColumn",
    "replace",
    "serial",
];

static STUB: ConnectorSpec = ConnectorSpec {
    name: "stub",
    doc: "A table of the tests.",
    fields: &[
        required("path", FieldKind::Path, "The name of the table."),
        optional("has", FieldKind::List(&FieldKind::OneOf(TRAITS)), "What sets it apart."),
        optional("key", FieldKind::List(&FieldKind::Text), "The key of a sink."),
        optional("pushdown", FieldKind::OneOf(&["exact", "prune"]), "How a source applies conditions."),
        optional("rebuild", FieldKind::OneOf(&["never", "target", "partitions"]), "What a sink replaces."),
        optional("per", FieldKind::Text, "What a transform is called on."),
    ],
};

static DATABASE: ConnectorSpec = ConnectorSpec { name: "database", doc: STUB.doc, fields: STUB.fields };

#[derive(Debug)]
struct Stub;

/// A sink that writes no files, and so cannot share its target.
struct Database;

pub(super) fn registry() -> Registry {
    let mut registry = Registry::default();
    registry.add_source(Stub);
    registry.add_sink(Stub);
    registry.add_sink(Database);
    registry.add_lookup(Stub);
    registry
}

fn has(config: &Value, word: &str) -> bool {
    config["has"].as_array().is_some_and(|words| words.contains(&json!(word)))
}

fn descriptor() -> Descriptor {
    let mut descriptor = Descriptor::from_spec(&STUB);
    descriptor.abilities.deletes_by_key = |config, _| !has(config, "noDeletes");
    descriptor.abilities.one_row = Some(json!({"path": "a"}));
    descriptor.abilities.prints = Some(json!({"path": "screen"}));
    descriptor.abilities.files = Some(&Stub);
    descriptor
}

#[async_trait]
impl SourceConnector for Stub {
    fn spec(&self) -> &'static ConnectorSpec {
        &STUB
    }
    fn descriptor(&self) -> Descriptor {
        descriptor()
    }
    fn replica_support(&self) -> Option<&dyn ReplicaSource> {
        Some(self)
    }
    fn service(&self, config: &Value) -> Option<ServiceRef> {
        has(config, "service").then(|| ServiceRef::Endpoints(Vec::new()))
    }
    fn reads_product(&self, config: &Value, product: &str) -> bool {
        config["path"] == product
    }
    fn is_rereadable(&self, config: &Value) -> bool {
        !has(config, "oneRead")
    }
    async fn discover(&self, _: &DiscoverRequest) -> Result<Discovered> {
        not_here()
    }
    async fn open(&self, _: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        not_here()
    }
}

impl ReplicaSource for Stub {
    fn reads_changes(&self, config: &Value) -> bool {
        has(config, "changes")
    }
    fn offers_tables(&self, config: &Value) -> bool {
        has(config, "tables")
    }
    fn omits_unchanged_values(&self, config: &Value) -> bool {
        has(config, "unchangedValues")
    }
    fn marks_rejected(&self, config: &Value) -> bool {
        has(config, "marksRejected")
    }
}

impl SinkConnector for Stub {
    fn spec(&self) -> &'static ConnectorSpec {
        &STUB
    }
    fn descriptor(&self) -> Descriptor {
        descriptor()
    }
    fn replica_support(&self) -> Option<&dyn ReplicaSink> {
        Some(self)
    }
    fn delivery(&self, _: &Value) -> Delivery {
        Delivery::ExactlyOnce
    }
    fn check_schema(&self, _: &Value, _: &SchemaRef, _: Mode) -> Result<()> {
        Ok(())
    }
    fn target_info(&self, config: &Value) -> TargetInfo {
        TargetInfo {
            key_columns: serde_json::from_value(config["key"].clone()).unwrap_or_default(),
            serial: has(config, "serial"),
            ..TargetInfo::default()
        }
    }

    fn output_info(&self, config: &Value, _: &SchemaRef, _: Mode) -> OutputInfo {
        OutputInfo {
            product: config["path"].as_str().map(|path| Product { name: path.to_owned(), only: false }),
            ..OutputInfo::default()
        }
    }

    fn write_mode(&self, config: &Value, _: Delivery) -> WriteMode {
        if has(config, "replace") {
            WriteMode::Replace
        } else if config["key"].is_array() {
            WriteMode::Upsert
        } else {
            WriteMode::Append
        }
    }
    fn rebuilds(&self, config: &Value) -> Support {
        match config["rebuild"].as_str() {
            Some("never") => Support::Never,
            Some("target") => Support::Target,
            Some(_) => Support::Partitions,
            None => Support::OwnOutput,
        }
    }
}

impl ReplicaSink for Stub {
    fn keeps_unchanged_values(&self, config: &Value) -> bool {
        has(config, "unchangedValues")
    }
    fn deletion_column(&self, config: &Value) -> Option<String> {
        has(config, "deletionColumn").then(|| "is_deleted".to_owned())
    }
    fn deletes_equal_rows(&self, config: &Value) -> bool {
        has(config, "equalRows")
    }
}

#[async_trait]
impl LookupConnector for Stub {
    fn spec(&self) -> &'static ConnectorSpec {
        &STUB
    }
    fn as_transform(&self) -> Option<Arc<dyn TransformConnector>> {
        Some(Arc::new(Stub))
    }
    async fn discover(&self, _: &LookupRequest) -> Result<SchemaRef> {
        not_here()
    }
    async fn load(&self, _: &LookupRequest) -> Result<Vec<RecordBatch>> {
        not_here()
    }
}

#[async_trait]
impl TransformConnector for Stub {
    fn spec(&self) -> &'static ConnectorSpec {
        &STUB
    }
    fn service(&self, _: &Value) -> Option<ServiceRef> {
        None
    }
    async fn describe(&self, _: &TransformRequest) -> Result<Described> {
        not_here()
    }
    async fn open(&self, _: TransformContext) -> Result<Arc<dyn Transform>> {
        not_here()
    }
}

impl Files for Stub {
    fn read(&self, paths: &[String], _: &Value) -> Value {
        json!({"path": paths[0], "pushdown": "exact"})
    }
    /// Refuses every option.
    fn copy_to(
        &self,
        path: &str,
        options: &[(&str, &[String])],
        other_paths: &[&str],
        refused: &mut Vec<RefusedOption>,
    ) -> Value {
        for (index, option) in options.iter().enumerate() {
            refused.push(RefusedOption::new(
                index,
                format!("{option:?} next to {other_paths:?}"),
                "remove it",
            ));
        }
        json!({"path": path})
    }
    fn path<'a>(&self, config: &'a Value) -> Option<&'a str> {
        config["path"].as_str()
    }
    fn frame(&self, path: &str) -> Value {
        json!({"path": path})
    }
    fn is_frame(&self, _: &Value) -> bool {
        false
    }
    fn export(&self, path: &str, _: &str) -> Value {
        json!({"path": path})
    }
}

impl SinkConnector for Database {
    fn spec(&self) -> &'static ConnectorSpec {
        &DATABASE
    }
    fn delivery(&self, _: &Value) -> Delivery {
        Delivery::ExactlyOnce
    }
    fn check_schema(&self, _: &Value, _: &SchemaRef, _: Mode) -> Result<()> {
        Ok(())
    }
    fn rebuilds(&self, _: &Value) -> Support {
        Support::Target
    }
}
