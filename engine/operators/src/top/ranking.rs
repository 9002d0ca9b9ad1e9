//! The candidates for the first ranks of each group.
//!
//! A row that sorts after its group's last known rank is rejected by one comparison. Others are appended, and
//! pruned together whenever their number has doubled, so a group needs no allocation of its own.

use std::cmp::Ordering;
use std::ops::Range;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{interleave_record_batch, take_record_batch};
use arrow::datatypes::DataType;
use arrow_row::Rows;
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::{Result, credit};

use crate::groups::GroupTable;
use crate::layout::kernel;
use crate::state::trim;
use crate::window::identity::Identities;

/// Fewer new candidates are not pruned.
const LEAST_TO_PRUNE: usize = 256;
/// Memory of an array besides its values.
const ARRAY_BYTES: usize = 200;
/// In place of a candidate's index.
const NONE: u32 = u32::MAX;

/// Which rows are kept.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limit {
    /// The greatest rank, at least 1.
    pub(super) rank: usize,
    /// Equal rows share a rank.
    pub(super) ties: bool,
}

impl Limit {
    /// The ranks of one group's rows, from their sort keys in order.
    pub(super) fn ranks<'a>(self, order: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = usize> {
        order.zip(1..).scan((None, 0), move |(previous, rank), (key, number)| {
            if !self.ties || previous.replace(key) != Some(key) {
                *rank = number;
            }
            Some(*rank)
        })
    }
}

/// The identities of stored rows.
pub(super) fn identities(stored: &RecordBatch) -> Identities {
    Identities::new(&stored.columns()[stored.num_columns() - 3..])
}

#[derive(Debug, Clone, Copy, Default)]
struct Candidate {
    group: u32,
    batch: u32,
    row: u32,
    /// Length and start of its sort key.
    len: u32,
    at: usize,
}

/// The rows and sort keys that candidates point to.
#[derive(Default)]
struct Held {
    batches: Vec<(RecordBatch, Identities)>,
    sort_keys: Vec<u8>,
    rows: usize,
    batch_bytes: usize,
}

impl Held {
    fn sort_key(&self, candidate: &Candidate) -> &[u8] {
        &self.sort_keys[candidate.at..][..candidate.len as usize]
    }

    fn compare(&self, a: &Candidate, b: &Candidate) -> Ordering {
        let identity = |of: &Candidate| self.batches[of.batch as usize].1.get(of.row as usize);
        self.sort_key(a).cmp(self.sort_key(b)).then_with(|| identity(a).cmp(&identity(b)))
    }

    /// The candidate for a row of the next batch.
    fn candidate(&mut self, group: u32, row: usize, sort_key: &[u8]) -> Candidate {
        let (batch, at) = (self.batches.len() as u32, self.sort_keys.len());
        self.sort_keys.extend_from_slice(sort_key);
        Candidate { group, batch, row: row as u32, len: sort_key.len() as u32, at }
    }

    fn replace(&mut self, candidate: &mut Candidate, sort_key: &[u8]) {
        match sort_key.len() == candidate.len as usize {
            true => self.sort_keys[candidate.at..][..sort_key.len()].copy_from_slice(sort_key),
            false => *candidate = self.candidate(candidate.group, candidate.row as usize, sort_key),
        }
    }

    fn push(&mut self, rows: &RecordBatch) -> Result<()> {
        let rows = trim(rows)?;
        self.rows += rows.num_rows();
        self.batch_bytes += credit::cost(&rows) as usize + ARRAY_BYTES * rows.num_columns();
        self.batches.push((rows.clone(), identities(&rows)));
        Ok(())
    }

    /// The rows of at least one candidate.
    fn gather(&self, candidates: &[Candidate]) -> Result<RecordBatch> {
        // The kernel works for each batch that it is given, so it gets only those in use.
        let (mut used, mut numbers) = (Vec::new(), vec![None; self.batches.len()]);
        let place = |candidate: &Candidate| {
            let number = numbers[candidate.batch as usize].get_or_insert_with(|| {
                used.push(&self.batches[candidate.batch as usize].0);
                used.len() - 1
            });
            (*number, candidate.row as usize)
        };
        let places: Vec<_> = candidates.iter().map(place).collect();
        interleave_record_batch(&used, &places).map_err(kernel)
    }
}

/// The table of one pane or window.
pub(super) struct Ranking {
    limit: Limit,
    groups: GroupTable,
    held: Held,
    candidates: Vec<Candidate>,
    /// The ranks of the first candidates: those that the last pruning kept, by group and in order.
    ranks: Vec<u32>,
    /// For each group, a candidate that no later row can follow within the limit.
    last: Vec<u32>,
    /// Number of candidates that were emitted.
    emitted: usize,
}

impl Ranking {
    pub(super) fn new(key: &[DataType], limit: Limit) -> Result<Self> {
        let (held, candidates, ranks, last) = Default::default();
        Ok(Self { limit, groups: GroupTable::new(key)?, held, candidates, ranks, last, emitted: 0 })
    }

    pub(super) fn bytes(&self) -> usize {
        let lists = self.candidates.capacity() * size_of::<Candidate>()
            + (self.ranks.capacity() + self.last.capacity()) * size_of::<u32>();
        self.groups.bytes() + self.held.batch_bytes + self.held.sort_keys.capacity() + lists
    }

    /// How many of its rows make a batch of about this size.
    pub(super) fn rows_in(&self, bytes: usize) -> usize {
        (bytes * self.held.rows / self.bytes().max(1)).clamp(1, BATCH_ROWS)
    }

