//! Users' services in manifests: remote transforms, service sinks and their `config`.

use std::sync::Arc;

use arrow_schema::{Schema, SchemaRef};
use async_trait::async_trait;
use conveyor_model::connector::fields::{optional, required};
use conveyor_model::connector::{ConnectorSpec, FieldKind, Registry};
use conveyor_model::credit::Capacity;
use conveyor_model::lookup::{LookupConnector, LookupRequest};
use conveyor_model::plan::{Delivery, Mode, NodeOutput, Plan};
use conveyor_model::service::ServiceRef;
use conveyor_model::sink::{Committer, Sink, SinkConnector, SinkContext, Staging};
use conveyor_model::source::Pushdown;
use conveyor_model::transform::{
    Described, RemoteStep, Transform, TransformConnector, TransformContext, TransformRequest,
};
use conveyor_model::{Error, Result};
use conveyor_planner::{
    Answers, Compiled, Document, Options, Question, compile, compile_with, diff, edits, explain, questions,
};
use serde_json::{Value, json};

use crate::support::{assert_sound, catalog, not_here, pipeline, schema, show};

static GRPC: ConnectorSpec = ConnectorSpec {
    name: "grpc",
    doc: "A service.",
    fields: &[
        required("endpoint", FieldKind::Text, "Its address."),
        optional("timeout", FieldKind::Duration, "Deadline of a call."),
    ],
};

struct Service;

fn endpoint(config: &Value) -> Option<ServiceRef> {
    Some(ServiceRef::Endpoints(vec![config["endpoint"].as_str()?.to_owned()]))
}

#[async_trait]
impl LookupConnector for Service {
    fn spec(&self) -> &'static ConnectorSpec {
        &GRPC
    }
    fn as_transform(&self) -> Option<Arc<dyn TransformConnector>> {
        Some(Arc::new(Service))
    }
    async fn discover(&self, _: &LookupRequest) -> Result<SchemaRef> {
        not_here()
    }
    async fn load(&self, _: &LookupRequest) -> Result<Vec<arrow_array::RecordBatch>> {
        not_here()
    }
}

#[async_trait]
impl TransformConnector for Service {
    fn spec(&self) -> &'static ConnectorSpec {
        &GRPC
    }
    fn service(&self, config: &Value) -> Option<ServiceRef> {
        endpoint(config)
    }
    async fn describe(&self, _: &TransformRequest) -> Result<Described> {
        not_here()
    }
    async fn open(&self, _: TransformContext) -> Result<Arc<dyn Transform>> {
        not_here()
    }
}

#[async_trait]
impl SinkConnector for Service {
    fn spec(&self) -> &'static ConnectorSpec {
        &GRPC
    }
    fn service(&self, config: &Value) -> Option<ServiceRef> {
        endpoint(config)
    }
    fn delivery(&self, config: &Value) -> Delivery {
        if config["ledger"] == true { Delivery::ExactlyOnce } else { Delivery::AtLeastOnce }
    }
    fn check_schema(&self, _: &Value, _: &SchemaRef, _: Mode) -> Result<()> {
        Ok(())
    }
    async fn open(&self, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        not_here()
    }
    async fn committer(&self, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        not_here()
    }
}

/// The stub connectors, and `grpc` as a lookup, transform and sink.
pub(crate) fn registry() -> Registry {
    let mut registry = crate::support::registry();
    registry.add_lookup(Service);
    registry.add_sink(Service);
    registry
}

/// What a transform answers. Its endpoint says which one it is.
fn describe(request: &TransformRequest) -> Result<Described> {
    let all = request.input.fields().iter().map(|field| field.name().clone()).collect();
    let (reads, output) = match request.config["endpoint"].as_str().expect("text") {
        "same" => (all, request.input.clone()),
        "score" => (vec!["carrier".into(), "distance".into()], schema("carrier: string, score: float64")),
        "undeclared" => (all, Arc::new(Schema::new(request.declared.clone()))),
        "twice" => (all, Arc::new(Schema::new(vec![request.input.fields()[0].clone(); 2]))),
        _ => return Err(Error::bad_input("not-a-transform", "it is a sink").help("use it as a sink")),
    };
    let mut config = request.config.clone();
    config["protocol"] = "flight".into();
    Ok(Described { config, reads, output, notes: vec!["version 2".into()] })
}

