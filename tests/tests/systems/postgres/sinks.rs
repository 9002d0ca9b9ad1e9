//! The sink: its contract, the rows that a table rejects, and its ledger.

use std::fmt::Write as _;
use std::sync::{Arc, Mutex};

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringViewArray};
use async_trait::async_trait;
use conveyor_connectors::conformance::{SinkCase, TestClock, check_sink};
use conveyor_connectors::postgres::PostgresSink;
use conveyor_model::manifest::StagedRef;
use conveyor_model::origin::RowIds;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{Committer, Sink, SinkConnector, SinkContext, Staging};
use conveyor_model::{Batch, Epoch, Incarnation, Origin, PipelineId, Result};
use serde_json::{Value, json};

use super::database::{Database, QUICK};
use super::reading::runtime;
use crate::rig::{Form, MANIFEST, Rig, Sizes, assert_each_once};

/// Rows written as `insert 1 a, delete 2`.
fn rows(text: &str) -> RecordBatch {
    let words = |at| text.split(", ").map(move |row| row.split(' ').nth(at));
    let columns: [(&str, ArrayRef, bool); 3] = [
        ("_change", Arc::new(words(0).collect::<StringViewArray>()), true),
        ("id", Arc::new(words(1).map(|id| id?.parse().ok()).collect::<Int64Array>()), true),
        ("v", Arc::new(words(2).collect::<StringViewArray>()), true),
    ];
    RecordBatch::try_from_iter_with_nullable(columns).expect("columns of one length")
}

#[derive(Default)]
struct Kept(Mutex<Vec<Vec<RecordBatch>>>);

#[async_trait]
impl Staging for Kept {
    async fn put(&self, rows: &[RecordBatch]) -> Result<StagedRef> {
        let mut all = self.0.lock().expect("no panic");
        all.push(rows.to_vec());
        let rows = rows.iter().map(|batch| batch.num_rows() as u64).sum();
        Ok(StagedRef { staged: (all.len() - 1).to_string(), publish: String::new(), rows, bytes: 0 })
    }

    async fn get(&self, staged: &StagedRef) -> Result<Vec<RecordBatch>> {
        Ok(self.0.lock().expect("no panic")[staged.staged.parse::<usize>().expect("a number")].clone())
    }
}

/// The sink without an engine, so that a test decides what happens between a write and its commit.
struct Writing {
    sink: Box<dyn Sink>,
    committer: Box<dyn Committer>,
    /// The split that the rows come from.
    split: &'static str,
    epoch: Epoch,
    staged: Vec<StagedRef>,
    runtime: tokio::runtime::Runtime,
}

impl Writing {
    fn new(config: Value) -> Self {
        let context = SinkContext {
            pipeline: PipelineId::new("default", "test"),
            name: "out".into(),
            config,
            schema: rows("").schema(),
            incarnation: Incarnation(1),
            mode: Mode::Streaming,
            delivery: Delivery::ExactlyOnce,
            subtask: 0,
            parallelism: 1,
            forgotten: None,
            clock: Arc::new(TestClock::default()),
            rebuild: None,
            earlier_output: Default::default(),
        };
        let (runtime, staging) = (runtime(), Arc::new(Kept::default()));
        let sink = runtime.block_on(PostgresSink.open(context.clone(), staging.clone())).expect("a sink");
        let committer = runtime.block_on(PostgresSink.committer(context, staging)).expect("a committer");
        Self { sink, committer, split: "all", epoch: Epoch(0), staged: Vec::new(), runtime }
    }

    /// Writes rows, and expects exactly these to be rejected, with reasons that contain these words.
    #[track_caller]
    fn write(&mut self, text: &str, expected: &[(usize, &str)]) {
        let rows = rows(text);
        let origin =
            Origin::new("in".into(), self.split.into(), RowIds::Range { start: 0, len: rows.num_rows() });
        let refused = self.runtime.block_on(self.sink.write(Batch::new(rows, origin))).expect("a write");
        let agree = refused
            .iter()
            .zip(expected)
            .all(|((row, why), (at, words))| row == at && why.message.contains(words));
        assert!(agree && refused.len() == expected.len(), "{refused:#?}");
    }

