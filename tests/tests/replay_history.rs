//! Replays after edits, resets and earlier replays lose, double and change no row.

use std::fs;

use conveyor_tests::binary;
use tempfile::TempDir;

const CSV: &str = "file: {path: '*.csv', maxRecordBytes: 1KiB}, schema: {id: int64, v: string}";
const REPLAY: &str = "dlq replay -f p.yaml";

struct Job(TempDir);

impl Job {
    fn new(rows: &str) -> Self {
        let job = Self(tempfile::tempdir().expect("a folder"));
        job.write("a.csv", &format!("id,v\n{rows}"));
        job
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).expect("a file");
    }

    /// Rows whose `v` is `rejected` fail before `steps`.
    fn manifest(&self, rejected: &str, steps: &str, dlq: &str) {
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  mode: job\n  parallelism: 2\n  \
             source: {{name: in, {CSV}}}\n  steps: [{{name: check, validate: {{rules: {{ok: v <> '{rejected}'}}}}}}, {steps}]\n  \
             sink: {{name: out, file: {{path: out, format: ndjson}}}}\n  dlq: {{maxRatio: 1.0, {dlq}}}\n"
        );
        self.write("p.yaml", &text);
    }

    #[track_caller]
    fn ctl(&self, code: i32, line: &str) -> String {
        let mut command = binary::command().expect("conveyorctl builds");
        let done = command.current_dir(&self.0).args(line.split(' ')).output().expect("it starts");
        let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        assert_eq!(done.status.code(), Some(code), "{line}: {said}");
        said
    }

    fn ids(&self) -> Vec<i64> {
        let files =
            fs::read_dir(self.0.path().join("out")).expect("output").map(|file| file.expect("a file").path());
        let text: String =
            files.filter(|file| file.is_file()).map(|file| fs::read_to_string(file).expect("text")).collect();
        let rows = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).expect("JSON"));
        let mut ids: Vec<_> = rows.map(|row| row["id"].as_i64().expect("an id")).collect();
        ids.sort_unstable();
        ids
    }
}

#[test]
fn dedupe_remembers_replayed_keys_until_a_reset() {
    let (job, once) = (Job::new("1,bad\n1,bad\n2,bad\n3,good\n"), "{name: once, dedupe: {key: [id]}}");
    job.manifest("bad", once, "");
    job.ctl(0, "run p.yaml");
    job.manifest("none", once, "");
    job.ctl(0, &format!("{REPLAY} --where position<6"));
    job.ctl(0, REPLAY);
    for name in ["b.csv", "c.csv"] {
        job.write(name, &format!("id,v\n1,{name}\n2,new\n3,new\n4,new\n"));
        job.ctl(0, "run p.yaml");
        assert_eq!(job.ids(), [1, 2, 3, 4]);
    }
    fs::remove_dir_all(job.0.path().join("out")).expect("removed");
    job.ctl(0, "run p.yaml --reset");
    assert_eq!(job.ids(), [1, 2, 3, 4]);
}

#[test]
fn an_earlier_location_is_read_once_even_if_it_was_copied() {
    for is_copied in [false, true] {
        let job = Job::new("1,bad\n2,bad\n3,good\n");
        job.manifest("bad", "", "path: old");
        job.ctl(0, "run p.yaml");
        if is_copied {
            let copy =
                std::process::Command::new("cp").args(["-r", "old", "new"]).current_dir(&job.0).status();
            assert!(copy.expect("it starts").success());
        }
        job.manifest("bad", "", "path: new");
        job.write("b.csv", "id,v\n5,good\n4,bad\n");
        job.ctl(0, "run p.yaml");
        assert!(job.ctl(0, "dlq purge --yes --where position<6").contains("1 dead letters purged"));
        for path in ["path: third", "path: old"] {
            job.manifest("none", "", path);
            job.ctl(0, REPLAY);
            assert_eq!(job.ids(), [2, 3, 4, 5]);
        }
    }
}

#[test]
fn spent_attempts_do_not_block_a_fix_and_a_cut_record_is_not_written() {
    let job = Job::new(&format!("1,bad\n2,good\n3,{}\n", "x".repeat(2000)));
    job.manifest("bad", "", "maxRetries: 1");
    job.ctl(0, "run p.yaml");
    assert!(job.ctl(0, REPLAY).contains("only the beginning"));
    assert!(job.ctl(0, REPLAY).contains("dlq.maxRetries"));
    job.manifest("none", "", "maxRetries: 1");
    job.ctl(0, REPLAY);
    assert_eq!(job.ids(), [1, 2]);
}

#[test]
fn a_partial_total_is_not_written_as_an_update() {
    let job = Job::new("1,bad\n1,good\n");
    job.manifest("bad", "{aggregate: {key: [id], emit: updates, compute: {n: count(*)}}}", "");
    job.ctl(0, "run p.yaml");
    assert!(job.ctl(2, &format!("{REPLAY} --apart")).contains("emit: updates"));
}

#[test]
fn the_reason_of_a_stop_has_no_masked_value() {
    let job = Job::new("1,private\n");
    job.manifest("private", "{mask: {v: redact}}", "enabled: false");
    let said = job.ctl(2, "run p.yaml -q");
    assert!(said.contains("its values are not shown") && !said.contains("v=private"), "{said}");
}

#[test]
fn a_corrected_record_meets_the_filter_that_its_source_applies() {
    let job = Job::new("");
    job.write("a.csv", "v,id\nyes,1\nyes,?2\nyes,?-3\nno,4,?\n");
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec: {{mode: job, source: {{name: in, {CSV}}}, \
         steps: [{{filter: v = 'yes' AND id > 0}}, {{select: [id]}}], dlq: {{maxRatio: 1.0}}, \
         sink: {{name: out, file: {{path: out, format: ndjson}}}}}}\n"
    );
    job.write("p.yaml", &text);
    job.ctl(0, "run p.yaml");
    job.write("letters", &job.ctl(0, "dlq show -o ndjson").replace("4,?", "4").replace('?', ""));
    assert!(job.ctl(0, &format!("{REPLAY} --from letters")).contains("3 dead letters re-enter"));
    assert_eq!(job.ids(), [1, 2]);
}
