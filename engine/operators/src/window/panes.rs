//! The operator of `aggregate` and `top` with fixed or inherited windows, or none.
//!
//! Rows are folded into one table for each pane. At a barrier, or when memory is short, tables become chunks
//! of the state. A window's result comes from merging its panes, one hash range at a time.
//!
//! With `emit: updates` the panes hold only the current epoch. The barrier adds them to totals that are stored
//! by window and key.

mod results;

use std::cell::Cell;
use std::collections::BTreeMap;

use arrow::array::{AsArray, RecordBatch, UInt32Array};
use arrow::datatypes::Int64Type;
use bytes::Bytes;
use conveyor_model::plan::{Mode, Port};
use conveyor_model::step::Step;
use conveyor_model::step_status::StepStatus;
use conveyor_model::windows::{Emit, Grouping};
use conveyor_model::{Batch, Error, Result, Watermark};

use super::assign::{Bounds, Windows};
use super::job_end::JobEnd;
use super::time::EventTimes;
use super::upserts::Upserts;
use crate::codes;
use crate::layout::kernel;
use crate::operator::{BuildContext, Emitter, Operator};
use crate::state::{Changes, ChunkId, HashRange, StateKind, StepState, ValueKey};
use results::Pass;

/// Stands for the pane of a time that has none.
const NO_PANE: i64 = i64::MIN;
/// A pane's chunks are merged after at least this many tables were added to them.
const TABLES_TO_MERGE: usize = 8;

/// Folds rows into tables by key. The result must not depend on how rows were divided among merged tables.
pub(crate) trait Fold: Send {
    type Table: Send;

    /// What it keeps in the state.
    fn kinds(&self) -> Vec<StateKind>;

    /// An empty table.
    fn table(&self) -> Result<Self::Table>;

    /// The memory of a table, in bytes.
    fn size(&self, table: &Self::Table) -> usize;

    /// Adds input rows, and returns how many. It fails the others.
    fn add(&mut self, table: &mut Self::Table, batch: Batch, out: &mut Emitter) -> Result<usize>;

    /// The index of the pane's column in partial rows.
    fn partial_pane(&self) -> Option<usize> {
        None
    }

    /// Adds partial rows, and returns the number of input rows that they stand for.
    fn add_partial(&mut self, _table: &mut Self::Table, _rows: &RecordBatch) -> Result<u64> {
        Err(no_partial_rows())
    }

    /// Turns a table into rows of its kinds.
    fn drain(&mut self, table: Self::Table) -> Result<Vec<(usize, RecordBatch)>>;

    /// Adds rows that [`Fold::drain`] made.
    fn merge(&mut self, table: &mut Self::Table, kind: usize, rows: &RecordBatch) -> Result<()>;

    /// Called after each merge for a result. It may move parts of the table to the state until the result is
    /// emitted.
    fn relieve(&mut self, _table: &mut Self::Table, _state: &mut StepState) -> Result<()> {
        Ok(())
    }

    /// Emits the next part of a table's results, and returns whether there are more. Only fixed windows have
    /// bounds. The table is empty only for an empty input without key and window.
    fn finish(
        &mut self,
        table: &mut Self::Table,
        window: Option<Bounds>,
        state: &mut StepState,
        out: &mut Emitter,
    ) -> Result<bool>;

