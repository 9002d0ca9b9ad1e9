//! `join`: a sort-merge join of two inputs that arrive in any order.
//!
//! Each batch becomes a *run*: chunks of the step's state, sorted by the hash of the key and then by time. A new run
//! is paired with the other input's runs of fitting times, so every pair is found once. A window join is an interval
//! join of length zero, and so is a join of whole inputs in a cluster that is too old for [`whole`]. An as-of join uses the
//! same runs, but looks a left row up only when the watermark has passed it.
//!
//! Work that would read much from disk for few new rows waits for more rows, or under a watermark for the barrier.

mod as_of;
pub(crate) mod changes;
mod chunk;
mod deletes;
mod input;
pub(crate) mod later_runs;
mod merge;
mod output;
mod pairs;
mod run;
mod side;
mod versions;
mod whole;

use std::collections::VecDeque;

use bytes::Bytes;
use conveyor_model::plan::Port;
use conveyor_model::runs::{LaterRuns, Role};
use conveyor_model::step::{Extension, Step};
use conveyor_model::step_status::StepStatus;
use conveyor_model::windows::{self, TimeCondition};
use conveyor_model::{Batch, Result, Watermark, credit};

use self::chunk::Chunk;
use self::deletes::Deletes;
use self::input::Input;
use self::later_runs::Keeping;
use self::output::{Output, PART_BYTES, PART_ROWS};
use self::pairs::Pairing;
use self::run::{overlap, span};
use self::side::{Side, Store};
use self::versions::Versions;
use crate::operator::{BuildContext, Emitter, Operator};
use crate::state::{Changes, StepState};

const FORM: &str = "join/1";
const LEFT: usize = 0;
const RIGHT: usize = 1;
/// The names under which [`Side::horizon`] is saved, so that a larger `within` does not bring expired rows back.
const HORIZONS: [&str; 2] = ["left.horizon", "right.horizon"];
/// Bytes of state that may be read for each byte of input before a barrier.
const READ_FACTOR: usize = 4;

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    /// Pairs are emitted as rows arrive.
    Interval,
    /// Pairs are emitted at the end of input.
    Whole,
    AsOf,
}

impl Mode {
    fn of(join: &windows::Join) -> Self {
        match join.times.as_ref().map(|times| times.condition) {
            Some(TimeCondition::AsOf { .. }) => Self::AsOf,
            Some(TimeCondition::Interval { .. } | TimeCondition::Window) => Self::Interval,
            None => Self::Whole,
        }
    }
}

/// Work that is done in [`Operator::next_part`].
enum Work {
    /// Pair the unpaired runs of a side.
    Pair(usize),
    PairRun(Box<Pairing>),
    /// Release and drop the rows that this watermark has passed.
    Close(Watermark),
    /// Emit a chunk's open rows that are before the horizon.
    Release {
        side: usize,
        run: usize,
        entry: usize,
        horizon: i64,
    },
    Expire(Watermark),
    Save,
}

struct Join {
    mode: Mode,
    by_watermark: bool,
    inputs: [Input; 2],
    sides: [Side; 2],
    store: Store,
    output: Output,
    keeping: Keeping,
    /// The plan reads the right input first. Once that is complete, an as-of join may have it in `versions`.
    is_right_first: bool,
    versions: Option<Versions>,
    deletes: Deletes,
    work: VecDeque<Work>,
    is_saved: bool,
    /// The last input watermark whose rows are released, and the output watermark that followed from it.
    closed: Watermark,
    released: Watermark,
    /// Input since then.
    new_rows: usize,
    new_bytes: usize,
}

