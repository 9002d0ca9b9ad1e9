//! Services in a cluster: discovery, placement, which processes may start one, and a cluster without settings.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use conveyor_tests::cluster::{Cluster, Options, PATIENCE};
use conveyor_tests::kill::{now, wait_until};
use conveyor_tests::servers::free_address;
use conveyor_tests::workspace::root;
use conveyor_tests::{binary, python};
use serde_json::Value;

/// A transform that records which sidecar has started it, if any.
const FUNCTION: &str = r#"
import os
with open("started", "a") as started:
    print(os.environ.get("SIDECAR_ID", "no sidecar"), file=started)

def same(batch):
    return batch
"#;

/// A process that is killed when it is dropped.
struct Started(Child);

impl Drop for Started {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

fn manifest(folder: &Path, name: &str, stages: &str) -> PathBuf {
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}\nspec:\n  mode: streaming\n  \
         checkpoint: {{interval: 500ms}}\n  {stages}\n"
    );
    let path = folder.join(format!("{name}.yaml"));
    fs::write(&path, text).expect("a manifest");
    path
}

const SOURCE: &str = "source: {name: in, generator: {rows: 100000000, rowsPerSecond: 20}}";
const SINK: &str = "sink: {name: out, blackhole: {}}";

fn with_step(folder: &Path, name: &str, step: &str) -> PathBuf {
    manifest(folder, name, &format!("{SOURCE}\n  steps: [{{name: remote, {step}}}]\n  {SINK}"))
}

/// Waits until the second of a pipeline's three tasks runs on this sidecar and has passed rows on, and the others on `sidecar-1`.
fn wait_for_step_on(cluster: &Cluster, pipeline: &str, sidecar: &str) {
    let placed = |c: &Cluster| {
        let status = c.status(pipeline).ok()?;
        let sidecars: Vec<&Value> = status["tasks"].as_array()?.iter().map(|task| &task["sidecar"]).collect();
        let has_rows = status["nodes"][2]["counters"]["rowsIn"].as_u64()? > 0;
        (has_rows && sidecars == ["sidecar-1", sidecar, "sidecar-1"]).then_some(())
    };
    cluster.wait(&format!("the step of {pipeline} on {sidecar}"), placed).expect("it is placed");
}

fn restart(cluster: &mut Cluster, sidecar: usize, settings: &[(&str, &str)]) {
    let boot = |c: &Cluster| Some(c.get("/v1/sidecars").ok()?["items"][sidecar]["boot"].as_str()?.to_owned());
    let before = boot(cluster);
    cluster.sidecars[sidecar].kill().expect("it ends");
    cluster.sidecars[sidecar].start_with(settings).expect("it starts");
    let is_back = |c: &Cluster| {
        let all = c.get("/v1/sidecars").ok()?["items"].as_array()?.len() == c.sidecars.len();
        (all && boot(c) != before).then_some(())
    };
    cluster.wait("the restarted sidecar", is_back).expect("it attaches");
}

