//! Compares files with the log of their Delta table.

use arrow::array::AsArray;
use bytes::Bytes;
use conveyor_model::plan::Mode;
use conveyor_model::{Error, Result};
use object_store::path::Path;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use serde_json::Value;

use super::{Folder, HELP, Reading, Urls};
use crate::base::chunks;
use crate::base::folder::join;
use crate::base::store::unescape;
use crate::codes;

/// The table is above the partition folders.
pub(super) fn root(names: &[&str]) -> Option<usize> {
    Some(names.iter().rposition(|name| !name.contains('=')).map_or(0, |at| at + 1))
}

/// Fails if the log has removed a file that is or was read, or has not added one that a job would read. A stream waits for those.
pub(super) async fn check(folder: &Folder, reading: Reading<'_>) -> Result<Urls> {
    let Folder { store, root, new } = folder;
    let commits = folder.list("_delta_log/*.json").await?;
    let mut unknown = if commits.is_empty() { Urls::new() } else { new.clone() };
    let knows_commits =
        commits.first().is_some_and(|first| first.url.ends_with("/00000000000000000000.json"));
    let mut knows_all = knows_commits;
    let is_stream = reading.mode == Mode::Streaming;
    // A path that cannot be resolved, or a missing or unreadable part of a checkpoint, may name any of the new files.
    let (mut has_unresolved, mut is_damaged) = (false, false);
    let mut url = |path: &str| {
        let found = resolve(root, path).map(|path| store.url(&path));
        has_unresolved |= found.is_none();
        found
    };
    for commit in commits {
        let text = chunks::get(&commit, 0..commit.size, true).await?;
        if text.is_empty() {
            return Err(damaged(&commit.url));
        }
        for action in serde_json::Deserializer::from_slice(&text).into_iter::<Value>() {
            let action = action.map_err(|e| damaged(&commit.url).because(e))?;
            let mut file = |kind: &str| url(action[kind]["path"].as_str()?);
            if let Some(added) = file("add") {
                unknown.remove(&added);
            }
            if let Some(removed) = file("remove").filter(|url| new.contains(url) || (reading.was_read)(url)) {
                return Err(refusal(&removed));
            }
        }
    }
    // A checkpoint stands for commits that were deleted. It does not say whether its files replace some that were read.
    if !unknown.is_empty() && (reading.is_first_read || is_stream) {
        let parts = folder.list("_delta_log/*.checkpoint*.parquet").await?;
        let newest = parts.last().and_then(|part| part.url.rsplit_once(".checkpoint")).unwrap_or_default().0;
        let parts = Vec::from_iter(parts.iter().filter(|part| part.url.starts_with(newest)));
        for part in &parts {
            // A part is named `VERSION.checkpoint.PART.PARTS.parquet`.
            let expected = part.url.rsplit('.').nth(1).and_then(|count| count.parse().ok());
            is_damaged |= !knows_commits && parts.len() < expected.unwrap_or(1);
            let paths = current_files(chunks::get(part, 0..part.size, true).await?);
            is_damaged |= paths.is_none();
            let paths = paths.unwrap_or_default();
            knows_all |= !paths.is_empty();
            for (current, is_whole) in
                paths.iter().filter_map(|(path, is_whole)| Some((url(path)?, is_whole)))
            {
                if unknown.remove(&current) && !is_whole {
                    return Err(refusal(&current));
                }
            }
        }
    }
    match unknown.iter().min() {
        Some(url) if !is_stream || !knows_all || has_unresolved || is_damaged => Err(refusal(url)),
        _ => Ok(unknown),
    }
}

/// The file that a log's relative or absolute path names, unless it is outside the table's folder.
fn resolve(root: &str, path: &str) -> Option<Path> {
    let (is_absolute, path) = (path.starts_with('/') || path.contains(":/"), unescape(path));
    let relative = if is_absolute { path.split_once(&format!("/{root}/"))?.1 } else { &path };
    Path::parse(join(root, relative)).ok()
}

/// The paths in a checkpoint, and whether each file has no deleted rows.
fn current_files(checkpoint: Bytes) -> Option<Vec<(String, bool)>> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let reader = ParquetRecordBatchReaderBuilder::try_new_with_options(checkpoint, options).ok()?;
    let columns = ProjectionMask::columns(reader.parquet_schema(), ["add.path", "add.deletionVector"]);
    let mut all = Vec::new();
    for rows in reader.with_projection(columns).build().ok()? {
        let added = rows.ok()?.column_by_name("add")?.clone();
        let paths = added.as_struct_opt()?.column_by_name("path")?.as_string_opt::<i32>()?;
        let deleted = added.as_struct_opt()?.column_by_name("deletionVector");
        let file = |row| (paths.value(row).to_owned(), deleted.is_none_or(|of| of.is_null(row)));
        all.extend((0..added.len()).filter(|row| added.is_valid(*row)).map(file));
    }
    Some(all)
}

fn damaged(commit: &str) -> Error {
    Error::bad_input(
        codes::DELTA_TABLE,
        "a commit of the Delta table is damaged, so its current files are unknown",
    )
    .in_split(commit)
    .help("restore the commit file; if it was still being written, run again")
}

fn refusal(url: &str) -> Error {
    Error::bad_input(
        codes::DELTA_TABLE,
        "the folder is a Delta table, and its log does not list this file as current",
    )
    .in_split(url)
    .help(HELP)
}
