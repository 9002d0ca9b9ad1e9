//! A file is not read again while its content is the same, whatever is done to it, but new content is seen.

use std::fs;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use conveyor_model::Result;
use conveyor_model::plan::Mode;
use serde_json::json;

use super::epochs::{NONE, Pipeline, date, fill, gzip, gzip_copy, ids, path, write};

const FILES: usize = 4;

/// Changes files that an earlier start has read, while running or stopped. Returns what is read then.
async fn after(stopped: bool, change: impl Fn(&Path)) -> Result<Vec<usize>> {
    let mut pipeline = Pipeline::new(FILES);
    (0..FILES).for_each(|id| date(&path(&pipeline.input, id), 1_000_000));
    assert_eq!(pipeline.job().await?, ids(0..FILES));
    if stopped {
        change(&pipeline.input);
    }
    pipeline.start(Mode::Streaming).await?;
    if !stopped {
        change(&pipeline.input);
    }
    let seen = pipeline.catch_up().await?;
    assert_eq!(pipeline.job().await?, NONE, "a start later all is known");
    Ok(seen)
}

/// The same for a change of each file that leaves its content as is.
async fn stays_read(what: &str, change: impl Fn(&Path, usize)) {
    for stopped in [false, true] {
        let seen = after(stopped, |input| (0..FILES).for_each(|id| change(&path(input, id), id))).await;
        let seen = seen.unwrap_or_else(|e| panic!("{what}, stopped: {stopped}: {e}"));
        assert_eq!(seen, NONE, "{what}, stopped: {stopped}");
    }
}

#[tokio::test]
async fn another_date_is_no_other_file() {
    stays_read("touched", |file, _| date(file, 2_000_000)).await;
}

#[tokio::test]
async fn files_that_are_put_back_are_known() {
    stays_read("deleted and written again", |file, id| {
        fs::remove_file(file).unwrap();
        write(file, id);
    })
    .await;
    stays_read("moved to a folder below and touched", |file, id| {
        let below = file.with_file_name("below");
        fs::create_dir_all(&below).unwrap();
        fs::rename(file, path(&below, id)).unwrap();
        date(&path(&below, id), 2_000_000);
    })
    .await;
}

#[tokio::test]
async fn compressed_files_and_links_are_the_same() {
    stays_read("compressed", |file, _| gzip(file)).await;
    stays_read("compressed, with the original left", |file, _| gzip_copy(file)).await;
    stays_read("linked", |file, id| fs::hard_link(file, path(file.parent().unwrap(), 100 + id)).unwrap())
        .await;
}

/// Sets a modification time that has a fraction of a second.
fn stamp(file: &Path) {
    let time = UNIX_EPOCH + Duration::from_micros(1_000_000_000_123);
    fs::File::options().write(true).open(file).unwrap().set_modified(time).unwrap();
}

/// Renames and compresses the first file, so that no scan sees the step between.
fn rotate(pipeline: &Pipeline) {
    let aside = pipeline.dir.path().join("monday.ndjson");
    let packed = aside.with_extension("ndjson.gz");
    fs::rename(path(&pipeline.input, 0), &aside).unwrap();
    gzip(&aside);
    stamp(&packed);
    fs::rename(packed, pipeline.input.join("monday.ndjson.gz")).unwrap();
}

fn lines(rows: usize) -> String {
    (0..rows).map(|id| json!({"id": id}).to_string() + "\n").collect()
}

#[tokio::test]
async fn a_rotated_and_compressed_file_is_known_by_its_precise_date() {
    let mut pipeline = Pipeline::new(1);
    stamp(&path(&pipeline.input, 0));
    assert_eq!(pipeline.job().await.unwrap(), [0]);
    rotate(&pipeline);
    assert_eq!(pipeline.job().await.unwrap(), NONE);
}

#[tokio::test]
async fn a_partly_read_file_is_resumed_after_it_is_rotated_and_compressed() {
    // With one row, only the end of the file is left to read.
    for (rows, stopped) in [(1, false), (1, true), (25, false), (25, true)] {
        let mut pipeline = Pipeline::new(0);
        pipeline.parallelism = 1;
        fs::write(path(&pipeline.input, 0), lines(rows)).unwrap();
        stamp(&path(&pipeline.input, 0));
        pipeline.start(Mode::Streaming).await.unwrap();
        let mut seen = pipeline.read(0).await.unwrap().unwrap();
        pipeline.commit();
        if stopped {
            pipeline.running.clear();
        }
        rotate(&pipeline);
        if stopped {
            pipeline.start(Mode::Streaming).await.unwrap();
        }
        seen.extend(pipeline.catch_up().await.unwrap());
        seen.extend(pipeline.job().await.unwrap());
        assert_eq!(seen, ids(0..rows), "{rows} rows, stopped: {stopped}");
    }
}

