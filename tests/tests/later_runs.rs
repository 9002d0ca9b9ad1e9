//! Later runs of incremental jobs with joins and reports. `tests/sequences/jobs.py` compares random sequences with DuckDB.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use conveyor_tests::cluster::{Cluster, Options};
use conveyor_tests::{binary, oracle, workspace};
use tempfile::TempDir;

const SALES: &str = "{name: sales, file: {path: 'sales-*.csv'}}";
const TOTALS: &str = "{sql: 'SELECT shop, sum(n) AS total FROM input GROUP BY shop'}";
const REPLACE: &str = "{name: out, file: {path: out.csv, header: false, existing: replace}}";
const APPEND: &str = "{name: out, file: {path: out.csv, header: false}}";

struct Job(TempDir);

impl Job {
    fn new(spec: &str) -> Self {
        let job = Self(tempfile::tempdir().expect("a folder"));
        job.put("sales-1.csv", "shop,n\na,1\nb,2\n");
        job.put("shops-1.csv", "shop,city\na,Oslo\n");
        job.edit(spec);
        job
    }

    fn put(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).expect("a file");
    }

    fn edit(&self, spec: &str) {
        let head = "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: p}";
        let later_runs = if spec.contains("laterRuns") { "" } else { "laterRuns: incremental, " };
        self.put("p.yaml", &format!("{head}\nspec: {{mode: job, {later_runs}{spec}}}\n"));
    }

    fn rows(&self) -> String {
        let text = fs::read_to_string(self.0.path().join("out.csv")).expect("the output");
        let mut lines: Vec<_> = text.lines().collect();
        lines.sort_unstable();
        lines.join(" ")
    }

    /// Runs it, and checks the code of its error, if any, and then the output.
    #[track_caller]
    fn run(&self, flags: &[&str], error: &str, rows: &str) {
        let mut command = binary::command().expect("the program");
        let done =
            command.args(["run", "p.yaml"]).args(flags).current_dir(&self.0).output().expect("it starts");
        let said = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success() == error.is_empty() && said.contains(error), "{said}");
        assert_eq!(self.rows(), rows, "{said}");
    }
}

fn report(sinks: &str) -> String {
    format!("source: {SALES}, steps: [{TOTALS}], sinks: [{sinks}]")
}

fn joined(kind: &str) -> String {
    format!(
        "sources: [{SALES}, {{name: shops, file: {{path: 'shops-*.csv'}}}}], \
         steps: [{{from: sales, join: {{with: shops, on: [shop], type: {kind}}}}}], sink: {APPEND}"
    )
}

#[test]
fn random_sequences_equal_duckdb_or_stop() -> Result<()> {
    let program = binary::conveyorctl()?;
    let arguments = [Path::new(&program), Path::new("--from=10"), Path::new("--seeds=10")];
    println!("{}", oracle::judge("../sequences/jobs.py", &arguments)?);
    Ok(())
}

#[test]
fn a_step_that_has_not_kept_its_input_refuses_new_rows_until_a_reset() {
    let job = Job::new(&report(APPEND));
    job.run(&[], "", "a,1 b,2");
    job.edit(&report(REPLACE));
    job.run(&[], "", "a,1 b,2");
    job.put("sales-2.csv", "shop,n\na,4\n");
    job.run(&[], "later-run-refused", "a,1 b,2");
    job.run(&["--reset"], "", "a,5 b,2");

    job.edit(&report(REPLACE).replace("sum(n) AS total", "2 * sum(n) AS twice"));
    job.run(&[], "", "a,10 b,4");
    job.edit(&report(APPEND));
    job.put("sales-3.csv", "shop,n\na,7\n");
    job.run(&[], "", "a,10 a,7 b,4");
}

