//! The source: start and end offsets, skipped records, and topics that change while it reads.

use conveyor_connectors::conformance::{SourceCase, check_new_splits, check_source};
use serde_json::{Value, json};

use super::{
    NUMBERS, Peer, assert_says, await_numbers, broker, cases, codes, copy, job, record, rig, run_cases,
    runtime,
};
use crate::backlog::{ROWS_READ, stalled};
use crate::rig::{MANIFEST, assert_each_once, dry_run_report};

#[test]
fn topics_are_read() {
    let (_broker, peer) = broker();
    run_cases(
        &peer,
        cases![
            the_contract_is_kept,
            a_dry_run_commits_no_offset_and_writes_no_record,
            it_begins_where_start_says,
            latest_counts_only_at_the_first_start,
            the_offsets_of_another_consumer_are_shown_before_they_are_overwritten,
            only_committed_transactions_are_read,
            lost_records_stop_it_unless_that_is_accepted,
            all_parts_of_a_record_are_columns_also_in_a_replay,
            poison_rows_are_letters_until_they_are_replayed,
            a_partition_that_is_behind_is_not_late,
            windows_wait_for_partitions_with_unread_records,
            a_thousand_partitions_take_bounded_memory,
            the_lag_grows_while_the_sink_hangs,
        ],
    );
}

fn the_contract_is_kept(peer: &Peer) {
    peer.create("suite", 3);
    peer.call(json!(["feed", "suite", 0, 200, {"batch.num.messages": 17}]));
    peer.produce("suite", json!([{"value": "{broken"}]));
    let properties = json!({"metadata.max.age.ms": 100, "fetch.max.bytes": 3000});
    let config = json!({"brokers": [peer.brokers], "topics": ["suite"], "offsetColumn": "offset", "properties": properties});
    let case = SourceCase::new(conveyor_connectors::registry().sources["kafka"].clone(), config.clone());
    runtime().block_on(check_source(&case.expect_rows(200).expect_rejected(1)));

    let mut config = config;
    config["start"] = json!("latest");
    let case = SourceCase::new(conveyor_connectors::registry().sources["kafka"].clone(), config);
    let appear = || {
        peer.call(json!(["grow", "suite", 6]));
        peer.feed("suite", 200..300);
    };
    runtime().block_on(check_new_splits(&case, appear, 100));
}

/// Six rows an hour apart from 2020 on, in two partitions in turn.
fn hourly(peer: &Peer, topic: &str) {
    peer.create(topic, 2);
    let one = |n: u64| json!({"value": json!({"n": n}).to_string(), "partition": n % 2, "timestamp": 1_577_836_800_000 + n * 3_600_000});
    peer.produce(topic, (0..6).map(one).collect());
}

fn a_dry_run_commits_no_offset_and_writes_no_record(peer: &Peer) {
    peer.create("dry", 2);
    peer.create("dry-out", 1);
    peer.feed("dry", 0..20);
    let rig = rig(&copy(peer, "streaming", "dry", ["group: dry", "", NUMBERS]));
    assert_eq!(dry_run_report(&rig, &[])["sources"], json!([{"name": "in", "records": 20, "ended": "end"}]));
    assert_eq!(dry_run_report(&rig, &["--limit", "7"])["sinks"][0]["count"], 7);
    assert_eq!(peer.call(json!(["group_offsets", "dry", "dry"])), 0);
    assert!(peer.records("dry-out").is_empty());
}

fn it_begins_where_start_says(peer: &Peer) {
    hourly(peer, "start");
    let spec = |start: &str| copy(peer, "job", "start", [&format!("start: {start}"), "", ""]);
    for (start, expected) in [("2020-01-01T04:30:00Z", &[5][..]), ("{0: 2}", &[1, 3, 4, 5])] {
        job(&spec(start));
        assert_eq!(peer.numbers("start-out"), expected, "{start}");
        peer.call(json!(["delete", "start-out"]));
    }
    assert_says(&rig(&spec("yesterday")).refused(&["run", MANIFEST]), "`start` cannot be `yesterday`");
    assert_says(&rig(&spec("{1: 9}")).refused(&["run", MANIFEST]), "from 0 to 3");
    assert_says(
        &rig(&copy(peer, "job", "none", ["", "", NUMBERS])).refused(&["doctor", MANIFEST]),
        "no topic `none`",
    );
}

fn latest_counts_only_at_the_first_start(peer: &Peer) {
    peer.create("latest", 1);
    peer.feed("latest", 0..10);
    let mut rig = rig(&copy(peer, "streaming", "latest", ["start: latest, group: watched", "", NUMBERS]));
    let shown =
        |offsets: u64| (peer.call(json!(["group_offsets", "watched", "latest"])) == offsets).then_some(());
    rig.start();
    rig.wait("offsets of a quiet topic", || shown(10));
    rig.drain();
    peer.call(json!(["grow", "latest", 3]));
    peer.feed("latest", 10..60);
    rig.start();
    await_numbers(&rig, peer, "latest-out", 10..60);
    rig.wait("the group's offsets", || shown(60));
    rig.drain();
}

