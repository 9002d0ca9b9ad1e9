//! A file is not read again while its content is the same, whatever is done to it, but new content is seen.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use arrow::datatypes::{DataType, Field};
use conveyor_model::plan::Mode;
use conveyor_model::source::{Read, Source};
use conveyor_model::{Positions, Result, level};
use serde_json::{Value, json};

use super::open_declared;
use super::remembered::{folder, ids, read, write};

/// Few files, and more than are remembered by name.
const FILES: [usize; 2] = [3, 600];

async fn start(config: &Value, mode: Mode, restore: Positions) -> Result<Box<dyn Source>> {
    let id = Arc::new(Field::new("id", DataType::Int64, true));
    let mut source = open_declared(config, mode, restore, false, vec![id]).await?;
    source.set_level(level::NEWEST);
    Ok(source)
}

fn path(folder: &Path, id: usize) -> PathBuf {
    folder.join(format!("{id:04}.ndjson"))
}

#[allow(clippy::disallowed_methods, reason = "the dates of files are real ones")]
fn touch(path: &Path) {
    File::options().write(true).open(path).unwrap().set_modified(SystemTime::now()).unwrap();
}

/// Reads until no rows have arrived for a while.
async fn rest(source: &mut dyn Source) -> Result<Vec<usize>> {
    let (mut seen, mut idle) = (Vec::new(), 0);
    while idle < 6 {
        match source.read().await? {
            Read::Rows(rows) => {
                seen.extend(conveyor_connector_sdk::conformance::show(rows.batch.rows()));
                idle = 0;
            }
            Read::Idle => idle += 1,
            Read::End => break,
        }
    }
    let positions = source.positions();
    source.committed(conveyor_model::Epoch(1), &positions).await?;
    Ok(ids(seen))
}

/// Changes read files, while running and while stopped. Returns what is read then, and after another restart.
async fn after(
    files: usize,
    stopped: bool,
    change: impl Fn(&Path),
) -> Result<(Vec<usize>, tempfile::TempDir, Value, Positions)> {
    let (dir, input, config) = folder(files);
    let mut source = start(&config, Mode::Streaming, Positions::new()).await?;
    assert_eq!(ids(read(&mut *source, files).await?), (0..files).collect::<Vec<_>>());
    if stopped {
        let positions = source.positions();
        drop(source);
        change(&input);
        source = start(&config, Mode::Streaming, positions).await?;
    } else {
        change(&input);
    }
    let seen = rest(&mut *source).await?;
    let positions = source.positions();
    drop(source);
    let mut source = start(&config, Mode::Streaming, positions).await?;
    assert!(rest(&mut *source).await?.is_empty(), "a start later all is known");
    let positions = source.positions();
    Ok((seen, dir, config, positions))
}

/// The same for changes that leave the content as is.
async fn stays_read(what: &str, change: impl Fn(&Path, usize)) {
    for files in FILES {
        for stopped in [false, true] {
            let seen = after(files, stopped, |input| change(input, files)).await;
            let seen = seen.unwrap_or_else(|e| panic!("{what}, {files} files, stopped: {stopped}: {e}")).0;
            assert!(
                seen.is_empty(),
                "{what}, {files} files, stopped: {stopped}: {} are read again",
                seen.len()
            );
        }
    }
}

#[tokio::test]
async fn another_date_is_no_other_file() {
    stays_read("one is touched", |input, _| touch(&path(input, 1))).await;
    stays_read("all are touched", |input, files| (0..files).for_each(|id| touch(&path(input, id)))).await;
}

#[tokio::test]
async fn files_that_are_put_back_are_known() {
    stays_read("deleted and written again", |input, files| {
        for id in 0..files {
            fs::remove_file(path(input, id)).unwrap();
            write(&path(input, id), id);
        }
    })
    .await;
    stays_read("moved to a folder below", |input, files| {
        fs::create_dir(input.join("below")).unwrap();
        (0..files).for_each(|id| fs::rename(path(input, id), path(&input.join("below"), id)).unwrap());
    })
    .await;
}

