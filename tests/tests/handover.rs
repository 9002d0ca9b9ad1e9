//! Planned changes of a cluster under load: SIGTERM, rescaling and rebalancing; and the ports of listening sources.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

use anyhow::{Context as _, Result};
use conveyor_tests::cluster::{Cluster, Options, PATIENCE};
use conveyor_tests::servers::free_address;
use serde_json::{Value, json};

use crate::operations::ask_sidecar;

/// An HTTP server for a sink. It answers requests only while the test waits.
struct Target {
    address: SocketAddr,
    connections: Receiver<TcpStream>,
    keys: Vec<u64>,
}

impl Target {
    fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (address, (accepted, connections)) = (listener.local_addr()?, channel());
        std::thread::spawn(move || {
            listener.incoming().map_while(Result::ok).try_for_each(|s| accepted.send(s))
        });
        Ok(Self { address, connections, keys: Vec::new() })
    }

    fn answer(&mut self, mut stream: &TcpStream) -> Result<()> {
        let (mut reader, mut length, mut body) = (BufReader::new(stream), 0, String::new());
        for line in reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
            length = line.strip_prefix("content-length: ").map_or(Ok(length), str::parse)?;
        }
        reader.take(length).read_to_string(&mut body)?;
        self.keys.extend(body.split(|c: char| !c.is_ascii_digit()).filter_map(|key| key.parse::<u64>().ok()));
        Ok(stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")?)
    }

    /// Serves until the condition holds for the pipeline's status and the number of rows received.
    fn serve(&mut self, cluster: &Cluster, what: &str, holds: impl Fn(&Value, usize) -> bool) -> Result<()> {
        cluster.wait(what, |c| {
            while let Ok(stream) = self.connections.try_recv() {
                self.answer(&stream).expect("a whole request");
            }
            holds(&c.status("keys").ok()?, self.keys.len()).then_some(())
        })
    }

    /// Serves until this incarnation runs on these sidecars and has delivered rows.
    fn serve_run(&mut self, cluster: &Cluster, incarnation: u64, sidecars: &[&str]) -> Result<()> {
        let what = format!("incarnation {incarnation} on {sidecars:?}");
        self.serve(cluster, &what, |s, _| {
            s["incarnation"] == incarnation && s["sidecars"] == json!(sidecars)
        })?;
        let enough = self.keys.len() + 100;
        self.serve(cluster, "more rows", |_, rows| rows >= enough)
    }
}

fn apply(cluster: &Cluster, name: &str, spec: &str) -> Result<()> {
    let path = cluster.folder().join("pipeline.yaml");
    let head = format!("apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}");
    std::fs::write(&path, format!("{head}\nspec:\n  mode: streaming\n  {spec}\n"))?;
    cluster.apply(&path)
}

/// Every second row repeats one of ten odd keys. Only handovers commit.
fn keys(parallelism: u32, target: SocketAddr) -> String {
    format!(
        "parallelism: {parallelism}
  checkpoint: {{interval: 10m}}
  source: {{name: in, parallelism: 1, generator: {{rowsPerSecond: 400}}}}
  steps:
    - compute: {{k: 'case when id % 2 = 0 then id else id % 20 end'}}
    - {{name: once, dedupe: {{key: [k]}}}}
    - select: [k]
  sink: {{name: out, http: {{url: 'http://{target}/'}}}}"
    )
}

#[test]
fn planned_changes_keep_state_and_repeat_no_row() -> Result<()> {
    let (folder, mut target) = (tempfile::tempdir()?, Target::start()?);
    // A long lease, since a sidecar that counts as lost on a busy machine would repeat rows.
    let settings =
        [("REBALANCE_AFTER", "0s"), ("SIDECAR_LEASE", "20s")].map(|(k, v)| (k.into(), v.into())).into();
    let mut cluster =
        Cluster::start(&Options { sidecars: 2, settings, ..Options::default() }, folder.path())?;
    apply(&cluster, "keys", &keys(1, target.address))?;
    target.serve_run(&cluster, 1, &["sidecar-1"])?;

    // An unanswered request keeps the handover open while the leader changes too.
    let held = target.connections.recv_timeout(PATIENCE)?;
    cluster.sidecars[0].signal("TERM")?;
    cluster.wait("an unready sidecar", |c| {
        ask_sidecar(c, "/readyz", None).1.contains("shutting down").then_some(())
    })?;
    let leader = cluster.leader()?;
    cluster.routers[leader].signal("TERM")?;
    cluster.wait("another leader", |c| c.leader().ok().filter(|new| *new != leader))?;
    target.answer(&held)?;
    target.serve_run(&cluster, 2, &["sidecar-2"])?;

    apply(&cluster, "keys", &keys(3, target.address))?;
    target.serve_run(&cluster, 3, &["sidecar-2"])?;
    let mut first = cluster.sidecars.remove(0);
    cluster.wait("the sidecar's exit", |_| first.has_ended().ok()?.then_some(()))?;
    first.start()?;
    cluster.sidecars.insert(0, first);
    target.serve_run(&cluster, 4, &["sidecar-1", "sidecar-2"])?;
    apply(&cluster, "keys", &keys(2, target.address))?;
    target.serve_run(&cluster, 5, &["sidecar-1", "sidecar-2"])?;

    cluster.run(&["pause", "keys"])?;
    target.serve(&cluster, "the pause", |status, _| status["phase"] == "paused")?;
    target.keys.sort_unstable();
    let last = *target.keys.last().context("no rows")?;
    assert_eq!(target.keys, (0..=last).filter(|key| key % 2 == 0 || *key < 20).collect::<Vec<_>>());
    Ok(())
}

#[test]
fn a_source_waits_for_its_port_and_the_api_says_where_it_listens() -> Result<()> {
    let (folder, address) = (tempfile::tempdir()?, free_address()?);
    let cluster = Cluster::start(&Options { routers: 1, sidecars: 1, ..Options::default() }, folder.path())?;
    let spec = format!(
        "source: {{name: in, http: {{listen: '{address}'}}, schema: {{id: int64}}}}\n  sink: {{name: out, blackhole: {{}}}}"
    );
    let expected =
        json!([{"source": "in", "port": address.port(), "sidecar": "sidecar-1", "host": "127.0.0.1"}]);
    let listens = |at: usize| {
        cluster.wait("a listener", |c| {
            let listed = c.get("/v1/overview").ok()?["items"][at]["listeners"] == expected;
            (listed && TcpStream::connect(address).is_ok()).then_some(())
        })
    };
    apply(&cluster, "older", &spec)?;
    listens(0)?;
    apply(&cluster, "newer", &spec)?;
    let explained = |c: &Cluster| {
        c.status("newer").ok()?["reason"]
            .as_str()?
            .contains("on sidecar-1 by the source in of default/older")
            .then_some(())
    };
    cluster.wait("the reason", explained)?;
    apply(&cluster, "older", &format!("parallelism: 2\n  {spec}"))?;
    cluster.wait("a restart that keeps the port", |c| {
        (c.status("older").ok()?["incarnation"] == 2).then_some(())
    })?;
    listens(1)?;
    cluster.run(&["pause", "older"])?;
    listens(0)
}
