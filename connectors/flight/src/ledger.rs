//! Pure bookkeeping of each line's batches: which is next, which are duplicates, which are committed.
//!
//! A line is one producer's batches, which it numbers 1, 2, 3 … so that resends are deduplicated; or
//! anonymous batches, numbered on arrival. Each line is a split of the source and belongs to one subtask.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Position, Positions, Result, SplitState};
use serde::{Deserialize, Serialize};

use crate::codes;

/// The split for anonymous batches at the first subtask; other subtasks append a slash and their number.
const NAMELESS: &str = "puts";
/// Prefix of a producer's split id.
const PRODUCER: &str = "producer/";
/// Maximum length of a producer name, in bytes.
const MOST_NAME: usize = 128;
/// Maximum producers per subtask; each has a position in every epoch manifest.
const MOST_PRODUCERS: usize = 1024;
/// Checksums in the positions of a subtask, shared equally by its producers.
const CHECKSUMS: usize = 8192;
/// The smallest share.
const MIN_CHECKSUMS: usize = 32;
/// Hexadecimal digits of a checksum.
const DIGITS: usize = 8;

/// A line's progress, as stored in positions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    /// Number of the last batch.
    pub(super) sequence: u64,
    /// Rows up to and including that batch.
    pub(super) rows: u64,
}

impl Mark {
    fn after(self, rows: u64) -> Self {
        Self { sequence: self.sequence + 1, rows: self.rows + rows }
    }
}

#[derive(Debug, Default)]
struct Line {
    taken: Mark,
    read: Mark,
    committed: u64,
    /// Those of the last batches that were taken, joined, oldest first.
    checksums: String,
}

impl Line {
    /// Where the checksums of at most `count` batches are, up to the one with this number.
    fn checksums_to(&self, sequence: u64, count: usize) -> Range<usize> {
        let later = self.taken.sequence.saturating_sub(sequence) as usize;
        let end = self.checksums.len().saturating_sub(later * DIGITS);
        end.saturating_sub(count * DIGITS)..end
    }
}

/// Whether a subtask gets the batches without a producer. Of a process's subtasks, the first in this order does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unnamed {
    Taken,
    TakenBeforeRestart,
    Unused,
}

/// How an incoming batch is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It is the next batch, with this sequence number and starting position.
    Next {
        /// Its number.
        sequence: u64,
        /// Rows of the line before it.
        start: u64,
    },
    /// A duplicate that is not committed yet.
    Pending,
    /// A duplicate that is already committed.
    Committed,
}

/// The source subtask that is assigned to a producer.
pub fn subtask_of(producer: &str, subtasks: u32) -> u32 {
    // The remainder fits in 32 bits.
    (fnv1a(producer) % u64::from(subtasks.max(1))) as u32
}

/// Identifies the subtask that owns these lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Share {
    /// Its number.
    pub(super) subtask: u32,
    /// How many there are.
    pub(super) subtasks: u32,
}

impl Share {
    /// This subtask's split for anonymous batches.
    fn nameless(self) -> Arc<str> {
        match self.subtask {
            0 => NAMELESS.into(),
            n => format!("{NAMELESS}/{n}").into(),
        }
    }

    /// Whether this subtask continues a split, whatever the parallelism that started it.
    fn has(self, split: &str) -> bool {
        let owner = match split.strip_prefix(PRODUCER) {
            Some(producer) => subtask_of(producer, self.subtasks),
            None => {
                let number = split.rsplit_once('/').and_then(|(_, n)| n.parse::<u32>().ok());
                number.unwrap_or(0) % self.subtasks.max(1)
            }
        };
        owner == self.subtask
    }
}

/// All lines of a subtask.
#[derive(Debug)]
pub(super) struct Ledger {
    share: Share,
    lines: BTreeMap<Arc<str>, Line>,
    pub(super) unnamed: Unnamed,
}

/// The split of a producer's rows.
///
/// # Errors
/// `BadInput` for a name that is too long or has invalid characters.
fn split_of(name: &str) -> Result<Arc<str>> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-@:".contains(c);
    if name.is_empty() || name.len() > MOST_NAME || !name.chars().all(plain) {
        let what = "a producer's name must have 1 to 128 letters, digits and `.`, `_`, `-`, `@`, `:`";
        return Err(Error::bad_input(codes::PRODUCER_NAME, what));
    }
    Ok(format!("{PRODUCER}{name}").into())
}