pub(crate) fn build(
    step: &Step,
    extension: &Extension,
    context: &BuildContext<'_>,
) -> Result<Box<dyn Operator>> {
    let join: windows::Join = extension.settings()?;
    let inputs = [Input::new(step, &join, LEFT)?, Input::new(step, &join, RIGHT)?];
    let output = Output::new(step, &join, &inputs)?;
    let hashes = Mode::of(&join) == Mode::Whole;
    #[cfg(test)]
    let hashes = hashes && !context.room.has_merge_join();
    if hashes {
        return whole::build(inputs, output, join.retention.max_bytes, context);
    }
    let sides = [inputs[LEFT].empty_side(&join)?, inputs[RIGHT].empty_side(&join)?];
    let kinds = sides.iter().zip(["left", "right"]).flat_map(|(side, name)| side.shape.kinds(name)).collect();
    Ok(Box::new(Join {
        mode: Mode::of(&join),
        by_watermark: join.retention.by_watermark && join.times.is_some(),
        deletes: Deletes::new(&sides[RIGHT].shape, &inputs[RIGHT].values_schema),
        output,
        inputs,
        sides,
        store: Store::new(StepState::new(FORM, kinds, join.retention.max_bytes, context)?.unpacked()),
        keeping: Keeping::default(),
        is_right_first: step.op.first_input() == Some(Port::Right),
        versions: None,
        work: VecDeque::new(),
        is_saved: true,
        closed: Watermark::MIN,
        released: Watermark::MIN,
        new_rows: 0,
        new_bytes: 0,
    }))
}

impl Join {
    /// Whether reading this much state is in proportion to this much input.
    fn is_affordable(&self, state_bytes: usize, input_bytes: usize) -> bool {
        state_bytes <= self.store.state.work_bytes() + READ_FACTOR * input_bytes
    }

    /// What pairing a side reads from disk.
    fn pairing_bytes(&self, side: usize) -> usize {
        let Side { unpaired, reach, .. } = &self.sides[side];
        let times = span(unpaired.iter().map(|run| &run.times));
        times.map_or(0, |times| self.sides[1 - side].spilled_bytes(&reach.around(&times), &self.store))
    }

    /// The time before which a side's rows can get no further match.
    fn horizon(&self, side: usize, watermark: Watermark) -> i64 {
        if watermark == Watermark::MAX {
            return i64::MAX;
        }
        self.sides[1 - side].reach.earliest(watermark.0).max(self.sides[side].horizon)
    }

    /// Schedules all output that is due at this watermark.
    fn catch_up(&mut self, watermark: Watermark) {
        // The smaller side is first, so that it is the one that the other is looked up in.
        let mut order = [LEFT, RIGHT];
        order.sort_by_key(|&side| self.sides[side].unpaired_bytes());
        self.work
            .extend(order.into_iter().filter(|&side| !self.sides[side].unpaired.is_empty()).map(Work::Pair));
        if watermark > self.closed {
            self.work.push_back(Work::Close(watermark));
        }
    }

    fn add(&mut self, side: usize, rows: Chunk) -> Result<()> {
        if rows.len() == 0 {
            return Ok(());
        }
        self.is_saved = false;
        if self.by_watermark {
            let present = self.store.state.present();
            if let Some(newest) = rows.times.iter().copied().filter(|&time| time <= present).max() {
                self.store.state.keep_closed(self.sides[side].closing(newest));
            }
        }
        self.new_rows += rows.len();
        self.new_bytes += credit::cost(&rows.rows) as usize;
        self.sides[side].add(rows, self.mode != Mode::AsOf || self.keeping.has_earlier, &mut self.store)?;
        if self.mode == Mode::Interval
            && !self.keeping.pairs_at_end()
            && self.is_affordable(self.pairing_bytes(side), self.sides[side].unpaired_bytes())
        {
            self.pair(side)?;
        }
        Ok(())
    }

    fn pair(&mut self, side: usize) -> Result<()> {
        let is_other_spilled = !self.is_affordable(self.pairing_bytes(side), 0);
        let is_smaller = self.sides[side].unpaired_bytes() <= self.sides[1 - side].unpaired_bytes();
        let mut runs = std::mem::take(&mut self.sides[side].unpaired);
        if is_other_spilled || is_smaller {
            // One pass over the other side instead of one for each run.
            runs = self.sides[side].merge_all(runs, &mut self.store)?.into_iter().collect();
        }
        for run in runs {
            let (times, other) = (self.sides[side].reach.around(&run.times), &mut self.sides[1 - side]);
            if other.runs.iter().any(|run| overlap(&run.times, &times)) {
                other.prepare(&times, run.rows, &mut self.store)?;
                self.work.push_front(Work::PairRun(Box::new(Pairing::new(side, run))));
            } else {
                self.sides[side].runs.push(run);
            }
        }
        Ok(())
    }

