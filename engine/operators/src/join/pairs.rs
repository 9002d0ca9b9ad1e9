//! Finds the pairs of one run with the runs of the other input, a bounded part at a time.

use std::ops::Range;

use arrow::array::UInt32Array;
use arrow::compute::take_arrays;
use conveyor_model::Result;

use super::LEFT;
use super::chunk::{Chunk, gather};
use super::output::{Output, PART_BYTES, PART_ROWS};
use super::run::{Entry, Run, overlap};
use super::side::{FAN_IN, Reach, Side, Store};
use crate::layout::kernel;
use crate::operator::Emitter;

/// The progress of pairing a run.
pub(super) struct Pairing {
    /// The input that the run belongs to.
    pub(super) side: usize,
    pub(super) run: Run,
    /// The run's current chunk.
    entry: usize,
    /// The other input's chunks that it has still to be compared with, from the last.
    candidates: Vec<Candidate>,
}

/// A chunk of the other input, and the progress in it.
struct Candidate {
    run: usize,
    entry: usize,
    /// The rows of the probing chunk that may still have matches in it.
    probes: Range<usize>,
    /// Where the first of them continues.
    resume: usize,
}

/// Pairs with equal keys and fitting times.
#[derive(Default)]
struct Pairs {
    /// Rows of the probing chunk.
    probes: Vec<usize>,
    /// `(index in chunks, row)`.
    matches: Vec<(usize, usize)>,
    chunks: Vec<Chunk>,
    /// `(run, entry)` of each of `chunks`.
    places: Vec<(usize, usize)>,
}

impl Pairing {
    pub(super) fn new(side: usize, run: Run) -> Self {
        Self { side, run, entry: 0, candidates: Vec::new() }
    }

    /// Emits the next pairs, and returns whether there may be more.
    pub(super) fn next_part(
        &mut self,
        sides: &mut [Side; 2],
        store: &mut Store,
        output: &Output,
        out: &mut Emitter,
    ) -> Result<bool> {
        let [left, right] = sides;
        let (own, other) = if self.side == LEFT { (left, right) } else { (right, left) };
        let probe = store.read(self.run.entries[self.entry].id)?;
        if self.candidates.is_empty() {
            self.candidates = candidates(&self.run.entries[self.entry], &probe, own.reach, other);
        }
        let Pairs { probes, matches, chunks, places } = self.find(&probe, other, store)?;
        let mut is_outdated = false;
        if !probes.is_empty() {
            let columns = |side: &Side| side.shape.identity.start..side.shape.values.end;
            let mut both = [
                probe.take(columns(own), probes.iter().copied())?,
                gather(&chunks, columns(other), &matches)?,
            ];
            both.rotate_left(self.side);
            let kept = output.pairs(&both[0], &both[1], out)?;
            // The pairs that are the first match of their row.
            let mut firsts = Vec::new();
            for pair in kept.set_indices().take_while(|_| own.has_flags) {
                let flags = &mut self.run.entries[self.entry].flags;
                firsts.extend(flags.is_open(probes[pair]).then_some(pair as u32));
                flags.close(probes[pair]);
            }
            for pair in kept.set_indices().take_while(|_| other.has_flags) {
                let ((chunk, row), (run, entry)) = (matches[pair], places[matches[pair].0]);
                let flags = &mut other.runs[run].entries[entry].flags;
                is_outdated |= output.earlier.has_written(&chunks[chunk], row) && flags.is_open(row);
                firsts.extend(flags.is_open(row).then_some(pair as u32));
                flags.close(row);
            }
            if output.is_semi() {
                out.produced(firsts.len() as u64);
                out.emit(output.alone(
                    LEFT,
                    Vec::new(),
                    &take_arrays(&both[LEFT], &UInt32Array::from(firsts), None).map_err(kernel)?,
                )?);
            }
        }
        if is_outdated && !output.is_semi() {
            output.earlier.outdated()?;
        }
        self.entry += usize::from(self.candidates.is_empty());
        Ok(self.entry < self.run.entries.len())
    }

