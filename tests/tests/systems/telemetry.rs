//! Export over OTLP, read by the receiver of the OpenTelemetry Collector (`tests/otlp`).

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::failure::succeed;
use conveyor_tests::servers::{Server, install};
use conveyor_tests::workspace::root;
use conveyor_tests::{binary, python};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A transform that returns the trace context of its call.
const FUNCTION: &str = r#"
import pyarrow as pa

def tag(batch, stage):
    return batch.append_column("parent", pa.array([stage.traceparent] * batch.num_rows, pa.string()))
"#;

/// A folder with `p.yaml`. One of its three rows does not parse.
fn pipeline(more: &str) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    let manifest = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec: {{mode: job, parallelism: 1, dlq: {{maxRatio: 1}}, \
         source: {{name: in, file: {{path: in.csv}}, schema: {{n: int64}}}}, sink: {{name: out, file: {{path: out.csv}}}}, {more}}}\n"
    );
    let rows = "n,who\n1,private\n2,private\nprivate,private\n";
    for (name, text) in [("p.yaml", manifest.as_str()), ("in.csv", rows), ("function.py", FUNCTION)] {
        fs::write(folder.path().join(name), text).expect("a file");
    }
    folder
}

fn receiver(protocol: &str, mut settings: Value) -> Server {
    let program = install::go_module("tests/otlp").expect("the receiver can be built");
    let started = Server::start(|address, _| {
        (settings["endpoint"], settings["include_metadata"]) = (json!(address), json!(true));
        let mut command = Command::new(program);
        command.arg(json!({"protocols": {protocol: settings}}).to_string());
        Ok(command)
    });
    started.expect("the receiver starts")
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn attribute<'a>(of: &'a Value, key: &str) -> &'a str {
    let value = items(&of["attributes"]).find(|one| one["key"] == key).map(|one| &one["value"]).expect(key);
    value["stringValue"].as_str().or(value["intValue"].as_str()).expect("text or a number")
}

/// The `Spans` or `Metrics` received so far, each with the `process` that sent it and its `authorization`.
fn received(receiver: &Server, what: &str) -> Vec<Value> {
    let text = fs::read_to_string(receiver.path("said")).expect("its output");
    assert!(!text.contains("private"), "{text}");
    let mut all = Vec::new();
    // The last line may be incomplete.
    for line in text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        let sent = &line["request"][format!("resource{what}")][0];
        for mut one in items(&sent[format!("scope{what}")][0][what.to_lowercase()]).cloned() {
            one["process"] = attribute(&sent["resource"], "service.instance.id").into();
            one["authorization"] = line["authorization"][0].clone();
            all.push(one);
        }
    }
    all
}

/// The spans from the source to the sink, once all have arrived.
fn path(receiver: &Server) -> Option<Vec<Value>> {
    let spans = received(receiver, "Spans");
    let parent = |child: &&Value| {
        spans
            .iter()
            .find(|span| span["spanId"] == child["parentSpanId"] && span["traceId"] == child["traceId"])
    };
    let sink = spans.iter().find(|span| span["name"] == "sink out");
    let mut path: Vec<_> = std::iter::successors(sink, parent).cloned().collect();
    path.reverse();
    (path.first()?["name"] == "source in").then_some(path)
}

/// Runs the pipeline with these `OTEL_EXPORTER_OTLP_` variables.
fn run(folder: &Path, variables: &[(&str, &str)]) -> Command {
    let mut command = binary::command().expect("the program");
    command.args(["run", "p.yaml"]).current_dir(folder);
    command.envs(variables.iter().map(|(name, value)| (format!("OTEL_EXPORTER_OTLP_{name}"), value)));
    command
}