#[test]
fn a_stage_follows_its_service_and_only_a_sidecar_with_the_flag_starts_a_process() {
    let folder = tempfile::tempdir().expect("a folder");
    let at = folder.path();
    let python = python::with("pyarrow==27.0.0").expect("pyarrow can be installed");
    fs::write(at.join("function.py"), FUNCTION).expect("the function");
    let settings = vec![("CONVEYOR_PYTHON".to_owned(), python.display().to_string())];
    let options = Options { routers: 2, sidecars: 3, settings, ..Options::default() };
    let mut cluster = Cluster::start(&options, at).expect("a cluster");
    let ports = [(); 2].map(|()| free_address().expect("a port").port());
    for (sidecar, port) in [1, 2].into_iter().zip(ports) {
        restart(
            &mut cluster,
            sidecar,
            &[("ONLY_SERVICES", "true"), ("DISCOVERY_PORTS", &format!("{port}-{port}"))],
        );
    }
    let function = "python: {file: function.py, function: same}";
    no_process_is_started(&cluster, at, function);

    let serve = |port: u16| {
        let mut command = Command::new(&python);
        command
            .args(["-B", "-m", "conveyor_service", "function.py", "same"])
            .env("CONVEYOR_SERVICE_PORT", port.to_string());
        Started(
            command.env("PYTHONPATH", root().join("sdk/python")).current_dir(at).spawn().expect("it starts"),
        )
    };
    let listed = |c: &Cluster, count: usize| {
        let all = |c: &Cluster| Some(c.get("/v1/services").ok()?["items"].as_array()?.clone());
        let named =
            |c: &Cluster| all(c).filter(|all| all.len() == count && all.iter().all(|s| s["name"] == "same"));
        c.wait("the list of services", named).expect("it is current");
    };
    let service = serve(ports[0]);
    listed(&cluster, 1);
    let found = cluster.json(&["get", "services"]).expect("a list");
    assert_eq!([&found[0]["kind"], &found[0]["sidecar"]], ["transform", "sidecar-2"]);
    let named = with_step(at, "named", "grpc: {service: same}").display().to_string();
    // One of the routers has to forward its inquiry to the leader.
    for endpoint in cluster.endpoints() {
        cluster.run(&["apply", "-f", &named, "--endpoint", endpoint]).expect("a sidecar asks the service");
    }
    wait_for_step_on(&cluster, "named", "sidecar-2");
    drop(service);
    listed(&cluster, 0);
    let service = serve(ports[1]);
    wait_for_step_on(&cluster, "named", "sidecar-3");

    drop(service);
    listed(&cluster, 0);
    fs::remove_file(at.join("started")).expect("the test has started it");
    restart(&mut cluster, 2, &[("ONLY_SERVICES", "true"), ("ALLOW_PYTHON", "true")]);
    let waits = |c: &Cluster| {
        c.status("named").ok()?["reason"].as_str()?.contains("needs the service same").then_some(())
    };
    cluster.wait("a reason", waits).expect("it waits for its service");
    cluster.apply(&with_step(at, "python", function)).expect("one sidecar allows it");
    wait_for_step_on(&cluster, "python", "sidecar-3");
    let started = fs::read_to_string(at.join("started")).expect("it was started");
    assert!(started.lines().all(|by| by == "sidecar-3"), "{started}");
}

/// Applies both kinds of process in every role, while no sidecar allows any.
fn no_process_is_started(cluster: &Cluster, at: &Path, function: &str) {
    let mut applies = Vec::new();
    for (kind, connector, code) in
        [("p", function, "--allow-python"), ("c", "command: {run: [touch, started]}", "command-in-cluster")]
    {
        let lookup = format!("{SOURCE}\n  steps: [{{lookup: {{{connector}, on: id}}}}]\n  {SINK}");
        for path in [
            manifest(at, &format!("{kind}-source"), &format!("source: {{name: in, {connector}}}\n  {SINK}")),
            manifest(at, &format!("{kind}-sink"), &format!("{SOURCE}\n  sink: {{name: out, {connector}}}")),
            manifest(at, &format!("{kind}-lookup"), &lookup),
            with_step(at, &format!("{kind}-step"), connector),
        ] {
            let mut apply = cluster.ctl(&["apply", "-f", &path.display().to_string()]).expect("a command");
            applies.push((apply.stderr(Stdio::piped()).spawn().expect("it starts"), code));
        }
    }
    for (apply, code) in applies {
        let output = apply.wait_with_output().expect("it ends");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(code), "{said}");
    }
    assert!(!at.join("started").exists(), "a process was started");
}

/// The default ports themselves are checked by the unit tests of the settings.
#[test]
fn a_router_and_a_sidecar_need_no_ids_peers_or_store() {
    let folders = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let [grpc, http] = [(); 2].map(|()| free_address().expect("a port"));
    let start = |folder: &Path, line: String| {
        let mut command = binary::command().expect("conveyorctl builds");
        Started(
            command
                .args(line.split(' '))
                .current_dir(folder)
                .stderr(Stdio::null())
                .spawn()
                .expect("it starts"),
        )
    };
    let port = grpc.port();
    let mut sidecar = start(
        folders[0].path(),
        format!("sidecar --routers {grpc} --grpc-port {port} --discovery-ports none"),
    );
    let _router = start(folders[1].path(), format!("router --grpc-port {port} --http-port {}", http.port()));
    let job = folders[0].path().join("job.yaml");
    let spec = format!("spec:\n  mode: job\n  source: {{name: in, generator: {{rows: 10}}}}\n  {SINK}\n");
    fs::write(&job, format!("apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: job}}\n{spec}"))
        .expect("a manifest");
    let finished = || {
        let mut apply = binary::command().expect("conveyorctl builds");
        apply.args(["apply", "--wait", "30s", "--endpoint", &format!("http://{http}")]).arg(&job);
        apply.output().expect("it runs").status.success()
    };
    wait_until(&mut sidecar.0, now() + PATIENCE, finished).expect("it can be waited for");
    assert!(finished(), "the job has not finished");
    assert!(folders[1].path().join(".conveyor-store").is_dir());
}
