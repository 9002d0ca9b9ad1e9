//! An external merge sort. Its runs are chunks of the step's state, so they spill with it.

use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};

use arrow::array::{ArrayRef, RecordBatch, UInt32Array, make_comparator};
use arrow::compute::{SortOptions, concat, take};
use conveyor_expr::Expr;
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::step::Step;
use conveyor_model::{Result, credit};

use super::keys::{self, Key};
use crate::digit_sort;
use crate::layout::{column_index, conform, kernel};
use crate::state::{ChunkId, HashRange, StepState};
use crate::window::identity::{self, Identities};

/// Most runs that are merged at once. One chunk of each takes as much memory as one unsorted run.
const FAN_IN: usize = 64;

/// Orders rows by their key, then by the terms, then by their identity, which is in their last columns.
pub(super) struct Sorter {
    /// The kind of chunks that its runs are.
    kind: usize,
    key: Vec<usize>,
    terms: Vec<(Expr, SortOptions)>,
    unsorted: Vec<Block>,
    unsorted_bytes: usize,
    runs: VecDeque<Run>,
    /// Merged rows that are not taken yet.
    merged: VecDeque<RecordBatch>,
}

struct Block {
    rows: RecordBatch,
    row_bytes: usize,
    keys: Vec<Key>,
    identities: Identities,
    /// The first row that is not merged yet.
    next: usize,
}

#[derive(Default)]
struct Run {
    current: Option<Block>,
    rest: VecDeque<ChunkId>,
}

impl Block {
    /// Compares its rows with the last row of another block.
    fn compare_with_last<'a>(&'a self, other: &'a Self) -> impl Fn(usize) -> Ordering + 'a {
        let (last, pairs) = (other.rows.num_rows() - 1, self.keys.iter().zip(&other.keys));
        let by_key = Vec::from_iter(
            pairs.map(|(a, b)| make_comparator(&a.0, &b.0, a.1).expect("keys are integers or bytes")),
        );
        move |row| {
            let difference = by_key.iter().map(|compare| compare(row, last)).find(|order| order.is_ne());
            difference.unwrap_or_else(|| self.identities.get(row).cmp(&other.identities.get(last)))
        }
    }
}

fn run_bytes(state: &StepState) -> usize {
    (2 * state.work_bytes()).max(1 << 20)
}

fn chunk_bytes(state: &StepState) -> usize {
    run_bytes(state) / FAN_IN
}

/// The rows of each block from its next one up to `end`, in order and in batches of about `bytes`.
fn sorted(blocks: &[(&Block, usize)], bytes: usize) -> Result<Vec<RecordBatch>> {
    let Some((first, _)) = blocks.first() else { return Ok(Vec::new()) };
    let (count, width) =
        (blocks.iter().map(|(block, end)| end - block.next).sum(), first.rows.num_columns() - 3);
    let column = |at| concatenated(blocks, |block| block.rows.column(at));
    let split = first
        .identities
        .only_split()
        .filter(|name| blocks.iter().all(|(block, _)| block.identities.only_split() == Some(name)));
    let identities = match split {
        Some(name) => identity::in_one_split(name, column(width + 1)?),
        None => [column(width)?, column(width + 1)?, column(width + 2)?],
    };
    let order = {
        let keys = (0..first.keys.len())
            .map(|at| Ok((concatenated(blocks, |block| &block.keys[at].0)?, first.keys[at].1)));
        let (keys, identities) = (keys.collect::<Result<Vec<Key>>>()?, Identities::new(&identities));
        let terms = Vec::from_iter(keys.iter().flat_map(keys::terms).chain(identities.terms(|row| row)));
        UInt32Array::from(digit_sort::sorted(count, &terms))
    };
    let size: usize = blocks.iter().map(|(block, end)| block.row_bytes * (end - block.next)).sum();
    let step = (bytes * count / size.max(1)).clamp(1, BATCH_ROWS);
    let mut batches = Vec::from_iter(
        (0..count).step_by(step).map(|from| (order.slice(from, step.min(count - from)), Vec::new())),
    );
    // One contiguous column at a time stays in the CPU cache.
    for all in (0..width).map(column).chain(identities.iter().filter(|_| split.is_none()).cloned().map(Ok)) {
        let all = all?;
        for (rows, columns) in &mut batches {
            columns.push(take(&all, rows, None).map_err(kernel)?);
        }
    }
    let batch = |(rows, mut columns): (UInt32Array, Vec<ArrayRef>)| {
        if let Some(name) = split {
            columns.extend(identity::in_one_split(name, take(&identities[1], &rows, None).map_err(kernel)?));
        }
        conform(first.rows.schema_ref(), columns, rows.len())
    };
    batches.into_iter().map(batch).collect()
}

fn concatenated(blocks: &[(&Block, usize)], column: impl Fn(&Block) -> &ArrayRef) -> Result<ArrayRef> {
    let parts =
        Vec::from_iter(blocks.iter().map(|(block, end)| column(block).slice(block.next, end - block.next)));
    concat(&Vec::from_iter(parts.iter().map(AsRef::as_ref))).map_err(kernel)
}

impl Run {
    fn extend(&mut self, kind: usize, batches: Vec<RecordBatch>, state: &mut StepState) -> Result<()> {
        batches.into_iter().try_for_each(|rows| state.append(kind, 0, rows).map(|id| self.rest.push_back(id)))
    }
}

