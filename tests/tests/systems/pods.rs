//! Processes that are set up like pods: pool certificates, generated ids, addresses that no certificate names, and a
//! working directory each.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use conveyor_cli::cluster::Client;
use conveyor_router::rest::views::RouterBody;
use conveyor_tests::cluster::{PATIENCE, Process, now};
use conveyor_tests::servers::free_address;
use conveyor_tests::{binary, bounded};
use serde_json::Value;
use tempfile::TempDir;

/// Loopback, but in no certificate.
const HOST: &str = "127.0.0.2";
/// A source that sends to a task on each of two sidecars.
const WIDE: &str = "source: {name: in, generator: {rowsPerSecond: 200}}, \
                    steps: [{name: once, dedupe: {key: [id]}, parallelism: 2}]";

struct Router {
    process: Process,
    address: String,
    url: String,
    client: Client,
}

struct Pods {
    routers: Vec<Router>,
    sidecars: Vec<Process>,
    folder: TempDir,
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(work)
}

fn free_port() -> Result<String> {
    Ok(free_address()?.port().to_string())
}

impl Pods {
    /// Routers that are no cluster yet.
    fn new(routers: usize) -> Result<Self> {
        let mut pods = Self { routers: Vec::new(), sidecars: Vec::new(), folder: tempfile::tempdir()? };
        pods.ctl(&["certs", "--out", "certs", "--pools"])?;
        let (ca, token) = (pods.read("certs/ca.crt")?, pods.read("certs/admin.token")?);
        for n in 0..routers {
            let (grpc, http) = (free_port()?, free_port()?);
            let own = [
                ("RAFT_NODE_ID", "generated"),
                ("DATA_DIR", "data"),
                ("GRPC_PORT", &grpc),
                ("HTTP_PORT", &http),
            ];
            let process = pods.start(&format!("router-{n}"), "router", &own)?;
            let url = format!("https://{HOST}:{http}");
            let client = Client::with_credentials(std::slice::from_ref(&url), Some(&ca), Some(&token))?;
            pods.routers.push(Router { process, address: format!("{HOST}:{grpc}"), url, client });
        }
        Ok(pods)
    }

