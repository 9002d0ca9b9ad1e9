//! Recognizes fully or partly read files after a restart. A file is identified by its content; its name,
//! modification time and inode only serve to avoid reading it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use conveyor_model::hash::fnv1a;
use conveyor_model::{Positions, Result, SplitState};

use super::done::take;
use super::{Found, Scope, version};
use crate::base::config::SourceConfig;
use crate::base::listing::SourceFile;
use crate::base::store::unescape;
use crate::read::fingerprint::{holds, last_name};
use crate::read::split::{Progress, url_of};

/// Updates a position with the file's current name, modification time and inode.
pub(crate) fn stamped(id: &str, state: &SplitState, at: Progress, file: &SourceFile) -> (String, SplitState) {
    let (size, modified_us, node) = (file.size, file.modified_us, file.node);
    let now = Progress { size, modified_us, node, gone: false, ..at };
    let id = format!("{}{}", file.url, &id[url_of(id).len()..]);
    let event_time_max_us = state.event_time_max_us;
    (id, SplitState { event_time_max_us, ..now.state(state.done) })
}

/// Updates a file's positions to its current name, time and inode. `None` if it is a different file.
///
/// # Errors
/// When the file cannot be read.
pub(crate) async fn adopt(
    states: &Positions,
    file: &Arc<SourceFile>,
    config: &SourceConfig,
) -> Result<Option<Positions>> {
    let mut adopted = Positions::new();
    for (id, state) in states {
        let at = Progress::read(id, state)?;
        if !at.fits(file) && !is_released(id, &at, file) && !holds(file, config, &at, state.done).await? {
            return Ok(None);
        }
        adopted.extend([stamped(id, state, at, file)]);
    }
    Ok(Some(adopted))
}

/// Whether a first-release position, which has no content fingerprint, may belong to this file: only the
/// modification time differs, as after copying or unpacking a folder.
fn is_released(id: &str, at: &Progress, file: &SourceFile) -> bool {
    at.content.is_none() && at.node == 0 && at.size == file.size && url_of(id) == &*file.url
}

/// Updates restored positions to their files' current names and times. Positions of missing or rewritten
/// files are left unchanged.
///
/// # Errors
/// When a file cannot be read.
pub(crate) async fn settle(
    mut known: Positions,
    there: &[Found],
    scope: &Scope,
    config: &SourceConfig,
) -> Result<Positions> {
    let by_name: HashMap<u64, &Found> = there.iter().map(|found| (found.known().name, found)).collect();
    let urls: BTreeSet<String> = known.keys().map(|id| url_of(id).to_owned()).collect();
    let mut here: Vec<(String, &Found)> = Vec::new();
    let mut lost = Vec::new();
    for url in urls {
        match by_name.get(&fnv1a(&url)) {
            Some(found) => here.push((url, found)),
            None => lost.push(url),
        }
    }
    if !lost.is_empty() {
        let taken = here.iter().map(|(_, found)| found.known().name).collect();
        let mut free = Free::of(there, &taken, scope);
        for url in lost {
            here.extend(free.find(&url, &known, scope, config).await?.map(|found| (url, found)));
        }
    }
    for (url, found) in here {
        let is_same = |(id, state): (&String, &SplitState)| {
            Progress::read(id, state).is_ok_and(|at| {
                !at.gone
                    && at.node == found.known().node
                    && version(at.size, at.modified_us) == found.known().version
            })
        };
        if fnv1a(&url) == found.known().name && known.get_key_value(&url).is_some_and(is_same) {
            continue;
        }
        let (file, states) = (found.file(), take(&mut known, &url));
        let gone = |(id, state): (&String, &SplitState)| Progress::read(id, state).is_ok_and(|at| at.gone);
        match adopt(&states, &file, config).await? {
            Some(adopted) => known.extend(adopted),
            // A different file has taken the name, and will be read.
            None if states.iter().any(gone) => tell_replaced(&file.url),
            None => known.extend(states),
        }
    }
    Ok(known)
}

