//! Refuses the folder of a Delta table if its Parquet files are not exactly the table's rows.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use conveyor_model::plan::Mode;
use conveyor_model::{Error, Kind, Result};
use object_store::path::Path;
use serde_json::Value;

use crate::base::chunks;
use crate::base::config::SourceConfig;
use crate::base::folder::join;
use crate::base::listing::{self, SourceFile, is_pattern};
use crate::base::store::{Location, Store, unescape};
use crate::codes;

/// Checks new files against the logs of their tables. `was_read` tells by its URL whether a file was read earlier.
///
/// # Errors
/// `delta-table` if a log has removed one of either, or has not added a file that a job would read.
pub(crate) async fn check(
    files: &[Arc<SourceFile>],
    config: &SourceConfig,
    mode: Mode,
    was_read: impl Fn(&str) -> bool,
) -> Result<()> {
    if config.patterns()?.iter().all(|path| path.ends_with(".parquet") && !is_pattern(path)) {
        return Ok(());
    }
    let mut tables = BTreeMap::<(Arc<str>, String), (Store, HashSet<Arc<str>>)>::new();
    for file in files.iter().filter(|file| file.store.lists && file.url.ends_with(".parquet")) {
        let mut names: Vec<&str> = file.path.as_ref().split('/').collect();
        // Delta's writers put a UUID into each name. Other objects cost no request.
        if names.pop().is_some_and(|name| file.store.local || has_uuid(name)) {
            names.truncate(names.iter().rposition(|name| !name.contains('=')).map_or(0, |at| at + 1));
            let table = tables.entry((file.store.base.clone(), names.join("/")));
            table.or_insert_with(|| (file.store.clone(), HashSet::new())).1.insert(file.url.clone());
        }
    }
    for ((_, root), (store, new)) in tables {
        let log = Location { store: store.clone(), path: join(&root, "_delta_log/*.json") };
        let commits = match listing::list(&log).await {
            // Credentials for single objects may not allow a listing.
            Err(e) if e.kind() == Kind::BadInput => continue,
            commits => commits?,
        };
        let mut unknown = if mode == Mode::Job && !commits.is_empty() { new.clone() } else { HashSet::new() };
        let url = |path: &Value| Some(store.url(&Path::parse(join(&root, &unescape(path.as_str()?))).ok()?));
        for commit in commits {
            let text = chunks::get(&commit, 0..commit.size, true).await?;
            for action in serde_json::Deserializer::from_slice(&text)
                .into_iter::<Value>()
                .map_while(|action| action.ok())
            {
                if let Some(added) = url(&action["add"]["path"]) {
                    unknown.remove(&added);
                }
                if let Some(removed) =
                    url(&action["remove"]["path"]).filter(|url| new.contains(url) || was_read(url))
                {
                    return Err(refusal(&removed));
                }
            }
        }
        if let Some(url) = unknown.iter().min() {
            return Err(refusal(url));
        }
    }
    Ok(())
}

fn has_uuid(name: &str) -> bool {
    let lengths: Vec<usize> = name.split(['-', '.']).map(str::len).collect();
    lengths.windows(5).any(|lengths| lengths == [8, 4, 4, 4, 12])
}

fn refusal(url: &str) -> Error {
    Error::bad_input(
        codes::DELTA_TABLE,
        "the folder is a Delta table, and its log does not list this file as current",
    )
    .in_split(url)
    .help("export the table as plain Parquet, or name each of its current files in `paths`")
}