#[tokio::test]
async fn a_job_leaves_out_a_file_that_a_compressor_is_writing() {
    let mut pipeline = Pipeline::new(0);
    let file = path(&pipeline.input, 0);
    let packed = file.with_extension("ndjson.gz");
    fs::write(&file, lines(200)).unwrap();
    gzip_copy(&file);
    let bytes = fs::read(&packed).unwrap();
    // The original is new in the first run, and known in the others.
    for (length, wanted) in [(bytes.len() / 2, 200), (0, 0), (bytes.len() - 4, 0), (bytes.len(), 0)] {
        fs::write(&packed, &bytes[..length]).unwrap();
        assert_eq!(pipeline.job().await.unwrap(), ids(0..wanted), "{length} bytes");
    }
    fs::remove_file(file).unwrap();
    assert_eq!(pipeline.job().await.unwrap(), NONE);
}

#[tokio::test]
async fn equal_content_under_another_name_and_date_is_another_file() {
    for stopped in [false, true] {
        let again = |input: &Path| {
            write(&input.join("again.ndjson"), 1);
            fs::remove_file(path(input, 1)).unwrap();
        };
        assert_eq!(after(stopped, again).await.unwrap(), [1]);
    }
}

#[tokio::test]
async fn a_folder_that_is_away_for_a_while_is_known_when_it_is_back() {
    // Whether the source restarts while the folder is missing, and when it is back.
    for (away, back) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut pipeline = Pipeline::new(FILES);
        let (input, other) = (pipeline.input.clone(), pipeline.dir.path().join("away"));
        pipeline.parallelism = 1;
        pipeline.job().await.unwrap();
        pipeline.start(Mode::Streaming).await.unwrap();
        for (from, to, restarts) in [(&input, &other, away), (&other, &input, back)] {
            drop(fs::remove_dir_all(to));
            fs::rename(from, to).unwrap();
            if restarts {
                pipeline.start(Mode::Streaming).await.unwrap();
            }
            assert_eq!(pipeline.catch_up().await.unwrap(), NONE, "{away} {back}");
        }
    }
}

#[tokio::test]
async fn a_file_that_was_read_and_is_written_again_stops_the_source() {
    for content in ["{\"id\":7}\n", "{\"id\":1}\n{\"id\":2}\n"] {
        for stopped in [false, true] {
            let error =
                after(stopped, |input| fs::write(path(input, 1), content).unwrap()).await.unwrap_err();
            assert_eq!(error.code(), "file-changed", "{content} {stopped}: {error}");
            let said = error.to_string();
            assert!(said.contains("0001.ndjson") && said.contains("`onReplace: read`"), "{said}");
        }
    }
}

#[tokio::test]
async fn a_half_read_file_is_read_on_whatever_its_name_and_date_are_by_then() {
    for bytes in [1 << 20, 400] {
        for (name, touched) in [("a.ndjson", true), ("b.ndjson", false), ("below/c.ndjson", true)] {
            for mode in [Mode::Job, Mode::Streaming] {
                let mut pipeline = Pipeline::new(0);
                let input = pipeline.input.clone();
                fs::write(
                    input.join("a.ndjson"),
                    (0..200).map(|id| format!("{{\"id\":{id}}}\n")).collect::<String>(),
                )
                .unwrap();
                date(&input.join("a.ndjson"), 1_000_000);
                (pipeline.config["rangeBytes"], pipeline.parallelism) = (json!(bytes), 1);
                pipeline.start(mode).await.unwrap();
                let mut seen = pipeline.read(0).await.unwrap().unwrap();
                pipeline.commit();
                fs::create_dir(input.join("below")).unwrap();
                fs::rename(input.join("a.ndjson"), input.join(name)).unwrap();
                if touched {
                    date(&input.join(name), 2_000_000);
                }
                if mode == Mode::Streaming {
                    seen.extend(pipeline.catch_up().await.unwrap_or_else(|e| panic!("{name}: {e}")));
                }
                seen.extend(pipeline.job().await.unwrap_or_else(|e| panic!("{name}: {e}")));
                seen.sort_unstable();
                assert_eq!(seen, ids(0..200), "{name} {bytes} {mode:?}");
                assert!(pipeline.splits[&199].ends_with("/a.ndjson"), "rows keep their identity");
            }
        }
    }
}

