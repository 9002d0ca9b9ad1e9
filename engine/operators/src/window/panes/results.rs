//! Emits the results of windows in bounded parts: window by window, and each by hash range.

use conveyor_model::windows::{Emit, Window};
use conveyor_model::{Result, Watermark};

use super::{Fold, Panes};
use crate::operator::Emitter;
use crate::state::HashRange;

/// A pass over the windows that have rows and end at or before `through`.
pub(super) struct Pass<T> {
    through: Watermark,
    /// The number of the current window.
    window: i128,
    /// Its ranges that are not merged yet.
    ranges: Vec<HashRange>,
    /// The table being emitted.
    table: Option<T>,
}

impl<F: Fold> Panes<F> {
    /// Closes the windows that the watermark has reached.
    pub(super) fn close(&mut self) -> Result<()> {
        if self.closed < self.state.watermark() { self.start_pass(self.state.watermark()) } else { Ok(()) }
    }

    pub(super) fn end_input(&mut self) -> Result<()> {
        let is_one_group = self.grouping.key.is_empty() && self.times.is_none();
        if is_one_group && !self.state.has_ended() && self.first_pane(i64::MIN).is_none() {
            self.tables.insert(i64::MAX, (self.fold.table()?, 0));
        }
        // Totals continue in the next run. So does their watermark, or an expired total would start again at 0.
        if self.grouping.emit == Emit::Final {
            self.state.advance(Watermark::MAX);
        }
        self.start_pass(Watermark::MAX)
    }

    pub(super) fn start_pass(&mut self, through: Watermark) -> Result<()> {
        self.seek(self.windows.number(self.closed.0), through)
    }

    /// Goes to the first window with rows whose number is at least `from`, or ends the pass.
    fn seek(&mut self, from: i128, through: Watermark) -> Result<()> {
        let next = self.first_pane(i64::MIN).map(|pane| self.windows.of_pane(pane).start.max(from));
        let Some(window) = next.filter(|&window| self.windows.bounds(window).end <= through.0) else {
            self.closed = self.state.watermark();
            if self.grouping.emit == Emit::Updates && self.closed > Watermark::MIN {
                self.state.expire_values(self.closed.0)?;
            }
            return self.check_size();
        };
        let bounds = self.windows.bounds(window);
        // A table can stay one if no other window needs it and the rest of its pane fits in.
        let ranges = if self.windows.overlap()
            || self.state.row_bytes(&self.chunks(bounds, HashRange::ALL)) > self.state.work_bytes()
        {
            self.store_tables(bounds.end)?;
            self.state.ranges(&self.kinds, bounds.panes())?
        } else {
            vec![HashRange::ALL]
        };
        self.pass = Some(Pass { through, window, ranges, table: None });
        Ok(())
    }

    pub(super) fn emit_part(&mut self, out: &mut Emitter) -> Result<()> {
        let Some(mut pass) = self.pass.take() else { return Ok(()) };
        let (bounds, next) = (self.windows.bounds(pass.window), self.windows.bounds(pass.window + 1));
        if pass.table.is_none()
            && let Some(range) = pass.ranges.pop()
        {
            pass.table = Some(self.merge_window(pass.window, range)?);
        }
        if let Some(mut table) = pass.table.take() {
            let shown = matches!(self.grouping.window, Some((Window::Fixed { .. }, _))).then_some(bounds);
            // Two windows end at once where a zone skips a day.
            let slot = bounds.end - i64::from(self.windows.overlap() && next.end == bounds.end);
            let has_more = match self.grouping.emit {
                Emit::Final => self.fold.finish(&mut table, shown, &mut self.state, out)?,
                Emit::Updates => self.fold.update(&mut table, shown, &mut self.state, slot, out)?,
            };
            pass.table = has_more.then_some(table);
        }
        if pass.table.is_some() || !pass.ranges.is_empty() {
            self.pass = Some(pass);
            return Ok(());
        }
        if bounds.start <= self.state.present() {
            self.job_end.record(&mut self.state, bounds.end);
            if self.closes_by_watermark() {
                self.state.keep_closed(bounds.end);
            }
        }
        self.kinds.iter().for_each(|&kind| self.state.remove_slots(kind, i64::MIN..=next.start));
        while let Some(growth) = self.growth.first_entry().filter(|growth| *growth.key() <= next.start) {
            growth.remove();
        }
        self.open.take();
        self.seek(pass.window + 1, pass.through)
    }

    fn merge_window(&mut self, window: i128, range: HashRange) -> Result<F::Table> {
        let bounds = self.windows.bounds(window);
        let mut table = self.take_table(bounds.end).map_or_else(|| self.fold.table(), Ok)?;
        for id in self.chunks(bounds, range) {
            let rows = self.state.read_unclosed(id, range, Watermark(bounds.end))?;
            if !self.windows.overlap() {
                self.state.remove_chunk(id);
            }
            self.fold.merge(&mut table, id.kind, &rows)?;
            self.fold.relieve(&mut table, &mut self.state)?;
            self.state.count_tables(self.table_bytes + self.fold.size(&table))?;
        }
        Ok(table)
    }
}