    /// Takes the rows that may rank. `stored` makes all rows, and is called only if one is taken.
    pub(super) fn offer(
        &mut self,
        key: &[ArrayRef],
        order: &Rows,
        stored: impl FnOnce() -> Result<RecordBatch>,
    ) -> Result<()> {
        let (mut groups, mut taken) = (Vec::new(), Vec::new());
        self.groups.assign(key, order.num_rows(), &mut groups)?;
        self.last.resize(self.groups.len(), NONE);
        // Backwards: with an order by descending time, the newest row then rejects the others.
        for (row, &group) in groups.iter().enumerate().rev() {
            let (sort_key, last) = (order.row(row).data(), &mut self.last[group as usize]);
            match self
                .candidates
                .get_mut(*last as usize)
                .map(|last| (sort_key.cmp(self.held.sort_key(last)), last))
            {
                Some((Ordering::Greater, _)) => continue,
                // The best row so far is of this batch, and need not be copied.
                Some((Ordering::Less, best)) if best.batch as usize == self.held.batches.len() => {
                    taken[best.row as usize] = row as u32;
                    self.held.replace(best, sort_key);
                    continue;
                }
                _ => {}
            }
            if self.limit.rank == 1 {
                *last = self.candidates.len() as u32;
            }
            self.candidates.push(self.held.candidate(group, taken.len(), sort_key));
            taken.push(row as u32);
        }
        if taken.is_empty() {
            return Ok(());
        }
        self.held.push(&take_record_batch(&stored()?, &UInt32Array::from(taken)).map_err(kernel)?)?;
        if self.candidates.len() > 2 * self.ranks.len().max(self.groups.len()) + LEAST_TO_PRUNE {
            self.prune();
            if self.held.rows > 2 * self.candidates.len() {
                self.repack()?;
            }
        }
        Ok(())
    }

    /// Sorts the candidates, and drops those beyond the limit.
    fn prune(&mut self) {
        if self.ranks.len() == self.candidates.len() {
            return;
        }
        let mut grouped = self.by_group();
        let Self { limit, held, candidates, ranks, last, .. } = self;
        candidates.clear();
        ranks.clear();
        for group in grouped.chunk_by_mut(|a, b| a.group == b.group) {
            let first = candidates.len();
            if group.len() > limit.rank {
                group.select_nth_unstable_by(limit.rank - 1, |a, b| held.compare(a, b));
            }
            let (within, beyond) = group.split_at(limit.rank.min(group.len()));
            candidates.extend_from_slice(within);
            if limit.ties {
                let tied = held.sort_key(&within[within.len() - 1]);
                candidates.extend(beyond.iter().filter(|other| held.sort_key(other) == tied));
            }
            let kept = &mut candidates[first..];
            kept.sort_unstable_by(|a, b| held.compare(a, b));
            ranks.extend(limit.ranks(kept.iter().map(|kept| held.sort_key(kept))).map(|rank| rank as u32));
            if kept.len() >= limit.rank {
                last[group[0].group as usize] = candidates.len() as u32 - 1;
            }
        }
    }

    /// A counting sort.
    fn by_group(&self) -> Vec<Candidate> {
        let mut next = vec![0_u32; self.groups.len()];
        self.candidates.iter().for_each(|candidate| next[candidate.group as usize] += 1);
        next.iter_mut().fold(0, |start, count| start + std::mem::replace(count, start));
        let mut sorted = vec![Candidate::default(); self.candidates.len()];
        for candidate in &self.candidates {
            sorted[next[candidate.group as usize] as usize] = *candidate;
            next[candidate.group as usize] += 1;
        }
        sorted
    }

    /// Frees the rows that are no longer candidates.
    fn repack(&mut self) -> Result<()> {
        let old = std::mem::take(&mut self.held);
        for part in self.candidates.chunks_mut(BATCH_ROWS) {
            let rows = old.gather(part)?;
            for (row, candidate) in part.iter_mut().enumerate() {
                *candidate = self.held.candidate(candidate.group, row, old.sort_key(candidate));
            }
            self.held.push(&rows)?;
        }
        Ok(())
    }

    /// All rows within the limit.
    pub(super) fn take_rows(&mut self) -> Result<Vec<RecordBatch>> {
        self.prune();
        self.candidates.chunks(BATCH_ROWS).map(|part| self.held.gather(part)).collect()
    }

    /// Up to `most` further rows, with their ranks.
    pub(super) fn next_ranked(&mut self, most: usize) -> Result<Option<(RecordBatch, Vec<i64>)>> {
        self.prune();
        let ranks: Vec<i64> = self.ranks[self.emitted..].iter().take(most).map(|&rank| rank.into()).collect();
        Ok(self.next_rows(ranks.len())?.map(|rows| (rows, ranks)))
    }

    /// The rows of up to `most` further groups, and which are those of each.
    pub(super) fn next_groups(&mut self, most: usize) -> Result<Option<(RecordBatch, Vec<Range<usize>>)>> {
        self.prune();
        let (mut groups, mut count) = (Vec::new(), 0);
        for group in self.candidates[self.emitted..].chunk_by(|a, b| a.group == b.group).take(most) {
            groups.push(count..count + group.len());
            count += group.len();
        }
        Ok(self.next_rows(count)?.map(|rows| (rows, groups)))
    }

    fn next_rows(&mut self, count: usize) -> Result<Option<RecordBatch>> {
        let part = &self.candidates[self.emitted..][..count];
        self.emitted += count;
        (count > 0).then(|| self.held.gather(part)).transpose()
    }

    pub(super) fn has_more(&self) -> bool {
        self.emitted < self.candidates.len()
    }
}
