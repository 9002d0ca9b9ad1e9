//! Files that are overwritten in a pipeline that only upserts their rows.

use std::fs;
use std::path::{Path, PathBuf};

use conveyor_model::facts::Upserts;
use conveyor_model::hash::splitmix64;
use conveyor_model::plan::Mode;
use serde_json::json;

use super::epochs::{NONE, Pipeline, date, write};
use super::text;

/// A pipeline whose `path` names one file, which does not exist yet.
fn of_one_file(upserts: Upserts) -> (Pipeline, PathBuf) {
    let mut pipeline = Pipeline::new(0);
    let export = pipeline.input.join("export.ndjson");
    pipeline.config["path"] = json!(text(&export));
    pipeline.usage.upserts = Some(upserts);
    (pipeline, export)
}

/// Overwrites a file in place. The date differs for each `turn`, whatever the resolution of the clock.
fn overwrite(file: &Path, id: usize, turn: u64) {
    write(file, id);
    date(file, 1_000_000 + turn);
}

#[tokio::test]
async fn the_only_file_of_a_job_is_read_whenever_it_differs_from_the_last_one_that_was_read() {
    for seed in 0..20 {
        let (mut pipeline, export) = of_one_file(Upserts::FromOneSource);
        let (aside, next) = (pipeline.dir.path().join("aside"), pipeline.dir.path().join("next"));
        overwrite(&export, 0, 0);
        assert_eq!(pipeline.job().await.unwrap(), [0]);
        let mut last = fs::read(&export).unwrap();
        for turn in 1..20 {
            let random = splitmix64(seed * 100 + turn);
            let id = (random >> 8) as usize % 3;
            match random % 5 {
                0 if export.exists() => fs::rename(&export, &aside).unwrap(),
                1 if aside.exists() => fs::rename(&aside, &export).unwrap(),
                2 => {
                    overwrite(&next, id, turn);
                    fs::rename(&next, &export).unwrap();
                }
                _ => overwrite(&export, id, turn),
            }
            pipeline.parallelism = 1 + (random >> 16) as u32 % 3;
            let now = fs::read(&export).unwrap_or_else(|_| last.clone());
            let row: serde_json::Value = serde_json::from_slice(&now).unwrap();
            let wanted = Vec::from_iter((now != last).then(|| row["id"].as_u64().unwrap() as usize));
            assert_eq!(pipeline.job().await.unwrap(), wanted, "seed {seed}, turn {turn}");
            last = now;
        }
    }
}

#[tokio::test]
async fn a_job_stops_if_an_overwritten_file_could_overwrite_newer_rows_or_if_it_is_told_to() {
    for case in ["several sources", "pattern", "folder", "two paths", "setting", "appends"] {
        let upserts =
            if case == "several sources" { Upserts::FromSeveralSources } else { Upserts::FromOneSource };
        let (mut pipeline, export) = of_one_file(upserts);
        match case {
            "pattern" => pipeline.config["path"] = json!(text(&pipeline.input.join("*.ndjson"))),
            "folder" => pipeline.config["path"] = json!(text(&pipeline.input)),
            "two paths" => pipeline.config["paths"] = json!([text(&pipeline.input.join("*.ndjson"))]),
            "setting" => pipeline.config["onReplace"] = json!("error"),
            "appends" => pipeline.usage.upserts = None,
            _ => {}
        }
        overwrite(&export, 0, 0);
        assert_eq!(pipeline.job().await.unwrap(), [0], "{case}");
        overwrite(&export, 1, 1);
        assert_eq!(pipeline.job().await.unwrap_err().code(), "file-changed", "{case}");
    }
}

#[tokio::test]
async fn an_earlier_version_is_read_again_only_if_its_rows_are_upserted() {
    for mode in [Mode::Job, Mode::Streaming] {
        for is_upserted in [true, false] {
            let mut pipeline = Pipeline::new(0);
            pipeline.config["onReplace"] = json!("read");
            if is_upserted {
                pipeline.usage.upserts = Some(Upserts::FromSeveralSources);
            }
            let (export, next) = (pipeline.input.join("export.ndjson"), pipeline.input.join(".next"));
            pipeline.start(mode).await.unwrap();
            let again = if is_upserted { vec![0] } else { NONE.to_vec() };
            for (turn, (id, wanted)) in (0..).zip([(0, vec![0]), (1, vec![1]), (0, again), (0, vec![])]) {
                overwrite(&next, id, turn);
                fs::rename(&next, &export).unwrap();
                let seen = if mode == Mode::Job { pipeline.job().await } else { pipeline.catch_up().await };
                assert_eq!(seen.unwrap(), wanted, "{mode:?}, upserted: {is_upserted}, turn {turn}");
            }
        }
    }
}