    fn prepare(&mut self) {
        self.epoch.0 += 1;
        self.staged.extend(self.runtime.block_on(self.sink.prepare(self.epoch)).expect("rows are staged"));
    }

    fn commit(&mut self) -> Result<()> {
        self.prepare();
        self.runtime.block_on(self.committer.commit(self.epoch, &std::mem::take(&mut self.staged), false))
    }
}

#[test]
fn the_sink_keeps_the_contract() {
    let db = Database::with("");
    for (mode, key) in
        [("append", None), ("append", Some("id")), ("upsert", Some("id")), ("changes", Some("id"))]
    {
        let table = format!("{mode}_{}", key.unwrap_or("plain"));
        let settings = db.settings(json!({"table": table, "mode": mode, "key": Vec::from_iter(key)}));
        let (session, query) =
            (db.session(), format!("SELECT '_change=insert', 'id=' || id, 'v=' || v FROM {table}"));
        let read_back =
            move || Box::pin(std::future::ready(tokio::task::block_in_place(|| session.sql(&query)))) as _;
        let batches = (1..=6).map(|n| rows(&format!("insert {n}0 a, insert {n}1 b"))).collect();
        let case =
            SinkCase::new(Arc::new(PostgresSink), settings, Mode::Streaming, batches, Arc::new(read_back));
        runtime().block_on(check_sink(&case));
    }
}

#[test]
fn a_truncation_is_refused_once_changes_have_come_from_several_partitions() {
    let db = Database::with("CREATE TABLE t (id int PRIMARY KEY, v text CHECK (v <> 'bad'))");
    let open =
        |split| Writing { split, ..Writing::new(db.settings(json!({"table": "t", "mode": "changes"}))) };
    let mut sink = open("orders/0");
    sink.commit().unwrap();
    sink.write("insert 1 a, truncate, insert 2 b", &[]);
    sink.split = "orders/1";
    sink.write("insert 3 c", &[]);
    sink.commit().unwrap();
    assert_eq!(db.sql("SELECT id FROM t ORDER BY 1"), ["2", "3"]);

    // After a restart or in a replay, the truncation may be the first row.
    let mut sink = Writing { epoch: sink.epoch, ..open("orders/0") };
    sink.write("truncate", &[(0, "several partitions of `orders`")]);
    sink.write("truncate, insert 4 bad, insert 5 e", &[(0, "several partitions"), (1, "t_v_check")]);
    sink.commit().unwrap();
    assert_eq!(db.sql("SELECT id FROM t ORDER BY 1"), ["2", "3", "5"]);
    sink.split = "ordered/0";
    sink.write("truncate, insert 6 f", &[]);
    sink.commit().unwrap();
    assert_eq!(db.sql("SELECT id FROM t"), ["6"]);
}

