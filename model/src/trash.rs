//! The trash of a target. It keeps removed output unless that is proven to be superseded (ADR 55).

use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::hash::fnv1a;
use crate::plan::Plan;
use crate::units::show_duration;
use crate::{Error, PipelineId, Result, codes};

/// How long an entry is kept if the manifest has no `trash.keep`.
const DEFAULT_KEEP: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The log target of the line that announces an entry. `--quiet` does not hide it.
pub const LOG_TARGET: &str = "conveyor_trash";

/// The trash within a folder.
pub const FOLDER: &str = "_conveyor/trash";

/// The end of the name of each file there, which readers' patterns do not match.
pub const SUFFIX: &str = ".trashed";

/// The version of a [`Record`].
const FORMAT: u32 = 1;

/// A pipeline's setting `trash`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Retention(Option<Duration>);

impl Retention {
    /// That of a plan.
    pub fn of(plan: &Plan) -> Self {
        Self(plan.facts.trash_keep_ms.map(Duration::from_millis))
    }

    /// How long entries are kept.
    pub fn keep(self) -> Duration {
        self.0.unwrap_or(DEFAULT_KEEP)
    }

    /// Whether sinks delete at once.
    pub fn is_off(self) -> bool {
        self.keep().is_zero()
    }

    /// Whether the manifest has the setting. A removal then fails if the target cannot have a trash.
    pub fn is_explicit(self) -> bool {
        self.0.is_some()
    }
}

/// What has removed the output in an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum Cause {
    /// A rebuild has replaced it.
    Rebuild,
    /// The run after a reset has replaced it.
    Reset,
    /// The pipeline has returned to a savepoint from before it.
    Rollback,
}

impl Cause {
    /// Its name in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rebuild => "rebuild",
            Self::Reset => "reset",
            Self::Rollback => "rollback",
        }
    }
}

/// What every target stores about an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    format: u32,
    /// Identifies the entry within its target.
    pub id: String,
    pipeline: PipelineId,
    /// Tells the pipeline from those of the same name in other data directories.
    life: String,
    cause: Cause,
    at_us: i64,
    /// The retention at the time of the removal. Other pipelines that write to the target apply it.
    keep_ms: u64,
}

impl Record {
    /// The record of a removal by this life of a pipeline; `None` if it keeps no trash. Equal values of `removal` give the same id.
    pub fn new(
        (pipeline, life): (&PipelineId, &str),
        cause: Cause,
        removal: &str,
        retention: Retention,
        at_us: i64,
    ) -> Option<Self> {
        (!retention.is_off()).then(|| Self {
            format: FORMAT,
            id: format!("{:016x}", fnv1a(format!("{pipeline} {life} {} {removal}", cause.name()))),
            pipeline: pipeline.clone(),
            life: life.to_owned(),
            cause,
            at_us,
            keep_ms: retention.keep().as_millis() as u64,
        })
    }

    /// Whether this release can use the record, which was found under this id.
    pub fn is_valid(&self, id: &str) -> bool {
        self.format == FORMAT && self.id == id
    }

    /// Whether the recorded retention has ended.
    pub fn has_expired(&self, now_us: i64) -> bool {
        self.is_older_than(Duration::from_millis(self.keep_ms), now_us)
    }

    /// The same for a running pipeline, which applies its current retention to its own entries.
    pub fn has_expired_for(&self, running: (&PipelineId, &str), retention: Retention, now_us: i64) -> bool {
        match running == (&self.pipeline, self.life.as_str()) {
            true => self.is_older_than(retention.keep(), now_us),
            false => self.has_expired(now_us),
        }
    }

    fn is_older_than(&self, age: Duration, now_us: i64) -> bool {
        Duration::from_micros(u64::try_from(now_us.saturating_sub(self.at_us)).unwrap_or(0)) >= age
    }

    /// The first sentence of the line that announces the entry. `what` is an amount and its origin, as in `2 files from out/`.
    pub fn announcement(&self, what: &str) -> String {
        let keep = show_duration(self.keep_ms);
        format!(
            "the {} has moved {what} to the trash, which keeps the old values for {keep}",
            self.cause.name()
        )
    }

