//! HTTP/2 floods against real processes: a flood must neither exhaust a process's memory nor keep it from
//! serving others. Every flood is bounded in size and time.

mod frames;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use conveyor_tests::cluster::{Cluster, Options, Process, now};

use frames::{
    CONTINUATION, Caller, DATA, END_HEADERS, END_STREAM, End, HEADERS, PING, RST_STREAM, SETTINGS, call,
    frame, header, remembered,
};

/// Total memory that floods may cost a process.
const COST: u64 = 64 << 20;
/// Connections that flood at a time.
const CALLERS: usize = 2;
/// Longest time of a flood.
const FLOOD_FOR: Duration = Duration::from_secs(2);
/// Other clients must get a response within this time during a flood.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Bytes that a caller writes at a time.
const CHUNK: usize = 64 << 10;
/// Largest payload that every server takes.
const FRAME: usize = 16 << 10;

/// A way to misbehave.
struct Flood {
    name: &'static str,
    /// The opening frames, for a path.
    first: fn(&str) -> Vec<u8>,
    /// The repeated frames, each time with a new stream id.
    again: fn(&str, u32) -> Vec<u8>,
    times: u32,
}

/// Headers of this many bytes.
fn padding(bytes: usize) -> Vec<u8> {
    header("x-long", &"x".repeat(bytes - 16))
}

fn nothing(_: &str) -> Vec<u8> {
    Vec::new()
}

const FLOODS: &[Flood] = &[
    Flood {
        name: "requests that are taken back at once",
        first: nothing,
        again: |path, id| {
            let request = frame(HEADERS, END_HEADERS | END_STREAM, id, &call(path));
            [request, frame(RST_STREAM, 0, id, &8u32.to_be_bytes())].concat()
        },
        times: 50_000,
    },
    Flood {
        name: "requests whose answers nobody reads",
        first: nothing,
        again: |path, id| frame(HEADERS, END_HEADERS | END_STREAM, id, &call(path)),
        times: 100_000,
    },
    Flood {
        name: "requests that do not end",
        first: nothing,
        again: |path, id| frame(HEADERS, END_HEADERS, id, &call(path)),
        times: 100_000,
    },
    Flood {
        name: "headers that do not end",
        first: |path| frame(HEADERS, 0, 1, &call(path)),
        again: |_, _| frame(CONTINUATION, 0, 1, &padding(FRAME)),
        times: 10_000,
    },
    Flood {
        name: "headers that go on with nothing",
        first: |path| frame(HEADERS, 0, 1, &call(path)),
        again: |_, _| frame(CONTINUATION, 0, 1, &[]),
        times: 500_000,
    },
    Flood {
        name: "long headers",
        first: nothing,
        again: |path, id| {
            let begin = frame(HEADERS, 0, id, &call(path));
            let more = frame(CONTINUATION, 0, id, &padding(FRAME));
            [begin, more.clone(), more, frame(CONTINUATION, END_HEADERS, id, &padding(FRAME))].concat()
        },
        times: 2_000,
    },
    Flood {
        name: "short headers that stand for long ones",
        first: nothing,
        again: |path, id| {
            let long = remembered("x-long", &"x".repeat(4_000));
            frame(HEADERS, END_HEADERS, id, &[call(path), long, vec![0xbe; 10_000]].concat())
        },
        times: 1_000,
    },
    Flood {
        name: "data without data",
        first: |path| frame(HEADERS, END_HEADERS, 1, &call(path)),
        again: |_, _| frame(DATA, 0, 1, &[]),
        times: 500_000,
    },
    Flood {
        name: "messages that say they are long",
        first: nothing,
        again: |path, id| {
            let request = frame(HEADERS, END_HEADERS, id, &call(path));
            [request, frame(DATA, 0, id, &[0, 9, 0, 0, 0, 1, 2, 3])].concat()
        },
        times: 5_000,
    },
    Flood {
        name: "settings",
        first: nothing,
        again: |_, _| frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 1]),
        times: 500_000,
    },
    Flood { name: "pings", first: nothing, again: |_, _| frame(PING, 0, 0, &[7; 8]), times: 500_000 },
];

impl Flood {
    /// Sends all of it, as far as the server lets it.
    fn send(&self, mut caller: Caller, path: &str) -> (u32, End) {
        let began = now();
        let mut chunk = (self.first)(path);
        for n in 0..self.times {
            chunk.extend((self.again)(path, 2 * n + 3));
            if chunk.len() >= CHUNK || n + 1 == self.times {
                if let Some(end) = caller.send(&chunk) {
                    return (n, end);
                }
                chunk.clear();
            }
            if began.elapsed() > FLOOD_FOR {
                return (n, End::Taken);
            }
        }
        (self.times, End::Taken)
    }
}

