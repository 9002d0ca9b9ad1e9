//! Comments, footers, records of several lines, and the columns that describe a file.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use conveyor_connector_sdk::conformance::{SourceCase, check_source, show};
use conveyor_model::Positions;
use conveyor_model::plan::Mode;
use conveyor_model::source::{DiscoverRequest, Read, Source, SourceConnector as _};
use serde_json::{Value, json};

use super::{context, open, read_path, text};
use crate::FileSourceConnector;

const NEVER_MS: u64 = 3_600_000;

fn append(path: &Path, more: &str) {
    File::options().create(true).append(true).open(path).unwrap().write_all(more.as_bytes()).unwrap();
}

fn touch(path: &Path, seconds: u64) {
    File::open(path).unwrap().set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).unwrap();
}

/// Checks the rows of a text, plain and compressed, in ranges of any size and after restarts.
async fn check(name: &str, content: &str, mut config: Value, wanted: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let packed = zstd::encode_all(content.as_bytes(), 1).unwrap();
    for (name, bytes) in [(format!("{name}.zst"), packed), (name.to_owned(), content.into())] {
        fs::write(dir.path().join(&name), bytes).unwrap();
        config["path"] = text(&dir.path().join(name)).into();
        for range in (7..content.len() + 3).rev().step_by(3).chain([32]) {
            config["rangeBytes"] = range.into();
            assert_eq!(read_path(&config).await, wanted, "{config}");
        }
        let case = SourceCase::new(Arc::new(FileSourceConnector::default()), config.clone());
        check_source(&case.job_only().expect_rows(wanted.len())).await;
    }
}

/// Reads at least `rows` rows, and on until the source has scanned its files without finding more.
pub(super) async fn take(source: &mut dyn Source, rows: usize) -> Vec<String> {
    let (mut seen, mut idle) = (Vec::new(), 0);
    while seen.len() < rows || idle < 4 {
        match source.read().await.unwrap() {
            Read::Rows(read) => seen.extend(show(read.batch.rows())),
            _ => idle += 1,
        }
        assert!(idle < 10_000, "only {seen:?}");
    }
    seen
}

async fn follow(path: &Path, mut config: Value, restore: Positions) -> Box<dyn Source> {
    (config["path"], config["follow"], config["pollInterval"]) = (text(path).into(), true.into(), 1.into());
    open(&config, Mode::Streaming, restore).await.unwrap()
}

#[tokio::test]
async fn comments_and_footers_affect_neither_rows_nor_types() {
    let csv = "# a, \"b, c\nname;sum\nTotal;1,50\n# x,y\n\"b\n# kept\";2,25\n\nTotal;n/a\n# end\nTotal rows: 2\n;\n";
    let rows = ["name=Total|sum=1.5", "name=b\n# kept|sum=2.25"];
    check("a.csv", csv, json!({"comment": "#", "footer": "^Total"}), &rows).await;
    check("a.csv", csv, json!({"comment": "#", "footerLines": 2}), &rows).await;
    let json = "// first\r\n{\"n\":1}\r\n// {\"x\":1}\r\n{\"n\":2}\r\n{\"count\":2}";
    check("a.ndjson", json, json!({"comment": "//", "footerLines": 1}), &["n=1", "n=2"]).await;
    let config = json!({"comment": "--", "footer": "^END$"});
    check("a.txt", "-- x\none\n\n-two\nEND\r\n", config, &["line=one", "line=", "line=-two"]).await;
}

#[tokio::test]
async fn records_of_several_lines_are_the_same_however_they_are_read() {
    let log = " lost head\n1 a\n2 b\r\n at x\n\n at y\r\n# note\n3 c\n 45678\n 90123\n 45678\n4 d\n z";
    let rows = [
        "line= lost head",
        "line=1 a",
        "line=2 b\n at x\n\n at y",
        "line=3 c\n 45678\n 90123",
        "line= 45678",
        "line=4 d\n z",
    ];
    check("a.log", log, json!({"recordStart": r"^\d", "comment": "#", "maxRecordBytes": 20}), &rows).await;
}