#[test]
fn staged_rows_count_as_if_they_were_in_the_table() {
    let db = Database::with(
        "CREATE TABLE log (_change text, id int PRIMARY KEY, v text); CREATE UNIQUE INDEX ON log (lower(v)) WHERE v <> 'any';
        CREATE TABLE t (id int PRIMARY KEY, v text UNIQUE CHECK (v <> 'bad')); INSERT INTO t VALUES (1, 'a'), (2, 'b');
        CREATE TABLE tree (_change text, id int PRIMARY KEY, v int REFERENCES tree INITIALLY DEFERRED)",
    );
    let mut log = Writing::new(db.settings(json!({"table": "log"})));
    log.write("insert 1 a, insert 2 any, insert 1 b", &[(2, "Key (id)=(1) already exists")]);
    log.prepare();
    log.write("insert 3 A, insert 3 b, insert 4 any", &[(0, "Key (lower(v))=(a) already exists")]);
    db.sql(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'conveyor-writer'",
    );
    log.write("insert 2 c, insert 4 d, insert 5 e", &[(0, "log_pkey"), (1, "log_pkey")]);
    log.commit().unwrap();
    db.sql("DELETE FROM log WHERE id = 5");
    log.write("insert 5 f, insert 1 g", &[(1, "log_pkey")]);
    log.commit().unwrap();
    assert_eq!(db.sql("SELECT id, v FROM log ORDER BY id"), ["1|a", "2|any", "3|b", "4|any", "5|f"]);

    let mut changes = Writing::new(db.settings(json!({"table": "t", "mode": "changes"})));
    changes.write(
        "update 1 bad, update 1 spare, merge 1 x, delete",
        &[(0, "t_v_check"), (2, "change column"), (3, "null")],
    );
    changes.write("update 2 a", &[]);
    changes.write("insert 3 spare, update 1 b", &[(0, "t_v_key")]);
    changes.commit().unwrap();
    assert_eq!(db.sql("TABLE t ORDER BY id"), ["1|b", "2|a"]);
    changes.write("insert 3 c, truncate, insert 4 d, insert 5 e", &[]);
    changes.write("insert 6 a, delete 5", &[]);
    changes.commit().unwrap();
    assert_eq!(db.sql("TABLE t ORDER BY id"), ["4|d", "6|a"]);

    let mut tree = Writing::new(db.settings(json!({"table": "tree"})));
    tree.write("insert 1", &[]);
    tree.write("insert 2 1, insert 3 9", &[(1, "tree_v_fkey")]);
    tree.commit().unwrap();
    let url = format!("{}?options=-csession_replication_role%3Dreplica", db.service.url());
    Writing::new(db.settings(json!({"table": "tree", "url": url}))).write("insert 3 9", &[]);
    assert_eq!(
        db.sql("SELECT count(*) FROM tree UNION ALL SELECT count(*) FROM conveyor_ledger_refused"),
        ["2", "0"]
    );
}

#[test]
fn rows_that_meet_the_checks_need_no_trial_and_all_others_are_found() {
    for mode in ["append", "upsert", "changes"] {
        let db = Database::with(
            "CREATE TABLE t (n serial, _change text, id int PRIMARY KEY CHECK (100 / id > 0), v text CHECK (v <> 'bad'), most int DEFAULT 50)",
        );
        let mut sink = Writing::new(db.settings(json!({"table": "t", "mode": mode})));
        sink.write("insert 1 a, insert 2", &[]);
        assert_eq!(db.sql("SELECT is_called FROM t_n_seq"), ["f"], "a trial would have used the sequence");
        sink.write("insert 3 a, insert 4 bad", &[(1, "t_v_check")]);
        sink.commit().unwrap();
        sink.write("insert 0 a", &[(0, "division by zero")]);
        sink.commit().unwrap();
        // Checks on the rows alone, on a column that the server fills, on the whole row, and on nothing.
        for check in ["id < 50", "id < most", "t::text !~ '60'", "false"] {
            db.sql(&format!(
                "ALTER TABLE t DROP CONSTRAINT IF EXISTS late, ADD CONSTRAINT late CHECK ({check}) NOT VALID"
            ));
            sink.write("insert 60 a", &[(0, "late")]);
            sink.commit().unwrap();
        }
        assert_eq!(db.sql("SELECT id FROM t ORDER BY id"), ["1", "2", "3"]);
        assert_eq!(db.sql("SELECT count(*) FROM conveyor_ledger_refused"), ["0"]);
    }
}