    /// Rows like those of [`Fold::drain`], with a group without input for each total among these values.
    fn empty_groups(&mut self, _values: &[ValueKey<'_>]) -> Result<Vec<(usize, RecordBatch)>> {
        Ok(Vec::new())
    }

    /// Sets what [`Fold::update`] checks its rows with.
    fn set_upserts(&mut self, upserts: Upserts);

    /// Like [`Fold::finish`], but adds the table to the totals in the values of `slot` and emits what changed.
    fn update(
        &mut self,
        table: &mut Self::Table,
        window: Option<Bounds>,
        state: &mut StepState,
        slot: i64,
        out: &mut Emitter,
    ) -> Result<bool>;
}

fn no_partial_rows() -> Error {
    Error::runtime(codes::PLAN_MISMATCH, "this step takes no partial rows")
        .help("compile the plan again with this version")
}

/// What was added to a pane's chunks since they were last merged.
#[derive(Default)]
struct Growth {
    tables: usize,
    /// Bytes still to be added before another merge is worth its cost.
    allowance: usize,
}

/// The operator.
pub(crate) struct Panes<F: Fold> {
    fold: F,
    grouping: Grouping,
    windows: Windows,
    times: Option<EventTimes>,
    kinds: Vec<usize>,
    /// By pane, with their sizes.
    tables: BTreeMap<i64, (F::Table, usize)>,
    table_bytes: usize,
    growth: BTreeMap<i64, Growth>,
    state: StepState,
    /// All windows that end at or before it are written.
    closed: Watermark,
    job_end: JobEnd,
    /// The results being emitted.
    pass: Option<Pass<F::Table>>,
    /// The open windows, until a pane is added or a window closes.
    open: Cell<Option<StepStatus>>,
}

impl<F: Fold> Panes<F> {
    /// The operator of `step`, whose state is stored under the kind and version `form`.
    /// Fails if the grouping does not fit the step's input.
    pub(crate) fn new(
        step: &Step,
        form: &'static str,
        grouping: &Grouping,
        fold: F,
        context: &BuildContext<'_>,
    ) -> Result<Self> {
        let (window, kinds) = (grouping.window.as_ref(), fold.kinds());
        let times = window.map(|(_, time)| EventTimes::new(step, &step.input, time, grouping.retention));
        Ok(Self {
            fold,
            grouping: grouping.clone(),
            windows: Windows::new(window.map(|(window, _)| window)).map_err(|e| e.at(&step.name))?,
            times: times.transpose()?,
            kinds: (0..kinds.len()).collect(),
            tables: BTreeMap::new(),
            table_bytes: 0,
            growth: BTreeMap::new(),
            state: StepState::new(form, kinds, grouping.retention.max_bytes, context)?,
            closed: Watermark::MIN,
            job_end: JobEnd::default(),
            pass: None,
            open: Cell::new(None),
        })
    }

    /// Refuses the rows that are in no open window, and divides the others by pane.
    fn assign(&mut self, batch: Batch, out: &mut Emitter) -> Result<Vec<(i64, Batch)>> {
        let Self { times: Some(event_times), windows, state, .. } = self else {
            return Ok(vec![(i64::MAX, batch)]);
        };
        let is_late = |time, mark| windows.pane(time).is_some_and(|end| end <= mark);
        let (batch, times) = event_times.admit(batch, state.watermark(), is_late, out)?;
        let panes: Vec<i64> = times.iter().map(|&time| windows.pane(time).unwrap_or(NO_PANE)).collect();
        let mut parts = by_pane(&batch, &panes)?;
        for (_, rows) in parts.extract_if(.., |(pane, _)| *pane == NO_PANE) {
            let errors = vec![event_times.out_of_range(); rows.num_rows()];
            out.fail(rows, errors);
        }
        Ok(parts)
    }

    fn add(&mut self, port: Port, pane: i64, batch: Batch, out: &mut Emitter) -> Result<()> {
        let known = self.take_table(pane);
        let is_new = known.is_none();
        let mut table = known.map_or_else(|| self.fold.table(), Ok)?;
        let rows = match port {
            Port::Partial => self.fold.add_partial(&mut table, batch.rows())?,
            _ => self.fold.add(&mut table, batch, out)? as u64,
        };
        out.folded(rows);
        // Rows that all failed open no window.
        if is_new && rows == 0 && port != Port::Partial {
            return Ok(());
        }
        if is_new && !self.growth.contains_key(&pane) {
            self.open.take();
        }
        let size = self.fold.size(&table) + size_of::<F::Table>();
        self.table_bytes += size;
        self.tables.insert(pane, (table, size));
        if self.state.count_tables(self.table_bytes)? { self.store_tables(i64::MAX) } else { Ok(()) }
    }

    fn take_table(&mut self, pane: i64) -> Option<F::Table> {
        let (table, size) = self.tables.remove(&pane)?;
        self.table_bytes -= size;
        Some(table)
    }

    /// Turns the tables of the panes up to `last` into chunks.
    fn store_tables(&mut self, last: i64) -> Result<()> {
        while let Some(pane) = self.tables.keys().next().copied().filter(|pane| *pane <= last) {
            let table = self.take_table(pane).expect("it was just found");
            self.state.count_tables(self.table_bytes)?;
            let mut growth = self.growth.remove(&pane).unwrap_or_else(|| Growth {
                tables: self.chunks(Bounds { start: pane - 1, end: pane }, HashRange::ALL).len(),
                allowance: 0,
            });
            growth.tables += 1;
            growth.allowance = growth.allowance.saturating_sub(self.store(table, pane, HashRange::ALL)?);
            if growth.tables >= TABLES_TO_MERGE && growth.allowance == 0 {
                growth = self.compact(pane)?;
            }
            self.growth.insert(pane, growth);
        }
        Ok(())
    }