impl Sorter {
    pub(super) fn new(
        step: &Step,
        key: &[String],
        terms: Vec<(Expr, SortOptions)>,
        kind: usize,
    ) -> Result<Self> {
        let key = key.iter().map(|name| column_index(step, name)).collect::<Result<Vec<_>>>()?;
        let (unsorted, unsorted_bytes, runs, merged) = Default::default();
        Ok(Self { kind, key, terms, unsorted, unsorted_bytes, runs, merged })
    }

    fn block(&self, rows: RecordBatch) -> Result<Block> {
        let of_key = self.key.iter().map(|at| keys::key(rows.column(*at), SortOptions::default()));
        let of_terms =
            self.terms.iter().map(|(term, options)| keys::key(&term.evaluate(&rows).values, *options));
        let keys = of_key.chain(of_terms).collect::<Result<_>>()?;
        Ok(Block {
            row_bytes: credit::cost(&rows) as usize / rows.num_rows().max(1),
            identities: Identities::new(&rows.columns()[rows.num_columns() - 3..]),
            rows,
            keys,
            next: 0,
        })
    }

    pub(super) fn add(&mut self, rows: RecordBatch, state: &mut StepState) -> Result<()> {
        self.unsorted_bytes += credit::cost(&rows) as usize;
        self.unsorted.push(self.block(rows)?);
        if self.unsorted_bytes >= run_bytes(state) { self.write_run(state) } else { Ok(()) }
    }

    fn sort_unsorted(&mut self, bytes: usize) -> Result<Vec<RecordBatch>> {
        self.unsorted_bytes = 0;
        let blocks = std::mem::take(&mut self.unsorted);
        sorted(&Vec::from_iter(blocks.iter().map(|block| (block, block.rows.num_rows()))), bytes)
    }

    /// Moves the rows that are not sorted yet into the state.
    pub(super) fn write_run(&mut self, state: &mut StepState) -> Result<()> {
        let mut run = Run::default();
        run.extend(self.kind, self.sort_unsorted(chunk_bytes(state))?, state)?;
        self.runs.extend(Some(run).filter(|run| !run.rest.is_empty()));
        Ok(())
    }

    /// The chunks of its runs.
    pub(super) fn chunks(&self) -> BTreeSet<ChunkId> {
        self.runs.iter().flat_map(|run| &run.rest).copied().collect()
    }

    /// Ends the input, and merges runs until one pass suffices.
    pub(super) fn finish(&mut self, state: &mut StepState) -> Result<()> {
        if self.runs.is_empty() {
            self.merged = self.sort_unsorted(chunk_bytes(state))?.into();
            return Ok(());
        }
        self.write_run(state)?;
        while self.runs.len() > FAN_IN {
            let (mut runs, mut longer) = (
                VecDeque::from_iter(self.runs.drain(..FAN_IN.min(self.runs.len() + 1 - FAN_IN))),
                Run::default(),
            );
            while !runs.is_empty() {
                longer.extend(self.kind, self.merge(&mut runs, state)?, state)?;
            }
            self.runs.push_back(longer);
        }
        Ok(())
    }

    /// The next rows in order.
    pub(super) fn next(&mut self, state: &mut StepState) -> Result<Option<RecordBatch>> {
        if self.merged.is_empty() {
            let mut runs = std::mem::take(&mut self.runs);
            (self.merged, self.runs) = (self.merge(&mut runs, state)?.into(), runs);
        }
        Ok(self.merged.pop_front())
    }

    /// Takes the rows up to the first end of a current chunk, and removes the runs that have ended.
    fn merge(&self, runs: &mut VecDeque<Run>, state: &mut StepState) -> Result<Vec<RecordBatch>> {
        for run in runs.iter_mut().filter(|run| run.current.is_none()) {
            if let Some(id) = run.rest.pop_front() {
                run.current = Some(self.block(state.read(id, HashRange::ALL)?)?);
                state.remove_chunk(id);
            }
        }
        runs.retain(|run| run.current.is_some());
        let blocks = || runs.iter().flat_map(|run| &run.current);
        let Some(limit) = blocks().min_by(|a, b| a.compare_with_last(b)(a.rows.num_rows() - 1)) else {
            return Ok(Vec::new());
        };
        let ends = Vec::from_iter(blocks().map(|block| {
            let compare = block.compare_with_last(limit);
            first_where(block.next..block.rows.num_rows(), |row| compare(row).is_gt())
        }));
        let taken = blocks().zip(ends.iter().copied()).filter(|(block, end)| block.next < *end);
        let merged = sorted(&Vec::from_iter(taken), chunk_bytes(state))?;
        for (run, next) in runs.iter_mut().zip(ends) {
            run.current = run
                .current
                .take()
                .filter(|block| next < block.rows.num_rows())
                .map(|block| Block { next, ..block });
        }
        Ok(merged)
    }
}

/// The first of the rows from which on `holds` is true, or their end.
pub(super) fn first_where(mut rows: std::ops::Range<usize>, holds: impl Fn(usize) -> bool) -> usize {
    while !rows.is_empty() {
        let middle = rows.start.midpoint(rows.end);
        rows = if holds(middle) { rows.start..middle } else { middle + 1..rows.end };
    }
    rows.start
}