#[test]
fn a_row_beyond_a_bound_or_within_a_gap_is_found_in_the_middle_of_its_batch() {
    for (check, bad) in
        [("id BETWEEN -5 AND 50", 51), ("id > 0", 0), ("id < 3 OR id > 7", 5), ("NOT (id > 100)", 101)]
    {
        let db = Database::with(&format!("CREATE TABLE t (_change text, id int CHECK ({check}), v text)"));
        let mut sink = Writing::new(db.settings(json!({"table": "t"})));
        sink.write("insert 2 a, insert 50 a", &[]);
        sink.write(&format!("insert 1 a, insert {bad} a, insert 9 a"), &[(1, "t_id_check")]);
        sink.commit().unwrap();
        assert_eq!(db.sql("SELECT id FROM t ORDER BY id"), ["1", "2", "9", "50"]);
    }
}

#[test]
fn new_keys_need_no_trial_and_still_count_for_later_rows() {
    let db = Database::with(
        "CREATE TABLE t (n serial, _change text, id int PRIMARY KEY, v text); CREATE TABLE u (LIKE t INCLUDING ALL)",
    );
    let mut log = Writing::new(db.settings(json!({"table": "t"})));
    log.write("insert 12 a, insert 10 a", &[]);
    log.prepare();
    log.write("insert 1 a, insert 2 a", &[]);
    assert_eq!(db.sql("SELECT is_called FROM t_n_seq"), ["f"], "a trial would have used the sequence");
    log.write("insert 11 a, insert 12 b, insert 2 b", &[(1, "t_pkey"), (2, "t_pkey")]);
    log.commit().unwrap();
    log.write("insert 20 a, insert 20 b", &[(1, "t_pkey")]);
    log.write("insert 20 c, insert 21 a", &[(0, "t_pkey")]);
    log.write("insert 0 a, insert 1 c", &[(1, "t_pkey")]);
    log.commit().unwrap();
    assert_eq!(
        db.sql("SELECT id FROM t WHERE v = 'a' ORDER BY id"),
        ["0", "1", "2", "10", "11", "12", "20", "21"]
    );

    let mut changes = Writing::new(db.settings(json!({"table": "u", "mode": "changes"})));
    for rows in
        ["insert 1 a, update 2 a", "update 2 b, insert 3 a", "insert 4 a, update 4 b", "insert 5 a, delete 6"]
    {
        changes.write(rows, &[]);
        changes.commit().unwrap();
    }
    assert_eq!(db.sql("SELECT id, v FROM u ORDER BY id"), ["1|a", "2|b", "3|a", "4|b", "5|a"]);
    assert_eq!(db.sql("SELECT count(*) FROM conveyor_ledger_refused"), ["0"]);
}

#[test]
fn rows_that_are_refused_only_at_their_commit_are_kept() {
    let db =
        Database::with("CREATE TABLE t (n serial PRIMARY KEY, _change text, id int NOT NULL, v varchar(9))");
    let mut writing = Writing::new(db.settings(json!({"table": "t", "setAsideRefused": true})));
    writing.write("insert 1 a, insert 2 b, insert 3 long", &[]);
    assert_eq!(db.sql("SELECT is_called FROM t_n_seq"), ["f"], "rows that surely fit are not tried");
    db.sql("ALTER TABLE t ADD CHECK (id <> 2), ALTER v TYPE varchar(2)");
    writing.commit().unwrap();
    writing.write("insert 2 b, insert 4 d", &[(0, "t_id_check")]);
    db.sql("ALTER TABLE t DROP _change");
    writing.commit().unwrap();
    assert_eq!(db.sql("SELECT id FROM t"), ["1"]);
    let kept = db.sql("SELECT data->>'v', substring(reason, 't_id_check|too long|no column') FROM conveyor_ledger_refused ORDER BY id");
    assert_eq!(kept, ["b|t_id_check", "long|too long", "d|no column"]);
    db.sql("UPDATE conveyor_ledger SET epoch = 1");
    assert_eq!(writing.commit().unwrap_err().code(), "postgres-ledger-behind");
}

