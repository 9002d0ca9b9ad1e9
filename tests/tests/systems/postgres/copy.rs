//! A whole schema through one sink, with the manifest of `examples/postgres-copy`.

mod pagila;
mod verify;

use std::process::Command;

use conveyor_tests::kill::now;

use super::database::{Database, QUICK, Session};
use crate::rig::{Form, MANIFEST, Rig, Sizes, number};

const EXAMPLE: &str = include_str!("../../../../examples/postgres-copy/pipeline.yaml");
const SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/systems/postgres/copy/shop.sql");
const GRANT: &str = "GRANT SET ON PARAMETER session_replication_role TO conveyor";
const RUN: [&str; 2] = ["run", MANIFEST];

/// The example's databases, owned by its user, who is no superuser.
struct Pair {
    shop: Session,
    reports: Session,
    db: Database,
}

fn url(db: &Database, name: &str) -> String {
    db.service.url().replace("postgres@", "conveyor@").replace("/postgres", &format!("/{name}"))
}

impl Pair {
    fn new() -> Self {
        let db = Database::with("CREATE ROLE conveyor LOGIN REPLICATION PASSWORD 'conveyor'");
        let rules = "host all,replication all 127.0.0.1/32 trust\n";
        std::fs::write(db.service.path("data/pg_hba.conf"), rules).expect("the rules are written");
        db.sql("SELECT pg_reload_conf()");
        let [shop, reports] = ["shop", "reports"].map(|name| {
            db.sql(&format!("CREATE DATABASE {name} OWNER conveyor"));
            db.session_at(&url(&db, name))
        });
        Self { shop, reports, db }
    }

    /// The example with the server's port, frequent checkpoints, and these replacements.
    fn manifest(&self, rig: &Rig, edits: &[(&str, &str)]) {
        let spec = EXAMPLE.split_once("spec:").expect("a pipeline").1.replace("\n  ", "\n");
        let spec = spec.replace("postgres://conveyor@127.0.0.1/", &url(&self.db, ""));
        rig.manifest(&(edits.iter().fold(spec, |spec, (old, new)| spec.replace(old, new)) + QUICK));
    }