/// The archive has the folder of a job with a join, a total and a parameter, after one run of commit e8e7763.
#[test]
fn a_job_of_an_earlier_release_keeps_its_report_until_a_reset() -> Result<()> {
    let (job, archive) =
        (Job(tempfile::tempdir()?), workspace::root().join("tests/released/finished-job.tar.xz"));
    assert!(
        Command::new("python3")
            .args(["-m", "tarfile", "-e"])
            .arg(archive)
            .arg(job.0.path())
            .status()?
            .success()
    );
    job.run(&[], "defaults-changed", ",2 Oslo,1");
    let manifest = fs::read_to_string(job.0.path().join("p.yaml"))?;
    job.put("p.yaml", &manifest.replace("spec:\n", "spec:\n  laterRuns: incremental\n"));
    job.run(&[], "", ",2 Oslo,1");
    job.put("sales-2.csv", "shop,n\na,4\n");
    job.run(&[], "later-run-refused", ",2 Oslo,1");
    job.run(&["--reset"], "", ",2 Oslo,5");
    job.put("shops-2.csv", "shop,city\nb,Oslo\n");
    job.run(&[], "", "Oslo,7");
    Ok(())
}

#[test]
fn results_that_are_both_replaced_and_appended_refuse_a_later_run() {
    let job = Job::new(&report(&format!("{REPLACE}, {{name: log, file: {{path: log}}}}")));
    job.run(&[], "", "a,1 b,2");
    job.put("sales-2.csv", "shop,n\na,4\n");
    job.run(&[], "later-run-refused", "a,1 b,2");
}

#[test]
fn input_that_may_be_a_second_delivery_needs_a_decision() {
    for (setting, rows) in
        [("separate", "a,1,Oslo a,4,Rome"), ("combined", "a,1,Oslo a,1,Rome a,4,Oslo a,4,Rome")]
    {
        let job = Job::new(&joined("inner"));
        job.run(&[], "", "a,1,Oslo");
        job.put("sales-2.csv", "shop,n\na,4\n");
        job.put("shops-2.csv", "shop,city\na,Rome\n");
        job.run(&[], "input-may-repeat", "a,1,Oslo");
        job.edit(&format!("laterRuns: {setting}, {}", joined("inner")));
        job.run(&[], "", rows);
    }
    let job = Job::new(&report(REPLACE).replace("*.csv'", "*.csv', onReplace: read"));
    job.run(&[], "", "a,1 b,2");
    job.put("sales-1.csv", "shop,n\nb,2\na,1\na,4\n");
    job.run(&[], "input-may-repeat", "a,1 b,2");
    job.run(&["--reset"], "", "a,5 b,2");
}

#[test]
fn a_late_match_of_an_appended_row_stops_the_job_unless_it_is_lenient() {
    let job = Job::new(&joined("left"));
    job.run(&[], "", "a,1,Oslo b,2,");
    job.put("shops-2.csv", "shop,city\nb,Rome\n");
    job.run(&[], "result-outdated", "a,1,Oslo b,2,");
    job.edit(&format!("laterRuns: lenient, {}", joined("left")));
    job.run(&[], "", "a,1,Oslo b,2, b,2,Rome");
}

#[test]
fn failed_results_count_as_a_share_of_the_results() {
    let later = format!("{TOTALS}, {{validate: {{rules: {{small: total < 9}}}}, parallelism: 3}}");
    for steps in [TOTALS.replace("sum(n)", "sum(n) // (max(n) - 1)"), later] {
        let job = Job::new(&report(APPEND).replace(TOTALS, &steps));
        job.put("sales-2.csv", &format!("shop,n\n{}", "a,1\n".repeat(200)));
        job.run(&[], "1 of 2 results failed", "b,2");
    }
}