impl Ledger {
    /// Resumes from this subtask's committed positions, ignoring those of other subtasks.
    /// Fails with `Corrupt` if they are not this source's positions.
    pub(super) fn restore(positions: &Positions, share: Share) -> Result<Self> {
        let mut lines = BTreeMap::new();
        for (split, state) in positions.iter().filter(|(split, _)| share.has(split)) {
            let mark: Mark = serde_json::from_value(state.position.0.clone()).map_err(|e| {
                Error::corrupt(codes::POSITION_UNREADABLE, "a restored position cannot be read")
                    .in_split(split)
                    .because(e)
            })?;
            let checksums = state.position.0["checksums"].as_str().filter(|text| text.is_ascii());
            let checksums = checksums.unwrap_or_default().to_owned();
            let line = Line { taken: mark, read: mark, committed: mark.sequence, checksums };
            lines.insert(Arc::from(split.as_str()), line);
        }
        let was_open = positions.get(&*share.nameless()).is_some_and(|state| !state.done);
        Ok(Self {
            share,
            lines,
            unnamed: if was_open { Unnamed::TakenBeforeRestart } else { Unnamed::Unused },
        })
    }

    /// The subtask that owns these lines.
    pub(super) fn share(&self) -> Share {
        self.share
    }

    /// The split of a producer's rows, or of rows without one.
    /// Fails with `BadInput` for an invalid name.
    pub(super) fn split(&self, producer: Option<&str>) -> Result<Arc<str>> {
        producer.map_or_else(|| Ok(self.share.nameless()), split_of)
    }

    /// Classifies a batch by its sequence number; an unnumbered batch is always the next.
    /// Fails with `BadInput` if batches before it are missing, `Exhausted` if there are too many producers.
    pub(super) fn judge(&self, split: &Arc<str>, sequence: Option<u64>) -> Result<Verdict> {
        let known = self.lines.get(split);
        if known.is_none() && self.lines.len() > MOST_PRODUCERS {
            let what = format!("{MOST_PRODUCERS} producers have already put rows");
            return Err(Error::exhausted(codes::TOO_MANY_PRODUCERS, what)
                .help("reuse an earlier name instead of one per session; names are kept until the pipeline is reset"));
        }
        let new = Line::default();
        let line = known.unwrap_or(&new);
        let next = line.taken.sequence + 1;
        match sequence.unwrap_or(next) {
            s if s == next => Ok(Verdict::Next { sequence: next, start: line.taken.rows }),
            0 => Err(Error::bad_input(
                codes::SEQUENCE_WRONG,
                "the first batch of a producer must have the number 1",
            )),
            s if s <= line.committed => Ok(Verdict::Committed),
            s if s < next => Ok(Verdict::Pending),
            s => Err(Error::bad_input(
                codes::SEQUENCE_GAP,
                format!("received batch {s}, but expected batch {next}"),
            )
            .help(format!("resend from batch {next}: what was not acknowledged may be lost"))),
        }
    }

    /// Checks that a batch under a used number is the one that was taken. A producer without any checksums is trusted: an
    /// earlier release took its batches.
    /// Fails with `BadInput` if its rows differ, or if it is too old to compare.
    pub(super) fn compare(&self, split: &str, sequence: u64, checksum: u32) -> Result<()> {
        let Some(line) = self.lines.get(split).filter(|line| !line.checksums.is_empty()) else {
            return Ok(());
        };
        let why = match u32::from_str_radix(&line.checksums[line.checksums_to(sequence, 1)], 16) {
            Ok(known) if known == checksum => return Ok(()),
            Ok(_) => "with other rows",
            Err(_) => "too long ago to compare its rows",
        };
        let next = line.taken.sequence + 1;
        Err(Error::bad_input(codes::SEQUENCE_REUSED, format!("batch {sequence} of this producer was received before, {why}"))
            .help(format!(
                "number new batches from {next}; the action `last-sequence` gives the last number. To drop such batches, set `compareResends: false`"
            )))
    }