#[tokio::test]
async fn a_link_to_a_folder_a_compressed_twin_and_uncommitted_files_add_no_rows() {
    let mut pipeline = Pipeline::new(0);
    let input = pipeline.input.clone();
    fill(&input.join("march"), 0..2);
    fill(&input.join("_temporary/0"), 0..1);
    gzip_copy(&path(&input.join("march"), 1));
    std::os::unix::fs::symlink("march", input.join("current")).unwrap();
    std::os::unix::fs::symlink(".", input.join("again")).unwrap();
    pipeline.config["path"] = json!(input.join("**/*.ndjson*"));
    assert_eq!(pipeline.job().await.unwrap(), [0, 1]);
    assert!(pipeline.splits[&0].ends_with("/in/march/0000.ndjson"));
    assert_eq!(pipeline.job().await.unwrap(), NONE);
}

#[tokio::test]
async fn a_file_that_has_grown_is_a_changed_one_under_its_next_name_too() {
    let renames: [fn(&Path); 2] =
        [gzip, |file| fs::rename(file, file.with_file_name("final.ndjson")).unwrap()];
    for rename in renames {
        let mut pipeline = Pipeline::new(1);
        pipeline.job().await.unwrap();
        fs::write(path(&pipeline.input, 0), lines(2)).unwrap();
        rename(&path(&pipeline.input, 0));
        assert_eq!(pipeline.job().await.unwrap_err().code(), "file-changed");
        pipeline.config["follow"] = json!(true);
        pipeline.start(Mode::Streaming).await.unwrap();
        assert_eq!(pipeline.catch_up().await.unwrap(), [1]);
    }
}

#[tokio::test]
async fn a_cut_file_is_set_aside_and_may_be_removed_or_completed() {
    let mut pipeline = Pipeline::new(0);
    pipeline.parallelism = 1;
    let (file, packed) =
        (pipeline.input.join("0.ndjson.zst"), |text: &str| zstd::encode_all(text.as_bytes(), 1).unwrap());
    let whole = [packed(&lines(3)), packed("{\"id\":3}\n")].concat();
    fs::write(&file, &whole[..packed(&lines(3)).len() + 5]).unwrap();
    pipeline.start(Mode::Streaming).await.unwrap();
    assert_eq!(pipeline.catch_up().await.unwrap(), [0, 1, 2]);
    assert_eq!(pipeline.running[0].set_aside().unwrap().count, 1);
    fs::remove_file(&file).unwrap();
    pipeline.start(Mode::Streaming).await.unwrap();
    fs::write(&file, whole).unwrap();
    assert_eq!(pipeline.catch_up().await.unwrap(), [3]);
    assert_eq!(pipeline.job().await.unwrap(), NONE);
}

#[tokio::test]
async fn a_delta_table_is_refused_once_it_has_removed_a_file_that_would_be_read() {
    let mut pipeline = Pipeline::new(0);
    let input = pipeline.input.clone();
    ["_delta_log", "day=1"].iter().for_each(|name| fs::create_dir(input.join(name)).unwrap());
    fs::write(input.join("day=1/a b.parquet"), "PAR1").unwrap();
    for (version, action, code) in [(0, "add", None), (1, "remove", Some("delta-table"))] {
        let commit = json!({action: {"path": "day=1/a%20b.parquet"}});
        fs::write(input.join(format!("_delta_log/{version:020}.json")), commit.to_string()).unwrap();
        assert_eq!(pipeline.start(Mode::Job).await.err().as_ref().map(|error| error.code()), code);
    }
}

#[tokio::test]
async fn a_hudi_table_is_refused_once_it_has_replaced_rows() {
    for change in
        ["day/a-0_0-2-3_20260102.parquet", "day/.a-0_20260102.log.1_0-2-3", ".hoodie/20260102.replacecommit"]
    {
        let mut pipeline = Pipeline::new(0);
        let input = pipeline.input.clone();
        [".hoodie", "day"].iter().for_each(|name| fs::create_dir(input.join(name)).unwrap());
        fs::write(input.join(".hoodie/hoodie.properties"), "hoodie.table.name=t").unwrap();
        for (file, code) in [("day/a-0_0-1-2_20260101.parquet", None), (change, Some("hudi-table"))] {
            fs::write(input.join(file), "PAR1").unwrap();
            assert_eq!(
                pipeline.start(Mode::Job).await.err().as_ref().map(|error| error.code()),
                code,
                "{file}"
            );
        }
    }
}
