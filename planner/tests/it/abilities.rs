//! The planner follows what a connector declares, whatever the connector and its settings are called.

use arrow_schema::SchemaRef;
use async_trait::async_trait;
use conveyor_model::Result;
use conveyor_model::connector::fields::optional;
use conveyor_model::connector::files::{Files, RefusedOption};
use conveyor_model::connector::{ConnectorSpec, Descriptor, FieldKind, Registry, Syntax};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::rebuild::Support;
use conveyor_model::sink::{Committer, Sink, SinkConnector, SinkContext, Staging};
use conveyor_model::source::{
    DiscoverRequest, Discovered, SavedRecords, Source, SourceConnector, SourceContext,
};
use conveyor_planner::{Document, Objects, Parsed};
use serde_json::{Value, json};
use std::sync::Arc;

use crate::support::{not_here, show};

static SHELF: ConnectorSpec = ConnectorSpec {
    name: "shelf",
    doc: "Rows at a place.",
    fields: &[optional("place", FieldKind::Text, "Where the rows are.")],
};

#[derive(Debug)]
struct Shelf;

fn descriptor() -> Descriptor {
    let mut descriptor = Descriptor::from_spec(&SHELF);
    descriptor.settings[0].syntax = Some(Syntax::Glob);
    descriptor.abilities.files = Some(&Shelf);
    descriptor.abilities.one_row = Some(json!({"place": "one row"}));
    descriptor.abilities.prints = Some(json!({"place": "screen"}));
    descriptor
}

impl Files for Shelf {
    fn read(&self, paths: &[String], _: &Value) -> Value {
        json!({"place": paths[0]})
    }
    fn copy_to(
        &self,
        path: &str,
        options: &[(&str, &[String])],
        other_paths: &[&str],
        refused: &mut Vec<RefusedOption>,
    ) -> Value {
        if let Some(index) = options.iter().position(|(name, _)| *name == "overwrite") {
            refused.push(RefusedOption::new(index, format!("it would delete {other_paths:?}"), "remove it"));
        }
        json!({"place": path})
    }
    fn path<'a>(&self, config: &'a Value) -> Option<&'a str> {
        config["place"].as_str()
    }
    fn frame(&self, path: &str) -> Value {
        json!({"place": path})
    }
    fn is_frame(&self, _: &Value) -> bool {
        false
    }
    fn export(&self, path: &str, _: &str) -> Value {
        json!({"place": path})
    }
}

#[async_trait]
impl SourceConnector for Shelf {
    fn spec(&self) -> &'static ConnectorSpec {
        &SHELF
    }
    fn descriptor(&self) -> Descriptor {
        descriptor()
    }
    fn is_rereadable(&self, _: &Value) -> bool {
        true
    }
    async fn discover(&self, _: &DiscoverRequest) -> Result<Discovered> {
        not_here()
    }
    async fn open(&self, _: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        not_here()
    }
}

#[async_trait]
impl SinkConnector for Shelf {
    fn spec(&self) -> &'static ConnectorSpec {
        &SHELF
    }
    fn descriptor(&self) -> Descriptor {
        descriptor()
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
    async fn open(&self, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        not_here()
    }
    async fn committer(&self, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        not_here()
    }
}

fn parse(name: &str, text: &str) -> Parsed {
    let mut registry = Registry::default();
    registry.add_source(Shelf);
    registry.add_sink(Shelf);
    conveyor_planner::parse(&[Document { name: name.into(), text: text.into() }], &registry)
}

fn valid(name: &str, text: &str) -> Objects {
    let parsed = parse(name, text);
    assert!(!parsed.has_errors(), "{}", show(&parsed.diagnostics));
    parsed.objects
}

/// The place that the first source reads.
fn place(objects: &Objects) -> Value {
    let (connector, request) = objects.discoveries(&objects.pipelines()[0]).sources.remove(0);
    assert_eq!(connector, "shelf");
    request.config["place"].clone()
}

const MANIFEST: &str = "
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: orders}
spec:
  params: {shop: {default: 'a*'}}
  sources: [{name: orders, shelf: {place: 'in/${params.shop}'}}]
  sinks: [{name: out, shelf: {place: out}}]
";

#[test]
fn a_script_uses_the_connectors_that_offer_to_run_it() {
    assert_eq!(place(&valid("job.sql", "COPY (FROM 'in.csv') TO 'out.csv'")), "in.csv");
    assert_eq!(place(&valid("job.sql", "SELECT 1")), "one row");
}

#[test]
fn a_refused_option_of_copy_is_reported_at_its_place() {
    let parsed = parse("job.sql", "COPY (FROM 'in.csv') TO 'out' (HEADER,\n  OVERWRITE)");
    let shown = show(&parsed.diagnostics);
    assert!(shown.contains(r#"it would delete ["in.csv"]"#) && shown.contains("job.sql:2:3"), "{shown}");
}

#[test]
fn a_script_is_refused_without_such_connectors() {
    let script = Document { name: "job.sql".into(), text: "FROM 'in.csv'".into() };
    assert!(conveyor_planner::parse(&[script], &Registry::default()).has_errors());
}

#[test]
fn a_wrapper_under_another_name_does_not_take_over_scripts() {
    let mut registry = Registry::default();
    registry.add_source(Shelf);
    registry.sources.insert("archive", registry.sources["shelf"].clone());
    assert_eq!(registry.file_source().unwrap().0, "shelf");
}

#[test]
fn a_parameter_is_escaped_in_the_declared_syntax() {
    assert_eq!(place(&valid("job.yaml", MANIFEST)), "in/a[*]");
}

#[test]
fn a_frame_is_read_by_the_connector_for_files() {
    let mut objects = valid("job.yaml", MANIFEST);
    let pipeline = objects.pipelines().remove(0);
    objects.use_frames(&pipeline, &[("orders".into(), "frame.arrow".into())], &[]).unwrap();
    assert_eq!(place(&objects), "frame.arrow");
}