/// A port, and the identity that connects to it.
struct Target<'a> {
    what: &'static str,
    process: &'a Process,
    address: SocketAddr,
    path: &'static str,
    /// The certificate folder, and the name of the certificate presented.
    certs: PathBuf,
    name: Option<&'static str>,
}

impl<'a> Target<'a> {
    fn new(
        what: &'static str,
        cluster: &Cluster,
        process: &'a Process,
        port: &str,
        path: &'static str,
        name: Option<&'static str>,
    ) -> Self {
        let port = process.settings().iter().find(|(key, _)| key == port).expect("it has this port");
        let address = format!("127.0.0.1:{}", port.1).parse().expect("an address");
        let certs = cluster.cert("ca.crt").parent().expect("a folder").to_owned();
        Self { what, process, address, path, certs, name }
    }

    fn connect(&self) -> Caller {
        Caller::connect(self.address, &self.certs, self.name).expect("a connection")
    }

    /// Floods the port while other clients call it. Returns the problem, if any.
    fn flood(&self, flood: &Flood, allowed: u64) -> Option<String> {
        let (mut most, mut slowest) = (0, Duration::ZERO);
        let ends = thread::scope(|scope| {
            let floods: Vec<_> =
                (0..CALLERS).map(|_| scope.spawn(|| flood.send(self.connect(), self.path))).collect();
            loop {
                let over = floods.iter().all(thread::ScopedJoinHandle::is_finished);
                most = self.process.memory().expect("it runs").max(most);
                let asked = now();
                self.connect().ask(self.path).expect("others are answered");
                slowest = slowest.max(asked.elapsed());
                if over {
                    break;
                }
            }
            floods.into_iter().map(|f| f.join().expect("no panic")).collect::<Vec<_>>()
        });
        let story = format!(
            "{}, {}: {ends:?}, {} MiB, others waited {slowest:?} at most",
            self.what,
            flood.name,
            most >> 20
        );
        eprintln!("{story}");
        (most > allowed || slowest > ANSWER_WITHIN).then_some(story)
    }
}

#[test]
fn floods_cost_a_process_little_and_others_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let options = Options { routers: 1, sidecars: 2, ..Options::default() };
    let cluster = Cluster::start(&options, folder.path()).expect("a cluster");
    let manifest = folder.path().join("steady.yaml");
    let text = "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: steady}\nspec:\n  mode: streaming\n  \
                checkpoint: {interval: 300ms}\n  placement: {spread: true}\n  source:\n    name: rows\n    \
                generator: {rows: 1000000000, rowsPerSecond: 1000}\n  sink:\n    name: nowhere\n    blackhole: {}\n";
    std::fs::write(&manifest, text).expect("a manifest");
    cluster.apply(&manifest).expect("the pipeline is taken");
    let commits = |c: &Cluster| c.status("steady").ok()?["epochs"]["commits"].as_u64();
    cluster.wait("epochs are committed", |c| commits(c).filter(|n| *n > 3)).expect("it runs");

    let (router, sidecar) = (&cluster.routers[0], &cluster.sidecars[0]);
    let exchange = "/arrow.flight.protocol.FlightService/DoExchange";
    let put = "/arrow.flight.protocol.FlightService/DoPut";
    let targets = [
        Target::new("REST", &cluster, router, "HTTP_PORT", "/v1/pipelines", None),
        Target::new("gRPC", &cluster, router, "GRPC_PORT", "/conveyor.v1.Control/Attach", Some("sidecar-2")),
        Target::new("Flight", &cluster, sidecar, "GRPC_PORT", put, None),
        Target::new("Flight between sidecars", &cluster, sidecar, "GRPC_PORT", exchange, Some("sidecar-2")),
    ];
    let mut wrong = Vec::new();
    for process in [router, sidecar] {
        let allowed = process.memory().expect("it runs") + COST;
        for target in targets.iter().filter(|t| t.process.name() == process.name()) {
            wrong.extend(FLOODS.iter().filter_map(|flood| target.flood(flood, allowed)));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}\n{}", cluster.logs());
    let before = commits(&cluster).expect("it runs");
    cluster.wait("more epochs", |c| commits(c).filter(|n| *n > before)).expect("the pipeline goes on");
    let status = cluster.status("steady").expect("a status");
    assert_eq!(status["incarnation"], 1, "no sidecar was given up meanwhile: {status:#}\n{}", cluster.logs());
}
