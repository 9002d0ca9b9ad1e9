//! An external merge sort. Its runs are chunks of the step's state, so they spill with it.

use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::{SortOptions, concat, take};
use arrow_row::{RowConverter, Rows, SortField};
use conveyor_expr::Expr;
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::floats::canonical;
use conveyor_model::step::Step;
use conveyor_model::{Result, credit};

use crate::byte_sort;
use crate::layout::{column_index, conform, kernel};
use crate::state::{ChunkId, HashRange, StepState};
use crate::window::identity::Identities;

/// Most runs that are merged at once. One chunk of each takes as much memory as one unsorted run.
const FAN_IN: usize = 64;

/// Orders rows by their key, then by the terms, then by their identity, which is in their last columns.
pub(super) struct Sorter {
    /// The kind of chunks that its runs are.
    kind: usize,
    key: Vec<usize>,
    terms: Vec<(Expr, SortOptions)>,
    converter: RowConverter,
    unsorted: Vec<Block>,
    unsorted_bytes: usize,
    runs: VecDeque<Run>,
    /// Merged rows that are not taken yet.
    merged: VecDeque<RecordBatch>,
}

struct Block {
    rows: RecordBatch,
    row_bytes: usize,
    order: Option<Rows>,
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
    fn order(&self, row: usize) -> &[u8] {
        self.order.as_ref().map_or(&[], |order| order.row(row).data())
    }

    fn compare(&self, row: usize, (other, theirs): (&Self, usize)) -> Ordering {
        self.order(row)
            .cmp(other.order(theirs))
            .then_with(|| self.identities.get(row).cmp(&other.identities.get(theirs)))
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
    let count = blocks.iter().map(|(block, end)| end - block.next).sum();
    let (mut keys, mut places) = (Vec::with_capacity(count), Vec::with_capacity(count));
    for ((block, end), at) in blocks.iter().zip(0_u32..) {
        keys.extend((block.next..*end).map(|row| block.order(row)));
        places.extend((block.next as u32..*end as u32).map(|row| (at, row)));
    }
    let place = |index: &u32| (places[*index as usize].0 as usize, places[*index as usize].1 as usize);
    let ranks = Identities::ranks(blocks.iter().map(|(block, _)| &block.identities));
    let identity = |(at, row): (usize, usize)| blocks[at].0.identities.sort_key(row, &ranks[at]);
    let all = byte_sort::sorted(&keys, |ties| match ties.len() {
        ..8 => ties.sort_by_key(|index| identity(place(index))),
        _ => ties.sort_by_cached_key(|index| identity(place(index))),
    });
    drop((keys, places));
    let parts =
        Vec::from_iter(blocks.iter().map(|(block, end)| block.rows.slice(block.next, end - block.next)));
    let size: usize = blocks.iter().map(|(block, end)| block.row_bytes * (end - block.next)).sum();
    gather(&parts, &all.into(), (bytes * count / size.max(1)).clamp(1, BATCH_ROWS))
}

/// The rows of `parts` in this order, in batches of `step` rows. One contiguous column at a time stays in the CPU cache.
fn gather(parts: &[RecordBatch], order: &UInt32Array, step: usize) -> Result<Vec<RecordBatch>> {
    let Some(schema) = parts.first().map(RecordBatch::schema) else { return Ok(Vec::new()) };
    let mut batches = Vec::from_iter(
        (0..order.len())
            .step_by(step)
            .map(|from| (order.slice(from, step.min(order.len() - from)), Vec::new())),
    );
    for column in 0..schema.fields().len() {
        let all =
            concat(&Vec::from_iter(parts.iter().map(|part| part.column(column).as_ref()))).map_err(kernel)?;
        for (rows, columns) in &mut batches {
            columns.push(take(&all, rows, None).map_err(kernel)?);
        }
    }
    batches.into_iter().map(|(rows, columns)| conform(&schema, columns, rows.len())).collect()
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
        let of_key = key.iter().map(|at| SortField::new(step.input.field(*at).data_type().clone()));
        let of_terms = terms
            .iter()
            .map(|(term, options)| SortField::new_with_options(term.data_type().clone(), *options));
        let converter = RowConverter::new(of_key.chain(of_terms).collect()).map_err(kernel)?;
        let (unsorted, unsorted_bytes, runs, merged) = Default::default();
        Ok(Self { kind, key, terms, converter, unsorted, unsorted_bytes, runs, merged })
    }

    fn block(&self, rows: RecordBatch) -> Result<Block> {
        let terms = self.terms.iter().map(|(term, _)| term.evaluate(&rows).values);
        let columns = Vec::from_iter(
            self.key.iter().map(|at| rows.column(*at).clone()).chain(terms).map(|column| canonical(&column)),
        );
        let order = (!columns.is_empty())
            .then(|| self.converter.convert_columns(&columns))
            .transpose()
            .map_err(kernel)?;
        Ok(Block {
            row_bytes: credit::cost(&rows) as usize / rows.num_rows().max(1),
            identities: Identities::new(&rows.columns()[rows.num_columns() - 3..]),
            rows,
            order,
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
        let lasts = blocks().map(|block| (block, block.rows.num_rows() - 1));
        let Some(limit) = lasts.min_by(|a, b| a.0.compare(a.1, *b)) else { return Ok(Vec::new()) };
        let ends = Vec::from_iter(blocks().map(|block| {
            first_where(block.next..block.rows.num_rows(), |row| block.compare(row, limit).is_gt())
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