/// Values for `kind`, `name`, `amount` and `shop`, and the reason that each row is refused with.
const POISON: [(&str, &str); 7] = [
    ("one,a,1,1", "invalid input syntax for type integer"),
    ("1,much too long,1,1", "value too long for type character varying(5)"),
    ("1,a,-1,1", "violates check constraint"),
    ("1,a,1,2", "violates foreign key constraint"),
    ("1,a,1,", "violates not-null constraint"),
    ("1,a,1.005,1", "cannot hold `1.005` exactly"),
    ("1,a,1e9,1", "numeric field overflow"),
];

#[test]
fn poison_rows_are_dead_letters_and_come_in_after_a_repair() {
    let db = Database::with("CREATE TABLE shops AS SELECT 1 AS id; ALTER TABLE shops ADD PRIMARY KEY (id)");
    for (mode, every) in [("append", 100), ("upsert", 10_000)] {
        db.sql(&format!(
            "CREATE TABLE {mode} (id bigint PRIMARY KEY, kind int, name varchar(5), amount numeric(6, 2) CONSTRAINT paid CHECK (amount > 0),
                shop int NOT NULL CONSTRAINT known REFERENCES shops)"
        ));
        let (rig, count) = (Rig::new(Form::Run, &[]), Sizes::from_env().rows.max(2 * every + 1));
        let (mut csv, mut reasons) = ("id,kind,name,amount,shop\n".to_owned(), Vec::new());
        for id in 0..count {
            let poison = (id % every == 0).then(|| POISON[reasons.len() % POISON.len()]);
            reasons.extend(poison.map(|(_, reason)| reason));
            writeln!(csv, "{id},{}", poison.map_or("1,a,2.5,1", |(values, _)| values)).unwrap();
        }
        std::fs::write(rig.path("in.csv"), csv).unwrap();
        let sink = db.settings(json!({"table": mode, "mode": mode}));
        let source = "{name: in, file: {path: in.csv}, schema: {kind: string, amount: float64}}";
        rig.manifest(&format!("mode: job\n{QUICK}\nsource: {source}\nsink: {{name: out, postgres: {sink}}}"));
        rig.ok(&["run", MANIFEST]);
        assert_eq!(db.sql(&format!("SELECT count(*) + {} FROM {mode}", reasons.len())), [count.to_string()]);
        let letters = rig.letters();
        for (_, reason) in POISON {
            let found = letters.iter().filter(|letter| letter["message"].as_str().unwrap().contains(reason));
            assert_eq!(found.count(), reasons.iter().filter(|of| **of == reason).count(), "{reason}");
        }
        db.sql(&format!(
            "ALTER TABLE {mode} ALTER kind TYPE text, ALTER name TYPE text, ALTER amount TYPE numeric, DROP CONSTRAINT paid,
                DROP CONSTRAINT known, ALTER shop DROP NOT NULL"
        ));
        rig.replay();
        assert_each_once(
            db.sql(&format!("SELECT id FROM {mode}")).iter().map(|id| id.parse().unwrap()),
            count,
        );
    }
}

#[test]
fn a_large_load_is_written_before_its_interval_ends() {
    let db = Database::with("CREATE TABLE t (id bigint PRIMARY KEY, v text)");
    let mut rig = Rig::new(Form::Run, &[]);
    let row = |id| format!("{{\"id\": {id}, \"v\": \"{id:01000}\"}}\n");
    std::fs::create_dir(rig.path("in")).unwrap();
    std::fs::write(rig.path("in/rows.ndjson"), (0..40_000).map(row).collect::<String>()).unwrap();
    let (source, sink) =
        ("file: {path: in/*.ndjson}, schema: {v: string}", db.settings(json!({"table": "t"})));
    rig.manifest(&format!(
        "mode: streaming\ncheckpoint: {{interval: 1h}}\nsource: {{name: in, {source}}}\nsink: {{name: out, postgres: {sink}}}"
    ));
    rig.start();
    rig.wait("the first rows", || (db.sql("SELECT EXISTS (TABLE t)") == ["t"]).then_some(()));
    rig.drain();
    rig.manifest(&format!(
        "mode: job\nsource: {{name: in, {source}}}\nsink: {{name: out, postgres: {sink}}}"
    ));
    rig.ok(&["run", MANIFEST]);
    assert_each_once(db.sql("SELECT id FROM t").iter().map(|id| id.parse().unwrap()), 40_000);
}

