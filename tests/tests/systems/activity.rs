//! Rates, bottlenecks, versions, logs and events, in a cluster and in `run --dashboard`, across restarts and edits.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use conveyor_tests::binary;
use conveyor_tests::cluster::{Cluster, Options, PATIENCE, now};
use conveyor_tests::servers::free_address;
use serde_json::{Value, json};

const SHOP: &str = "/v1/pipelines/default/shop";

/// Three rows fail, and `throttle` is slower than the source. The sink writes at least once.
fn manifest(rate: u32) -> String {
    format!(
        "# Kept as written.
apiVersion: etl.router/v1
kind: Pipeline
metadata: {{name: shop}}
spec:
  parallelism: 1
  checkpoint: {{interval: 300ms}}
  source: {{name: in, generator: {{rowsPerSecond: 5000}}}}
  steps:
    - {{name: check, validate: {{rules: {{late: id >= 3}}}}}}
    - {{name: throttle, rate_limit: {{rowsPerSecond: {rate}}}}}
    - select: [id]
  sink: {{name: out, stdout: {{}}}}
"
    )
}

/// A process that ends with the test.
struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

struct Api {
    url: String,
    token: PathBuf,
    ca: Option<PathBuf>,
}

impl Api {
    fn curl(&self, path: &str) -> Command {
        let token = std::fs::read_to_string(&self.token).unwrap_or_default();
        let mut curl = Command::new("curl");
        curl.args([
            "-sN",
            "--max-time",
            "60",
            "--oauth2-bearer",
            token.trim(),
            &format!("{}{path}", self.url),
        ]);
        curl.args(self.ca.iter().flat_map(|ca| [Path::new("--cacert"), ca]));
        curl
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> Value {
        let mut curl = self.curl(path);
        if !body.is_null() {
            curl.args(["-H", "content-type: application/json", "-d", &body.to_string()]);
        }
        serde_json::from_slice(&curl.args(["-X", method]).output().expect("curl runs").stdout)
            .unwrap_or_default()
    }

    fn get(&self, path: &str) -> Value {
        self.send("GET", path, &Value::Null)
    }

    /// Waits for an activity whose headline figures meet a condition.
    fn until(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let start = now();
        loop {
            let activity = self.get(&format!("{SHOP}/activity"));
            if holds(&activity["pipeline"]) {
                return activity;
            }
            assert!(start.elapsed() < PATIENCE, "{what}: {activity:#}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

fn column(items: &Value, key: &str) -> Vec<Value> {
    items
        .as_array()
        .unwrap_or_else(|| panic!("not a list: {items}"))
        .iter()
        .map(|item| item[key].clone())
        .collect()
}

fn flows(figures: &Value) -> bool {
    figures["rowsOutPerSecond"].as_f64() > Some(0.0) && figures["deadLetters"] == 3
}

fn finds_the_faults(api: &Api) {
    let activity = api.until("a bottleneck", |p| {
        flows(p)
            && p["bottleneck"]["stage"] == "step:throttle"
            && p["latencySeconds"].is_number()
            && p["backlog"]["records"].as_u64() > Some(0)
    });
    let graph = api.get(&format!("{SHOP}/graph"));
    assert_eq!(column(&graph["stages"], "type"), ["generator", "validate", "rate_limit", "select", "stdout"]);
    assert_eq!(column(&graph["stages"], "id"), column(&activity["stages"], "id"));
    assert_eq!(column(&graph["links"], "id"), column(&activity["links"], "id"));
    assert_eq!(column(&activity["stages"], "errors"), [0, 3, 0, 0, 0]);
    assert_eq!(column(&api.get("/v1/overview?search=SHO&phase=running")["items"], "deadLetters"), [3]);
    assert_eq!(api.get("/v1/overview?namespace=other")["items"], json!([]));
}

fn streams_a_pause(api: &Api) {
    let logs = api.get("/v1/logs");
    let mut curl = Killed(api.curl("/v1/events").stdout(Stdio::piped()).spawn().expect("curl runs"));
    let lines = BufReader::new(curl.0.stdout.take().expect("piped")).lines().map_while(Result::ok);
    let mut events =
        lines.filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
    assert_eq!(column(&events.next().expect("the overview")["items"], "phase"), ["running"]);
    api.send("POST", &format!("{SHOP}/pause"), &Value::Null);
    assert!(events.any(|event| event["changed"][0]["phase"] == "paused"));
    assert!(api.get(SHOP)["reason"].as_str().is_some_and(|reason| reason.starts_with("paused by ")));
    assert!(!column(&api.get("/v1/logs?pipeline=shop")["items"], "text").is_empty());
    api.until("a known rate of zero", |p| {
        p["rowsInPerSecond"] == 0.0 && p["deadLetters"] == 3 && p["committedAtUs"].is_number()
    });
    api.send("POST", &format!("{SHOP}/resume"), &Value::Null);
    let resumed = api.until("rows after the pause", flows);
    let rates = column(&resumed["samples"], "rowsInPerSecond");
    assert!(rates.windows(2).any(|pair| pair[0] == 0.0 && pair[1].is_null()), "{rates:?}");
    let later =
        api.get(&format!("/v1/logs?text=A+CHANGE+WAS&cursor={}", logs["cursor"].as_str().expect("a cursor")));
    assert_eq!(column(&later["items"], "level"), ["info", "info"], "{later:#}");
}

fn edits_and_rolls_back(api: &Api, authors: [&str; 3]) {
    let wrong = api.send("PUT", SHOP, &json!({"manifest": manifest(600).replace("[id]", "[idd]")}));
    assert_eq!(column(&wrong["findings"], "line"), [12], "{wrong}");
    assert_eq!(api.send("PUT", SHOP, &json!({"manifest": manifest(600)}))["version"], 2);
    api.until("version 2 runs", |p| p["version"] == 2 && p["phase"] == "running");
    assert_eq!(api.send("POST", &format!("{SHOP}/rollback"), &json!({"version": 1}))["version"], 3);
    assert_eq!(column(&api.get(&format!("{SHOP}/versions"))["items"], "appliedBy"), authors);
    assert_eq!(api.get(&format!("{SHOP}/manifest"))["manifest"], manifest(500));
    assert_eq!(api.get(&format!("{SHOP}/manifest?version=2"))["manifest"], manifest(600));
    assert_eq!(
        column(&api.get(&format!("{SHOP}/diff?from=1&to=2"))["changes"]["objects"], "name"),
        ["throttle"]
    );
    assert_ne!(api.get(&format!("{SHOP}/plan?version=2"))["plan"], api.get(&format!("{SHOP}/plan"))["plan"]);
    assert_eq!(api.get(&format!("{SHOP}/graph?version=9"))["code"], "unknown-version");
}

#[test]
fn a_follower_shows_the_activity_before_and_after_a_failover() {
    let folder = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(&Options { sidecars: 2, ..Options::default() }, folder.path()).unwrap();
    let leader = cluster.leader().unwrap();
    let url = cluster.endpoints()[(leader + 1) % 3].clone();
    let api = Api { url, token: cluster.cert("admin.token"), ca: Some(cluster.cert("ca.crt")) };
    assert_eq!(api.send("PUT", SHOP, &json!({"manifest": manifest(500)}))["version"], 1);
    finds_the_faults(&api);
    streams_a_pause(&api);
    edits_and_rolls_back(&api, ["admin"; 3]);
    cluster.routers[leader].kill().unwrap();
    api.until("rates under the next leader", flows);
}

/// Starts `run --dashboard`, with its standard output in the file `rows`.
fn start_run(folder: &Path, manifest: &str) -> (Killed, Api) {
    let address = free_address().expect("a port").to_string();
    std::fs::write(folder.join("shop.yaml"), manifest).expect("a writable folder");
    let rows = std::fs::File::create(folder.join("rows")).expect("a writable folder");
    let mut command = binary::command().expect("the program");
    command.current_dir(folder).args(["run", "shop.yaml", "--data-dir", "data", "--dashboard", &address]);
    let run = Killed(command.stdout(rows).stderr(Stdio::null()).spawn().expect("it starts"));
    (run, Api { url: format!("http://{address}"), token: folder.join("data/dashboard-token"), ca: None })
}

#[test]
fn a_job_with_too_many_dead_letters_shows_as_failed() {
    let folder = tempfile::tempdir().unwrap();
    let (_run, api) = start_run(
        folder.path(),
        &(manifest(500).replace("rowsPerSecond: 5000", "rows: 4") + "  mode: job\n"),
    );
    let failed = api.until("a failure", |p| p["phase"] == "failed");
    assert!(failed["pipeline"]["reason"].as_str().unwrap().contains("3 of 4 rows failed"), "{failed}");
}

#[test]
fn a_run_is_paused_and_edited_without_repeating_a_row() {
    let folder = tempfile::tempdir().unwrap();
    let (mut run, api) = start_run(folder.path(), &manifest(500));
    finds_the_faults(&api);
    streams_a_pause(&api);
    edits_and_rolls_back(&api, ["conveyorctl run", "local", "local"]);

    let other = json!({"manifest": manifest(1).replace("shop", "other")});
    assert_eq!(api.send("PUT", "/v1/pipelines/default/other", &other)["code"], "not-a-cluster");
    assert_eq!(api.send("DELETE", SHOP, &Value::Null)["code"], "not-a-cluster");
    assert_eq!(api.get("/v1/cluster/backup")["code"], "not-a-cluster");
    assert_eq!(Api { url: api.url.clone(), token: PathBuf::new(), ca: None }.get(SHOP)["status"], 401);

    // The process outlives a failure, and an edit repairs it.
    let failing = manifest(500).replace("id >= 3", "id < 0") + "  dlq: {enabled: false}\n";
    api.send("PUT", SHOP, &json!({"manifest": failing}));
    let failed = api.until("a failure", |p| p["phase"] == "failed");
    api.send("PUT", SHOP, &json!({"manifest": manifest(500)}));
    api.until("a commit after the repair", |p| p["epoch"].as_u64() > failed["pipeline"]["epoch"].as_u64());

    assert!(Command::new("kill").arg(run.0.id().to_string()).status().unwrap().success());
    assert!(run.0.wait().unwrap().success());
    let written = std::fs::read_to_string(folder.path().join("rows")).unwrap();
    assert!(!written.is_empty());
    written.lines().zip(3..).for_each(|(line, id)| assert_eq!(line, format!(r#"{{"id":{id}}}"#)));
}
