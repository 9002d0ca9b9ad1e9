//! `aggregate` with session windows.
//!
//! Each [fragment](super::fragments) is listed in a chunk with the earliest time at which its session can end. When
//! the watermark reaches that, the fragment is listed again if it got later rows, moves into the next one if the session
//! continues there, and is emitted otherwise. It takes earlier fragments of its session along, so the order in which
//! fragments are visited does not matter.

use std::sync::Arc;

use arrow::array::{AsArray as _, BooleanArray, Int64Array, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, take_arrays};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef};
use bytes::Bytes;
use conveyor_model::plan::Mode;
use conveyor_model::step::Step;
use conveyor_model::step_status::StepStatus;
use conveyor_model::windows::TimeColumn;
use conveyor_model::{Batch, Result, Watermark, credit};

use super::arguments::{self, Operands};
use super::fragments::{Fragment, Fragments, Span, Time};
use super::results::Part;
use super::{Compiled, FORM, Table};
use crate::event_time::{has_nanos, nanos, nanos_at};
use crate::layout::{conform, kernel};
use crate::operator::{BuildContext, Emitter, Operator};
use crate::state::{Changes, HashRange, StateKind, StepState, trim};
use crate::window::job_end::JobEnd;
use crate::window::time::EventTimes;

/// The kind of state that lists fragments: key, cell and due time. Nothing in a chunk is due before its slot.
const DUE: usize = 1;
/// Most rows of such a chunk. One that is only partly due is written again.
const CHUNK_ROWS: usize = 1024;

pub(super) struct Sessions {
    compiled: Arc<Compiled>,
    /// Its key ends with the cell.
    empty: Table,
    gap: i64,
    times: EventTimes,
    has_nanos: bool,
    due: SchemaRef,
    fragments: Fragments,
    open: Open,
    job_end: JobEnd,
}

#[derive(Clone, Copy)]
struct Open {
    sessions: u64,
    /// The time of the newest row.
    newest: Time,
}

/// What became of a fragment that was due.
enum Visited {
    Postponed(i64),
    Merged,
    Ended(Span),
}

impl Sessions {
    pub(super) fn new(
        step: &Step,
        compiled: Compiled,
        gap: i64,
        time: &TimeColumn,
        context: &BuildContext<'_>,
    ) -> Result<Self> {
        let times = ["#cell", "#due"].map(|name| Field::new(name, DataType::Int64, true));
        let due = Arc::new(Schema::new(compiled.stored_key().chain(times).collect::<Vec<_>>()));
        let kinds = [("fragments", Arc::new(Schema::empty())), ("due", due.clone())].map(|(name, schema)| {
            StateKind { name: name.to_owned(), schema, key: compiled.grouping.key.clone() }
        });
        let retention = compiled.grouping.retention;
        let state = StepState::new(FORM, kinds.into(), retention.max_bytes, context)?;
        Ok(Self {
            empty: compiled.table(&[DataType::Int64])?,
            gap,
            times: EventTimes::new(step, &step.input, time, retention)?,
            has_nanos: step
                .input
                .field_with_name(&time.column)
                .is_ok_and(|field| has_nanos(field.data_type())),
            due,
            fragments: Fragments::new(state, compiled.aggregates.calls()),
            open: Open { sessions: 0, newest: Span::EMPTY.last },
            job_end: JobEnd::default(),
            compiled: Arc::new(compiled),
        })
    }

    fn end(&self, last: Time) -> Time {
        Time { us: last.us.saturating_add(self.gap), ..last }
    }

    /// The watermark that ends a session with this last row.
    fn due_at(&self, last: Time) -> i64 {
        self.end(last).us.saturating_add((last.ns > 0).into())
    }

    /// The cell of the stored fragment that `span` continues.
    fn predecessor(&self, key: &[u8], span: Span) -> Result<Option<i64>> {
        let Some(cell) = span.first.us.div_euclid(self.gap).checked_sub(1) else { return Ok(None) };
        Ok(self
            .fragments
            .span(key, cell)?
            .filter(|earlier| span.first < self.end(earlier.last))
            .map(|_| cell))
    }