fn the_offsets_of_another_consumer_are_shown_before_they_are_overwritten(peer: &Peer) {
    peer.create("moved", 1);
    peer.feed("moved", 0..5);
    peer.call(json!(["set_group_offset", "before", "moved", 3]));
    let spec = |start: &str| copy(peer, "job", "moved", [&format!("group: before, {start}"), "", NUMBERS]);
    let (rig, advice) = (rig(&spec("")), "start: {moved/0: 3}");
    assert_says(&rig.ok(&["run", MANIFEST]).stderr, advice);
    rig.manifest(&spec(advice));
    let said = rig.ok(&["run", MANIFEST, "--reset"]).stderr;
    assert!(!said.contains("another consumer"), "{said}");
    assert_eq!(peer.numbers("moved-out"), [0, 1, 2, 3, 3, 4, 4]);
}

fn only_committed_transactions_are_read(peer: &Peer) {
    peer.create("txn", 1);
    let write = |id: &str, n: u64| peer.call(json!(["feed", "txn", n, n + 1, {"transactional.id": id}]));
    let end = |id: &str, commit: bool| peer.call(json!(["end", id, commit]));
    write("one", 100);
    write("two", 0);
    end("one", false);
    write("one", 1);
    end("two", true);
    end("one", true);
    write("two", 2);
    write("one", 101);
    let rig = rig(&copy(peer, "job", "txn", ["", "", NUMBERS]));
    await_numbers(&rig, peer, "txn", 0..2);
    assert_says(&rig.ok(&["run", MANIFEST]).stderr, "a transaction is open");
    assert_eq!(peer.numbers("txn-out"), [0, 1]);
    end("one", false);
    end("two", true);
    await_numbers(&rig, peer, "txn", 0..3);
    rig.ok(&["run", MANIFEST]);
    assert_eq!(peer.numbers("txn-out"), [0, 1, 2], "a job that is run again reads what is new");
}

fn lost_records_stop_it_unless_that_is_accepted(peer: &Peer) {
    let spec =
        |mode: &str, policy: &str| copy(peer, mode, "loss", [&format!("onDataLoss: {policy}"), "", NUMBERS]);
    let recreate = |partitions, numbers| {
        peer.call(json!(["delete", "loss"]));
        peer.create("loss", partitions);
        peer.feed("loss", numbers);
    };
    peer.create("loss", 1);
    peer.feed("loss", 0..3);
    let mut rig = job(&spec("job", "fail"));
    peer.produce("loss", [100, 101, 3].map(|n| record(json!({"n": n}))).into());
    peer.call(json!(["trim", "loss", 5]));
    assert_says(&rig.refused(&["run", MANIFEST]), "the offsets 3 to 4 of `loss/0` were removed");
    rig.manifest(&spec("job", "continue"));
    rig.ok(&["run", MANIFEST]);
    assert_each_once(peer.numbers("loss-out"), 4);

    // Longer than the old one, so that the saved offset exists in it.
    recreate(2, 4..50);
    rig.manifest(&spec("job", "fail"));
    assert_says(&rig.refused(&["run", MANIFEST]), "deleted and created again");
    rig.manifest(&spec("streaming", "continue"));
    rig.start();
    await_numbers(&rig, peer, "loss-out", 0..50);
    recreate(1, 50..150);
    await_numbers(&rig, peer, "loss-out", 0..150);
    rig.drain();
}

fn all_parts_of_a_record_are_columns_also_in_a_replay(peer: &Peer) {
    peer.create("parts", 1);
    peer.produce(
        "parts",
        json!([
            {"key": "7", "value": "{\n  \"n\": 1\n}", "headers": {"trace": "a"}, "timestamp": 1000},
            {"key": "8", "timestamp": 2000},
            {"key": "nine", "value": "{\"n\": 3}", "headers": {"trace": "c"}, "timestamp": 3000},
            {"value": "\0\0\0\0\n{\"n\": 4}", "timestamp": 4000},
        ]),
    );
    let columns = "keyColumn: k, topicColumn: t, partitionColumn: p, offsetColumn: o, timestampColumn: at, tombstoneColumn: gone, headerColumns: {trace: h}";
    let row = |n: Value, k: Value, o: u64, h: Option<&str>| json!({"n": n, "k": k, "t": "parts", "p": 0, "o": o, "at": format!("1970-01-01T00:00:0{}Z", o + 1), "gone": n.is_null(), "h": h});
    let rig = job(&copy(peer, "job", "parts", [columns, "", "schema: {k: int64}"]));
    let first = [
        row(json!(1), json!(7), 0, Some("a")),
        row(Value::Null, json!(8), 1, None),
        row(json!(4), Value::Null, 3, None),
    ];
    assert_eq!(peer.rows("parts-out"), first);
    assert_eq!(codes(&rig), ["cast-failed"]);
    rig.manifest(&copy(peer, "job", "parts", [columns, "", ""]));
    rig.replay();
    assert_eq!(peer.rows("parts-out")[3..], [row(json!(3), json!("nine"), 2, Some("c"))]);
}