/// Plans the first pipeline, with 2 subtasks by default. Returns the diagnostics as text if there is no plan.
fn planned(text: &str) -> std::result::Result<Compiled, String> {
    let mut catalog = catalog(Pushdown::No);
    catalog.registry = registry();
    let documents = [Document { name: "test.yaml".into(), text: text.into() }];
    let parsed = conveyor_planner::parse(&documents, &catalog.registry);
    if parsed.has_errors() {
        return Err(show(&parsed.diagnostics));
    }
    let (id, mut answers) = (parsed.objects.pipelines().remove(0), Answers::default());
    while let Some(question) = questions(&parsed.objects, &id, &catalog, &answers).pop() {
        let early = compile(&parsed.objects, &id, &catalog, &Options::default());
        assert!(early.is_err(), "there is no plan without the answers");
        match question {
            Question::Transform(_, request) => {
                answers.transforms.insert(request.name.to_string(), describe(&request));
            }
            Question::Sink(_, mut request) => {
                request.config["ledger"] = (request.config["endpoint"] == "ledger").into();
                answers.sinks.insert(request.name.to_string(), Ok(request.config));
            }
        }
    }
    let options = Options { default_parallelism: 2, ..Options::default() };
    let compiled =
        compile_with(&parsed.objects, &id, &catalog, &answers, &options).map_err(|all| show(&all))?;
    assert_sound(&compiled.plan);
    Ok(compiled)
}

fn plan(text: &str) -> Plan {
    planned(text).unwrap_or_else(|said| panic!("{said}")).plan
}

fn remote(plan: &Plan, node: usize) -> RemoteStep {
    RemoteStep::of(&plan.nodes[node].steps[0].op).expect("it can be read").expect("a remote step")
}

fn nodes(plan: &Plan) -> Vec<(&str, u32)> {
    plan.nodes.iter().map(|node| (node.name.as_str(), node.parallelism)).collect()
}

fn transform(name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: conveyor.etl/v1\nkind: Transform\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
    )
}

#[test]
fn each_remote_step_is_asked_about_its_input_and_has_a_node_to_itself() {
    let compiled = planned(&pipeline(
        "    - name: a\n      grpc: {endpoint: score}\n      parallelism: 3\n      \
         config: {n: 1.50, on: true, key: {secret: {env: KEY}}}\n    \
         - {name: b, grpc: {endpoint: same}}\n    - {name: c, filter: score > 1}",
    ))
    .unwrap();
    let plan = &compiled.plan;
    assert_eq!(nodes(plan), [("flights", 2), ("a", 3), ("b", 2), ("c", 2), ("out", 2)]);
    assert_eq!(
        plan.nodes[0].schema,
        schema("carrier: string, distance: int64"),
        "only what it reads is read"
    );
    let config = json!({"n": "1.50", "on": "true", "key": {"secret": {"env": "KEY"}}});
    assert_eq!(remote(plan, 1).config, json!({"endpoint": "score", "config": config, "protocol": "flight"}));
    assert_eq!(remote(plan, 2).reads, ["carrier", "score"]);
    let text = explain(&compiled);
    assert!(
        text.contains("transform grpc {endpoint: same, protocol: flight}, sending carrier, score"),
        "{text}"
    );
    assert!(text.contains("a: version 2"), "{text}");
}

#[test]
fn a_transform_object_with_a_connector_is_a_step_of_its_name() {
    let steps = "    - flights\n    - keep\n    - keep\n    - {name: last, use: keep, parallelism: 4}";
    let keep = "grpc: {endpoint: undeclared}, config: {a: b}, schema: {id: int64}, parallelism: 3";
    let plan =
        plan(&(pipeline(steps) + &transform("keep", keep) + &transform("flights", "grpc: {endpoint: same}")));
    let expected = [("flights", 2), ("flights-2", 2), ("keep", 3), ("keep-2", 3), ("last", 4), ("out", 2)];
    assert_eq!(nodes(&plan), expected);
    assert_eq!(
        (remote(&plan, 2).output, &remote(&plan, 2).config["config"]),
        (schema("id: int64"), &json!({"a": "b"}))
    );
}