#[tokio::test]
async fn compressed_files_are_the_same() {
    let pack = |input: &Path, files: usize| {
        for id in 0..files {
            let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            packed.write_all(&fs::read(path(input, id)).unwrap()).unwrap();
            fs::write(input.join(format!("{id:04}.ndjson.gz")), packed.finish().unwrap()).unwrap();
            fs::remove_file(path(input, id)).unwrap();
        }
    };
    stays_read("compressed", pack).await;
    stays_read("the oldest compressed", |input, _| pack(input, 2)).await;
}

#[tokio::test]
async fn a_folder_that_is_away_for_a_while_is_known_when_it_is_back() {
    for files in FILES {
        // Whether the source restarts while the folder is missing, and when it is back.
        for (away, back) in [(false, false), (true, false), (false, true), (true, true)] {
            let (_dir, input, config) = folder(files);
            let other = input.with_file_name("away");
            let mut source = start(&config, Mode::Streaming, Positions::new()).await.unwrap();
            read(&mut *source, files).await.unwrap();
            for (to, from, anew) in [(&other, &input, away), (&input, &other, back)] {
                let positions = source.positions();
                if anew {
                    drop(source);
                    fs::rename(from, to).unwrap();
                    source = start(&config, Mode::Streaming, positions).await.unwrap();
                } else {
                    fs::rename(from, to).unwrap();
                }
                let seen = rest(&mut *source).await.unwrap();
                assert!(seen.is_empty(), "{files} {away} {back}: {} are read again", seen.len());
            }
            write(&path(&input, files), files);
            assert_eq!(rest(&mut *source).await.unwrap(), [files], "{files} {away} {back}");
        }
    }
}

#[tokio::test]
async fn a_correction_of_the_same_length_is_seen() {
    for (files, id) in [(3, 1), (600, 1), (600, 599)] {
        for stopped in [false, true] {
            let change = |input: &Path| {
                let text = fs::read_to_string(path(input, id)).unwrap();
                fs::write(path(input, id), text.replace("id", "ID")).unwrap();
            };
            let error = after(files, stopped, change).await.expect_err("it has another content");
            assert_eq!(error.code(), "file-changed", "{files} {id} {stopped}: {error}");
        }
    }
}

#[tokio::test]
async fn a_half_read_file_is_read_on_whatever_its_name_and_date_are_by_then() {
    for bytes in [1 << 20, 4000] {
        for (name, touched) in [("a.ndjson", true), ("b.ndjson", false), ("below/c.ndjson", true)] {
            let dir = tempfile::tempdir().unwrap();
            let text: String = (0..20_000).map(|id| format!("{{\"id\":{id}}}\n")).collect();
            fs::write(dir.path().join("a.ndjson"), text).unwrap();
            let config = json!({"path": super::text(dir.path()), "rangeBytes": bytes});
            let mut source = start(&config, Mode::Job, Positions::new()).await.unwrap();
            let mut seen = Vec::new();
            for _ in 0..2 {
                let Read::Rows(rows) = source.read().await.unwrap() else { panic!("there are more rows") };
                seen.extend(conveyor_connector_sdk::conformance::show(rows.batch.rows()));
            }
            let positions = source.positions();
            drop(source);
            fs::create_dir(dir.path().join("below")).unwrap();
            fs::rename(dir.path().join("a.ndjson"), dir.path().join(name)).unwrap();
            if touched {
                touch(&dir.path().join(name));
            }
            let mut source =
                start(&config, Mode::Job, positions).await.unwrap_or_else(|e| panic!("{name}: {e}"));
            let rest = read(&mut *source, 20_000 - seen.len()).await.unwrap();
            seen.extend(rest);
            assert_eq!(ids(seen), (0..20_000).collect::<Vec<_>>(), "{name} {bytes}");
        }
    }
}