/// Logs what happens to a file's rows when another file replaces it.
pub(crate) fn tell_replaced(url: &str) {
    tracing::warn!(file = %url, "a new file has the name of one that was read and removed: its rows are added, and those of the earlier file stay");
}

/// Existing files that no position refers to.
struct Free<'a> {
    by_place: HashMap<String, &'a Found>,
    by_node: HashMap<u64, &'a Found>,
    by_last_name: HashMap<String, Vec<&'a Found>>,
    taken: BTreeSet<u64>,
}

impl<'a> Free<'a> {
    fn of(there: &'a [Found], taken: &BTreeSet<u64>, scope: &Scope) -> Self {
        let (by_place, by_node, by_last_name) = (HashMap::new(), HashMap::new(), HashMap::new());
        let mut free = Self { by_place, by_node, by_last_name, taken: taken.clone() };
        for found in there.iter().filter(|found| !taken.contains(&found.known().name)) {
            let (url, known) = (found.url(), found.known());
            free.by_place.extend(scope.relative(&url).map(|name| (name.to_owned(), found)));
            if known.node != 0 {
                free.by_node.insert(known.node, found);
            }
            free.by_last_name.entry(last_name(&url).to_owned()).or_default().push(found);
        }
        free
    }

    /// Finds the file that had this URL: at the same place in a copied or moved project, with the same inode,
    /// or with the same content and name (in another folder, on another disk, or compressed).
    async fn find(
        &mut self,
        url: &str,
        known: &Positions,
        scope: &Scope,
        config: &SourceConfig,
    ) -> Result<Option<&'a Found>> {
        let piece = || known.range(format!("{url}#")..).next().filter(|(id, _)| url_of(id) == url);
        let Some((id, state)) = known.get_key_value(url).or_else(piece) else { return Ok(None) };
        let at = Progress::read(id, state)?;
        let is_ours = scope.names(url);
        let places = url.match_indices('/').filter(|_| !is_ours).map(|(at, _)| &url[at + 1..]);
        let mut found =
            places.filter_map(|place| self.by_place.get(place)).copied().find(|f| self.is_free(f));
        let is_same = |found: &&Found| found.known().version == version(at.size, at.modified_us);
        let by_node = self.by_node.get(&at.node).copied().filter(|found| self.is_free(found));
        let is_linked = || by_node.is_some_and(|found| real_path(&found.url()) == real_path(url));
        if !is_ours && found.is_none() && is_there(url) && !is_linked() {
            return Ok(None);
        }
        found = found.or(by_node.filter(is_same));
        if found.is_none() {
            let alike = self.by_last_name.get(last_name(url)).into_iter().flatten().copied();
            // Other files may share content and name. A moved file keeps its time, or is compressed in place.
            let stays = |found: &&Found| {
                found.url().rsplit_once('/').map(|f| f.0) == url.rsplit_once('/').map(|f| f.0)
            };
            let alike =
                alike.filter(|found| !state.done || found.times().0 == at.modified_us || stays(found));
            let near: Vec<&Found> =
                by_node.into_iter().chain(alike).filter(|found| self.is_free(found)).collect();
            for near in near {
                if is_same(&near) || holds(&near.file(), config, &at, state.done).await? {
                    found = Some(near);
                    break;
                }
            }
        }
        self.taken.extend(found.map(|found| found.known().name));
        Ok(found)
    }

    fn is_free(&self, found: &Found) -> bool {
        !self.taken.contains(&found.known().name)
    }
}

/// Whether a local file that the paths do not match still exists.
fn is_there(url: &str) -> bool {
    let path = url.strip_prefix("file://").map(unescape);
    path.is_none_or(|path| std::path::Path::new(&path).exists())
}

/// The path of a local file with all symlinks resolved.
fn real_path(url: &str) -> Option<std::path::PathBuf> {
    std::fs::canonicalize(unescape(url.strip_prefix("file://")?)).ok()
}
