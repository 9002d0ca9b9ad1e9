//! Resumes partly read files after a restart, even if the settings split or name them differently.

use std::collections::BTreeSet;
use std::sync::Arc;

use conveyor_model::secret::Secrets;
use conveyor_model::{Error, Positions, Result, SplitState};
use object_store::ObjectStoreExt;
use object_store::path::Path;

use super::split::{Piece, Progress, Split, url_of};
use crate::base::config::SourceConfig;
use crate::base::listing::SourceFile;
use crate::base::store::{StoreOptions, locate, store_error, unescape};
use crate::codes;
use crate::read;

/// Marks the split of a started file that the path does not currently match.
pub(crate) const LEFT_OUT: &str = "left-out:";

/// Deduplicates restored splits. Excluded splits get their ids back, since the path may match them again.
///
/// Earlier versions could store a split twice: a partly read piece next to its finished file, or an excluded
/// split next to the same one read further. The furthest position wins.
pub(crate) fn recall(restored: Positions) -> Positions {
    let mut all = Positions::new();
    for (id, state) in restored {
        let (id, state) = match id.strip_prefix(LEFT_OUT) {
            Some(id) => (id.to_owned(), SplitState { done: false, ..state }),
            None => (id, state),
        };
        if all.get(&id).is_none_or(|known| further(&id, &state) > further(&id, known)) {
            all.insert(id, state);
        }
    }
    let finished: BTreeSet<String> =
        all.iter().filter(|(id, state)| state.done && !id.contains('#')).map(|(id, _)| id.clone()).collect();
    all.retain(|id, _| piece_of(id).is_none_or(|url| !finished.contains(url)));
    all
}

/// How far a split is read.
fn further(id: &str, state: &SplitState) -> (bool, u64) {
    (state.done, Progress::read(id, state).map_or(0, |progress| progress.next))
}

/// The URL of the file of which the split is a piece.
fn piece_of(id: &str) -> Option<&str> {
    id.split_once('#').filter(|(_, piece)| !piece.starts_with('@')).map(|(url, _)| url)
}

/// The position to keep for a split that the path excludes. It does not hold back the watermark.
pub(crate) fn left_out(id: String, state: SplitState) -> (String, SplitState) {
    if state.done {
        return (id, state);
    }
    tracing::warn!(file = url_of(&id), "the path now excludes a partly read file: it is not resumed");
    (format!("{LEFT_OUT}{id}"), SplitState { done: true, ..state })
}

/// Whether a split's file exists although it was not listed.
///
/// # Errors
/// When the store cannot be queried.
pub(crate) async fn is_there(url: &str, options: &StoreOptions, secrets: &dyn Secrets) -> Result<bool> {
    let location = locate(url, options, secrets)?;
    let store = location.store;
    let path = if store.local || !store.lists { location.path } else { unescape(&location.path) };
    let path = Path::parse(path).map_err(|e| {
        Error::bad_input(codes::PATH_INVALID, "the name of a partly read file cannot be used")
            .because(e)
            .in_split(url)
    })?;
    match store.objects.head(&path).await {
        Ok(_) => Ok(true),
        Err(object_store::Error::NotFound { .. }) => Ok(false),
        Err(e) => Err(store_error(e, url)),
    }
}

/// The pieces of a file that were begun or finished.
fn begun(restored: &Positions, url: &str) -> Result<Vec<Piece>> {
    let first = format!("{url}#");
    let mut pieces = Vec::new();
    // `$` follows `#`.
    for (id, state) in restored.range(first.clone()..format!("{url}$")) {
        let range = id[first.len()..].split_once('-');
        let range = range.and_then(|(start, end)| Some((start.parse().ok()?, end.parse().ok()?)));
        if let (Some((start, end)), Some(total)) = (range, Progress::read(id, state)?.total) {
            pieces.push(Piece { start, end, total });
        }
    }
    Ok(pieces)
}

/// The splits of a file first seen in this run. Started pieces keep their boundaries, and the gaps are split
/// by the current settings. The pieces of an `ordered` file are read in order by one subtask.
///
/// # Errors
/// When a columnar footer cannot be read, or a file started in pieces can no longer be read that way.
pub(crate) async fn splits(
    file: &Arc<SourceFile>,
    config: &SourceConfig,
    ordered: bool,
    restored: &Positions,
) -> Result<Vec<Split>> {
    if restored.contains_key(&*file.url) {
        // Its footer need not be read again, and must not have changed.
        return Ok(vec![Split::whole(file)]);
    }
    let begun = begun(restored, &file.url)?;
    let Some(&Piece { total, .. }) = begun.first() else {
        return read::splits(file, config, ordered).await;
    };
    if !read::has_pieces(&config.format_of(&file.url)?) {
        return Err(layout_changed(&file.url));
    }
    let now = read::splits(file, config, ordered).await?;
    let mut starts: BTreeSet<u64> = now.iter().filter_map(|split| split.piece).map(|p| p.start).collect();
    starts.retain(|start| !begun.iter().any(|piece| piece.start < *start && *start < piece.end));
    starts.insert(0);
    starts.extend(begun.iter().flat_map(|piece| [piece.start, piece.end]).filter(|start| *start < total));
    let mut splits = Split::pieces(file, &Vec::from_iter(starts), total);
    if ordered {
        splits.iter_mut().for_each(|split| split.number = 0);
    }
    Ok(splits)
}

/// The error for a file partly read in pieces that its current reader does not support.
pub(crate) fn layout_changed(id: &str) -> Error {
    Error::bad_input(
        codes::SPLIT_LAYOUT_CHANGED,
        "a file was partly read in ranges, but can now only be read as a whole",
    )
    .in_split(id)
    .help("set `multiline` and `follow` as they were until the file is read, or reset the pipeline")
}
