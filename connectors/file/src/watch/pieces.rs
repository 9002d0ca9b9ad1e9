//! Merges the positions of a file that several subtasks read in pieces, so that a watcher can forget it.
//!
//! Subtasks checkpoint their positions independently, so this takes three commits, each a valid restart
//! point:
//!
//! 1. All pieces are committed as done: the file's owner replaces its own pieces with the whole file.
//! 2. That is committed: the others drop their pieces. A restart ignores pieces next to a whole file.
//! 3. The committed positions contain no piece: the owner may forget the name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_model::{Epoch, Positions, SplitState};
use parking_lot::Mutex;

use super::done;
use crate::read::split::{Progress, fold, url_of};

/// Size and modification time, which survive a rename.
type Version = (u64, i64);

fn version(id: &str, state: &SplitState) -> Option<Version> {
    Progress::read(id, state).ok().map(|at| (at.size, at.modified_us))
}

/// What the subtasks of one process have committed.
#[derive(Default)]
pub(crate) struct Commits(Mutex<Board>);

#[derive(Default)]
struct Board {
    newest: BTreeMap<u32, (Epoch, Positions)>,
    complete: Arc<Positions>,
}

impl Commits {
    /// Records a subtask's part of an epoch. Returns the newest epoch with all parts known, which stays empty
    /// if some subtasks run in other processes.
    fn add(&self, (subtask, parallelism): (u32, u32), epoch: Epoch, part: Positions) -> Arc<Positions> {
        let mut board = self.0.lock();
        board.newest.insert(subtask, (epoch, part));
        if board.newest.len() == parallelism as usize && board.newest.values().all(|(of, _)| *of == epoch) {
            let parts = std::mem::take(&mut board.newest).into_values();
            board.complete = Arc::new(parts.flat_map(|(_, part)| part).collect());
        }
        board.complete.clone()
    }
}

/// One subtask's role in merging pieces.
#[derive(Default)]
pub(crate) struct Joiner {
    /// Files that it lists as whole while other subtasks may still list pieces.
    pending: BTreeSet<Version>,
}

impl Joiner {
    /// Whether a file must stay in the positions.
    pub(crate) fn keeps(&self, id: &str, state: &SplitState) -> bool {
        !self.pending.is_empty() && version(id, state).is_some_and(|of| self.pending.contains(&of))
    }

    /// Advances the merge after a commit. Returns the files that this subtask lists as whole from here on.
    pub(crate) fn committed(
        &mut self,
        commits: &Commits,
        share: (u32, u32),
        (epoch, committed): (Epoch, &Positions),
        positions: &mut Positions,
        owns: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let part = committed.iter().filter(|(id, state)| id.contains('#') || self.keeps(id, state));
        let all = commits.add(share, epoch, part.map(|(id, state)| (id.clone(), state.clone())).collect());
        let pieces = all.iter().filter(|(id, _)| id.contains('#'));
        let in_pieces: BTreeSet<Version> = pieces.filter_map(|(id, state)| version(id, state)).collect();
        self.pending.retain(|of| in_pieces.contains(of));
        let urls = positions.keys().filter(|id| id.contains('#')).map(|id| url_of(id).to_owned());
        let mut joined = Vec::new();
        for url in urls.collect::<BTreeSet<_>>() {
            let Some((of, whole)) = whole(&url, &all, positions) else { continue };
            if all.contains_key(&url) {
                done::take(positions, &url);
            } else if owns(&url) {
                done::take(positions, &url);
                positions.insert(url.clone(), whole);
                self.pending.insert(of);
                joined.push(url);
            }
        }
        joined
    }
}

fn pieces<'a>(of: &'a Positions, url: &str) -> impl Iterator<Item = (&'a String, &'a SplitState)> + use<'a> {
    // `$` follows `#`.
    of.range(format!("{url}#")..format!("{url}$"))
}

/// The whole file's position, if one version is fully committed and this subtask's pieces are unchanged.
fn whole(url: &str, all: &Positions, own: &Positions) -> Option<(Version, SplitState)> {
    let of = pieces(own, url).next().and_then(|(id, state)| version(id, state))?;
    let committed = || pieces(all, url).chain(all.get_key_value(url));
    if !pieces(own, url).chain(committed()).all(|(id, state)| state.done && version(id, state) == Some(of)) {
        return None;
    }
    let mut file: Positions = committed().map(|(id, state)| (id.clone(), state.clone())).collect();
    fold(&mut file, url);
    let mut whole = file.remove(url)?;
    // Only the owner is notified that a file was removed.
    let gone = pieces(own, url).any(|(id, state)| Progress::read(id, state).is_ok_and(|at| at.gone));
    done::mark(url, &mut whole, gone);
    Some((of, whole))
}
