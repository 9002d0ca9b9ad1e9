//! Followed logs whose generations leave the path, begin alike, or cannot be read.

use std::process::Command;

use conveyor_model::Positions;
use conveyor_model::plan::Mode;
use conveyor_model::source::Source;
use serde_json::{Value, json};

use super::framing::take;
use super::open_declared;

/// A folder that shell commands change, and the source that follows it.
struct Followed {
    folder: tempfile::TempDir,
    config: Value,
    source: Option<Box<dyn Source>>,
    positions: Positions,
}

impl Followed {
    fn new(path: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = json!({"path": folder.path().join(path), "format": "lines", "follow": true, "pollInterval": 2, "maxRecordBytes": 2000});
        Self { folder, config, source: None, positions: Positions::new() }
    }

    /// Runs commands, and checks that exactly these lines are read afterwards.
    async fn after(&mut self, commands: &str, lines: &str) {
        assert!(
            Command::new("sh").args(["-ec", commands]).current_dir(&self.folder).status().unwrap().success()
        );
        if self.source.is_none() {
            let line = arrow::datatypes::Field::new("line", arrow::datatypes::DataType::Utf8View, true);
            let opened = open_declared(
                &self.config,
                Mode::Streaming,
                self.positions.clone(),
                false,
                vec![line.into()],
            );
            self.source = Some(opened.await.unwrap());
        }
        let source = self.source.as_deref_mut().unwrap();
        let wanted: Vec<String> = lines.split_whitespace().map(|line| format!("line={line}")).collect();
        let mut seen = take(source, wanted.len()).await;
        for _ in 0..4 {
            seen.extend(take(source, 0).await);
        }
        seen.sort();
        assert_eq!(seen, wanted, "{commands}");
        self.positions = source.positions();
    }
}

/// Checks the steps in a running source, and with a stop around each.
async fn check(path: &str, steps: &[(&str, &str)]) {
    for stops in [false, true] {
        let mut log = Followed::new(path);
        for (commands, lines) in steps {
            log.source.take_if(|_| stops);
            log.after(commands, lines).await;
        }
    }
}

#[tokio::test]
async fn generations_outside_the_path_are_read_unless_they_predate_the_first_start() {
    let steps = [
        ("echo old >a.log.1; : >a.log", ""),
        ("echo other >a-2.log; mv a.log.1 a.log.2; gzip a.log.2; echo b >a.log; mv a.log a.log.1", "b"),
        ("printf 'c\\nunterminated' >>a.log.1; echo d >a.log", "c d unterminated"),
        ("echo e >>a.log; mv a.log a.log-0301; echo f >a.log-0302; gzip a.log-*; echo g >a.log", "e f g"),
    ];
    check("a.log", &steps).await;
}

#[tokio::test]
async fn a_log_behind_a_link_is_rotated_in_its_own_folder() {
    let steps = [
        ("mkdir pod; echo a >pod/0.log; ln -s pod/0.log web.log", "a"),
        ("cd pod; echo b >>0.log; mv 0.log 0.log.1; gzip 0.log.1; echo c >0.log", "b c"),
    ];
    check("*.log", &steps).await;
}

#[tokio::test]
async fn equal_first_lines_do_not_make_two_logs_one() {
    let steps = [
        ("seq 2 >a.log; seq 2 >job-1.log", "1 1 2 2"),
        ("echo x >>a.log; rm job-1.log; seq 3 >job-2.log", "1 2 3 x"),
        ("mv a.log a.log.1; seq 4 >a.log", "1 2 3 4"),
    ];
    check("*.log", &steps).await;
    let long = "0".repeat(1100);
    let write = |day: &str| format!("printf '{long}\\n{day}\\n{long}\\n' >a.log");
    let second = format!("cp a.log a.log.2; {}; cp a.log a.log.1; {}; gzip a.log.?", write("b"), write("c"));
    let both = format!("{long} {long}");
    check("a.log*", &[(&write("a"), &format!("{both} a")), (&second, &format!("{both} {both} b c"))]).await;
}

#[tokio::test]
async fn copies_add_no_lines_whether_or_not_the_log_is_truncated() {
    let steps = [
        ("echo a >a.log; : >a.log.1", "a"),
        ("echo b >>a.log; cp a.log a.log.1; echo c >>a.log", "b c"),
        (": >a.log.1.gz; echo d >a.log", "d"),
        ("gzip -f a.log.1", ""),
    ];
    check("a.log*", &steps).await;
}