    /// The cell of the stored fragment that continues `span`.
    fn successor(&self, key: &[u8], span: Span) -> Result<Option<i64>> {
        let cell = span.last.us.div_euclid(self.gap);
        if cell >= self.open.newest.us.div_euclid(self.gap) {
            return Ok(None);
        }
        Ok(self
            .fragments
            .span(key, cell + 1)?
            .filter(|later| later.first < self.end(span.last))
            .map(|_| cell + 1))
    }

    fn cells<'a>(&self, part: &'a Part) -> &'a [i64] {
        part.keys[self.compiled.key_fields.len()].as_primitive::<Int64Type>().values()
    }

    fn count_restored(&self) -> Result<Open> {
        let (state, mut open) = (&self.fragments.state, self.open);
        for chunk in state.chunks(DUE, i64::MIN..=i64::MAX, HashRange::ALL) {
            let (_, part) = self.table_of(&state.read(chunk, HashRange::ALL)?)?;
            let encoded = self.compiled.encode(&part.keys)?;
            for (row, cell) in self.cells(&part).iter().enumerate() {
                let key = encoded.get(row);
                let Some(span) = self.fragments.span(key, *cell)? else { continue };
                open.sessions += u64::from(self.predecessor(key, span)?.is_none());
                open.newest = open.newest.max(span.last);
            }
        }
        Ok(open)
    }

    /// An empty group for each row of a list.
    fn table_of(&self, listed: &RecordBatch) -> Result<(Table, Part)> {
        let (mut table, keys) = (self.empty.empty()?, listed.columns()[..listed.num_columns() - 1].to_vec());
        table.resize(listed.num_rows());
        Ok((table, Part { groups: 0..listed.num_rows(), keys }))
    }

    /// Reduces rows to fragments, and adds each to the stored one.
    fn add(&mut self, rows: &RecordBatch, operands: &[Operands]) -> Result<()> {
        let (times, mut keys, mut table) =
            (self.times.read(rows)?, self.compiled.keys(rows), self.empty.empty()?);
        keys.push(Arc::new(times.unary::<_, Int64Type>(|time| time.div_euclid(self.gap))));
        let groups = table.add(&keys, rows.num_rows(), operands)?;
        let mut spans = vec![Span::EMPTY; table.len()];
        let nanos = nanos(self.times.column(rows));
        for (row, (group, &us)) in groups.iter().zip(times.values()).enumerate() {
            let time = Time { us, ns: nanos_at(nanos.as_ref(), row) };
            spans[*group as usize].extend(Span { first: time, last: time });
        }
        let (part, lists) = (self.compiled.part(&table, 0..table.len())?, table.take_lists()?);
        let encoded = self.compiled.encode(&part.keys)?;
        let mut new = Vec::new();
        for (group, (span, &cell)) in spans.into_iter().zip(self.cells(&part)).enumerate() {
            let mut fragment = Fragment::new(encoded.get(group), group, span);
            let before = self.fragments.load(cell, &mut fragment, &mut table)?;
            for (call, lists) in
                lists.iter().enumerate().filter_map(|(call, lists)| Some((call, lists.as_ref()?)))
            {
                self.fragments.insert(cell, &mut fragment, call, lists.of(group))?;
            }
            self.fragments.save(cell, &fragment, &table)?;
            table.reset(group..group + 1);
            if before.is_none() {
                new.push((self.due_at(span.last), group as u32));
                self.open.sessions += 1;
            }
            self.open.sessions -= self.joined(&fragment, before)?;
            self.open.newest = self.open.newest.max(span.last);
        }
        self.list(&part, new)
    }

    /// How many neighbours a fragment has joined by growing from the span `before`.
    fn joined(&self, fragment: &Fragment<'_>, before: Option<Span>) -> Result<u64> {
        let has_same_start = before.is_some_and(|before| before.first == fragment.span.first);
        let neighbours = |span| -> Result<u64> {
            let earlier = !has_same_start && self.predecessor(fragment.key, span)?.is_some();
            Ok(u64::from(earlier) + u64::from(self.successor(fragment.key, span)?.is_some()))
        };
        Ok(neighbours(fragment.span)? - before.map_or(Ok(0), neighbours)?)
    }

    /// Lists fragments, given as their due time and their row of `part`.
    fn list(&mut self, part: &Part, mut fragments: Vec<(i64, u32)>) -> Result<()> {
        fragments.sort_unstable();
        for chunk in fragments.chunks(CHUNK_ROWS) {
            let rows = UInt32Array::from_iter_values(chunk.iter().map(|(_, row)| *row));
            let mut columns = take_arrays(&part.keys, &rows, None).map_err(kernel)?;
            columns.push(Arc::new(Int64Array::from_iter_values(chunk.iter().map(|(due, _)| *due))));
            let listed = trim(&conform(&self.due, columns, chunk.len())?)?;
            self.fragments.state.extend(DUE, chunk[0].0, HashRange::ALL, &listed)?;
        }
        Ok(())
    }

    fn first_due(&self) -> Option<Watermark> {
        self.fragments.state.first_slot(DUE, i64::MIN).map(Watermark)
    }

    /// Removes some chunks that have due fragments.
    fn take_due(&mut self) -> Result<RecordBatch> {
        let (mut taken, mut rows, mut bytes) = (Vec::new(), 0, 0);
        while rows <= CHUNK_ROWS
            && bytes <= self.fragments.state.work_bytes() / 2
            && let Some(Watermark(slot)) = self.first_due().filter(|_| self.has_more())
        {
            let state = &mut self.fragments.state;
            let chunk = state.chunks(DUE, slot..=slot, HashRange::ALL)[0];
            let listed = state.read(chunk, HashRange::ALL)?;
            state.remove_chunk(chunk);
            rows += listed.num_rows();
            bytes += credit::cost(&listed) as usize;
            taken.push(listed);
        }
        concat_batches(&self.due, &taken).map_err(kernel)
    }

    /// `session` is empty, and gets the state of a session that has ended.
    fn visit(&mut self, cell: i64, mut session: Fragment<'_>, table: &mut Table) -> Result<Visited> {
        let Some(span) = self.fragments.span(session.key, cell)? else { return Ok(Visited::Merged) };
        if self.due_at(span.last) > self.fragments.state.watermark().0 {
            return Ok(Visited::Postponed(self.due_at(span.last)));
        }
        self.fragments.take(cell, &mut session, table)?;
        while let Some(earlier) = self.predecessor(session.key, session.span)? {
            self.fragments.take(earlier, &mut session, table)?;
        }
        if let Some(later) = self.successor(session.key, span)? {
            self.fragments.load(later, &mut session, table)?;
            return self.fragments.save(later, &session, table).map(|()| Visited::Merged);
        }
        let whole = session.span;
        self.fragments.finish(session, table).map(|()| Visited::Ended(whole))
    }
}

