//! `examples/postgres-to-parquet`: a folder for each table, exactly once under kills.

use std::fs::File;
use std::ops::Range;

use arrow::util::display::array_value_to_string;
use parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use serde_json::json;

use super::database::Database;
use super::kills::published;
use crate::rig::{Form, Rig, Sizes, Turn, assert_each_once, number};

const EXAMPLE: &str = include_str!("../../../../examples/postgres-to-parquet/pipeline.yaml");

/// The sorted rows of a table's folder, with those of these columns that their file has.
fn rows(rig: &Rig, table: &str, columns: &[&str]) -> Vec<String> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(rig.path("out").join(table)).into_iter().flatten() {
        let file = File::open(entry.expect("an entry").path()).expect("a file");
        for batch in ParquetRecordBatchReader::try_new(file, 1).expect("Parquet") {
            let batch = batch.expect("a row");
            let values = columns.iter().filter_map(|name| batch.column_by_name(name));
            all.push(
                values.map(|one| array_value_to_string(one, 0).expect("text")).collect::<Vec<_>>().join("|"),
            );
        }
    }
    all.sort();
    all
}

#[test]
fn each_table_gets_a_folder_with_its_own_columns() {
    let (sizes, tables) = (Sizes { restarts: 0, ..Sizes::from_env() }, number("SYSTEMS_TABLES", 5));
    let each = |sql: &dyn Fn(u64) -> String| (0..tables).map(sql).collect::<Vec<_>>().join(";");
    let db = Database::with(&each(&|t| format!("CREATE TABLE t{t} (id bigint PRIMARY KEY, c{t} int[])")));
    db.sql(
        "CREATE TABLE empty (id int PRIMARY KEY); CREATE TABLE \"a/b\" (due date PRIMARY KEY);
        INSERT INTO \"a/b\" VALUES ('infinity'), ('2026-03-01')",
    );
    let mut rig = Rig::new(Form::Run, &[]);
    let connection = db.settings(json!({})).to_string();
    let spec = EXAMPLE.split_once("spec:\n").expect("a pipeline").1.replace("1m}", "200ms}");
    rig.manifest(
        &spec.replace("url: 'postgres://conveyor@127.0.0.1/shop'", &connection[1..connection.len() - 1]),
    );
    rig.start();
    rig.storm(sizes, |turn| {
        let Turn::Feed(Range { start, end }) = turn else { panic!("no restart was asked for") };
        let series = format!("SELECT n, ARRAY[1] FROM generate_series({start}, {end} - 1) n");
        db.sql(&each(&|t| format!("INSERT INTO t{t} {series} WHERE n % {tables} = {t}")));
    });
    let ids = || {
        let folders = (0..tables).map(|t| rig.path(&format!("out/public.t{t}")));
        folders
            .filter(|folder| folder.exists())
            .flat_map(|folder| published(&folder, "id"))
            .collect::<Vec<_>>()
    };
    let odd = || rows(&rig, "public.a%2Fb", &["due", "note", "_change", "_unconverted"]);
    rig.wait("all rows", || (ids().len() as u64 >= sizes.rows && odd().len() >= 2).then_some(()));
    db.sql("ALTER TABLE \"a/b\" ADD note text; INSERT INTO \"a/b\" VALUES ('2026-03-02', 'new')");
    rig.wait("the new column", || (odd().len() >= 3).then_some(()));
    assert_eq!(odd(), ["2026-03-01|insert|", "2026-03-02|new|insert|", r#"|insert|{"due":"infinity"}"#]);
    assert_each_once(ids(), sizes.rows);
    assert_eq!(rows(&rig, "public.t1", &["c0", "c1", "_table"])[0], "[1]|public.t1");
    assert!(rig.path("out/public.empty").exists() && rows(&rig, "public.empty", &["id"]).is_empty());
    assert!(!rig.said().contains("taken literally"), "{}", rig.said());
    println!("{tables} tables: {} MiB", rig.peak_mib());
}