    fn find(&mut self, probe: &Chunk, other: &Side, store: &mut Store) -> Result<Pairs> {
        let (mut pairs, mut limit) = (Pairs::default(), PART_ROWS);
        while pairs.chunks.len() < FAN_IN
            && pairs.probes.len() < limit
            && let Some(candidate) = self.candidates.last_mut()
        {
            let entry = &other.runs[candidate.run].entries[candidate.entry];
            limit =
                limit.min(PART_BYTES.div_ceil(entry.row_bytes() + self.run.entries[self.entry].row_bytes()));
            let (chunk, before) = (store.read(entry.id)?, pairs.probes.len());
            candidate.scan(probe, &chunk, other, limit, &mut pairs)?;
            if pairs.probes.len() > before {
                pairs.chunks.push(chunk);
                pairs.places.push((candidate.run, candidate.entry));
            }
            self.candidates.pop_if(|candidate| candidate.probes.is_empty());
        }
        Ok(pairs)
    }
}

/// The chunks of `other` in whose bounds a row of `probe` may have a match.
fn candidates(of: &Entry, probe: &Chunk, reach: Reach, other: &Side) -> Vec<Candidate> {
    let times = reach.around(&of.times);
    let (low, high) = ((of.first.0, reach.earliest(of.first.1)), (of.last.0, reach.latest(of.last.1)));
    let mut found = Vec::new();
    for (run, Run { entries, .. }) in
        other.runs.iter().enumerate().filter(|(_, run)| overlap(&run.times, &times))
    {
        let near = entries.partition_point(|entry| entry.last < low)
            ..entries.partition_point(|entry| entry.first <= high);
        for entry in near.filter(|&entry| overlap(&entries[entry].times, &times)) {
            let Entry { first, last, .. } = entries[entry];
            let start = probe.seek(0, (first.0, other.reach.earliest(first.1)));
            let end = probe.seek(start, (last.0, other.reach.latest(last.1).saturating_add(1)));
            if start < end {
                found.push(Candidate { run, entry, probes: start..end, resume: 0 });
            }
        }
    }
    found.reverse();
    found
}

impl Candidate {
    /// A merge join of two chunks that skips ahead in both, until there are `limit` pairs.
    fn scan(
        &mut self,
        probe: &Chunk,
        chunk: &Chunk,
        of: &Side,
        limit: usize,
        pairs: &mut Pairs,
    ) -> Result<()> {
        let (same_key, reach) = (of.shape.same_key(probe, chunk)?, of.reach.reversed());
        let has_nanos = probe.has_nanos() || chunk.has_nanos();
        let is_within = |row: usize, at: usize| {
            let (time, nanos) = (probe.times[row], probe.nanos(row));
            ((reach.earliest(time), nanos)..=(reach.latest(time), nanos))
                .contains(&(chunk.times[at], chunk.nanos(at)))
        };
        let mut start = 0;
        while !self.probes.is_empty() {
            let row = self.probes.start;
            let (hash, time) = probe.sort_key(row);
            start = chunk.seek(start, (hash, reach.earliest(time).max(of.horizon)));
            if start == chunk.len() {
                self.probes = 0..0;
                break;
            }
            let last = (hash, reach.latest(time));
            let from = start.max(std::mem::take(&mut self.resume));
            for at in (from..chunk.len()).take_while(|&at| chunk.sort_key(at) <= last) {
                if pairs.probes.len() >= limit {
                    self.resume = at;
                    return Ok(());
                }
                if same_key(row, at) && (!has_nanos || is_within(row, at)) {
                    pairs.probes.push(row);
                    pairs.matches.push((pairs.chunks.len(), at));
                }
            }
            self.probes.start =
                probe.seek(row + 1, (chunk.hashes[start], of.reach.earliest(chunk.times[start])));
        }
        Ok(())
    }
}
