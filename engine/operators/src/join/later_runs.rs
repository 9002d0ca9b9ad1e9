//! A join that keeps its inputs for the later runs of a job.
//!
//! A later run pairs nothing before the end of its input, so until then the paired rows are those of earlier runs. A row
//! that was written without a match stays open.

use arrow::array::AsArray as _;
use conveyor_model::runs::{Input, LaterRuns, Output, Role};
use conveyor_model::{Error, Result, Watermark};

use super::chunk::{Chunk, PAIRED};
use super::run::{Entry, Flags};
use super::side::{Side, Store};
use super::{Join, Mode};
use crate::codes;

/// The fact that is not 0 if rows of earlier runs are held.
pub(super) const HAS_EARLIER: &str = "hasEarlier";

#[derive(Default)]
pub(super) struct Keeping {
    role: Role,
    setting: Option<LaterRuns>,
    pub(super) has_earlier: bool,
    /// The flags of all chunks from before their open rows were released.
    flags: Vec<Flags>,
}

impl Keeping {
    pub(super) fn is_on(&self) -> bool {
        self.role.keeps_input()
    }

    pub(super) fn pairs_at_end(&self) -> bool {
        self.has_earlier || self.role.output() == Output::FullResult
    }
}

/// What the results of earlier runs mean for the output.
#[derive(Clone, Copy, Default)]
pub(super) struct Earlier {
    /// They stay in the target, and are not written again.
    pub(super) are_appended: bool,
    may_be_outdated: bool,
}

impl Earlier {
    pub(super) fn new(role: Role, setting: Option<LaterRuns>) -> Self {
        Self {
            are_appended: role.output() == Output::NewRows,
            may_be_outdated: setting == Some(LaterRuns::Lenient),
        }
    }

    /// Whether an earlier run has written the results of this row.
    pub(super) fn has_written(self, chunk: &Chunk, row: usize) -> bool {
        self.are_appended && chunk.rows.column(PAIRED).as_boolean().value(row)
    }

    /// Reports that a new row changes such a result.
    pub(super) fn outdated(self) -> Result<()> {
        if self.may_be_outdated {
            return Ok(());
        }
        let why = "a new row changes the match of a row whose result an earlier run has appended";
        Err(Error::bad_input(codes::RESULT_OUTDATED, why).help(
            "set `existing: replace` on the file sink, which writes the whole result again, or upsert by key; \
             `laterRuns: lenient` continues and leaves the earlier result",
        ))
    }
}

impl Join {
    pub(super) fn start_keeping(&mut self, role: Role, setting: Option<LaterRuns>) {
        self.keeping = Keeping { role, setting, ..Keeping::default() };
        self.by_watermark = false;
        self.inputs.iter_mut().for_each(|input| input.is_paired = self.mode == Mode::AsOf);
    }

    /// Drops the restored rows that this run must not see.
    pub(super) fn continue_keeping(&mut self) {
        let (role, had_earlier) = (self.keeping.role, self.store.state.fact(HAS_EARLIER) == Some(1));
        for (side, input) in self.sides.iter_mut().zip(role.inputs()) {
            match input {
                Input::FullResult => {
                    side.runs.append(&mut side.unpaired);
                    drop_paired(side, &mut self.store);
                }
                Input::OfThisRun if had_earlier => drop_paired(side, &mut self.store),
                _ => {}
            }
        }
        if had_earlier && self.keeping.is_on() {
            self.keeping.has_earlier = true;
            self.inputs.iter_mut().for_each(|input| input.is_paired = false);
            self.output.earlier = Earlier::new(role, self.keeping.setting);
            return;
        }
        if had_earlier {
            self.store.state.set_fact(HAS_EARLIER, 0);
        }
        self.admit_as_of_rows();
    }

    /// An as-of join pairs no runs.
    fn admit_as_of_rows(&mut self) {
        if self.mode == Mode::AsOf {
            self.sides.iter_mut().for_each(|side| side.runs.append(&mut side.unpaired));
        }
    }

    /// Prepares the output that the end of the input causes.
    pub(super) fn prepare_end(&mut self) {
        for side in self.sides.iter_mut().filter(|_| self.keeping.role.output() == Output::FullResult) {
            if side.has_flags {
                self.store.state.remove_slots(side.kind + 1, i64::MIN..=i64::MAX);
                paired(side).for_each(|entry| set_flags(entry, Flags::all_open(entry.rows)));
            }
            side.unpaired.append(&mut side.runs);
        }
        self.admit_as_of_rows();
    }

    /// Called before open rows are released.
    pub(super) fn remember_flags(&mut self) {
        if self.keeping.is_on() {
            self.keeping.flags =
                self.sides.iter_mut().flat_map(paired).map(|entry| entry.flags.clone()).collect();
        }
    }

    /// Takes the place of the expiry at the end of the input.
    pub(super) fn keep(&mut self) -> Result<()> {
        let flags = std::mem::take(&mut self.keeping.flags);
        self.sides.iter_mut().flat_map(paired).zip(flags).for_each(|(entry, flags)| set_flags(entry, flags));
        let sides = self.sides.iter_mut().zip(self.keeping.role.inputs());
        for (side, _) in sides.filter(|(_, input)| *input != Input::Kept) {
            drop_paired(side, &mut self.store);
        }
        self.store.state.set_fact(HAS_EARLIER, 1);
        self.closed = Watermark::MAX;
        self.store.account()
    }
}

fn paired(side: &mut Side) -> impl Iterator<Item = &mut Entry> {
    side.runs.iter_mut().flat_map(|run| &mut run.entries)
}

fn set_flags(entry: &mut Entry, flags: Flags) {
    (entry.flags, entry.oldest_open) = (flags, *entry.times.start());
}

fn drop_paired(side: &mut Side, store: &mut Store) {
    for run in std::mem::take(&mut side.runs) {
        run.entries.iter().for_each(|entry| side.remove(entry, store));
    }
}

/// The error for input that may replace earlier input as well as add to it.
pub fn may_repeat(why: &str) -> Error {
    Error::bad_input(codes::INPUT_MAY_REPEAT, format!("{why}, so rows could count twice")).help(
        "set `laterRuns: combined` if the new rows add to the earlier ones, or `laterRuns: separate` if each run gets \
         all the input that it needs; `--reset` starts again from what the sources have now",
    )
}