    /// Number of the last batch of a line that was accepted.
    pub(super) fn last(&self, split: &str) -> u64 {
        self.lines.get(split).map_or(0, |line| line.taken.sequence)
    }

    fn checksums_per_line(&self) -> usize {
        (CHECKSUMS / self.lines.len().max(1)).max(MIN_CHECKSUMS)
    }

    /// Records that a line's next batch was accepted.
    pub(super) fn take(&mut self, split: &Arc<str>, rows: u64, checksum: Option<u32>) {
        let line = self.lines.entry(split.clone()).or_default();
        line.taken = line.taken.after(rows);
        match checksum {
            Some(checksum) => line.checksums.push_str(&format!("{checksum:0DIGITS$x}")),
            None => line.checksums.clear(),
        }
    }

    /// Records that the pipeline has read a line's next batch.
    pub(super) fn read(&mut self, split: &Arc<str>, rows: u64) {
        let line = self.lines.entry(split.clone()).or_default();
        line.read = line.read.after(rows);
    }

    /// Positions after what has been read.
    pub(super) fn positions(&self) -> Positions {
        let own = self.share.nameless();
        let state = |split: &Arc<str>, line: &Line| {
            let mut position = serde_json::json!(line.read);
            let checksums = &line.checksums[line.checksums_to(line.read.sequence, self.checksums_per_line())];
            if !checksums.is_empty() {
                position["checksums"] = checksums.into();
            }
            // A split that gets no rows must not hold back the watermark.
            let gets_rows = *split == own && self.unnamed != Unnamed::Unused && line.taken.rows > 0;
            let done = !split.starts_with(PRODUCER) && !gets_rows;
            SplitState { position: Position(position), done, event_time_max_us: None }
        };
        self.lines.iter().map(|(split, line)| (split.to_string(), state(split, line))).collect()
    }

    /// Records that everything up to these positions is committed.
    pub(super) fn commit(&mut self, positions: &Positions) {
        let kept = self.checksums_per_line();
        for (split, state) in positions {
            let sequence = state.position.0["sequence"].as_u64();
            if let (Some(line), Some(sequence)) = (self.lines.get_mut(split.as_str()), sequence) {
                line.committed = line.committed.max(sequence);
                let oldest = line.checksums_to(line.committed, kept).start;
                line.checksums.drain(..oldest);
            }
        }
    }