#[test]
fn the_last_row_of_a_key_in_a_file_wins_however_many_cores_there_are() {
    let db = Database::with("CREATE TABLE t (id bigint PRIMARY KEY, n bigint)");
    let rig = Rig::new(Form::Run, &[]);
    // Each key comes again 500 rows later, often in the next range.
    let row =
        |n: u32| format!("{{\"id\": {}, \"n\": {n}, \"pad\": \"{n:01000}\"}}\n", n / 1000 * 500 + n % 500);
    std::fs::write(rig.path("in.ndjson"), (0..20_000).map(row).collect::<String>()).unwrap();
    let source = "name: in, file: {path: in.ndjson, rangeBytes: 1MiB}, schema: {pad: string}";
    let sink = db.settings(json!({"table": "t", "mode": "upsert"}));
    rig.manifest(&format!(
        "mode: job\nparallelism: 4\nsource: {{{source}}}\nsteps: [{{drop: [pad]}}]\nsink: {{name: out, postgres: {sink}}}"
    ));
    rig.ok(&["run", MANIFEST]);
    assert_eq!(db.sql("SELECT count(*), count(*) FILTER (WHERE n % 1000 < 500) FROM t"), ["10000|0"]);
}

#[test]
fn a_bytea_column_takes_bytes_and_no_text() {
    let db = Database::with("CREATE TABLE t (v bytea)");
    let rig = Rig::new(Form::Run, &[]);
    std::fs::write(rig.path("in.ndjson"), "{\"v\": \"AAH/\"}\n").unwrap();
    let write = |kind: &str| {
        let sink = db.settings(json!({"table": "t"}));
        let source = format!("name: in, file: {{path: in.ndjson}}, schema: {{v: {kind}}}");
        rig.manifest(&format!("mode: job\nsource: {{{source}}}\nsink: {{name: out, postgres: {sink}}}"));
    };
    write("string");
    assert!(rig.refused(&["plan", "--check", MANIFEST]).contains("`schema: {v: binary}`"));
    write("binary");
    rig.ok(&["run", MANIFEST]);
    assert_eq!(db.sql("SELECT encode(v, 'hex') FROM t"), ["0001ff"]);
}

#[test]
fn a_table_is_written_once_by_the_data_directory_that_owns_it() {
    let db = Database::with("CREATE TABLE narrow (id int)");
    let rig = Rig::new(Form::Run, &[]);
    std::fs::write(rig.path("in.ndjson"), "{\"id\": 1, \"doc\": {\"a\": [1, 2]}}\n").unwrap();
    let write = |table: &str| {
        let sink = db.settings(json!({"table": table}));
        rig.manifest(&format!("mode: job\nsource: {{name: in, file: {{path: in.ndjson}}}}\nsink: {{name: out, postgres: {sink}}}"));
    };
    write("narrow");
    assert!(rig.refused(&["plan", "--check", MANIFEST]).contains("has no column `doc`"));
    write("t");
    rig.ok(&["run", MANIFEST]);
    rig.ok(&["run", MANIFEST]);
    assert!(rig.refused(&["run", MANIFEST, "--data-dir", "other"]).contains("ledger"));
    assert_eq!(db.sql("TABLE t"), [r#"1|{"a": [1, 2]}"#]);
    db.sql("DROP TABLE t");
    rig.ok(&["run", MANIFEST, "--reset"]);
    assert_eq!(db.sql("SELECT id FROM t"), ["1"]);
}