fn poison_rows_are_letters_until_they_are_replayed(peer: &Peer) {
    peer.create("poison", 2);
    let is_poison = |n: u64| if n < 1000 { n % 100 == 7 } else { n == 5000 };
    let rows = (0..11_000)
        .map(|n| record(json!({"n": n, "amount": if is_poison(n) { json!("much") } else { json!(1.5) }})));
    let others =
        [json!({"key": "tombstone"}), json!({"value": ""}), json!({"value": "{\"n\": 1}\n{\"n\": 2}"})];
    peer.produce("poison", rows.chain(others).collect());
    let spec =
        |kind: &str| copy(peer, "job", "poison", ["", "", &format!("schema: {{n: int64, amount: {kind}}}")]);
    let rig = job(&spec("float64"));
    assert_eq!(peer.numbers("poison-out"), (0..11_000).filter(|n| !is_poison(*n)).collect::<Vec<_>>());
    assert_eq!(codes(&rig), [&["json-syntax"; 2][..], &["json-type"; 11]].concat());
    rig.manifest(&spec("string"));
    rig.replay();
    assert_each_once(peer.numbers("poison-out"), 11_000);
    assert_eq!(codes(&rig), ["json-syntax"; 2]);
}

/// Creates 20 partitions, each with the same ten hours.
fn hours(peer: &Peer, topic: &str) {
    peer.create(topic, 20);
    let one = |at: u64| json!({"value": json!({"n": at / 20}).to_string(), "partition": at % 20, "timestamp": 1 + at / 20 * 3_600_000});
    peer.produce(topic, (0..200).map(one).collect());
}

/// Both limits are shorter than a partition waits for its turn. Only `maxLag` can close the last hour.
fn windows_wait_for_partitions_with_unread_records(peer: &Peer) {
    hours(peer, "hours");
    let keys = "eventTime: {column: at, idleTimeout: 1ms, maxLag: 1ms}";
    let spec =
        copy(peer, "streaming", "hours", ["timestampColumn: at, properties: {fetch.max.bytes: 1}", "", keys]);
    let mut rig =
        rig(&(spec + "steps: [{aggregate: {window: {size: 1h}, compute: {n: max(n) + count(*)}}}]"));
    rig.start();
    await_numbers(&rig, peer, "hours-out", 20..30);
}

/// Partitions are fetched alone. An early watermark would let duplicate keys through.
fn a_partition_that_is_behind_is_not_late(peer: &Peer) {
    hours(peer, "times");
    let keys = "eventTime: {column: at, allowedLateness: 1s, late: dlq}";
    let spec =
        copy(peer, "job", "times", ["timestampColumn: at, properties: {fetch.max.bytes: 1}", "", keys]);
    let rig = job(&(spec + "steps: [{dedupe: {key: [n], within: 1m}}]"));
    assert_each_once(peer.numbers("times-out"), 10);
    assert_eq!(codes(&rig), [""; 0]);
}

/// The records are larger than the memory that is allowed for them. The job writes the topic that it reads, and still ends.
fn a_thousand_partitions_take_bounded_memory(peer: &Peer) {
    const ROWS: u64 = 4000;
    peer.create("wide", 1000);
    peer.call(json!(["feed", "wide", 0, ROWS, {}, ROWS, 80_000]));
    let spec = copy(
        peer,
        "job",
        "wide",
        ["format: raw, keyColumn: k", "format: raw, key: k, compression: zstd", ""],
    );
    let mut rig = rig(&(spec.replace("wide-out", "wide") + "parallelism: 2"));
    rig.start();
    rig.finish();
    assert!(peer.numbers("wide").into_iter().eq((0..ROWS).flat_map(|n| [n, n])), "each row is copied once");
    eprintln!("peak: {} MiB", rig.peak_mib());
    assert!((1..256).contains(&rig.peak_mib()));
}

fn the_lag_grows_while_the_sink_hangs(peer: &Peer) {
    peer.create("lag", 3);
    peer.feed("lag", 0..100);
    let source = format!("kafka: {{brokers: ['{}'], topics: [lag]}}, {NUMBERS}", peer.brokers);
    let mut rig = rig(&stalled(&source));
    rig.start();
    for rows in [20_100, 40_100] {
        peer.feed("lag", rows - 20_000..rows);
        rig.wait("every record is read or in the backlog", || {
            let lag = rig.metric("conveyor_source_backlog_records")?;
            (lag > 0.0 && lag + rig.metric(ROWS_READ)? == rows as f64).then_some(())
        });
    }
}