    /// Number of the last committed batch of a line.
    pub(super) fn committed(&self, split: &str) -> u64 {
        self.lines.get(split).map_or(0, |line| line.committed)
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::Kind;

    use super::*;

    fn next(sequence: u64, start: u64) -> Verdict {
        Verdict::Next { sequence, start }
    }

    const ONLY: Share = Share { subtask: 0, subtasks: 1 };

    fn restored(subtask: u32, subtasks: u32, positions: &Positions) -> Ledger {
        Ledger::restore(positions, Share { subtask, subtasks }).unwrap()
    }

    #[test]
    fn a_batch_counts_once_however_often_it_is_put() {
        let split = split_of("till-7").unwrap();
        let mut ledger = restored(0, 1, &Positions::new());
        assert_eq!(ledger.judge(&split, Some(1)).unwrap(), next(1, 0));
        ledger.take(&split, 10, None);
        assert_eq!(ledger.judge(&split, Some(1)).unwrap(), Verdict::Pending);
        assert_eq!(ledger.judge(&split, Some(2)).unwrap(), next(2, 10));
        assert_eq!(ledger.judge(&split, Some(3)).unwrap_err().code(), "sequence-gap");
        assert_eq!(ledger.judge(&split, Some(0)).unwrap_err().code(), "sequence-wrong");
        // Accepted batches count in the position only once they are read.
        assert_eq!(ledger.positions()["producer/till-7"].position.0["sequence"], 0);
        ledger.read(&split, 10);
        let positions = ledger.positions();
        ledger.take(&split, 5, None);
        ledger.commit(&positions);
        assert_eq!(ledger.judge(&split, Some(1)).unwrap(), Verdict::Committed);
        assert_eq!(ledger.judge(&split, Some(2)).unwrap(), Verdict::Pending);
        // A restart forgets the second batch: it is resent, and its rows get the same positions.
        let restored = restored(0, 1, &positions);
        assert_eq!(restored.judge(&split, Some(1)).unwrap(), Verdict::Committed);
        assert_eq!(restored.judge(&split, Some(2)).unwrap(), next(2, 10));
        assert_eq!(restored.committed(&split), 1);
    }

    #[test]
    fn a_used_number_is_accepted_only_with_the_same_rows() {
        let released = r#"{"producer/a": {"position": {"sequence": 2, "rows": 6}}}"#;
        let (split, mut ledger) =
            (split_of("a").unwrap(), restored(0, 1, &serde_json::from_str(released).unwrap()));
        ledger.compare(&split, 2, 0).unwrap();
        for checksum in 3..=10_000 {
            ledger.take(&split, 1, Some(checksum));
            ledger.read(&split, 1);
        }
        ledger.take(&split, 1, Some(7));
        let positions = ledger.positions();
        ledger.commit(&positions);
        ledger.compare(&split, 10_001, 7).unwrap();
        for ledger in [ledger, restored(0, 1, &positions)] {
            let accepts = |(sequence, checksum)| ledger.compare(&split, sequence, checksum).is_ok();
            assert_eq!(
                [(10_000, 10_000), (1809, 1809), (1808, 1808), (9000, 1)].map(accepts),
                [true, true, false, false]
            );
        }
    }

    #[test]
    fn batches_without_a_producer_are_numbered_as_they_come() {
        let mut ledger = restored(0, 1, &Positions::new());
        let split = ledger.split(None).unwrap();
        for n in 0..3 {
            assert_eq!(ledger.judge(&split, None).unwrap(), next(n + 1, 4 * n));
            ledger.take(&split, 4, None);
        }
    }

    #[test]
    fn lines_are_spread_over_the_subtasks_and_go_on_when_there_are_fewer_or_more() {
        let producers: Vec<String> = (0..50).map(|n| format!("till-{n}")).collect();
        let names = || producers.iter().map(|p| Some(p.as_str())).chain([None]);
        let mut positions = Positions::new();
        let mut taken: BTreeMap<Arc<str>, u64> = BTreeMap::new();
        for subtasks in [3, 1, 2, 4] {
            let mut all = Positions::new();
            for subtask in 0..subtasks {
                let mut ledger = restored(subtask, subtasks, &positions);
                ledger.unnamed = Unnamed::Taken;
                let here = |name: &Option<&str>| name.is_none_or(|n| subtask_of(n, subtasks) == subtask);
                assert!(
                    names().flatten().any(|n| here(&Some(n))),
                    "subtask {subtask} of {subtasks} has none"
                );
                for name in names().filter(here) {
                    let split = ledger.split(name).unwrap();
                    let before = taken.entry(split.clone()).or_default();
                    assert_eq!(
                        ledger.judge(&split, None).unwrap(),
                        next(*before + 1, *before * 5),
                        "{split}"
                    );
                    *before += 1;
                    ledger.take(&split, 5, None);
                    ledger.read(&split, 5);
                }
                for (split, state) in ledger.positions() {
                    assert!(all.insert(split.clone(), state).is_none(), "{split} has two subtasks");
                }
            }
            assert_eq!(all.len(), taken.len(), "no line is forgotten");
            let open = all.values().filter(|state| !state.done).count();
            assert_eq!(open, producers.len() + subtasks as usize);
            positions = all;
        }
    }

    #[test]
    fn names_and_positions_that_cannot_be_are_refused() {
        for name in ["", "a b", "ü", "a/b", &"x".repeat(129)] {
            assert_eq!(split_of(name).unwrap_err().code(), "producer-name", "{name}");
        }
        let state = SplitState { position: Position(7.into()), done: false, event_time_max_us: None };
        let error = Ledger::restore(&Positions::from([("puts".to_owned(), state)]), ONLY).unwrap_err();
        assert_eq!(error.kind(), Kind::Corrupt);
    }
}
