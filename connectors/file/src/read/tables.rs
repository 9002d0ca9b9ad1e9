//! Refuses the folder of a Delta, Iceberg or Hudi table if its Parquet files are not exactly the table's rows.

mod delta;
mod hudi;
mod iceberg;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use conveyor_model::plan::Mode;
use conveyor_model::{Kind, Result};

use crate::base::config::SourceConfig;
use crate::base::folder::join;
use crate::base::listing::{self, SourceFile, is_pattern};
use crate::base::store::{Location, Store};

/// The way forward after a refusal. Either choice has the rows that were read before.
const HELP: &str = "export the table as plain Parquet, or name each of its current files in `paths`. If some of the table \
    was read already, also set `existing: replace` on the sink or empty its target, and use `--reset`";

type Urls = HashSet<Arc<str>>;

/// What a source has read so far.
#[derive(Clone, Copy)]
pub(crate) struct Reading<'a> {
    pub(crate) mode: Mode,
    /// It has read no file.
    pub(crate) is_first_read: bool,
    /// Tells by its URL whether a file was read.
    pub(crate) was_read: &'a (dyn Fn(&str) -> bool + Sync),
}

/// A folder that may be a table.
struct Folder {
    store: Store,
    root: String,
    /// The URLs of its files that are about to be read.
    new: Urls,
}

impl Folder {
    async fn list(&self, pattern: &str) -> Result<Vec<SourceFile>> {
        match listing::list(&Location { store: self.store.clone(), path: join(&self.root, pattern) }).await {
            // Credentials for single objects may not allow a listing.
            Err(e) if e.kind() == Kind::BadInput => Ok(Vec::new()),
            files => files,
        }
    }
}

/// Checks new files against the metadata of their tables. Returns those that a stream must not read before their commit.
///
/// # Errors
/// `delta-table`, `iceberg-table` or `hudi-table`.
pub(crate) async fn check(
    files: &[Arc<SourceFile>],
    config: &SourceConfig,
    reading: Reading<'_>,
) -> Result<Urls> {
    let mut uncommitted = Urls::new();
    if config.patterns()?.iter().all(|path| path.ends_with(".parquet") && !is_pattern(path)) {
        return Ok(uncommitted);
    }
    for folder in folders(files, delta::root) {
        uncommitted.extend(delta::check(&folder, reading).await?);
    }
    for folder in folders(files, iceberg::root) {
        uncommitted.extend(iceberg::check(&folder, reading).await?);
    }
    for folder in folders(files, |names| Some(names.len())) {
        hudi::check(&folder).await?;
    }
    Ok(uncommitted)
}

/// Groups files by table. `root` says how many of the names of a file's folders are the table's path.
fn folders(files: &[Arc<SourceFile>], root: fn(&[&str]) -> Option<usize>) -> Vec<Folder> {
    let mut all = BTreeMap::new();
    for file in files.iter().filter(|file| file.store.lists && file.url.ends_with(".parquet")) {
        let mut names: Vec<&str> = file.path.as_ref().split('/').collect();
        // The writers of tables put a UUID into each name. Other objects cost no request.
        if names.pop().is_some_and(|name| file.store.local || has_uuid(name))
            && let Some(root) = root(&names).map(|length| names[..length].join("/"))
        {
            let folder = all.entry((file.store.base.clone(), root.clone()));
            let folder =
                folder.or_insert_with(|| Folder { store: file.store.clone(), root, new: HashSet::new() });
            folder.new.insert(file.url.clone());
        }
    }
    all.into_values().collect()
}

fn has_uuid(name: &str) -> bool {
    let lengths: Vec<usize> = name.split(['-', '.']).map(str::len).collect();
    lengths.windows(5).any(|lengths| lengths == [8, 4, 4, 4, 12])
}
