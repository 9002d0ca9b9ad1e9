//! Exactly once under kills, restarts and concurrent writers, and in bounded memory.

use std::fs::File;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use conveyor_tests::kill::now;
use conveyor_tests::servers::s3::{KEY, S3, SECRET};
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::database::{Database, QUICK, Session};
use crate::rig::{Form, PATIENCE, Rig, Sizes, Turn, assert_each_once, number};

/// A column of all published Parquet files below a folder.
pub(super) fn published(folder: &Path, column: &str) -> Vec<u64> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry")) {
        let (path, hidden) = (entry.path(), entry.file_name().to_string_lossy().starts_with(['.', '_']));
        if path.is_dir() && !hidden {
            all.extend(published(&path, column));
        } else if path.extension().is_some_and(|end| end == "parquet") && !hidden {
            for rows in
                ParquetRecordBatchReader::try_new(File::open(path).expect("a file"), 8192).expect("Parquet")
            {
                all.extend(
                    rows.expect("rows")[column]
                        .as_primitive::<Int64Type>()
                        .values()
                        .iter()
                        .map(|n| *n as u64),
                );
            }
        }
    }
    all
}

/// Waits for a sign of life from the source. Only a pipeline that has started waits out a server outage.
fn await_stream(db: &Database) {
    let (since, began) = (db.sql("SELECT now()").remove(0), now());
    while db
        .sql(&format!("SELECT pid FROM pg_sleep(0.05), pg_stat_replication WHERE reply_time > '{since}'"))
        .is_empty()
    {
        assert!(began.elapsed() < PATIENCE, "the source does not stream");
    }
}

fn changes_reach_s3_and_tables_once(form: Form) {
    let sizes = Sizes::from_env();
    let insert = |Range { start, end }: Range<u64>| {
        format!("INSERT INTO t SELECT n, n % 97 FROM generate_series({start}, {end} - 1) n")
    };
    let before = sizes.rows / 4;
    let mut db =
        Database::with(&format!("CREATE TABLE t (id bigint PRIMARY KEY, key int); {}", insert(0..before)));
    let s3 = S3::start().expect("an object store");
    let (bucket, endpoint) = (s3.bucket("lake").expect("a bucket"), s3.endpoint());
    let keys = [
        ("AWS_ENDPOINT_URL", &*endpoint),
        ("AWS_REGION", "us-east-1"),
        ("AWS_ACCESS_KEY_ID", KEY),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
    ];
    let mut rig = Rig::new(form, &keys);
    let (source, log) = (db.settings(json!({"tables": ["t"]})), db.settings(json!({"table": "log"})));
    let newest = db.settings(json!({"table": "newest", "mode": "upsert", "key": ["key"]}));
    rig.manifest(&format!(
        "mode: streaming\n{QUICK}\nsource: {{name: in, postgres: {source}}}
sinks: [{{name: lake, file: {{path: 's3://lake/t/', format: parquet}}}}, {{name: log, postgres: {log}}}, {{name: newest, postgres: {newest}}}]"
    ));
    rig.start();
    let mut gently = form == Form::Cluster;
    rig.storm(Sizes { rows: sizes.rows - before, ..sizes }, |turn| match turn {
        Turn::Feed(rows) => drop(db.sql(&insert(rows.start + before..rows.end + before))),
        Turn::Restart => {
            await_stream(&db);
            if gently { db.service.stop() } else { db.service.kill() }.expect("the server ends");
            gently = !gently;
            db.resume();
        }
    });
    db.wait(&rig, &format!("max(id) = {} FROM newest", sizes.rows - 1));
    rig.drain();
    assert_each_once(published(&bucket, "id"), sizes.rows);
    assert_each_once(published(&bucket, "_seq"), sizes.rows);
    db.assert_same("t", "(SELECT id, key FROM log)");
    db.assert_same("(SELECT max(id), key FROM t GROUP BY key)", "(SELECT id, key FROM newest)");
}

#[test]
fn killed_runs_deliver_each_change_once() {
    changes_reach_s3_and_tables_once(Form::Run);
}

#[test]
fn a_cluster_under_kills_delivers_each_change_once() {
    changes_reach_s3_and_tables_once(Form::Cluster);
}

/// Inserts, updates, deletes and changes keys, in transactions that stay open for a moment.
fn write_at_random(session: &Session, seed: u64, rows: u64, stop: &AtomicBool) {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    while !stop.load(Relaxed) {
        let [a, b, c, d, e] = [(); 5].map(|()| random.random_range(0..2 * rows));
        let written = session.try_rows(&format!(
            "INSERT INTO t VALUES ({a}, 0) ON CONFLICT DO NOTHING; UPDATE t SET version = version + 1 WHERE id BETWEEN {b} AND {b} + 9;
            DELETE FROM t WHERE id = {c}; UPDATE t SET id = {d} WHERE id = {e}; SELECT pg_sleep(0.01)"
        ));
        // Taken keys and deadlocks roll back, which is part of the test.
        let state = written.as_ref().err().map(|error| error.code().map(|code| code.code()));
        assert!(matches!(state, None | Some(Some("23505" | "40P01"))), "{written:?}");
    }
}

