//! Resumes partly read files after a restart, even if the settings split or name them differently.

use std::collections::BTreeSet;
use std::sync::Arc;

use conveyor_model::secret::Secrets;
use conveyor_model::{Error, Positions, Result, SplitState};
use object_store::ObjectStoreExt;
use object_store::path::Path;

use super::split::{Piece, Progress, Split, file_and_range};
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
    all.retain(|id, _| !matches!(file_and_range(id), (file, Some(_)) if finished.contains(file)));
    all
}

/// How far a split is read.
fn further(id: &str, state: &SplitState) -> (bool, u64) {
    (state.done, Progress::read(id, state).map_or(0, |progress| progress.next))
}

/// Whether a split's file exists although it was not listed.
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

/// The splits of a partly read file. The pieces that were `begun` keep their boundaries, and the gaps are split
/// by the current settings. The pieces of an `ordered` file are read in order by one subtask.
/// Fails if a columnar footer cannot be read, or a file started in pieces can no longer be read that way.
pub(crate) async fn splits(
    file: &Arc<SourceFile>,
    config: &SourceConfig,
    ordered: bool,
    begun: &[Piece],
) -> Result<Vec<Split>> {
    let Some(&Piece { total, .. }) = begun.first() else { return Ok(vec![Split::whole(file)]) };
    if config.framing.joins() || !read::has_pieces(&config.format_of(&file.url)?) {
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
    .help("set `multiline`, `recordStart` and `follow` as they were and leave the file uncompressed until it is read, or reset the pipeline")
}