    /// A cluster of one router, and sidecars with these settings.
    fn cluster(sidecars: &[&[(&str, &str)]]) -> Result<Self> {
        let mut pods = Self::new(1)?;
        pods.bootstrap(&[0])?;
        for own in sidecars {
            pods.add_sidecar(own)?;
        }
        pods.attached(sidecars.len())?;
        Ok(pods)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn read(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.path(name))?)
    }

    fn start(&self, name: &str, verb: &'static str, own: &[(&str, &str)]) -> Result<Process> {
        let (certificate, key) = (format!("../certs/{verb}s.crt"), format!("../certs/{verb}s.key"));
        let common = [
            ("BIND_ADDRESS", HOST),
            ("CONVEYOR_STORE", "../store"),
            ("TLS_CA", "../certs/ca.crt"),
            ("TLS_CERT", &certificate),
            ("TLS_KEY", &key),
            ("TOKENS_FILE", "../certs/tokens"),
        ];
        let settings =
            common.iter().chain(own).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let folder = self.path(name);
        fs::create_dir_all(&folder)?;
        let mut process = Process::new(name, verb, settings.collect(), folder.join("log"), &folder);
        process.start()?;
        Ok(process)
    }

    /// Starts a sidecar that knows only the first router.
    fn add_sidecar(&mut self, own: &[(&str, &str)]) -> Result<()> {
        let name = format!("sidecar-{}", self.sidecars.len());
        let common = [
            ("CLUSTER_ENDPOINT", self.routers[0].address.as_str()),
            ("GRPC_PORT", "0"),
            ("DISCOVERY_PORTS", "none"),
        ];
        let process = self.start(&name, "sidecar", &[&common, own].concat())?;
        self.sidecars.push(process);
        Ok(())
    }

    fn restart(&mut self, router: usize, loses_disk: bool) -> Result<()> {
        self.routers[router].process.kill()?;
        if loses_disk {
            fs::remove_dir_all(self.path(&format!("router-{router}/data")))?;
        }
        self.routers[router].process.start()
    }

    /// Repeats an attempt until it succeeds.
    fn until<T>(&self, attempt: impl Fn() -> Result<T>) -> Result<T> {
        let began = now();
        loop {
            let error = match attempt() {
                Ok(found) => return Ok(found),
                Err(error) => error,
            };
            let all = self.routers.iter().map(|router| &router.process).chain(&self.sidecars);
            ensure!(began.elapsed() < PATIENCE, "{error:#}\n{}", all.map(Process::tail).collect::<String>());
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits until a document of the first router meets a condition.
    fn shows(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        self.until(|| {
            let document = block_on(self.routers[0].client.get(path))?;
            ensure!(holds(&document), "{path}: {document}");
            Ok(document)
        })
    }

    /// Waits for a line with all these texts in a sidecar's log.
    fn logs(&self, sidecar: usize, texts: &[&str]) -> Result<()> {
        self.until(|| {
            let log = self.sidecars[sidecar].log();
            ensure!(log.lines().any(|line| texts.iter().all(|text| line.contains(text))), "no {texts:?}");
            Ok(())
        })
    }

    fn attached(&self, count: usize) -> Result<Value> {
        self.shows("/v1/sidecars", |all| all.to_string().matches(r#""attached":true"#).count() == count)
    }

    fn reports(&self, pipeline: &str, text: &str) -> Result<Value> {
        self.shows(&format!("/v1/pipelines/default/{pipeline}/status"), |status| {
            status.to_string().contains(text)
        })
    }

    /// Waits for a commit after the one in an earlier status.
    fn commits(&self, pipeline: &str, earlier: &Value) -> Result<Value> {
        let epoch = |status: &Value| status["epoch"].as_u64();
        self.shows(&format!("/v1/pipelines/default/{pipeline}/status"), |status| {
            epoch(status) > epoch(earlier)
        })
    }

    fn member(&self, router: usize) -> Result<RouterBody> {
        let Router { client, address, .. } = &self.routers[router];
        self.until(|| Ok(RouterBody { id: block_on(client.router_identity())?.id, address: address.clone() }))
    }

    /// Asks the first of these routers to make a cluster of them.
    fn bootstrap(&self, routers: &[usize]) -> Result<()> {
        let members = routers.iter().map(|router| self.member(*router)).collect::<Result<Vec<_>>>()?;
        ensure!(block_on(self.routers[routers[0]].client.bootstrap(&members))?.initialized);
        Ok(())
    }

    /// Removes and adds members until exactly the first `count` routers vote and answer.
    fn scale(&self, count: usize) -> Result<()> {
        let wanted = (0..count).map(|router| self.member(router)).collect::<Result<Vec<_>>>()?;
        let client = &self.routers[0].client;
        self.until(|| {
            let found = block_on(client.cluster())?.value.routers;
            for surplus in found.iter().filter(|router| wanted.iter().all(|member| member.id != router.id)) {
                block_on(client.remove_router(surplus.id, false))?;
            }
            for member in &wanted {
                block_on(client.add_router(member, false))?;
            }
            let are_well = found.iter().all(|router| router.role == "voter" && router.answers == Some(true));
            ensure!(found.len() == count && are_well, "{found:?}");
            Ok(())
        })
    }

    fn ctl(&self, words: &[&str]) -> Result<bounded::Outcome> {
        let mut command = binary::command()?;
        command.current_dir(self.folder.path()).args(words);
        command.envs([("CONVEYOR_CA", "certs/ca.crt"), ("CONVEYOR_TOKEN_FILE", "certs/admin.token")]);
        command.envs(self.routers.first().map(|router| ("CONVEYOR_ENDPOINT", &router.url)));
        let done = bounded::run(&mut command, PATIENCE)?;
        ensure!(done.code == Some(0), "{words:?}: {}", done.stderr);
        Ok(done)
    }

    fn apply(&self, name: &str, spec: &str) -> Result<()> {
        let head = format!("apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}");
        fs::write(self.path("pipeline.yaml"), format!("{head}\nspec: {{{spec}}}\n"))?;
        self.ctl(&["apply", "-f", "pipeline.yaml"]).map(drop)
    }
}

#[test]
fn routers_with_generated_ids_lose_a_disk_scale_and_restart() -> Result<()> {
    let mut pods = Pods::new(5)?;
    pods.shows("/v1/cluster/self", |own| own["initialized"] == false)?;
    pods.bootstrap(&[0, 1, 2])?;
    pods.bootstrap(&[0, 1, 2])?;
    let second = pods.bootstrap(&[3, 0]).expect_err("a second cluster");
    assert!(second.to_string().contains("cluster-exists"), "{second}");
    pods.add_sidecar(&[])?;
    pods.scale(3)?;

    let dead = pods.member(1)?.id;
    pods.restart(1, true)?;
    assert_ne!(pods.member(1)?.id, dead);
    let is_missed = |router: &Value| router["id"] == dead && router["answers"] == false;
    pods.shows("/v1/cluster", |cluster| {
        cluster["routers"].as_array().is_some_and(|all| all.iter().any(is_missed))
    })?;
    assert!(
        !block_on(pods.routers[1].client.router_identity())?.initialized,
        "it took entries for the dead member"
    );

    pods.scale(5)?;
    pods.scale(3)?;
    pods.restart(3, true)?;
    pods.restart(4, false)?;
    pods.scale(5)?;
    for router in 0..5 {
        let before = pods.member(router)?;
        pods.restart(router, false)?;
        assert_eq!(pods.member(router)?, before);
    }
    pods.attached(1).map(drop)
}

#[test]
fn sidecars_join_a_cluster_that_was_created_again() -> Result<()> {
    let mut pods = Pods::new(2)?;
    pods.bootstrap(&[1, 0])?;
    pods.add_sidecar(&[])?;
    pods.add_sidecar(&[])?;
    // Removing the leader raises the term.
    pods.scale(1)?;
    pods.attached(2)?;
    let spec = format!("{WIDE}, sink: {{blackhole: {{}}}}");
    pods.apply("p", &spec)?;
    pods.commits("p", &Value::Null)?;
    let backup = block_on(pods.routers[0].client.backup())?;
    let term = pods.shows("/v1/cluster", |_| true)?["term"].as_u64();

    pods.restart(0, true)?;
    pods.bootstrap(&[0])?;
    pods.attached(2)?;
    pods.shows("/v1/cluster", |cluster| cluster["term"].as_u64() < term)?;
    let taken = pods.apply("p", &spec).expect_err("its state is of the former cluster");
    assert!(taken.to_string().contains("store-taken"), "{taken}");
    block_on(pods.routers[0].client.restore(&backup, &[], &[], false))?;
    pods.commits("p", &pods.commits("p", &Value::Null)?)?;

    // With an emptied store, the store's id is new too, and incarnations count from 1.
    pods.routers[0].process.kill()?;
    for gone in ["router-0/data", "store/pipelines", "store/store-id"] {
        fs::rename(pods.path(gone), pods.path(&gone.replace('/', "-")))?;
    }
    pods.routers[0].process.start()?;
    pods.bootstrap(&[0])?;
    pods.attached(2)?;
    pods.apply("p", &spec)?;
    pods.commits("p", &Value::Null).map(drop)
}

#[test]
fn folders_that_are_not_shared_are_refused_before_the_first_row() -> Result<()> {
    let pods = Pods::cluster(&[&[], &[]])?;
    let spec =
        |out, dlq| format!("{WIDE}, parallelism: 2, sink: {{file: {{path: {out}}}}}, dlq: {{path: {dlq}}}");
    for (name, out, dlq) in [("sink", "out", "../dlq"), ("letters", "../out", "dlq")] {
        pods.apply(name, &spec(out, dlq))?;
        assert!(pods.reports(name, "folder-not-shared")?["epoch"].is_null());
    }
    pods.apply("sink", &spec("../out", "../dlq"))?;
    pods.commits("sink", &Value::Null).map(drop)
}

#[test]
fn a_task_does_not_move_to_another_store_or_folder() -> Result<()> {
    let mut pods = Pods::cluster(&[&[]])?;
    pods.apply("p", &format!("{WIDE}, sink: {{file: {{path: out}}}}"))?;
    pods.commits("p", &Value::Null)?;
    pods.sidecars[0].kill()?;
    pods.add_sidecar(&[("CONVEYOR_STORE", "own")])?;
    pods.logs(1, &["object store differs"])?;
    fs::copy(pods.path("store/store-id"), pods.path("sidecar-1/own/store-id"))?;
    pods.reports("p", "store-not-shared")?;
    pods.sidecars[1].kill()?;
    pods.add_sidecar(&[])?;
    let refused = pods.reports("p", "folder-not-shared")?;
    assert_eq!(fs::read_dir(pods.path("sidecar-2/out"))?.count(), 1, "only _conveyor");
    pods.sidecars[2].kill()?;
    fs::remove_dir_all(pods.path("sidecar-2/out"))?;
    fs::rename(pods.path("sidecar-0/out"), pods.path("sidecar-2/out"))?;
    pods.sidecars[2].start()?;
    pods.commits("p", &refused).map(drop)
}

#[test]
fn sidecars_of_one_machine_may_advertise_the_unspecified_address() -> Result<()> {
    let port = free_port()?;
    let advertised = format!("0.0.0.0:{port}");
    let pods = Pods::cluster(&[
        &[],
        &[("BIND_ADDRESS", "127.0.0.1"), ("GRPC_PORT", &port), ("ADVERTISE_ADDRESS", &advertised)],
    ])?;
    pods.apply("p", &format!("{WIDE}, parallelism: 2, sink: {{blackhole: {{}}}}"))?;
    pods.commits("p", &Value::Null).map(drop)
}

#[test]
fn an_edge_between_sidecars_that_do_not_trust_each_other_names_tls() -> Result<()> {
    let mut pods = Pods::cluster(&[])?;
    pods.ctl(&["certs", "--out", "other", "--pools"])?;
    fs::copy(pods.path("certs/ca.crt"), pods.path("first.crt"))?;
    fs::write(pods.path("certs/ca.crt"), pods.read("first.crt")? + &pods.read("other/ca.crt")?)?;
    pods.add_sidecar(&[("TLS_CA", "../first.crt")])?;
    pods.add_sidecar(&[
        ("TLS_CERT", "../other/sidecars.crt"),
        ("TLS_KEY", "../other/sidecars.key"),
        ("TLS_CA", "../first.crt"),
    ])?;
    pods.attached(2)?;
    pods.apply("p", &format!("{WIDE}, parallelism: 2, sink: {{blackhole: {{}}}}"))?;
    // The first rejects the other's certificate, both as a client and as a server.
    (0..2).try_for_each(|sidecar| pods.logs(sidecar, &["an edge cannot connect", "TLS", "[peer-tls]"]))
}

#[test]
fn a_tap_goes_through_the_router_if_sidecars_cannot_be_dialled() -> Result<()> {
    let pods = Pods::cluster(&[&[("ADVERTISE_ADDRESS", &free_address()?.to_string())]])?;
    pods.apply("p", &format!("{WIDE}, sink: {{blackhole: {{}}}}"))?;
    let tap = |more: &[&str]| pods.ctl(&[&["tap", "p", "in->once", "--limit", "3"], more].concat());
    let done = tap(&["--columns", "id", "--where", "id % 7 = 0", "-o", "json"])?;
    assert!(done.stderr.contains("samples from the routers"), "{}", done.stderr);
    let rows: Vec<serde_json::Map<String, Value>> = serde_json::from_str(&done.stdout)?;
    assert_eq!(
        rows.iter().map(|row| (row.len(), row["id"].as_u64().map(|id| id % 7))).collect::<Vec<_>>(),
        [(1, Some(0)); 3]
    );
    assert_eq!(tap(&["--via-router", "-o", "ndjson"])?.stdout.lines().count(), 3);
    assert!(tap(&[])?.stdout.contains("| id "));
    let wrong = tap(&["--columns", "nope"]).expect_err("no such column");
    assert!(wrong.to_string().contains("unknown-column"), "{wrong}");
    Ok(())
}

#[test]
fn a_sidecar_that_dials_a_slow_router_under_several_names_attaches_once() -> Result<()> {
    let mut pods = Pods::cluster(&[&[]])?;
    let name = |zeros| pods.routers[0].address.replace(':', &format!(":{}", "0".repeat(zeros)));
    let names = Vec::from_iter((0..12).map(name)).join(",");
    pods.routers[0].process.signal("STOP")?;
    pods.add_sidecar(&[("CLUSTER_ENDPOINT", &names)])?;
    pods.logs(1, &["no router accepts this sidecar"])?;
    pods.routers[0].process.signal("CONT")?;
    pods.attached(2)?;
    pods.apply("p", &format!("{WIDE}, parallelism: 2, sink: {{blackhole: {{}}}}"))?;
    pods.commits("p", &Value::Null)?;
    let log = pods.sidecars[1].log();
    ensure!(!log.contains("the router ended the stream"), "{log}");
    Ok(())
}