#[tokio::test]
async fn copies_of_numbered_logs_in_another_folder_add_no_lines() {
    let steps = [
        ("mkdir old; echo a >a.log; echo b >a-2.log", "a b"),
        ("cp a.log old/a.log.1; cp a-2.log old/a-2.log.1", ""),
        ("sleep 0.05; echo c >>a-2.log", "c"),
    ];
    check("**/*.log*", &steps).await;
}

#[tokio::test]
async fn a_compressed_log_may_grow_and_a_folder_may_be_away_or_copied() {
    let steps = [
        ("mkdir in; echo a | gzip >in/a.log.gz; echo b >in/b.log", "a b"),
        ("cd in; echo c | gzip >>a.log.gz; mv b.log b.log.1; echo d >b.log", "c d"),
        ("mv in away", ""),
        ("mv away in; echo e >>in/b.log", "e"),
        ("mv in away; cp -r away in; echo f >>in/b.log", "f"),
    ];
    check("in", &steps).await;
}

#[tokio::test]
async fn the_end_of_a_line_that_is_too_long_is_no_row() {
    check("a.log", &[("echo a >a.log", "a"), ("printf %03000d 0 >>a.log", ""), ("seq 2 >>a.log", "2")]).await;
}

#[tokio::test]
async fn unreadable_files_are_reported_only_if_the_path_matches_them() {
    let mut log = Followed::new("*.log*");
    let commands = r"echo a | gzip | head -c 12 >a.log.gz; echo b | tee b.log $(printf '\351.log') >$(printf '\351.txt')";
    log.after(commands, "b").await;
    assert_eq!(log.source.unwrap().set_aside().unwrap().count, 2);
}

#[tokio::test]
async fn a_log_may_have_the_same_lines_every_night() {
    let (write, rotate) = (("seq 2 >>a.log", "1 2"), ("mv a.log a.log.1; gzip a.log.1; : >a.log", ""));
    check("a.log*", &[write, rotate, write]).await;
}

#[tokio::test]
async fn a_new_disk_does_not_make_old_generations_new() {
    let steps = [
        ("mkdir in; echo old >in/a.log.1; echo a >in/a.log", "a"),
        ("mv in old; cp -r old in; echo b >>in/a.log", "b"),
    ];
    check("in/a.log", &steps).await;
}

#[tokio::test]
async fn a_compressed_copy_may_have_the_date_of_the_log() {
    let compress = "gzip a.log.1; mv a.log.1.gz a.log.2.gz; touch -t 202001010000 a.log.2.gz";
    check("a.log*", &[("echo a >a.log", "a"), ("cp a.log a.log.1; echo b >a.log", "b"), (compress, "")])
        .await;
}

#[tokio::test]
async fn a_copy_may_be_filled_and_compressed_between_two_scans() {
    let rotate = "cat a.log >a.log.1; echo b >a.log; gzip a.log.1";
    check("a.log*", &[("echo a >a.log; : >a.log.1", "a"), (rotate, "b")]).await;
}

/// Written by commit e8e7763 for `a.log.2.gz`, `a.log.1` and `a.log`, with the lines `a`, `b` and `c`.
const RELEASED: &str = r#"{
    "LOG": {"done": true, "position": {"next": 2, "size": 30, "modifiedUs": 1798424326339852, "total": 2, "pauses": [[2, 2657]],
        "head": {"bytes": 2, "hash": 620331299357648818}, "tail": {"bytes": 2, "hash": 620331299357648818}}},
    "LOG#@1": {"done": true, "position": {"next": 2, "size": 2, "modifiedUs": 1798424327951872, "sum": 2658, "pauses": [[2, 2658]],
        "head": {"bytes": 2, "hash": 623218616892763229}, "tail": {"bytes": 2, "hash": 623218616892763229}}},
    "LOG#@2": {"position": {"next": 2, "size": 2, "modifiedUs": 1798424329363872, "sum": 2659, "pauses": [[2, 2659]],
        "head": {"bytes": 2, "hash": 622257643729896040}, "tail": {"bytes": 2, "hash": 622257643729896040}}}
}"#;

#[tokio::test]
async fn released_positions_continue_after_a_further_rotation() {
    // 0.1.0 wrote no sums.
    for (path, sum) in [("a.log*", "sum"), ("a.log", "sum"), ("a.log*", "unknown")] {
        let mut log = Followed::new(path);
        let url = format!("file://{}/a.log", log.folder.path().display());
        log.positions = serde_json::from_str(&RELEASED.replace("sum", sum).replace("LOG", &url)).unwrap();
        let files =
            r"echo a >a.log.3; echo b >a.log.2; gzip a.log.?; printf 'c\nd\n' >a.log.1; echo e >a.log";
        log.after(files, "d e").await;
        log.source = None;
        log.after("echo f >>a.log", "f").await;
    }
}