    /// The entry, with contents that are not counted yet.
    pub fn entry(&self) -> Entry {
        Entry {
            id: self.id.clone(),
            pipeline: self.pipeline.clone(),
            cause: self.cause,
            at_us: self.at_us,
            files: 0,
            bytes: 0,
            rows: None,
        }
    }
}

/// The path of the record of an entry within a folder.
pub fn record_path(id: &str) -> String {
    format!("{FOLDER}/{id}.json")
}

/// The path that a file of a folder has in an entry.
pub fn trashed_path(id: &str, path: &str) -> String {
    format!("{FOLDER}/{id}/{path}{SUFFIX}")
}

/// A path as one word of the command that an announcement prints.
pub fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-=".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// The output that one removal has taken from a target.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// Identifies it within its target.
    pub id: String,
    /// The pipeline that has removed the output.
    pub pipeline: PipelineId,
    /// What has removed the output.
    pub cause: Cause,
    /// The time of the removal, in microseconds since 1970.
    pub at_us: i64,
    /// The number of files.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// Set if the entry has rows of a table instead of files.
    pub rows: Option<Rows>,
}

/// The rows of a table in an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rows {
    /// The table from which they were removed.
    pub table: String,
    /// Their number.
    pub rows: u64,
    /// The SQL that returns them.
    pub query: String,
}

impl Rows {
    /// Rows with these fields.
    pub fn new(table: String, rows: u64, query: String) -> Self {
        Self { table, rows, query }
    }
}

/// The error of [`Trash::restore`] for an entry with the rows of a table.
pub fn has_no_files() -> Error {
    Error::bad_input(codes::TRASH_UNAVAILABLE, "the entry has rows of a table, and no files")
        .help("leave out --to, which prints the SQL that returns them")
}

/// Opens the trash of the target that a sink's settings name. It needs neither a plan nor a data directory.
pub type OpenTrash = fn(&Value) -> Result<Box<dyn Trash>>;

/// The trash of one target, with the entries of all pipelines that write there.
#[async_trait]
pub trait Trash: Send + Sync {
    /// The target's location, for display. Equal locations have the same trash.
    fn place(&self) -> String;

    /// All entries, the oldest first.
    ///
    /// # Errors
    /// If the target cannot be read.
    async fn list(&self) -> Result<Vec<Entry>>;

    /// Copies the files of an entry into a folder that is new or empty. The entry stays.
    ///
    /// # Errors
    /// If the folder has files, or cannot be written.
    async fn restore(&self, entry: &Entry, folder: &str) -> Result<()>;

    /// Deletes an entry permanently.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn purge(&self, entry: &Entry) -> Result<()>;
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = r#"{"format":1,"id":"00ff","pipeline":{"namespace":"default","name":"p"},"life":"ours","cause":"reset","atUs":1000000,"keepMs":5000}"#;

    #[test]
    fn the_first_format_is_read_and_written() {
        let record: Record = serde_json::from_str(GOLDEN).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), GOLDEN);
    }

    #[test]
    fn only_its_own_pipeline_changes_the_retention_of_an_entry() {
        let record: Record = serde_json::from_str(GOLDEN).unwrap();
        let has_expired = |name, life, keep_seconds, now_seconds: i64| {
            let retention = Retention(Some(Duration::from_secs(keep_seconds)));
            record.has_expired_for(
                (&PipelineId::new("default", name), life),
                retention,
                now_seconds * 1_000_000,
            )
        };
        assert!(has_expired("p", "ours", 1, 2));
        assert!(!has_expired("p", "ours", 60, 10));
        assert!(!has_expired("other", "ours", 1, 5));
        assert!(has_expired("other", "ours", 60, 6));
        assert!(!has_expired("p", "ours", 1, 0), "the clock was set back");
        assert!(!has_expired("p", "theirs", 0, 2));
    }

    #[test]
    fn a_path_is_one_word_in_the_printed_command() {
        assert_eq!(shell_word("/data/day=1/"), "/data/day=1/");
        assert_eq!(shell_word("/it's $HOME/"), r"'/it'\''s $HOME/'");
    }
}