/// Stops the writers, also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// `SYSTEMS_ROUNDS` repeats it.
#[test]
fn four_writers_and_kills_during_the_hand_over_leave_an_equal_copy() {
    const ROWS: u64 = 30_000;
    for round in 0..number("SYSTEMS_ROUNDS", 1) {
        let db = Database::with(&format!(
            "CREATE TABLE t (id int PRIMARY KEY, version int, large text); ALTER TABLE t ALTER large SET STORAGE EXTERNAL;
            INSERT INTO t SELECT 2 * n, 0, CASE n % 100 WHEN 0 THEN repeat(md5(n::text), 100) END FROM generate_series(1, {ROWS}) n"
        ));
        let (mut rig, stop) = (Rig::new(Form::Run, &[]), &AtomicBool::new(false));
        let (source, log) = (db.settings(json!({"tables": ["t"]})), db.settings(json!({"table": "log"})));
        let copy = db.settings(json!({"table": "copy", "mode": "changes", "key": ["id"]}));
        // The limit makes the snapshot last for several epochs.
        rig.manifest(&format!(
            "mode: streaming\n{QUICK}\nsource: {{name: in, postgres: {source}}}\nsteps: [{{rate_limit: {{rowsPerSecond: 10000}}}}]
sinks: [{{name: copy, postgres: {copy}}}, {{name: log, postgres: {log}}}]"
        ));
        std::thread::scope(|scope| {
            let _stop = Stop(stop);
            for writer in 0..4 {
                let session = db.session();
                scope.spawn(move || {
                    write_at_random(&session, Sizes::from_env().seed + round * 4 + writer, ROWS, stop)
                });
            }
            rig.start();
            for copied in [0, ROWS / 2] {
                db.wait(&rig, &format!("count(*) > {copied} FROM copy"));
                rig.kill(0);
            }
            db.wait(
                &rig,
                &format!("count(*) > 0 FROM log WHERE _lsn IS NOT NULL AND id > {}", 2 * ROWS - 500),
            );
        });
        db.sql("INSERT INTO t VALUES (-1)");
        db.wait(&rig, "min(id) = -1 FROM copy");
        rig.drain();
        db.assert_same("t", "copy");
        // An upsert would hide a change that came twice, or one that a later one covers.
        let out_of_order = db.sql(
            "SELECT * FROM (SELECT id, _change, lag(_change, 1, 'delete') OVER key AS before, version - lag(version) OVER key AS step
                FROM log WINDOW key AS (PARTITION BY id ORDER BY _seq)) history
            WHERE (_change = 'insert') <> (before = 'delete') OR _change = 'update' AND step <> 1",
        );
        assert!(out_of_order.is_empty(), "round {round}: {out_of_order:?}");
    }
}

/// `SYSTEMS_TRANSACTION` sets its row count. The rows always total 400 MB.
#[test]
fn a_transaction_larger_than_the_memory_passes() {
    let rows = number("SYSTEMS_TRANSACTION", 40_000);
    let db = Database::with("CREATE TABLE t (id int PRIMARY KEY, v text); INSERT INTO t VALUES (0)");
    let mut rig = Rig::new(Form::Run, &[]);
    let (source, copy) = (
        db.settings(json!({"tables": ["t"]})),
        db.settings(json!({"table": "copy", "mode": "changes", "key": ["id"]})),
    );
    rig.manifest(&format!(
        "mode: streaming\ncheckpoint: {{interval: 1s}}\nsource: {{name: in, postgres: {source}}}
steps: [{{compute: {{bytes: octet_length(v)}}}}, {{drop: [v]}}]\nsink: {{name: copy, postgres: {copy}}}"
    ));
    rig.start();
    db.wait(&rig, "count(*) = 1 FROM copy");
    db.sql(&format!("INSERT INTO t SELECT generate_series(1, {rows}), repeat('x', 400000000 / {rows})"));
    for tenth in 1..=10 {
        db.wait(&rig, &format!("max(id) >= {} FROM copy", rows * tenth / 10));
    }
    assert_eq!(
        db.sql("SELECT count(*), sum(bytes) FROM copy"),
        db.sql("SELECT count(*), sum(octet_length(v)) FROM t")
    );
    println!("{rows} rows in {} MiB", rig.peak_mib());
    assert!(rig.peak_mib() < 200, "{} MiB", rig.peak_mib());
}