#[test]
fn a_repair_keeps_the_id_of_a_remote_step_and_is_shown_as_an_edit() {
    let with = |settings: &str| plan(&pipeline(&format!("    - grpc: {{{settings}}}")));
    let (old, new) =
        (with("endpoint: same, config: {n: 1}"), with("endpoint: same, timeout: 1m, config: {n: 2}"));
    assert_eq!(nodes(&old), nodes(&new));
    assert_ne!(nodes(&old), nodes(&with("endpoint: score")));
    assert!(edits(&old, &new, &registry())[0].contains("became `transform grpc"));
    let changes = diff(Some(&old), &new, &registry());
    assert!(changes.loses_state().is_empty());
    assert!(changes.to_string().contains(r#"transform.config.config.n: "1" -> "2""#), "{changes}");
}

#[test]
fn a_service_sink_is_exactly_once_only_with_a_ledger() {
    for (endpoint, delivery) in [("ledger", Delivery::ExactlyOnce), ("plain", Delivery::AtLeastOnce)] {
        let sink = format!("grpc: {{endpoint: {endpoint}}}, config: {{table: t}}");
        let text = pipeline("    - grpc: {endpoint: score}").replace("file: {path: out.csv}", &sink);
        let compiled = planned(&text).unwrap();
        let NodeOutput::Sink(sink) = &compiled.plan.nodes[2].output else { panic!("no sink") };
        let ledger = delivery == Delivery::ExactlyOnce;
        assert_eq!(sink.config, json!({"endpoint": endpoint, "config": {"table": "t"}, "ledger": ledger}));
        assert_eq!(sink.delivery, delivery);
        assert_eq!(explain(&compiled).contains("at least once, since its service keeps no ledger"), !ledger);
    }
}

#[test]
fn mistakes_with_services_are_reported_once_at_their_place() {
    for (steps, wanted) in [
        ("{name: a, grpc: {endpoint: sink}}\n    - filter: x > 1", "`a` cannot be planned: it is a sink"),
        ("grpc: {endpoint: undeclared}", "returns no columns"),
        ("grpc: {endpoint: twice}", "two columns called `year`"),
        (
            "select: [carrier]\n    - grpc: {endpoint: score}",
            "reads the column `distance`, which its input lacks",
        ),
        (
            "grpc: {endpoint: score}\n    - dedupe: {key: [carrier], within: 1h, eventTime: time_hour}",
            "no column `time_hour`",
        ),
        ("grpc: {}", "`endpoint` is missing"),
        ("wasm: {module: a.wasm, function: f}", "built without the cargo feature `wasm`"),
        ("grcp: {endpoint: same}", "there is no `grcp` here"),
        ("{grpc: {endpoint: same}, confg: {}}", "did you mean `config`?"),
        ("{grpc: {endpoint: same}, schema: {a: integr}}", "unknown-type"),
        ("{grpc: {endpoint: same}, filter: 'true'}", "two-steps"),
        ("{grpc: {endpoint: same, config: {}}, config: {}}", "both inside `grpc` and next to it"),
        ("{grpc: {endpoint: same}, config: {a: [1]}}", "expected a single value or a secret"),
        ("{filter: 'true', config: {a: b}}", "it needs a connector to a service"),
        ("lookup: {file: {path: a}, on: id, config: {a: b}}", "`config`"),
        ("{split: {a: 'true'}, parallelism: 2}\n    - {from: a, filter: 'true'}", "a split has no subtasks"),
    ] {
        let said = planned(&pipeline(&format!("    - {steps}"))).unwrap_err();
        assert!(said.contains(wanted) && said.contains("test.yaml:"), "{steps}\n{said}");
        assert_eq!(said.matches("error[").count(), 1, "{steps}\n{said}");
    }
    for (spec, wanted) in [("", "`steps` is missing"), ("steps: [a], grpc: {endpoint: same}", "has both")] {
        let said = planned(&(pipeline("    - t") + &transform("t", spec))).unwrap_err();
        assert!(said.contains(wanted), "{said}");
    }
}

#[test]
fn a_step_has_its_own_parallelism_unless_rows_must_stay_in_order() {
    let steps = "    - {name: a, filter: day > 1, parallelism: 5}\n    - {use: t, parallelism: 3}";
    let inner = "steps: [{name: b, filter: day > 2}, {name: c, filter: day > 3, parallelism: 1}]";
    let plain = planned(&(pipeline(steps) + &transform("t", inner))).unwrap();
    assert_eq!(nodes(&plain.plan), [("flights", 2), ("a", 5), ("t.b", 3), ("t.c", 1), ("out", 2)]);
    assert!(plain.warnings.is_empty());

    let steps = "    - {name: a, grpc: {endpoint: same}, parallelism: 5}\n    - {name: b, filter: day > 1, parallelism: 1}";
    let keyed = planned(&pipeline(steps).replace("out.csv", "out, options: {key: carrier}")).unwrap();
    assert_eq!(nodes(&keyed.plan), [("flights", 2), ("a", 2), ("b", 1), ("out", 2)]);
    assert_eq!(keyed.warnings.iter().map(|w| w.code).collect::<Vec<_>>(), ["parallelism-ignored"]);

    let source = |name| format!("{{name: {name}, file: {{path: in}}, eventTime: {{column: time_hour}}}}");
    let sources =
        format!("merge: {{strategy: event_time}}\n  sources: [{}, {}]", source("flights"), source("source"));
    let merged =
        planned(&pipeline(steps).replace("source: {name: flights, file: {path: in.csv}}", &sources)).unwrap();
    assert_eq!(nodes(&merged.plan)[2..], [("merge", 1), ("a", 1), ("b", 1), ("out", 1)]);
    assert_eq!(merged.warnings.iter().map(|w| w.code).collect::<Vec<_>>(), ["parallelism-ignored"]);
}

#[test]
fn a_capacity_is_divided_among_the_channels_of_its_step() {
    let steps = "    - {name: a, filter: day > 1, parallelism: 5, capacity: 1000}\n    - {name: b, filter: day > 2, parallelism: 1, capacity: 5KiB}";
    let plan = planned(&pipeline(steps)).unwrap().plan;
    let edges: Vec<_> = plan.edges.iter().map(|edge| (&*edge.name, edge.window_bytes)).collect();
    assert_eq!(edges, [("flights->a", 8 << 20), ("a->b", 1024), ("b->out", 8 << 20)]);
    let capacities: Vec<_> = plan.edges.iter().map(|edge| edge.capacity).collect();
    assert_eq!(capacities, [Some(Capacity::Rows(100)), Some(Capacity::Bytes(1024)), None]);
    assert!(planned(&pipeline(&steps.replace("1000", "0"))).is_err());
}

#[test]
fn the_delays_under_dlq_are_the_default_retry_policy() {
    let text = pipeline("    - filter: day > 1").replace("etl.router/v1", "conveyor.router/v1")
        + "  enabled: true\n  dlq: {retryBackoffMs: 250, maxRetryBackoffMs: 4000}\n";
    let delays = |text: &str| {
        let plan = serde_json::to_value(plan(text)).unwrap();
        let both =
            [&plan["nodes"][0]["input"]["source"]["retry"], &plan["nodes"][1]["output"]["sink"]["retry"]];
        both.map(|retry| (retry["baseMs"].as_u64().unwrap(), retry["maxMs"].as_u64().unwrap()))
    };
    assert_eq!(delays(&text), [(250, 4000); 2]);
    assert_eq!(
        delays(&text.replace("name: out,", "name: out, retry: {base: 1s},")),
        [(250, 4000), (1000, 10_000)]
    );
}

#[test]
fn a_named_schema_declares_and_checks_the_output_of_a_remote_step() {
    let text = |endpoint: &str| {
        pipeline(&format!("    - {{name: a, grpc: {{endpoint: {endpoint}}}, schemaRef: ids}}"))
            + &crate::named_schemas::document("ids", "columns: {id: int64}")
    };
    assert_eq!(remote(&plan(&text("undeclared")), 1).output, schema("id: int64"));
    let said = planned(&text("score")).unwrap_err();
    assert!(said.contains("the step `a` does not match version 1 of the schema `ids`"), "{said}");
}