    /// `(side, run, entry)` of the chunks that may have rows to release.
    fn due(&self, watermark: Watermark) -> Vec<(usize, usize, usize)> {
        let mut due = Vec::new();
        for side in [LEFT, RIGHT].into_iter().filter(|&side| self.sides[side].has_flags) {
            let horizon = self.horizon(side, watermark);
            for (number, run) in
                self.sides[side].runs.iter().enumerate().filter(|(_, run)| run.is_due(horizon))
            {
                let entries = (0..run.entries.len()).filter(|&entry| run.entries[entry].is_due(horizon));
                due.extend(entries.map(|entry| (side, number, entry)));
            }
        }
        due
    }

    /// What [`Work::Close`] reads.
    fn closing_bytes(&self, watermark: Watermark) -> usize {
        let due = self.due(watermark);
        let entries = || due.iter().map(|&(side, run, entry)| &self.sides[side].runs[run].entries[entry]);
        let oldest = entries().map(|entry| entry.oldest_open).min().filter(|_| self.mode == Mode::AsOf);
        let times = oldest.map(|oldest| self.sides[LEFT].reach.around(&(oldest..=watermark.0)));
        let versions = times.map_or(0, |times| self.sides[RIGHT].spilled_bytes(&times, &self.store));
        versions + entries().map(|entry| entry.bytes).sum::<usize>()
    }

    fn close(&mut self, watermark: Watermark) -> Result<()> {
        if self.mode == Mode::AsOf {
            as_of::prepare(self.horizon(LEFT, watermark), &mut self.sides, &mut self.store)?;
        }
        self.remember_flags();
        self.work.push_front(Work::Expire(watermark));
        for (side, run, entry) in self.due(watermark).into_iter().rev() {
            self.work.push_front(Work::Release { side, run, entry, horizon: self.horizon(side, watermark) });
        }
        Ok(())
    }

    /// Emits one part of a chunk's due rows, and returns whether there are more.
    fn release(
        &mut self,
        side: usize,
        run: usize,
        entry: usize,
        horizon: i64,
        out: &mut Emitter,
    ) -> Result<bool> {
        let versions = if self.mode == Mode::AsOf { &self.sides[RIGHT].runs[..] } else { &[] };
        let added_bytes = versions.iter().map(|run| run.bytes / run.rows).max().unwrap_or(0);
        let entry = &mut self.sides[side].runs[run].entries[entry];
        let limit = PART_ROWS.min(PART_BYTES.div_ceil(entry.row_bytes() + added_bytes));
        let chunk = self.store.read(entry.id)?;
        let mut rows: Vec<usize> =
            entry.flags.open_rows().filter(|&row| chunk.times[row] < horizon).take(limit).collect();
        rows.iter().for_each(|&row| entry.flags.close(row));
        entry.find_oldest_open(&chunk);
        let has_more = entry.is_due(horizon);
        rows.retain(|&row| self.mode == Mode::AsOf || !self.output.earlier.has_written(&chunk, row));
        if !rows.is_empty() && !self.output.is_semi() {
            let batch = match self.mode {
                Mode::AsOf => {
                    as_of::join(&chunk, &rows, &self.sides, self.deletes, &mut self.store, &self.output)?
                }
                Mode::Interval | Mode::Whole => self.output.unmatched(side, &self.sides, &chunk, &rows)?,
            };
            out.produced(batch.num_rows() as u64);
            out.emit(batch);
        }
        Ok(has_more)
    }