    /// Enforces `maxBytes`, after the state was made as small as it can be.
    fn check_size(&mut self) -> Result<()> {
        self.state.count_tables(self.table_bytes)?;
        if self.state.bytes() > self.grouping.retention.max_bytes {
            self.store_tables(i64::MAX)?;
            for (pane, growth) in std::mem::take(&mut self.growth) {
                let growth = if growth.tables > 0 { self.compact(pane)? } else { growth };
                self.growth.insert(pane, growth);
            }
        }
        self.state.account(self.table_bytes).map(drop)
    }

    /// Returns the size of the new chunks.
    fn store(&mut self, table: F::Table, pane: i64, range: HashRange) -> Result<usize> {
        let before = self.state.bytes();
        for (kind, rows) in self.fold.drain(table)? {
            self.state.extend(kind, pane, range, &rows)?;
        }
        Ok(self.state.bytes().saturating_sub(before) as usize)
    }

    /// Merges the chunks of a pane, so that its size follows the number of keys and not of epochs.
    fn compact(&mut self, pane: i64) -> Result<Growth> {
        let bounds = Bounds { start: pane - 1, end: pane };
        let (before, mut after) = (self.chunk_bytes(bounds), 0);
        for range in self.state.ranges(&self.kinds, bounds.panes())? {
            let mut table = self.fold.table()?;
            let mut ids = self.chunks(bounds, range).into_iter();
            while let Some(id) = ids.next() {
                self.fold.merge(&mut table, id.kind, &self.state.read(id, range)?)?;
                self.state.remove_chunk(id);
                // A range may exceed its size if one key has many rows.
                if ids.len() == 0 || self.fold.size(&table) > 4 * self.state.work_bytes() {
                    let full = std::mem::replace(&mut table, self.fold.table()?);
                    after += self.store(full, pane, range)?;
                }
            }
        }
        Ok(Growth { tables: 0, allowance: if after > before / 4 * 3 { 3 * after } else { after } })
    }

    fn chunks(&self, window: Bounds, range: HashRange) -> Vec<ChunkId> {
        self.kinds.iter().flat_map(|&kind| self.state.chunks(kind, window.panes(), range)).collect()
    }

    fn chunk_bytes(&self, window: Bounds) -> usize {
        self.kinds.iter().map(|&kind| self.state.slot_bytes(kind, window.panes())).sum()
    }

    /// The first pane with rows at or after `from`.
    fn first_pane(&self, from: i64) -> Option<i64> {
        let stored = self.kinds.iter().filter_map(|&kind| self.state.first_slot(kind, from));
        stored.chain(self.tables.range(from..).next().map(|(pane, _)| *pane)).min()
    }

    fn closes_by_watermark(&self) -> bool {
        self.times.is_some() && self.grouping.retention.by_watermark
    }

    /// The windows that have rows whose results are not written.
    fn open_windows(&self) -> StepStatus {
        let end = |number| self.closes_by_watermark().then(|| Watermark(self.windows.bounds(number).end));
        let (mut status, mut next) = (StepStatus::default(), self.windows.number(self.closed.0));
        for pane in std::iter::successors(self.first_pane(i64::MIN), |p| self.first_pane(p.checked_add(1)?)) {
            let numbers = self.windows.of_pane(pane);
            let first = numbers.start.max(next);
            next = numbers.end.max(next);
            status.open_windows += (next - first) as u64;
            (status.oldest_end, status.newest_end) =
                (status.oldest_end.or_else(|| end(first)), end(next - 1));
        }
        status
    }
}

/// Divides rows by their panes, without a copy if they are in order.
fn by_pane(batch: &Batch, panes: &[i64]) -> Result<Vec<(i64, Batch)>> {
    if !panes.is_sorted() {
        let mut order: Vec<u32> = (0..panes.len() as u32).collect();
        order.sort_by_key(|&row| panes[row as usize]);
        let sorted: Vec<i64> = order.iter().map(|&row| panes[row as usize]).collect();
        return by_pane(&batch.take(&UInt32Array::from(order)).map_err(kernel)?, &sorted);
    }
    let (mut parts, mut from) = (Vec::new(), 0);
    while let Some(&pane) = panes.get(from) {
        let rows = panes[from..].partition_point(|other| *other == pane);
        parts.push((pane, batch.slice(from, rows)));
        from += rows;
    }
    Ok(parts)
}

impl<F: Fold> Operator for Panes<F> {
    fn set_upserts(&mut self, upserts: Upserts) {
        self.fold.set_upserts(upserts);
    }

