//! Folders that are watched for new files.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use conveyor_connector_sdk::conformance::show;
use conveyor_model::Positions;
use conveyor_model::plan::Mode;
use conveyor_model::source::{Read, Source};
use serde_json::json;

use super::{open, text};

/// Reads until `count` rows have arrived, or `idle` reads returned nothing.
async fn read(source: &mut dyn Source, count: usize, idle: usize) -> Vec<String> {
    let (mut seen, mut idles) = (Vec::new(), 0);
    while seen.len() < count && idles < idle {
        match source.read().await.unwrap() {
            Read::Rows(rows) => seen.extend(show(rows.batch.rows())),
            Read::Idle => idles += 1,
            Read::End => panic!("a watched folder has no end"),
        }
    }
    seen
}

fn append(path: &Path, text: &str) {
    File::options().append(true).create(true).open(path).unwrap().write_all(text.as_bytes()).unwrap();
}

#[tokio::test]
async fn a_file_that_is_still_being_written_waits() {
    let dir = tempfile::tempdir().unwrap();
    append(&dir.path().join("1.csv"), "a,b\n1,x\n");
    let config = json!({"path": text(dir.path()), "pollInterval": 50});
    let mut source = open(&config, Mode::Streaming, Positions::new()).await.unwrap();
    assert_eq!(read(&mut *source, 1, 100).await, ["a=1|b=x"]);
    let path = dir.path().join("2.csv");
    append(&path, "");
    assert!(read(&mut *source, 1, 5).await.is_empty(), "an empty file is about to be written");
    append(&dir.path().join(".3.csv"), "a,b\n9,hidden\n");
    // It is unchanged for several scans, but its last line is unterminated.
    append(&path, "a,b\n2,x\n3,");
    assert!(read(&mut *source, 1, 5).await.is_empty());
    append(&path, "yy\n4,z\n");
    assert_eq!(read(&mut *source, 3, 100).await, ["a=2|b=x", "a=3|b=yy", "a=4|b=z"]);
    // A last line that is never terminated is still read.
    append(&dir.path().join("3.csv"), "a,b\n5,v");
    assert_eq!(read(&mut *source, 1, 100).await, ["a=5|b=v"]);
}

#[tokio::test]
async fn a_name_with_a_line_break_is_named() {
    let dir = tempfile::tempdir().unwrap();
    append(&dir.path().join("1.csv"), "a\n1\n");
    append(&dir.path().join("2\n.txt"), "x");
    assert_eq!(super::read_path(&json!({"path": dir.path().join("*.csv")})).await, ["a=1"]);
    for path in [text(dir.path()), format!("{}/*.txt", text(dir.path()))] {
        let error = open(&json!({"path": path}), Mode::Job, Positions::new()).await.err().unwrap();
        assert_eq!(error.code(), "file-name-unusable", "{error}");
        assert!(error.to_string().contains("2\\n.txt"), "{error}");
    }
}

#[tokio::test]
async fn a_stray_file_holds_up_no_other_and_is_read_when_it_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    write("1.csv", "a,b\n1,x\n");
    let config = json!({"path": text(dir.path()), "pollInterval": 50});
    let mut source = open(&config, Mode::Streaming, Positions::new()).await.unwrap();
    assert_eq!(read(&mut *source, 1, 100).await, ["a=1|b=x"]);
    assert_eq!(source.set_aside(), None);
    write("2.csv", "other,columns\n1,2\n");
    write("book.xlsx", "PK\n");
    write("notes.txt", "remember\n");
    write("z.csv", "a,b\n3,z\n");
    assert_eq!(read(&mut *source, 1, 100).await, ["a=3|b=z"]);
    let names = |source: &dyn Source| {
        let aside = source.set_aside().cloned().unwrap_or_default();
        assert_eq!(aside.count as usize, aside.newest.len());
        assert!(aside.newest.iter().all(|(_, why)| why.contains('[')), "{aside:?}");
        let name = |url: &String| url.rsplit('/').next().unwrap_or_default().to_owned();
        aside.newest.iter().map(|(url, _)| name(url)).collect::<Vec<_>>()
    };
    assert!(read(&mut *source, 1, 5).await.is_empty());
    assert_eq!(names(&*source), ["2.csv", "book.xlsx", "notes.txt"]);
    write("2.csv", "a,b\n2,now it fits\n");
    assert_eq!(read(&mut *source, 1, 100).await, ["a=2|b=now it fits"]);
    assert_eq!(names(&*source), ["book.xlsx", "notes.txt"]);
    std::fs::remove_file(dir.path().join("notes.txt")).unwrap();
    assert!(read(&mut *source, 1, 10).await.is_empty());
    assert_eq!(names(&*source), ["book.xlsx"]);

    // It is retried at each start, and was replaced while the source was stopped.
    let positions = source.positions();
    drop(source);
    let mut source = open(&config, Mode::Streaming, positions.clone()).await.unwrap();
    assert!(read(&mut *source, 1, 10).await.is_empty(), "nothing is read twice");
    assert_eq!(names(&*source), ["book.xlsx"]);
    drop(source);
    std::fs::remove_file(dir.path().join("book.xlsx")).unwrap();
    write("4.csv", "a,b\n4,w\n");
    let mut source = open(&config, Mode::Streaming, positions).await.unwrap();
    assert_eq!(read(&mut *source, 1, 100).await, ["a=4|b=w"]);
    assert_eq!(names(&*source), [""; 0]);
}