    fn expire(&mut self, watermark: Watermark) -> Result<()> {
        let horizons = [LEFT, RIGHT].map(|side| self.horizon(side, watermark));
        for ((side, horizon), name) in self.sides.iter_mut().zip(horizons).zip(HORIZONS) {
            side.expire(horizon, &mut self.store);
            side.versions_from = side.versions_from.map(|_| horizons[LEFT]);
            // Only a merge removes the obsolete rows of a chunk that has others too.
            if let Some(obsolete) = side.versions_from.unwrap_or(horizon).checked_sub(1) {
                side.prepare(&(i64::MIN..=obsolete), self.new_rows, &mut self.store)?;
            }
            self.store.state.set_fact(name, if watermark == Watermark::MAX { i64::MIN } else { horizon });
        }
        (self.closed, self.new_rows, self.new_bytes) = (watermark, 0, 0);
        if watermark < Watermark::MAX {
            self.released = Watermark(horizons[LEFT]);
        }
        self.store.account()
    }
}

impl Operator for Join {
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        self.on_input(Port::Main, batch, out)
    }

    fn on_input(&mut self, port: Port, mut batch: Batch, out: &mut Emitter) -> Result<()> {
        let side = if port == Port::Right { RIGHT } else { LEFT };
        input::check_not_ended(&self.store.state, side)?;
        if (self.mode, side) == (Mode::AsOf, RIGHT) {
            batch = deletes::check_keys(batch, &self.inputs[side].keys, &mut self.store.state, out)?;
        }
        if let Some(rows) = self.inputs[side].take_timeless(&mut batch, &self.sides[side], out)? {
            // A later run may have to write them again.
            if self.keeping.is_on() {
                self.add(side, rows)?;
            } else if !self.output.is_semi() {
                out.produced(rows.len() as u64);
                out.emit(self.output.unmatched(side, &self.sides, &rows, &Vec::from_iter(0..rows.len()))?);
            }
        }
        if let Some(versions) = &self.versions {
            return versions.join(self, batch, out);
        }
        let rows = self.inputs[side].admit(batch, self.store.state.watermark(), &self.sides[side], out)?;
        self.add(side, rows)
    }

    fn on_watermark(&mut self, watermark: Watermark, _: &mut Emitter) -> Result<()> {
        let is_end = watermark == Watermark::MAX;
        if is_end {
            self.drop_versions();
            self.prepare_end();
        }
        if is_end || self.by_watermark {
            self.store.state.advance(watermark);
            let watermark = self.store.state.watermark();
            let bytes =
                || self.pairing_bytes(LEFT) + self.pairing_bytes(RIGHT) + self.closing_bytes(watermark);
            if is_end || self.is_affordable(bytes(), self.new_bytes) {
                self.catch_up(watermark);
            }
        }
        Ok(())
    }

    fn on_barrier(&mut self, _: &mut Emitter) -> Result<()> {
        if self.by_watermark {
            self.catch_up(self.store.state.watermark());
        }
        if !self.is_saved || self.has_more() {
            self.work.push_back(Work::Save);
        }
        Ok(())
    }

    fn on_final(&mut self, _: &mut Emitter) -> Result<()> {
        if !self.by_watermark {
            self.catch_up(Watermark::MAX);
            return Ok(());
        }
        // Versions owe no output, and stay for the left rows of a later run.
        let sides = self.sides.iter().filter(|side| side.versions_from.is_none());
        if let Some(last) =
            sides.flat_map(|side| side.entries().map(|entry| side.reach.latest(*entry.times.end()))).max()
        {
            self.store.state.advance(Watermark(last.saturating_add(1)));
        }
        self.catch_up(self.store.state.watermark());
        Ok(())
    }

    /// Joins all left rows with the versions so far. The watermark stays, so no row becomes late and none expires.
    fn on_quiet(&mut self, _: &mut Emitter) -> Result<()> {
        as_of::prepare(i64::MAX, &mut self.sides, &mut self.store)?;
        let due = self.due(Watermark::MAX).into_iter();
        self.work.extend(due.map(|(side, run, entry)| Work::Release { side, run, entry, horizon: i64::MAX }));
        Ok(())
    }

    fn keep_input(&mut self, role: Role, setting: Option<LaterRuns>) {
        self.start_keeping(role, setting);
    }

    fn on_input_end(&mut self, port: Port) -> Result<()> {
        if port == Port::Right { self.index_versions() } else { Ok(()) }
    }

    fn has_more(&self) -> bool {
        !self.work.is_empty()
    }

    fn next_part(&mut self, out: &mut Emitter) -> Result<()> {
        let Some(work) = self.work.pop_front() else { return Ok(()) };
        self.is_saved = matches!(work, Work::Save);
        match work {
            Work::Pair(side) => self.pair(side)?,
            Work::PairRun(mut pairing) => {
                if pairing.next_part(&mut self.sides, &mut self.store, &self.output, out)? {
                    self.work.push_front(Work::PairRun(pairing));
                } else {
                    self.sides[pairing.side].runs.push(pairing.run);
                }
            }
            Work::Close(watermark) => self.close(watermark)?,
            Work::Release { side, run, entry, horizon } => {
                if self.release(side, run, entry, horizon, out)? {
                    self.work.push_front(work);
                }
            }
            Work::Expire(_) if self.keeping.is_on() => self.keep()?,
            Work::Expire(watermark) => self.expire(watermark)?,
            Work::Save => self.sides.iter_mut().try_for_each(|side| side.save(&mut self.store))?,
        }
        Ok(())
    }

    fn output_watermark(&self, input: Watermark) -> Watermark {
        if input == Watermark::MAX { input } else { self.released }
    }

    fn status(&self) -> Option<StepStatus> {
        let state = &self.store.state;
        let ends = self.sides.iter().filter(|side| side.has_flags).flat_map(|side| {
            let end = |time| Watermark(side.reach.latest(time).saturating_add(1));
            let open = side.entries().filter(|entry| entry.flags.count > 0);
            open.map(move |entry| (end(entry.oldest_open), end(*entry.times.end())))
        });
        let ends = ends.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        let owes_output = ends.is_some() || self.sides.iter().any(|side| !side.unpaired.is_empty());
        let (oldest_end, newest_end) = ends.filter(|_| self.by_watermark).unzip();
        Some(StepStatus {
            bytes: state.bytes(),
            rows_held: self.sides.iter().map(|side| state.rows(side.kind)).sum(),
            open_windows: u64::from(owes_output),
            oldest_end,
            newest_end,
            watermark: Some(state.watermark()).filter(|&at| at != Watermark::MIN && at != Watermark::MAX),
        })
    }

    fn changes(&mut self) -> Option<Changes> {
        Some(self.store.state.changes())
    }

    fn restore(&mut self, snapshots: &[Bytes]) -> Result<()> {
        self.store.state.restore(snapshots)
    }

    fn restore_part(&mut self, part: &[u8]) -> Result<()> {
        self.store.state.restore_part(part)
    }

    fn on_restored(&mut self) -> Result<()> {
        if !self.by_watermark {
            self.store.state.forget_watermark();
        }
        for (side, name) in self.sides.iter_mut().zip(HORIZONS) {
            side.load(&mut self.store)?;
            side.horizon = self.store.state.fact(name).filter(|_| self.by_watermark).unwrap_or(i64::MIN);
        }
        self.continue_keeping();
        let [left, right] = &mut self.sides;
        if self.mode == Mode::AsOf
            && let Some(oldest) = left.entries().map(|entry| entry.oldest_open).min()
            && oldest < left.horizon
        {
            // The horizons are those of a former subtask that was ahead of this row's.
            right.horizon = right.horizon.min(left.reach.earliest(oldest));
        }
        self.store.account()
    }

    fn rewind(&mut self, limit: Watermark) {
        let present = self.sides[LEFT].closing(limit.0).max(self.sides[RIGHT].closing(limit.0));
        if self.store.state.rewind(limit, present) {
            for (side, name) in self.sides.iter_mut().zip(HORIZONS) {
                side.horizon = i64::MIN;
                self.store.state.set_fact(name, i64::MIN);
            }
        }
    }

    fn mark_clean(&mut self) {
        self.store.state.mark_clean();
    }
}