impl Operator for Sessions {
    fn set_mode(&mut self, mode: Mode) {
        self.job_end = JobEnd(Some(mode));
    }

    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        let (batch, times) =
            self.times.admit(batch, self.fragments.state.watermark(), |time, mark| time < mark, out)?;
        self.job_end.check(&self.fragments.state, times.iter().copied())?;
        let compiled = self.compiled.clone();
        let added = arguments::feed(compiled.aggregates.calls(), batch, out, |rows, operands| {
            self.add(rows, operands)
        })?;
        out.folded(added as u64);
        self.fragments.state.account(0).map(drop)
    }

    fn on_watermark(&mut self, watermark: Watermark, _: &mut Emitter) -> Result<()> {
        if self.compiled.grouping.retention.by_watermark || watermark == Watermark::MAX {
            self.fragments.state.advance(watermark);
        }
        Ok(())
    }

    fn on_final(&mut self, _: &mut Emitter) -> Result<()> {
        if !self.compiled.grouping.retention.by_watermark {
            self.fragments.state.advance(Watermark::MAX);
        } else if self.open.sessions > 0 {
            self.fragments.state.advance(Watermark(self.due_at(self.open.newest)));
        }
        Ok(())
    }

    fn has_more(&self) -> bool {
        self.first_due().is_some_and(|due| due <= self.fragments.state.watermark())
    }

    fn next_part(&mut self, out: &mut Emitter) -> Result<()> {
        let listed = self.take_due()?;
        let (mut table, part) = self.table_of(&listed)?;
        let encoded = self.compiled.encode(&part.keys)?;
        let due = listed.column(part.keys.len()).as_primitive::<Int64Type>().values();
        let (mut postponed, mut ended) = (Vec::new(), vec![None; due.len()]);
        for (row, (&cell, &due)) in self.cells(&part).iter().zip(due).enumerate() {
            let visited = if due > self.fragments.state.watermark().0 {
                Visited::Postponed(due)
            } else {
                self.visit(cell, Fragment::new(encoded.get(row), row, Span::EMPTY), &mut table)?
            };
            match visited {
                Visited::Postponed(due) => postponed.push((due, row as u32)),
                Visited::Merged => {}
                Visited::Ended(span) => ended[row] = Some([span.first.us, self.end(span.last).us]),
            }
        }
        self.list(&part, postponed)?;
        let present = self.fragments.state.present();
        if let Some(end) =
            ended.iter().flatten().filter(|[start, _]| *start <= present).map(|[_, end]| *end).max()
        {
            self.fragments.state.keep_closed(end.saturating_add(self.has_nanos.into()));
            self.job_end.record(&mut self.fragments.state, end);
        }
        if self.first_due().is_none() {
            // Only tombstones are left.
            self.fragments.state.clear();
        }
        let only = BooleanArray::new(ended.iter().map(Option::is_some).collect(), None);
        self.open.sessions -= only.true_count() as u64;
        let bound = |at: usize| {
            Int64Array::from_iter_values(ended.iter().map(|bounds| bounds.unwrap_or_default()[at]))
        };
        self.compiled.emit(&table, &part, Some([bound(0), bound(1)]), Some(&only), out)
    }

    fn output_watermark(&self, _: Watermark) -> Watermark {
        // After a change of parallelism, sessions may be due at the restored watermark. With nanoseconds,
        // `window_end` is rounded down and the due time up.
        let earliest =
            self.first_due().map_or(Watermark::MAX, |due| Watermark(due.0 - 1 - i64::from(self.has_nanos)));
        self.fragments.state.watermark().min(earliest)
    }

    fn status(&self) -> Option<StepStatus> {
        let (state, open) = (&self.fragments.state, self.open);
        let oldest_end = self.first_due().filter(|_| self.compiled.grouping.retention.by_watermark);
        Some(StepStatus {
            bytes: state.bytes(),
            rows_held: state.rows(DUE),
            open_windows: open.sessions,
            oldest_end,
            newest_end: oldest_end.map(|_| Watermark(self.due_at(open.newest))),
            watermark: Some(state.watermark()).filter(|at| ![Watermark::MIN, Watermark::MAX].contains(at)),
        })
    }

    fn changes(&mut self) -> Option<Changes> {
        Some(self.fragments.state.changes())
    }

    fn restore(&mut self, snapshots: &[Bytes]) -> Result<()> {
        self.fragments.state.restore(snapshots)
    }

    fn restore_part(&mut self, part: &[u8]) -> Result<()> {
        self.fragments.state.restore_part(part)
    }

    fn on_restored(&mut self) -> Result<()> {
        if !self.compiled.grouping.retention.by_watermark {
            self.fragments.state.forget_watermark();
        }
        self.open = self.count_restored()?;
        Ok(())
    }

    fn rewind(&mut self, limit: Watermark) {
        self.fragments.state.rewind(limit, limit.0.saturating_add(self.gap));
    }

    fn mark_clean(&mut self) {
        self.fragments.state.mark_clean();
    }
}
