//! The migration, on positions that 0.2.0 wrote: its summary of 144 files, and one of those that it named.

use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use conveyor_connector_sdk::conformance::TestClock;
use conveyor_connector_sdk::settings::ConnectorSettings as _;
use conveyor_model::PipelineId;
use conveyor_model::plan::Mode;
use conveyor_model::source::SourceContext;
use conveyor_objects::EnvSecrets;
use serde_json::json;

use super::*;

const POSITIONS: &str = include_str!("../../../testdata/positions-0.2.0.json");
/// The files that the summary stands for.
const READ: Range<usize> = 0..144;
/// The date of the first of them, and one after that run.
const THEN: u64 = 1_700_000_000;
const LATER: u64 = 1_900_000_000;

fn path(home: &Path, id: usize) -> PathBuf {
    home.join(format!("in/{id:04}.ndjson"))
}

fn write(home: &Path, ids: Range<usize>, first_date: u64) {
    fs::create_dir_all(home.join("in")).unwrap();
    for id in ids {
        fs::write(path(home, id), format!("{{\"id\":{id}}}\n")).unwrap();
        let time = UNIX_EPOCH + Duration::from_secs(first_date + id as u64);
        File::options().write(true).open(path(home, id)).unwrap().set_modified(time).unwrap();
    }
}

/// The numbers of the files that count as read, in a project that was moved to `home`.
async fn read_files(home: &Path, answer: Option<&str>) -> Result<Vec<usize>> {
    let mut settings = json!({"path": home.join("in")});
    if let Some(time) = answer {
        settings["readBefore"] = json!(time);
    }
    let config = SourceConfig::from_config(&settings)?;
    let context = SourceContext {
        pipeline: PipelineId::new("default", "p"),
        name: "s".into(),
        config: settings,
        full_schema: Arc::new(arrow::datatypes::Schema::empty()),
        projection: Vec::new(),
        predicate: Default::default(),
        mode: Mode::Job,
        ordered: false,
        subtask: 0,
        parallelism: 1,
        batch_rows: 1,
        restore: Positions::new(),
        clock: Arc::new(TestClock::default()),
        usage: Default::default(),
    };
    let listing = Scanner::new(&context, &config, &EnvSecrets, Arc::default())?.look(false).await.0.come;
    let mut named: Positions = serde_json::from_str(POSITIONS).unwrap();
    let of = Summaries::take(&mut named)?.0.pop_first().unwrap().1;
    let homes: Homes = vec![(format!("file://{}", home.display()).into(), "file:///tmp/project".into())];
    let read = Inquiry::new(&of, &listing, &homes, &named).read_files(&config).await?;
    let mut ids: Vec<usize> = read.iter().map(|found| found.entry.name[..4].parse().unwrap()).collect();
    ids.sort_unstable();
    Ok(ids)
}

#[tokio::test]
async fn names_and_dates_prove_the_set_despite_a_few_changes() {
    let home = tempfile::tempdir().unwrap();
    // Ten are deleted, five arrive with old dates and many with new ones, and one is touched.
    write(home.path(), 10..150, THEN);
    write(home.path(), 200..300, LATER);
    write(home.path(), 20..21, LATER);
    assert_eq!(read_files(home.path(), None).await.unwrap(), Vec::from_iter(10..READ.end));
}

#[tokio::test]
async fn contents_prove_it_where_all_dates_have_changed() {
    let home = tempfile::tempdir().unwrap();
    write(home.path(), 0..150, LATER);
    assert_eq!(read_files(home.path(), None).await.unwrap(), Vec::from_iter(READ));
}

#[tokio::test]
async fn otherwise_the_user_is_asked_and_the_advice_works() {
    let home = tempfile::tempdir().unwrap();
    write(home.path(), 120..READ.end, THEN);
    write(home.path(), 200..203, LATER);
    let error = read_files(home.path(), None).await.unwrap_err();
    assert_eq!(error.code(), "files-unclear");
    assert!(
        ["27 files", "24 of them", "0120.ndjson"].iter().all(|word| error.message().contains(word)),
        "{error}"
    );
    let advice = error.help_text().and_then(|help| help.split('\'').nth(1));
    assert_eq!(read_files(home.path(), advice).await.unwrap(), Vec::from_iter(120..READ.end));
    assert_eq!(read_files(home.path(), Some("yesterday")).await.unwrap_err().code(), "setting-value");
}