    /// Runs one of the server's client programs.
    fn client(&self, program: &str, database: &str, options: &[&str]) {
        let folder = self.db.sql("SELECT setting FROM pg_config WHERE name = 'BINDIR'").remove(0);
        let mut command = Command::new(format!("{folder}/{program}"));
        let output = command.args(options).arg(url(&self.db, database)).output().expect("it starts");
        assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn load(&self, database: &str, file: &str) {
        self.client("psql", database, &["-X", "-vON_ERROR_STOP=1", "-f", file]);
    }

    /// Loads the source from a file that defines the procedure `writes(round int)`.
    fn fill(&self, file: &str) {
        self.load("shop", file);
        self.shop.sql("CREATE TABLE finished (id int PRIMARY KEY)");
    }

    /// Runs the pipeline under writes and kills, until it has caught up.
    fn storm(&self, rig: &mut Rig) {
        rig.start();
        let mut round = 0;
        rig.storm(Sizes { restarts: 0, ..Sizes::from_env() }, |_| {
            round += 1;
            self.shop.sql(&format!("CALL writes({round})"));
        });
        // The first row may be part of the snapshot. The second is a change, and follows all others.
        for id in [1, 2] {
            self.shop.sql(&format!("INSERT INTO finished VALUES ({id})"));
            let row = format!("SELECT id FROM finished WHERE id = {id}");
            rig.wait("the last row", || self.reports.try_rows(&row).ok()?.pop());
        }
        rig.drain();
        assert_eq!(self.refused(), [""; 0]);
        assert_eq!(rig.letters().len(), 0);
    }

    fn copy_schema(&self, rig: &Rig) {
        let dump = rig.path("schema.sql").display().to_string();
        self.client("pg_dump", "shop", &["--schema-only", "-f", &dump]);
        self.load("reports", &dump);
    }

    /// After `cutover`, the application can write to the copy.
    fn cut_over(&self, rig: &Rig) {
        assert!(rig.ok(&["cutover", MANIFEST]).stdout.contains("continues after"));
        let next = "SELECT relname, nextval(oid) FROM pg_class WHERE relkind = 'S' AND relname !~ '^conveyor' ORDER BY 1";
        assert_eq!(self.reports.sql(next), self.shop.sql(next));
        self.reports.sql("CALL writes(99)");
        assert!(!rig.ok(&["cutover", MANIFEST]).stdout.contains("continues after"));
    }

    fn refused(&self) -> Vec<String> {
        self.reports.sql("SELECT reason, data FROM conveyor_ledger_refused ORDER BY id")
    }

    /// Compares the columns, types, primary key and rows of each table.
    fn assert_equal(&self) {
        let tables = "SELECT oid::regclass FROM pg_class
            WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition";
        for table in self.shop.sql(tables) {
            let query = format!(
                "SELECT attname, format_type(atttypid, atttypmod) FROM pg_attribute
                    WHERE attrelid = '{table}'::regclass AND attnum > 0 AND NOT attisdropped ORDER BY 1;
                SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = '{table}'::regclass AND contype = 'p';
                SELECT whole::text FROM {table} whole WHERE coalesce(pg_partition_root(tableoid), tableoid) = '{table}'::regclass ORDER BY 1"
            );
            let (source, copy) = (self.shop.sql(&query), self.reports.sql(&query));
            assert_eq!(source.iter().zip(&copy).find(|(one, other)| one != other), None, "{table}");
            assert_eq!(source.len(), copy.len(), "{table}");
        }
    }
}

#[test]
fn an_empty_database_becomes_equal_under_writes_and_kills() {
    let (pair, mut rig) = (Pair::new(), Rig::new(Form::Run, &[]));
    pair.fill(SHOP);
    pair.manifest(&rig, &[]);
    pair.storm(&mut rig);
    pair.assert_equal();
}

#[test]
fn a_dumped_schema_becomes_equal_and_takes_over() {
    let (pair, mut rig) = (Pair::new(), Rig::new(Form::Run, &[]));
    pair.fill(SHOP);
    pair.copy_schema(&rig);
    pair.manifest(&rig, &[]);
    for command in ["doctor", "run"] {
        let said = rig.refused(&[command, MANIFEST]);
        assert!(said.contains(GRANT), "{said}");
    }
    pair.db.sql(GRANT);
    pair.storm(&mut rig);
    pair.assert_equal();
    pair.cut_over(&rig);
}

#[test]
fn another_schema_follows_changed_tables_and_keeps_rejected_rows() {
    let (pair, rig) = (Pair::new(), Rig::new(Form::Run, &[]));
    let Pair { shop, reports, .. } = &pair;
    let tables = number("SYSTEMS_TABLES", 3);
    for n in 0..tables {
        shop.sql(&format!(
            "CREATE TABLE t{n} (id int PRIMARY KEY, v text); INSERT INTO t{n} VALUES (1, 'a')"
        ));
    }
    shop.sql("CREATE TYPE size AS ENUM ('s', 'l'); ALTER TABLE t1 ADD size size; CREATE SCHEMA other");
    shop.sql(
        "CREATE TABLE longer (id int PRIMARY KEY, v varchar(1)); CREATE TABLE again (id int PRIMARY KEY)",
    );
    let edits = [
        ("streaming", "job"),
        ("'{_table}'", "'copy.{_table}', ledger: conveyor_ledger"),
        ("public.*", "public.*, other.*"),
    ];
    pair.manifest(&rig, &edits);
    let began = now();
    rig.ok(&RUN);
    println!("{tables} tables are copied in {:?}", began.elapsed());

    reports.sql(
        "DROP TABLE copy.t0; CREATE TABLE copy.t0 (id int PRIMARY KEY CHECK (id <> 3), v varchar(3), note text);
        INSERT INTO copy.t0 VALUES (1, 'a', 'kept')",
    );
    (0..tables).for_each(|n| drop(shop.sql(&format!("UPDATE t{n} SET v = 'b'"))));
    shop.sql("ALTER TYPE size ADD VALUE 'm' BEFORE 'l'");
    shop.sql(
        "INSERT INTO t0 VALUES (2, 'too long'), (3, 'c'), (4, 'd');
        ALTER TABLE t1 ADD span interval; INSERT INTO t1 VALUES (2, 'x', 'm', '1 day');
        ALTER TABLE longer ALTER v TYPE varchar(2); INSERT INTO longer VALUES (1, 'ab');
        DROP TABLE again; CREATE TABLE again (id text, n int PRIMARY KEY); INSERT INTO again VALUES ('x', 1), ('x', 2), (NULL, 3);
        CREATE TABLE other.t2 (id int PRIMARY KEY, v text); INSERT INTO other.t2 VALUES (1, 'other')",
    );
    let began = now();
    rig.ok(&RUN);
    println!("and updated in {:?}", began.elapsed());
    assert_eq!(reports.sql("TABLE copy.t0 ORDER BY id"), ["1|b|kept", "4|d|null"]);
    assert_eq!(reports.sql("TABLE copy.t1 ORDER BY id"), ["1|b|null|null", "2|x|m|1 day"]);
    assert_eq!(reports.sql("SELECT enum_range(size) FROM copy.t1 LIMIT 1"), ["{s,m,l}"]);
    assert_eq!(
        reports.sql("TABLE copy.longer; TABLE copy.again ORDER BY n"),
        ["1|ab", "x|1", "x|2", "null|3"]
    );
    (2..tables).for_each(|n| assert_eq!(reports.sql(&format!("TABLE copy.t{n}")), ["1|b"]));
    assert_eq!(pair.refused(), [""; 0]);
    rig.refused(&["cutover", MANIFEST]);
    let (refused, letters): (Vec<_>, Vec<_>) =
        rig.letters().into_iter().partition(|letter| letter["message"].to_string().contains("`copy.t0`"));
    let has = |words| refused.iter().any(|letter| letter["message"].to_string().contains(words));
    assert!(refused.len() == 2 && has("too long") && has("23514"), "{refused:?}");
    let is_collision =
        |letter: &serde_json::Value| letter["message"].to_string().contains("which is the copy of");
    assert!(!letters.is_empty() && letters.iter().all(is_collision), "{letters:?}");

    pair.manifest(&rig, &[edits[0], edits[2]]);
    rig.replay();
    assert_eq!(reports.sql("TABLE other.t2"), ["1|other"]);
}
