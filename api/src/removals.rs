//! What a pipeline may remove from its targets, and the trash that keeps removed output.

use std::fmt;

use conveyor_model::trash::Entry;
use conveyor_model::units::{show_duration, show_size};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What the next start of a pipeline may remove, and how much earlier starts have moved to the trash.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PipelineRemovals {
    /// The removals of the next start.
    pub removals: Vec<Removal>,
    /// Missing if the router cannot read a target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trash: Option<TrashSize>,
}

/// Output that a start may remove.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Removal {
    /// The name of the sink.
    pub sink: String,
    /// Its target, for display.
    pub target: String,
    /// What is removed there.
    pub scope: Scope,
    /// What allows it.
    pub order: Order,
    /// How long a trash keeps what is not superseded, in milliseconds. Zero if nothing goes to one.
    pub trash_keep_ms: u64,
}

/// The part of a target that a removal covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = RemovalScope)]
#[non_exhaustive]
pub enum Scope {
    /// What this pipeline has written.
    OwnOutput,
    /// The partitions that get rows, whoever has written them.
    Partitions,
    /// All rows, whoever has written them.
    AllRows,
    /// What this pipeline has written since a savepoint.
    SinceSavepoint,
}

/// The command or setting that allows a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = RemovalOrder)]
#[non_exhaustive]
pub enum Order {
    /// The job is a rebuild.
    Rebuild,
    /// The sink of an incremental job is set to replace a report, or the file that its first run finds.
    Existing,
    /// A reset, which may be that of an earlier command.
    Reset,
    /// A rollback that is committed, and not published yet.
    Rollback,
}

impl fmt::Display for Removal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let order = match self.order {
            Order::Rebuild => "the rebuild replaces",
            Order::Existing => "`existing: replace` replaces",
            Order::Reset => "the reset replaces",
            Order::Rollback => "the rollback removes",
        };
        let scope = match self.scope {
            Scope::OwnOutput => "this pipeline's earlier output",
            Scope::Partitions => "the partitions that get rows",
            Scope::AllRows => "all rows",
            Scope::SinceSavepoint => "the output since the savepoint",
        };
        write!(f, "{}: {order} {scope}; ", self.target)?;
        match self.trash_keep_ms {
            0 => f.write_str("the old rows are deleted"),
            keep => write!(
                f,
                "superseded output is deleted, and the trash keeps the rest for {}",
                show_duration(keep)
            ),
        }
    }
}

impl Removal {
    /// A removal with these fields.
    pub fn new(sink: &str, target: String, scope: Scope, order: Order, trash_keep_ms: u64) -> Self {
        Self { sink: sink.to_owned(), target, scope, order, trash_keep_ms }
    }

    /// The section of `plan` with these removals; empty if there are none.
    pub fn section(all: &[Self]) -> String {
        let lines = String::from_iter(all.iter().map(|removal| format!("  {removal}\n")));
        if all.is_empty() { lines } else { format!("\nremovals\n{lines}") }
    }
}

/// The total size of entries in the trash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TrashSize {
    /// The number of entries.
    pub entries: u64,
    /// The number of files.
    pub files: u64,
    /// The size of those files.
    pub bytes: u64,
    /// The number of rows from tables.
    pub rows: u64,
}

impl TrashSize {
    /// That of these entries.
    pub fn of(entries: &[TrashEntry]) -> Self {
        Self {
            entries: entries.len() as u64,
            files: entries.iter().map(|entry| entry.files).sum(),
            bytes: entries.iter().map(|entry| entry.bytes).sum(),
            rows: entries.iter().filter_map(|entry| entry.rows).sum(),
        }
    }
}

impl fmt::Display for TrashSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = |count| if count == 1 { "" } else { "s" };
        let files = format!("{} file{}, {}", self.files, plural(self.files), show_size(self.bytes));
        let rows = format!("{} row{}", self.rows, plural(self.rows));
        match (self.files, self.rows) {
            (_, 0) => f.write_str(&files),
            (0, _) => f.write_str(&rows),
            _ => write!(f, "{files}; {rows}"),
        }
    }
}

/// The output that one removal has moved to the trash of a target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct TrashEntry {
    /// Identifies it.
    pub id: String,
    /// The pipeline that has removed the output, as `namespace/name`.
    pub pipeline: String,
    /// `rebuild`, `reset` or `rollback`.
    pub cause: String,
    /// The time of the removal, in microseconds since 1970.
    pub at_us: i64,
    /// The location of the trash.
    pub place: String,
    /// The number of files.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// For rows of a table: that table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// The number of those rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// The SQL that returns those rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub query: Option<String>,
}

impl TrashEntry {
    /// Describes an entry of the trash at `place`.
    pub fn of(entry: &Entry, place: String) -> Self {
        let rows = entry.rows.as_ref();
        Self {
            id: entry.id.clone(),
            pipeline: entry.pipeline.to_string(),
            cause: entry.cause.name().to_owned(),
            at_us: entry.at_us,
            place,
            files: entry.files,
            bytes: entry.bytes,
            table: rows.map(|rows| rows.table.clone()),
            rows: rows.map(|rows| rows.rows),
            query: rows.map(|rows| rows.query.clone()),
        }
    }

    /// Its size.
    pub fn size(&self) -> TrashSize {
        TrashSize::of(std::slice::from_ref(self))
    }
}

/// Entries of the trash to delete permanently.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct PurgeTrashBody {
    /// Their ids. If one is unknown, nothing is deleted.
    #[serde(default)]
    pub ids: Vec<String>,
}
