//! A sink's server is down while rows keep arriving. `SYSTEMS_OUTAGE` sets for how many seconds.

use conveyor_tests::kill::now;
use conveyor_tests::servers::service::Service;
use serde_json::json;

use crate::kafka::broker;
use crate::postgres::database::Database;
use crate::rig::{Form, Rig, assert_each_once, number};

const KEYS: usize = 97;

fn start(sink: &str) -> Rig {
    let mut rig = Rig::new(Form::Run, &[]);
    rig.manifest(&format!(
        "checkpoint: {{interval: 500ms}}\nparallelism: 1
source: {{name: in, generator: {{rows: 100000000, rowsPerSecond: 2000}}}}
steps: [{{compute: {{n: id, k: id % {KEYS}}}}}, {{select: [n, k]}}]\nsink: {{name: out, {sink}}}"
    ));
    rig.start();
    await_commits(&rig);
    rig
}

fn await_commits(rig: &Rig) {
    let commits = || rig.metric("conveyor_epochs_committed_total").unwrap_or(0.0);
    let before = commits();
    rig.wait("commits", || (commits() > before + 2.0 && rig.waits().is_none()).then_some(()));
}

/// Kills the server, and returns once the pipeline has reported waiting for the whole outage.
fn take_away(rig: &Rig, server: &mut Service) {
    server.kill().expect("the server is killed");
    rig.wait("the reason", || rig.waits().filter(|why| why.contains(&server.address.to_string())));
    let (began, outage) = (now(), number("SYSTEMS_OUTAGE", 1));
    for second in 1..=outage {
        rig.wait("the age of the wait", || {
            rig.metric("conveyor_waits_seconds").filter(|age| *age > second as f64)
        });
    }
    println!("{:.0?} without the server in {} MiB", began.elapsed(), rig.peak_mib());
    assert!(rig.peak_mib() < 200, "{} MiB", rig.peak_mib());
}

fn assert_catches_up(mut rig: Rig, written: impl FnOnce() -> Vec<u64>) {
    await_commits(&rig);
    let read = rig.metric("conveyor_rows_in_total{").expect("rows were read");
    rig.drain();
    let written = written();
    // Source and sink both count a row.
    assert!(written.len() as f64 >= read / 2.0, "{} rows", written.len());
    assert_each_once(written.iter().copied(), written.len() as u64);
    let mut newest = [None; KEYS];
    for n in written {
        assert!(
            newest[n as usize % KEYS].replace(n) < Some(n),
            "row {n} comes behind a later one of its key"
        );
    }
}

#[test]
fn a_topic_gets_all_rows_in_order_after_an_outage() {
    let (mut broker, peer) = broker();
    peer.create("rows", 3);
    let rig = start(&format!("kafka: {}", json!({"brokers": [broker.url()], "topic": "rows", "key": "k"})));
    take_away(&rig, &mut broker);
    broker.resume().unwrap();
    peer.call(json!(["await_partitions", "rows", 3]));
    assert_catches_up(rig, || peer.sequence("rows"));
}

#[test]
fn a_table_gets_all_rows_in_order_after_an_outage() {
    let mut db = Database::with("CREATE TABLE t (arrival serial, n bigint, k bigint)");
    let rig = start(&format!("postgres: {}", db.settings(json!({"table": "t"}))));
    take_away(&rig, &mut db.service);
    db.resume();
    assert_catches_up(rig, || {
        db.sql("SELECT n FROM t ORDER BY arrival").iter().map(|n| n.parse().unwrap()).collect()
    });
}
