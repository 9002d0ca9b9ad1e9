//! A file that several subtasks have read in pieces becomes one position, so that a watched folder forgets it like any other.
//!
//! Each subtask's positions reach an epoch by themselves, so this takes three commits, and each of them is one to restart from:
//!
//! 1. All pieces are committed as done: the file's owner names the whole file in place of its own pieces.
//! 2. That is committed: the others drop their pieces. A restart ignores pieces beside a whole file.
//! 3. No piece is committed any more: the owner may forget the name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_model::{Epoch, Positions, SplitState};
use parking_lot::Mutex;

use super::done;
use crate::read::split::{Progress, fold, url_of};

/// Length and time of a file, which stay when it is renamed.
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
    /// Notes a subtask's part of an epoch. Returns the newest epoch of which all parts are known; it stays empty where some subtasks run
    /// in other processes.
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

/// One subtask's share in joining pieces.
#[derive(Default)]
pub(crate) struct Joiner {
    /// Files that it names as a whole while others may still name pieces.
    pending: BTreeSet<Version>,
}

impl Joiner {
    /// Whether a file has to stay named.
    pub(crate) fn keeps(&self, id: &str, state: &SplitState) -> bool {
        !self.pending.is_empty() && version(id, state).is_some_and(|of| self.pending.contains(&of))
    }

    /// Takes the steps that a commit allows. Returns the files that this subtask names as a whole from now on.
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

/// The position of the whole file, if all of one version of it is committed and this subtask's pieces are still those.
fn whole(url: &str, all: &Positions, own: &Positions) -> Option<(Version, SplitState)> {
    let of = pieces(own, url).next().and_then(|(id, state)| version(id, state))?;
    let committed = || pieces(all, url).chain(all.get_key_value(url));
    if !pieces(own, url).chain(committed()).all(|(id, state)| state.done && version(id, state) == Some(of)) {
        return None;
    }
    let mut file: Positions = committed().map(|(id, state)| (id.clone(), state.clone())).collect();
    fold(&mut file, url);
    let mut whole = file.remove(url)?;
    // Only the owner hears that a file is away.
    let gone = pieces(own, url).any(|(id, state)| Progress::read(id, state).is_ok_and(|at| at.gone));
    done::mark(url, &mut whole, gone);
    Some((of, whole))
}