#[test]
fn a_cluster_continues_the_report_of_an_instance_after_a_new_default() -> Result<()> {
    let spec = |default: u32| {
        let selected = report(REPLACE).replace("input", "input WHERE n >= ${params.least}");
        format!("params: {{least: {{type: int64, default: {default}}}}}, {selected}")
    };
    let job = Job::new(&spec(1));
    let cluster = Cluster::start(&Options { routers: 1, sidecars: 2, ..Options::default() }, job.0.path())?;
    let path = job.0.path().join("p.yaml").display().to_string();
    cluster.run(&["apply", &path])?;
    cluster.wait_phase("p", "finished")?;
    fs::remove_file(job.0.path().join("sales-1.csv"))?;
    job.put("sales-2.csv", "shop,n\na,4\n");
    job.edit(&format!("parallelism: 3, {}", spec(2)));
    cluster.run(&["apply", &path, "--set=least=1"])?;
    cluster.wait_phase("p", "finished")?;
    assert_eq!(job.rows(), "a,5 b,2");
    assert!(cluster.run(&["delete", &path]).is_err(), "no instance has the new default");
    cluster.run(&["delete", &path, "--set=least=1"])?;
    Ok(())
}

#[test]
fn a_join_continues_when_later_files_have_a_new_column() {
    let job = Job::new(&joined("inner").replace("header: false", "format: ndjson"));
    let first = r#"{"shop":"a","n":1,"city":"Oslo"}"#;
    job.run(&[], "", first);
    job.put("sales-2.csv", "shop,n,tax\nb,3,4\n");
    job.put("shops-2.csv", "shop,city,zip\nb,Rome,5\n");
    let later = r#"{"shop":"b","n":2,"tax":null,"city":"Rome","zip":5} {"shop":"b","n":3,"tax":4,"city":"Rome","zip":5}"#;
    job.run(&[], "", &format!("{first} {later}"));
}

#[test]
fn no_row_is_replayed_apart_into_a_report_that_the_next_run_replaces() {
    let job = Job::new(
        &report(REPLACE)
            .replace("steps: [", "dlq: {maxRatio: 1}, steps: [{validate: {rules: {low: n < 2}}}, "),
    );
    job.run(&[], "", "a,1");
    let mut command = binary::command().expect("the program");
    let done =
        command.args(["dlq", "replay", "p.yaml", "--apart"]).current_dir(&job.0).output().expect("it starts");
    let said = String::from_utf8_lossy(&done.stderr);
    assert!(!done.status.success() && said.contains("next run would replace"), "{said}");
}

#[test]
fn an_edit_of_the_source_erases_no_value_that_a_step_holds() {
    let spec = report(REPLACE).replace(TOTALS, "{top: {key: [shop], orderBy: [shop], limit: 1}}");
    let spec = spec.replace("*.csv'", "*.csv', requireColumns: false");
    let job = Job::new(&spec);
    job.run(&[], "", "a,1 b,2");
    fs::remove_file(job.0.path().join("sales-1.csv")).expect("it is deleted");
    job.put("sales-2.csv", "shop\nc\n");
    job.edit(&spec.replace("*.csv'", "*.csv', dropUnknown: true"));
    job.run(&[], "", "a,1 b,2 c,");
    job.edit(&spec.replace("sales-*", "sales*"));
    job.run(&[], "state-would-be-lost", "a,1 b,2 c,");
}

#[test]
fn a_report_does_not_mix_two_versions_of_a_function() -> Result<()> {
    let python = conveyor_tests::python::with("pyarrow==27.0.0")?;
    let steps = format!("{{python: {{file: f.py, function: f, python: '{}'}}}}, {TOTALS}", python.display());
    let job = Job::new(&report(REPLACE).replace(TOTALS, &steps));
    let times = |factor| {
        format!("def f(rows): return [dict(row, n=row['n'] * {factor}) for row in rows.to_pylist()]")
    };
    job.put("f.py", &times(1));
    job.run(&[], "", "a,1 b,2");
    job.put("sales-2.csv", "shop,n\na,3\n");
    job.run(&[], "", "a,4 b,2");
    job.put("f.py", &times(10));
    job.run(&[], "state-would-be-lost", "a,4 b,2");
    job.run(&["--reset"], "", "a,40 b,20");
    Ok(())
}
