//! The facts that connectors and the planner pass to each other with schemas and settings.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::input_files::InputFiles;
use crate::life::Holder;

/// A table that its source can read again at any time.
///
/// A discovery lists each with all its columns. A plan lists those that it uses, and only if all their rows go to `table` steps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct SourceTable {
    /// The value of `_table` in its rows.
    pub name: String,
    /// Its name in the SQL of its database.
    pub sql: String,
    /// The names in `FROM` that mean it.
    pub queried_as: Vec<String>,
    /// What the names of its columns start with in the source's rows.
    pub prefix: String,
    /// The columns that identify a row.
    pub key: Vec<String>,
    /// Each column, with a text that changes when the column would be planned with another type.
    pub columns: BTreeMap<String, String>,
    /// In a plan: the ids of the `table` steps that may get its rows.
    pub steps: BTreeSet<String>,
}

/// What a database knows about the names in a query, apart from the columns of its tables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct DatabaseCatalog {
    /// The query of each view, by the name in `FROM` that means it. The names in these queries have their schemas.
    pub views: BTreeMap<String, String>,
    /// The names of the functions that only the database's users have defined.
    pub own_functions: BTreeSet<String>,
    /// The collation of each of the source's columns whose text is not ordered by its bytes.
    pub collations: BTreeMap<String, String>,
    /// For each [`SourceTable::name`], all sets of columns that identify a row.
    pub unique_keys: BTreeMap<String, Vec<Vec<String>>>,
}

/// The kind of a database's type that is read as text, but does not compare as text does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum TextOf {
    /// Only the order differs, as for an enum.
    Label,
    /// Only a literal can be spelled in another way.
    Uuid,
    /// Trailing spaces do not count. All values have this many characters, if that is known.
    Padded(Option<usize>),
    /// A number with more digits than a decimal holds.
    Number,
    /// Equal values can have different texts, as intervals do.
    Other,
}

/// Where the rows come from, in a pipeline that only upserts them through stateless steps. A row that is read again is not doubled there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Upserts {
    /// No other source can have written a newer row for a key.
    FromOneSource,
    /// A row that is read again may overwrite a newer one of another source.
    FromSeveralSources,
}

/// What the writers and the committer of a sink learn about a rebuild.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Rebuild {
    /// The current start of the pipeline.
    pub by: Holder,
    /// The settings of the sources and lookups that use the same connector. Their input must not be replaced.
    pub inputs: Vec<Value>,
    /// The name and the settings of each other sink of the same connector.
    pub siblings: Vec<(String, Value)>,
    /// A hash of the sources' identities and the values of parameters. Runs that differ in it may have unrelated rows.
    pub selection: u64,
    /// The same without the values of parameters, unless they change an identity. Runs for different days may share it.
    pub sources: u64,
    /// The job is a script, whose `COPY` orders it to overwrite a file.
    pub is_script: bool,
    /// See [`PlanFacts::reads_frames`](super::PlanFacts::reads_frames). Their paths are no part of the selection.
    pub reads_frames: bool,
    /// A source has a relative path, so the working directory belongs to the selection.
    pub has_relative_input: bool,
    /// A source takes an overwritten file for a new delivery, so a later result never supersedes an earlier one.
    pub reads_deliveries: bool,
    /// Input files of the last published result are gone. Only a committer learns this.
    pub has_lost_files: bool,
    /// The files with which this run began. Only a committer learns this.
    pub input_files: InputFiles,
    /// That of the last result that this pipeline has published to the target. Only a committer learns this.
    pub receipt: Option<Receipt>,
}

/// Identifies a result in a target that has no ledger, such as a single file. The store keeps it for the next run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Receipt {
    /// A hash of the pipeline, the sink, the sources and the values of parameters.
    pub selection: String,
    /// Changes whenever anyone writes to the target.
    pub version: String,
}

impl Receipt {
    /// A receipt with these fields.
    pub fn new(selection: String, version: String) -> Self {
        Self { selection, version }
    }
}

/// How the changes of a query's result apply to its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResultKind {
    /// They update and delete by key, which may be the whole row.
    ByKey,
    /// They are a log of whole rows.
    Log,
}
