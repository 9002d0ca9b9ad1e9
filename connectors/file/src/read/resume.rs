//! How files that were begun are taken up after a restart, also under settings that cut or name them in another way.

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
use crate::read;

/// Marks the split of a file that was begun and that the path does not name now.
pub(crate) const LEFT_OUT: &str = "left-out:";

/// What is restored, each split once. Splits that were left out get their ids again: the path may name them now.
///
/// Earlier versions carried on what they had started from beside what the source said of it in other words: a half-read piece beside
/// its finished file, a split that was left out beside the same one that was read on. What is further holds.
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

/// What to remember of a split that the path leaves out. Nobody waits for its event time.
pub(crate) fn left_out(id: String, state: SplitState) -> (String, SplitState) {
    if state.done {
        return (id, state);
    }
    tracing::warn!(file = url_of(&id), "the path leaves out a file that was begun: it is not read on");
    (format!("{LEFT_OUT}{id}"), SplitState { done: true, ..state })
}

/// Whether the file of a split's URL is there, though it was not listed.
///
/// # Errors
/// When the store does not tell.
pub(crate) async fn is_there(url: &str, options: &StoreOptions, secrets: &dyn Secrets) -> Result<bool> {
    let location = locate(url, options, secrets)?;
    let store = location.store;
    let path = if store.local || !store.lists { location.path } else { unescape(&location.path) };
    let path = Path::parse(path).map_err(|e| {
        Error::bad_input("path-invalid", "the name of a file that was begun cannot be used")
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

/// The splits of a file that was not seen before in this run. What was begun goes on in the pieces of then; what lies
/// between them is cut as it would be now. An `ordered` file that is in pieces is read by one subtask, piece by piece.
///
/// # Errors
/// When a columnar file's footer cannot be read, or the file was begun in pieces and cannot be read in pieces now.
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

/// A file was half read in pieces that its reader does not know now.
pub(crate) fn layout_changed(id: &str) -> Error {
    Error::bad_input(
        "split-layout-changed",
        "a file was half read in pieces, and can only be read as a whole now",
    )
    .in_split(id)
    .help("set `multiline` and `follow` as they were until the file is read, or reset the pipeline")
}