#[test]
fn a_trace_crosses_two_sidecars_and_a_service() {
    let (receiver, code) = (receiver("grpc", json!({})), pipeline(""));
    let service = Server::start(|address, _| {
        let mut command = Command::new(python::with("pyarrow==27.0.0")?);
        command.args(["-B", "-m", "conveyor_service", "function.py", "tag"]).current_dir(&code);
        command
            .env("CONVEYOR_SERVICE_PORT", address.port().to_string())
            .env("PYTHONPATH", root().join("sdk/python"));
        Ok(command)
    });
    let service = service.expect("the service starts");
    let folder = pipeline(&format!(
        "placement: {{spread: true}}, steps: [{{name: odd, filter: n % 2 = 1}}, {{name: tag, grpc: {{endpoint: '{}'}}}}]",
        service.address
    ));
    let settings = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", &*format!("http://{}", receiver.address)),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
        ("OTEL_TRACES_SAMPLER", "always_on"),
        ("OTEL_BSP_SCHEDULE_DELAY", "100"),
        ("OTEL_METRIC_EXPORT_INTERVAL", "1000"),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let options = Options { routers: 1, sidecars: 2, settings: settings.into(), ..Options::default() };
    let cluster = Cluster::start(&options, folder.path()).expect("a cluster");
    let mut apply = cluster.ctl(&["apply", "-f", "p.yaml", "--wait", "1m"]).expect("the program");
    succeed(apply.current_dir(&folder)).expect("the job finishes");

    let path = cluster.wait("the whole trace", |_| path(&receiver)).expect("it arrives");
    let text = |span: &Value, key: &str| span[key].as_str().expect("text").to_owned();
    let processes = |all: &[Value]| all.iter().map(|one| text(one, "process")).collect::<BTreeSet<_>>();
    let names: Vec<_> = path.iter().map(|span| text(span, "name")).collect();
    assert_eq!(names, ["source in", "step odd", "step tag", "sink out"]);
    assert_eq!(Vec::from_iter(processes(&path)), ["sidecar-1", "sidecar-2"]);
    let written = fs::read_to_string(folder.path().join("out.csv")).expect("the output");
    let call = format!("00-{}-{}-01", text(&path[2], "traceId"), text(&path[2], "spanId"));
    assert!(written.contains(&call), "{call} is not in {written}");
    let from_all = |_: &Cluster| (processes(&received(&receiver, "Metrics")).len() == 3).then_some(());
    cluster.wait("the metrics of each process", from_all).expect("they arrive");

    let lineage = cluster.json(&["lineage", "p"]).expect("the lineage of a cluster's pipeline");
    let origins = items(&lineage[0]["outputs"][0]["columns"][2]["origins"]);
    let origins: Value = origins.map(|origin| json!([origin["column"], origin["opaque"]])).collect();
    assert_eq!(origins, json!([["n", true], ["who", true]]));
}

#[test]
fn a_run_sends_everything_at_its_exit_with_tls_headers_and_compression() {
    let certs = tempfile::tempdir().expect("a folder");
    succeed(binary::command().expect("the program").args(["certs", "--out"]).arg(certs.path()))
        .expect("certificates");
    let [ca, cert, key] =
        ["ca.crt", "router-1.crt", "router-1.key"].map(|name| certs.path().join(name).display().to_string());
    for (server, protocol) in [("grpc", "grpc"), ("http", "http/protobuf")] {
        let receiver =
            receiver(server, json!({"tls": {"cert_file": cert, "key_file": key, "client_ca_file": ca}}));
        let (folder, url) = (pipeline(""), format!("https://{}", receiver.address));
        let variables = [
            ("ENDPOINT", url.as_str()),
            ("PROTOCOL", protocol),
            ("CERTIFICATE", &ca),
            ("CLIENT_CERTIFICATE", &cert),
            ("CLIENT_KEY", &key),
            ("HEADERS", "Authorization=Basic%20YQ=="),
            ("COMPRESSION", "gzip"),
            ("TIMEOUT", "60000"),
        ];
        let ran = succeed(&mut run(folder.path(), &variables)).expect("it succeeds");
        let path = path(&receiver).unwrap_or_else(|| panic!("{ran:?}"));
        assert_eq!(path[0]["authorization"], "Basic YQ==");
        assert_eq!(
            ["in", "out", "failed"].map(|rows| attribute(&path[0], &format!("conveyor.rows.{rows}"))),
            ["3", "2", "1"]
        );
        let metrics = received(&receiver, "Metrics");
        let point = |name: &str, kind: &str| {
            &metrics.iter().rfind(|one| one["name"] == name).expect("the metric")[kind]["dataPoints"][0]
        };
        let rows = point("conveyor_rows_in", "sum");
        assert_eq!((attribute(rows, "pipeline"), rows["asDouble"].as_f64()), ("default/p", Some(3.0)));
        let commits = point("conveyor_epochs_committed", "sum")["asDouble"].to_string();
        assert_eq!(point("conveyor_epoch_duration_seconds", "histogram")["count"], commits);
    }
}

#[test]
fn a_silent_collector_a_full_queue_and_a_bad_variable_are_only_warnings() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", silent.local_addr().expect("its address"));
    for (protocol, warnings) in [
        ("grpc", ["did not take the last telemetry", "spans were dropped"]),
        ("smoke", ["telemetry is off", "OTEL_EXPORTER_OTLP_PROTOCOL"]),
    ] {
        let folder = pipeline("steps: [{compute: {m: n + 1}}, {mask: {who: redact}}]");
        let mut command = run(folder.path(), &[("ENDPOINT", &url), ("PROTOCOL", protocol)]);
        command.env("OTEL_BSP_MAX_QUEUE_SIZE", "1").env("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "1");
        let said = String::from_utf8(succeed(&mut command).expect("it succeeds").stderr).expect("text");
        assert!(warnings.iter().all(|warning| said.contains(warning)), "{said}");
        assert_eq!(fs::read_to_string(folder.path().join("out.csv")).expect("the output").lines().count(), 3);
    }
}
