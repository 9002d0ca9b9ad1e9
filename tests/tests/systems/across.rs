//! From one system to another while the engine and the servers are killed: HTTP to Kafka, and Kafka to PostgreSQL.

use std::ops::Range;
use std::time::Duration;

use conveyor_tests::servers::free_address;
use conveyor_tests::servers::service::Service;
use serde_json::json;

use crate::http::assert_in_order;
use crate::http::peer::Feeder;
use crate::kafka::broker;
use crate::kafka::peer::Peer;
use crate::postgres::database::Database;
use crate::rig::{Form, Rig, Sizes, Turn, assert_each_once};

const SPREAD: &str = "checkpoint: {interval: 200ms}\nparallelism: 2\nplacement: {spread: true}";

/// The systems at the two ends of a pipeline.
trait Route {
    fn feed(&self, rows: Range<u64>);

    /// Waits until all `rows` rows fed so far are in the target.
    fn settle(&self, rig: &Rig, rows: u64);

    /// Kills a server and starts it again.
    fn restart(&mut self, round: u64);
}

/// Runs a pipeline through all kills and restarts, and drains it.
fn drive(form: Form, spec: &str, sizes: Sizes, route: &mut impl Route) {
    let mut rig = Rig::new(form, &[]);
    rig.manifest(&format!("{SPREAD}\n{spec}"));
    rig.start();
    let rounds = sizes.restarts.max(1);
    for round in 0..rounds {
        let share = |all: u64| all * round / rounds..all * (round + 1) / rounds;
        let Range { start, end } = share(sizes.rows);
        let (rows, kills) = ((end - start) * 4 / 5, share(sizes.kills).count() as u64);
        rig.storm(Sizes { rows, kills, restarts: 0, seed: sizes.seed + round }, |turn| {
            if let Turn::Feed(rows) = turn {
                route.feed(start + rows.start..start + rows.end);
            }
        });
        // A `run` that starts while a server is down exits, so kill the server only once it is known to work.
        route.settle(&rig, start + rows);
        route.feed(start + rows..end);
        if round < sizes.restarts {
            std::thread::sleep(Duration::from_millis((sizes.seed + round) * 173 % 500));
            route.restart(round);
        }
    }
    route.settle(&rig, sizes.rows);
    rig.drain();
    assert_eq!(rig.letters().len(), 0);
}

struct Kafka {
    broker: Service,
    peer: Peer,
}

impl Kafka {
    const TOPIC: &str = "rows";
    const PARTITIONS: u32 = 3;

    fn start() -> Self {
        let (broker, peer) = broker();
        peer.create(Self::TOPIC, Self::PARTITIONS);
        Self { broker, peer }
    }

    fn restart(&mut self) {
        self.broker.kill().and_then(|()| self.broker.resume()).expect("the broker starts again");
        self.peer.call(json!(["await_partitions", Self::TOPIC, Self::PARTITIONS]));
    }
}

impl Route for (Feeder, Kafka) {
    fn feed(&self, rows: Range<u64>) {
        self.0.feed(rows);
    }

    fn settle(&self, rig: &Rig, _rows: u64) {
        self.0.settle(rig);
    }

    fn restart(&mut self, _round: u64) {
        self.1.restart();
    }
}

impl Route for (Kafka, Database) {
    fn feed(&self, rows: Range<u64>) {
        self.0.peer.feed(Kafka::TOPIC, rows);
    }

    fn settle(&self, rig: &Rig, rows: u64) {
        self.1.wait(rig, &format!("count(*) >= {rows} FROM history"));
    }

    fn restart(&mut self, round: u64) {
        if round % 2 == 1 {
            return self.0.restart();
        }
        self.1.service.kill().expect("PostgreSQL is killed");
        self.1.resume();
    }
}

fn http_to_kafka(form: Form) {
    let (sizes, kafka, address) = (Sizes::from_env(), Kafka::start(), free_address().expect("a port"));
    let sink = json!({"brokers": [kafka.broker.url()], "topic": Kafka::TOPIC, "key": "key"});
    let source =
        format!("source: {{name: in, http: {{listen: '{address}'}}, schema: {{id: int64, key: int64}}}}");
    let spec = format!("{source}\nsteps: [{{rename: {{id: n}}}}]\nsink: {{name: out, kafka: {sink}}}");
    let mut route = (Feeder::new(address), kafka);
    drive(form, &spec, sizes, &mut route);
    let numbers = route.1.peer.sequence(Kafka::TOPIC);
    assert_each_once(numbers.iter().copied(), sizes.rows);
    assert_in_order(numbers);
}

/// One table gets all rows and has no key that could hide a duplicate; the other must end with the newest row of each key.
fn kafka_to_postgres(form: Form) {
    let (sizes, kafka, database) = (Sizes::from_env(), Kafka::start(), Database::with(""));
    let source = json!({"brokers": [kafka.broker.url()], "topics": [Kafka::TOPIC], "start": "earliest"});
    let sinks = json!([
        {"name": "history", "postgres": database.settings(json!({"table": "history", "mode": "append"}))},
        {"name": "newest", "postgres": database.settings(json!({"table": "newest", "mode": "upsert", "key": ["k"]}))},
    ]);
    let spec =
        format!("source: {{name: in, kafka: {source}, schema: {{n: int64, k: string}}}}\nsinks: {sinks}");
    let mut route = (kafka, database);
    drive(form, &spec, sizes, &mut route);
    assert_each_once(
        route.1.sql("SELECT n FROM history").iter().map(|n| n.parse().expect("a number")),
        sizes.rows,
    );
    route.1.assert_same("(SELECT k, n FROM newest)", "(SELECT k, max(n) FROM history GROUP BY k)");
}

#[test]
fn http_to_kafka_in_run() {
    http_to_kafka(Form::Run);
}

#[test]
fn http_to_kafka_in_a_cluster() {
    http_to_kafka(Form::Cluster);
}

#[test]
fn kafka_to_postgres_in_run() {
    kafka_to_postgres(Form::Run);
}

#[test]
fn kafka_to_postgres_in_a_cluster() {
    kafka_to_postgres(Form::Cluster);
}