#[tokio::test]
async fn the_last_record_of_a_log_waits_for_the_next_or_the_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("a.log");
    let config = |timeout: u64| json!({"recordStart": r"^\d", "recordTimeout": timeout});
    append(&log, "1\n2\n a\n");
    let mut source = follow(&log, config(NEVER_MS), Positions::new()).await;
    assert_eq!(take(&mut *source, 1).await, ["line=1"]);
    append(&log, " b\n3\n c\n par");
    assert_eq!(take(&mut *source, 1).await, ["line=2\n a\n b"]);
    let mut source = follow(&log, config(1), source.positions()).await;
    assert_eq!(take(&mut *source, 1).await, ["line=3\n c"]);
    append(&log, "tial\n");
    assert_eq!(take(&mut *source, 1).await, ["line= partial"]);
}

#[tokio::test]
async fn the_time_before_the_start_counts_towards_the_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("a.log");
    append(&log, "1\n a\n");
    touch(&log, 1);
    let config = json!({"recordStart": r"^\d", "recordTimeout": NEVER_MS});
    let mut source = follow(&log, config, Positions::new()).await;
    assert_eq!(take(&mut *source, 1).await, ["line=1\n a"]);
    // As on a file server whose clock is behind.
    append(&log, "2\n3\n");
    touch(&log, 2);
    assert_eq!(take(&mut *source, 1).await, ["line=2"]);
}

#[tokio::test]
async fn a_waiting_record_survives_rotation() {
    let rotations: [fn(&Path); 4] = [
        |log| fs::rename(log, log.with_extension("old")).unwrap(),
        |log| fs::remove_file(log).unwrap(),
        |log| fs::write(log, "").unwrap(),
        |log| fs::copy(log, log.with_extension("log.1")).and_then(|_| fs::write(log, "")).unwrap(),
    ];
    for (rotate, before) in rotations.iter().flat_map(|rotate| [(rotate, 0), (rotate, 1)]) {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("a.log");
        append(&log, &format!("{}2\n a\n", "1\n".repeat(before)));
        let config = json!({"recordStart": r"^\d", "recordTimeout": NEVER_MS});
        let mut source = follow(&dir.path().join("a.log*"), config, Positions::new()).await;
        assert_eq!(take(&mut *source, before).await.len(), before);
        rotate(&log);
        append(&log, "3 is longer\n4\n");
        let mut rows = take(&mut *source, 2).await;
        rows.sort();
        assert_eq!(rows, ["line=2\n a", "line=3 is longer"]);
    }
}

#[tokio::test]
async fn a_followed_csv_file_has_the_rows_of_a_whole_one_wherever_a_write_ends() {
    let (head, rest) = ("id,text\n1,\"a\"\n", "2,\"order:\n3,apples\n\n\"\"thanks\"\"\"\n4,z\n");
    let wanted = ["id=1|text=a", "id=2|text=order:\n3,apples\n\n\"thanks\"", "id=4|text=z"];
    let line_ends = rest.match_indices('\n').map(|(at, _)| at + 1);
    for cut in line_ends.chain([0, 3, 14]) {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("a.csv");
        append(&file, &format!("{head}{}", &rest[..cut]));
        let config = json!({"path": text(&file), "follow": true, "pollInterval": NEVER_MS});
        let mut source = open(&config, Mode::Streaming, Positions::new()).await.unwrap();
        let mut rows = take(&mut *source, 1).await;
        append(&file, &rest[cut..]);
        let mut source = follow(&file, json!({}), source.positions()).await;
        rows.extend(take(&mut *source, wanted.len().saturating_sub(rows.len())).await);
        assert_eq!(rows, wanted, "after {cut} bytes");
        assert_eq!(read_path(&config).await, wanted);
    }
}