    fn set_mode(&mut self, mode: Mode) {
        if self.times.is_some() && self.grouping.emit == Emit::Final {
            self.job_end = JobEnd(Some(mode));
        }
    }

    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        self.on_input(Port::Main, batch, out)
    }

    fn on_input(&mut self, port: Port, batch: Batch, out: &mut Emitter) -> Result<()> {
        let parts = if port == Port::Partial {
            let panes = batch.rows().column(self.fold.partial_pane().ok_or_else(no_partial_rows)?);
            by_pane(&batch, panes.as_primitive::<Int64Type>().values())?
        } else {
            self.assign(batch, out)?
        };
        self.job_end.check(&self.state, parts.iter().map(|(pane_end, _)| pane_end.saturating_sub(1)))?;
        for (pane, rows) in parts {
            assert!(pane > self.state.watermark().0, "rows have reached a closed pane");
            self.add(port, pane, rows, out)?;
        }
        self.check_size()
    }

    fn on_watermark(&mut self, watermark: Watermark, _: &mut Emitter) -> Result<()> {
        if watermark == Watermark::MAX {
            return self.end_input();
        }
        if self.closes_by_watermark() {
            self.state.advance(watermark);
        }
        self.close()
    }

    fn on_barrier(&mut self, _: &mut Emitter) -> Result<()> {
        if self.grouping.emit == Emit::Updates {
            return self.start_pass(Watermark::MAX);
        }
        self.store_tables(i64::MAX)?;
        self.check_size()?;
        self.close()
    }

    fn on_final(&mut self, _: &mut Emitter) -> Result<()> {
        if !self.closes_by_watermark() {
            return self.end_input();
        }
        let totals = self.state.last_value_slot().filter(|_| self.grouping.emit == Emit::Updates);
        self.state
            .advance(self.open_windows().newest_end.max(totals.map(Watermark)).unwrap_or(Watermark::MIN));
        self.close()
    }

    fn has_more(&self) -> bool {
        self.pass.is_some()
    }

    fn next_part(&mut self, out: &mut Emitter) -> Result<()> {
        self.emit_part(out)
    }

    fn output_watermark(&self, input: Watermark) -> Watermark {
        if input == Watermark::MAX { input } else { self.closed }
    }

    fn status(&self) -> Option<StepStatus> {
        let open = self.open.get().unwrap_or_else(|| self.open_windows());
        self.open.set(Some(open));
        Some(StepStatus {
            bytes: self.state.bytes(),
            rows_held: self.kinds.iter().map(|&kind| self.state.rows(kind)).sum::<u64>()
                + self.state.values(),
            watermark: Some(self.state.watermark())
                .filter(|at| ![Watermark::MIN, Watermark::MAX].contains(at)),
            ..open
        })
    }

    fn changes(&mut self) -> Option<Changes> {
        assert!(self.tables.is_empty() && self.pass.is_none(), "a checkpoint follows `on_barrier`");
        Some(self.state.changes())
    }

    fn restore(&mut self, snapshots: &[Bytes]) -> Result<()> {
        self.state.restore(snapshots)?;
        if !self.closes_by_watermark() {
            self.state.forget_watermark();
        }
        self.closed = self.state.least_restored_watermark();
        self.open.take();
        Ok(())
    }

    fn restore_part(&mut self, part: &[u8]) -> Result<()> {
        self.state.restore_part(part)
    }

    fn repeat_results(&mut self) -> Result<()> {
        // A pane of overlapping windows would also add the groups to windows that lack them.
        if self.grouping.emit != Emit::Updates || self.windows.overlap() {
            return Ok(());
        }
        self.open.take();
        self.state.retain_values(|state, values| {
            let mut keys = Vec::from_iter(values.iter().map(|(key, _)| *key));
            keys.sort_by_key(|key| key.slot);
            for of_window in keys.chunk_by(|a, b| a.slot == b.slot) {
                for (kind, rows) in self.fold.empty_groups(of_window)? {
                    state.extend(kind, of_window[0].slot, HashRange::ALL, &rows)?;
                }
            }
            Ok(vec![true; values.len()])
        })
    }

    fn rewind(&mut self, limit: Watermark) {
        let last = self.windows.of_pane(limit.0).end - 1;
        if self.state.rewind(limit, self.windows.bounds(last).end) {
            self.closed = self.state.least_restored_watermark();
            self.open.take();
        }
    }

    fn mark_clean(&mut self) {
        self.state.mark_clean();
    }
}
