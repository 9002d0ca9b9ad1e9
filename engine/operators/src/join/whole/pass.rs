//! Joins the rows of one range of keys, a bounded part at a time.
//!
//! A table or a chunk has either new rows or *written* ones, whose results an earlier run has appended. Pairs of two written
//! rows are not emitted. An outer join still finds them, to know which rows were written without a match.

use arrow::array::{BooleanBufferBuilder, UInt32Array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::take_arrays;
use conveyor_model::Result;

use super::HashJoin;
use super::band::BandProbe;
use super::rows::Rows;
use super::table::Table;
use crate::groups::ABSENT;
use crate::join::output::{Output, PART_BYTES, PART_ROWS};
use crate::join::{LEFT, RIGHT};
use crate::layout::kernel;
use crate::operator::Emitter;
use crate::state::{ChunkId, HashRange};

pub(super) struct Pass {
    range: HashRange,
    /// The input that tables are built from.
    pub(super) side: usize,
    /// The chunks of the tables that are still to be built.
    unbuilt: Vec<(Vec<ChunkId>, Matches)>,
    table: Option<(Table, Matches)>,
    /// The chunks of the other input, and how many were looked up in the table. Streamed rows have no id.
    chunks: Vec<(Option<ChunkId>, Matches)>,
    probed: usize,
    probe: Option<Probe>,
    /// Rows without a match that are still to be emitted, with their input.
    unmatched: Option<(usize, Rows, std::vec::IntoIter<u32>)>,
    /// Most rows of a part.
    limit: usize,
    /// The most bytes of a row of the table.
    width: usize,
}

/// What the rows of a table or a chunk have matched, if their input is an outer one.
struct Matches {
    are_written: bool,
    /// Two bits for each row: it has matched a new row, and a written one.
    bits: BooleanBufferBuilder,
}

/// A chunk that is being looked up.
struct Probe {
    rows: Rows,
    /// The next match of each row, and the first row that may have one.
    next: Vec<u32>,
    row: usize,
    /// Takes the place of `next` if the table has an interval index.
    band: Option<BandProbe>,
}

impl Matches {
    fn new(are_written: bool) -> Self {
        Self { are_written, bits: BooleanBufferBuilder::new(0) }
    }

    fn add(&mut self, of: &Rows, rows: impl Iterator<Item = u32>, with_written: bool) {
        self.bits.resize(2 * of.len());
        rows.for_each(|row| self.bits.set_bit(2 * row as usize + usize::from(with_written), true));
    }

    /// Adds all rows of the keys that begin with these rows, each key once.
    fn add_keys(&mut self, table: &Table, firsts: impl Iterator<Item = u32>, with_written: bool) {
        self.bits.resize(2 * table.rows.len());
        let bit = |row: u32| 2 * row as usize + usize::from(with_written);
        for mut row in firsts {
            while row != ABSENT && !self.bits.get_bit(bit(row)) {
                self.bits.set_bit(bit(row), true);
                row = table.index.next(row);
            }
        }
    }

    /// The new rows without a match. Fails if a row that was written without one has one now.
    /// For a semi join, the rows with a match that are not written yet.
    fn unmatched(&mut self, of: &Rows, join: &HashJoin) -> Result<Vec<u32>> {
        self.bits.resize(2 * of.len());
        let bits = self.bits.finish();
        // Tests both bits of 32 rows at once.
        let rows_with = |test: &dyn Fn(u64, u64) -> u64| {
            let words =
                bits.bit_chunks().iter_padded().map(|word| (test(word, word >> 1) & (u64::MAX / 3)).to_le());
            Vec::from_iter(
                BooleanBuffer::new(words.collect(), 0, bits.len()).set_indices_u32().map(|bit| bit / 2),
            )
        };
        if join.output.is_semi() {
            return Ok(rows_with(&|new, written| {
                if self.are_written { new & !written } else { new | written }
            }));
        }
        if !self.are_written {
            return Ok(rows_with(&|new, written| !(new | written)));
        }
        if !rows_with(&|new, written| new & !written).is_empty() {
            join.output.earlier.outdated()?;
        }
        Ok(Vec::new())
    }
}

impl Pass {
    /// If an input is `complete`, all of it becomes one table. Otherwise the smaller input is chosen.
    pub(super) fn new(join: &HashJoin, range: HashRange, complete: Option<usize>) -> Self {
        let (state, both) = (&join.state, [LEFT, RIGHT].map(|side| join.chunks(side, range)));
        let bytes = both.each_ref().map(|chunks| state.row_bytes(chunks.iter().flatten()));
        let side = complete.unwrap_or(if bytes[LEFT] < bytes[RIGHT] { LEFT } else { RIGHT });
        let by_age = |side: usize| both[side].iter().zip([false, join.output.earlier.are_appended]);
        let mut unbuilt = Vec::from_iter(by_age(side).flat_map(|(chunks, are_written)| {
            join.parts(chunks).into_iter().map(move |part| (part, Matches::new(are_written)))
        }));
        if unbuilt.is_empty() || complete.is_some() {
            unbuilt = vec![(both[side].concat(), Matches::new(false))];
        }
        let chunks = by_age(1 - side)
            .flat_map(|(chunks, are_written)| {
                chunks.iter().map(move |id| (Some(*id), Matches::new(are_written)))
            })
            .collect();
        let widest = |side: usize| {
            both[side]
                .iter()
                .flatten()
                .map(|id| state.row_bytes([id]) / state.rows_of(*id))
                .fold(1, usize::max)
        };
        let limit = PART_ROWS.min(PART_BYTES.div_ceil(widest(LEFT) + widest(RIGHT)));
        Self {
            range,
            side,
            unbuilt,
            table: None,
            chunks,
            probed: 0,
            probe: None,
            unmatched: None,
            limit,
            width: widest(side),
        }
    }

    /// Whether the table is built, and all rows of the other input have their results.
    pub(super) fn is_idle(&self) -> bool {
        self.table.is_some()
            && self.probed == self.chunks.len()
            && self.unmatched.as_ref().is_none_or(|(.., rest)| rest.len() == 0)
    }

    /// Gives an idle pass further rows to look up.
    pub(super) fn feed(&mut self, rows: Rows, output: &Output) -> Result<()> {
        let (table, _) = self.table.as_ref().expect("the pass is idle");
        self.limit = PART_ROWS.min(PART_BYTES.div_ceil(self.width + rows.bytes() / rows.len().max(1)));
        self.probe = Some(Probe::new(rows, table, output.band.map(|columns| columns[1 - self.side]))?);
        (self.chunks, self.probed) = (vec![(None, Matches::new(false))], 0);
        Ok(())
    }

    /// Does the next piece of work, and returns whether there may be more.
    pub(super) fn next_part(&mut self, join: &mut HashJoin, out: &mut Emitter) -> Result<bool> {
        if let Some((side, rows, mut rest)) = self.unmatched.take().filter(|(.., rest)| rest.len() > 0) {
            let part = UInt32Array::from_iter_values(rest.by_ref().take(self.limit));
            out.produced(part.len() as u64);
            let keys =
                take_arrays(if side == LEFT { &[] } else { &rows.keys }, &part, None).map_err(kernel)?;
            let padded = join.output.padded(side, keys, &rows.values_at(&part)?, part.len())?;
            out.emit(join.output.identified(side, padded, rows.hashes_at(&part)));
            self.unmatched = Some((side, rows, rest));
        } else if let Some((mut table, mut matches)) = self.table.take() {
            if self.probed < self.chunks.len() {
                self.look_up(join, &mut table, &mut matches, out)?;
                self.table = Some((table, matches));
            } else {
                self.unmatched = unmatched(join, self.side, table.rows, &mut matches)?;
            }
        } else {
            let Some((chunks, matches)) = self.unbuilt.pop() else { return Ok(false) };
            join.state.count_tables(join.state.row_bytes(&chunks))?;
            let table = Table::new(join, self.side, &chunks, self.range)?;
            join.state.count_tables(table.bytes())?;
            (self.table, self.probed) = (Some((table, matches)), 0);
        }
        Ok(true)
    }

    /// Emits the next pairs of the current chunk.
    fn look_up(
        &mut self,
        join: &HashJoin,
        table: &mut Table,
        of_table: &mut Matches,
        out: &mut Emitter,
    ) -> Result<()> {
        let ((id, of_chunk), other) = (&mut self.chunks[self.probed], 1 - self.side);
        let are_written = of_chunk.are_written && of_table.are_written;
        let mut probe = match self.probe.take() {
            Some(probe) => probe,
            None if are_written && !join.output.keeps_left => {
                self.probed += 1;
                return Ok(());
            }
            None => Probe::new(
                join.read(id.expect("streamed rows come with their probe"), self.range)?,
                table,
                join.output.band.map(|columns| columns[other]),
            )?,
        };
        if join.output.needs_only_keys() {
            let firsts =
                std::mem::take(&mut probe.next).into_iter().zip(0..).filter(|(first, _)| *first != ABSENT);
            match self.side {
                LEFT => of_table.add_keys(table, firsts.map(|(first, _)| first), of_chunk.are_written),
                _ => of_chunk.add(&probe.rows, firsts.map(|(_, row)| row), of_table.are_written),
            }
        }
        let (rows, found) = probe.pairs(table, self.limit);
        if !rows.is_empty() {
            let mut both = [(&table.rows, &found), (&probe.rows, &rows)];
            both.rotate_left(self.side);
            let [left, right] = both.map(|(all, rows)| all.values_at(rows));
            let hashes = both.map(|(all, rows)| all.hashes_at(rows));
            let out = if are_written { &mut Emitter::default() } else { out };
            let kept = join.output.lazy_pairs(
                [&left?, &right?],
                rows.len(),
                || hashes.map(|compute| compute()),
                out,
            )?;
            if join.inputs[self.side].is_outer {
                of_table.add(
                    &table.rows,
                    kept.set_indices().map(|pair| found.value(pair)),
                    of_chunk.are_written,
                );
            }
            if join.inputs[other].is_outer {
                of_chunk.add(
                    &probe.rows,
                    kept.set_indices().map(|pair| rows.value(pair)),
                    of_table.are_written,
                );
            }
        }
        if probe.band.as_ref().map_or(probe.row < probe.next.len(), BandProbe::has_more) {
            self.probe = Some(probe);
            return Ok(());
        }
        self.probed += 1;
        if self.unbuilt.is_empty() {
            self.unmatched = unmatched(join, other, probe.rows, of_chunk)?;
        }
        Ok(())
    }
}

impl Probe {
    fn new(rows: Rows, table: &Table, bounds: Option<[usize; 2]>) -> Result<Self> {
        let next = table.index.find(&rows.keys, false)?;
        let band = table
            .band
            .as_ref()
            .and(bounds)
            .map(|bounds| BandProbe::new(&rows, bounds, next.iter().map(|first| *first != ABSENT)))
            .transpose()?;
        Ok(Self { rows, next, row: 0, band })
    }

    /// Up to `limit` further pairs: the rows of the chunk, and those of the table.
    fn pairs(&mut self, table: &Table, limit: usize) -> (UInt32Array, UInt32Array) {
        if let Some((probe, index)) = self.band.as_mut().zip(table.band.as_ref()) {
            return probe.pairs(index, limit);
        }
        // As with a foreign key: each row has one match.
        if self.row == 0
            && self.next.len() <= limit
            && table.index.is_unique()
            && !self.next.contains(&ABSENT)
        {
            return (Vec::from_iter(0..self.next.len() as u32).into(), std::mem::take(&mut self.next).into());
        }
        let (mut rows, mut found, mut count, mut row) = (vec![0; limit], vec![0; limit], 0, self.row);
        while count < limit
            && let Some(next) = self.next.get_mut(row)
        {
            (rows[count], found[count]) = (row as u32, *next);
            count += usize::from(*next != ABSENT);
            match table.index.next(*next) {
                ABSENT => row += 1,
                later => *next = later,
            }
        }
        self.row = row;
        (UInt32Array::from(rows).slice(0, count), UInt32Array::from(found).slice(0, count))
    }
}

fn unmatched(
    join: &HashJoin,
    side: usize,
    rows: Rows,
    matches: &mut Matches,
) -> Result<Option<(usize, Rows, std::vec::IntoIter<u32>)>> {
    let which = join.inputs[side].is_outer.then(|| matches.unmatched(&rows, join)).transpose()?;
    Ok(which.map(|which| (side, rows, which.into_iter())))
}