#[tokio::test]
async fn a_stray_quote_holds_back_neither_a_job_nor_a_quiet_or_busy_log() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.csv");
    append(&file, "id,text\n1,\"a\"\n2,\"stray\n3,c\n");
    let wanted = ["id=1|text=a", "id=3|text=c"];
    assert_eq!(read_path(&json!({"path": text(&file), "follow": true})).await, wanted);
    let mut source = follow(&file, json!({}), Positions::new()).await;
    assert_eq!(take(&mut *source, 2).await, wanted);

    append(&file, "4,\"stray\n");
    for _ in 0..10_000 {
        append(&file, "5,e\n");
        if let Read::Rows(read) = source.read().await.unwrap()
            && !read.rejected.is_empty()
        {
            assert_eq!(read.rejected[0].bytes, b"4,\"stray");
            assert_eq!(show(read.batch.rows())[0], "id=5|text=e");
            return;
        }
    }
    panic!("the lines after the quote are not read");
}

#[tokio::test]
async fn in_a_growing_file_a_line_like_the_footer_is_a_row_once_another_follows() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("a.csv");
    append(&file, "name,n\na,1\nTotal,2\n");
    touch(&file, 1);
    let config = json!({"footer": "^Total", "modifiedColumn": "at"});
    let mut source = follow(&file, config, Positions::new()).await;
    assert_eq!(take(&mut *source, 1).await, ["name=a|n=1|at=1970-01-01T00:00:01Z"]);
    append(&file, "b,3\nTotal,6\n");
    touch(&file, 2);
    let rows = ["name=Total|n=2|at=1970-01-01T00:00:02Z", "name=b|n=3|at=1970-01-01T00:00:02Z"];
    assert_eq!(take(&mut *source, 2).await, rows);
}

#[tokio::test]
async fn a_replayed_record_has_the_name_and_time_of_its_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("é #1.ndjson");
    append(&file, "{\"n\":1}\n{\"n\":1\n");
    touch(&file, 60);
    let config =
        json!({"path": text(dir.path()), "nameColumn": "f", "pathColumn": "p", "modifiedColumn": "at"});
    let connector = FileSourceConnector::default();
    let request = DiscoverRequest {
        name: "s".into(),
        config,
        declared: Vec::new(),
        mode: Mode::Job,
        keeps_other_fields: false,
        queried_tables: Vec::new(),
    };
    let context =
        context(connector.examine(&request, &Positions::new()).await.unwrap(), Mode::Job, Positions::new());
    let read = connector.open(context.clone(), None).await.unwrap().read().await.unwrap();
    let Read::Rows(read) = read else { panic!("no rows") };
    let row = [format!("n=1|f=é #1.ndjson|p={}|at=1970-01-01T00:01:00Z", text(&file))];
    assert_eq!(show(read.batch.rows()), row);
    fs::remove_file(file).unwrap();
    let bad = &read.rejected[0];
    assert_eq!(bad.bytes, "\u{feff}#modified 1970-01-01T00:01:00Z\n{\"n\":1".as_bytes());
    let mut reader = connector.replay_decoder(&context, &bad.row.split).unwrap();
    assert_eq!(reader.reread(&bad.bytes.clone().into()).unwrap().rejected[0].1, bad.bytes);
    assert_eq!(show(&reader.reread(&[&bad.bytes[..], b"}"].concat().into()).unwrap().rows), row);
}

#[tokio::test]
async fn settings_that_would_lose_data_or_do_nothing_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    append(&dir.path().join("a.csv"), "id,file\n1,x\n");
    for (mut config, why) in [
        (json!({"footerLines": 1, "follow": true}), "may be rows"),
        (json!({"footer": "Total|"}), "may match rows"),
        (json!({"footer": "("}), "unclosed group"),
        (json!({"comment": ""}), "is empty"),
        (json!({"comment": "//"}), "one ASCII character"),
        (json!({"comment": "#", "format": "parquet"}), "only in CSV"),
        (json!({"recordStart": "a"}), "only to plain lines"),
        (json!({"nameColumn": "file"}), "must name a new column"),
    ] {
        config["path"] = text(dir.path()).into();
        let error = open(&config, Mode::Job, Positions::new()).await.err().unwrap();
        assert!(format!("{error:?}").contains(why), "{error:?}");
    }
}
