//! The aggregate of a frame that slides over rows. It uses two stacks of merged states, so no function needs an inverse.

use std::collections::HashMap;
use std::ops::Range;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{concat, take};
use conveyor_expr::{AggregateCall, AggregateFunction, Extended};
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;

use crate::aggregate::accumulator::Accumulator;
use crate::aggregate::arguments;
use crate::aggregate::functions::{accumulator_of, has_bag, overflow};
use crate::layout::kernel;

/// The states of frames are turned into values when they take this much.
const FRAME_BYTES: usize = 1 << 20;

pub(super) struct Sliding {
    /// The state of each row alone.
    singles: Box<dyn Accumulator>,
    /// A state grows with its rows, so a frame that loses rows is added up again.
    has_bag: bool,
    frame: Range<usize>,
    /// The older rows of the frame: its state `n` covers the last `n + 1` rows before `middle`.
    front: Box<dyn Accumulator>,
    middle: usize,
    /// One state, of the rows from `middle` on.
    back: Box<dyn Accumulator>,
    /// The states of the frames from number `finished` on.
    frames: Box<dyn Accumulator>,
    finished: usize,
    count: usize,
    /// The last of them is that of `frame`.
    is_current: bool,
    /// The number of each row's frame.
    of_rows: Vec<u32>,
    values: Vec<ArrayRef>,
    overflows: HashMap<usize, String>,
}

impl Sliding {
    pub(super) fn new(call: &AggregateCall, extended: Option<&Extended>, rows: &RecordBatch) -> Result<Self> {
        let distinct = Extended::Distinct(AggregateFunction::Count);
        let extended = extended.or((call.function == AggregateFunction::CountDistinct).then_some(&distinct));
        let mut back = accumulator_of(call, extended)?;
        let (mut singles, mut numbers) = (back.empty(), 0..);
        singles.resize(rows.num_rows());
        arguments::each_part(std::slice::from_ref(call), rows, &mut |rows, operands| {
            singles.add(
                &operands[0].groups(&Vec::from_iter(numbers.by_ref().take(rows.num_rows()))),
                &operands[0].columns,
            )
        })?;
        back.resize(1);
        let (front, frames, has_bag) = (back.empty(), back.empty(), has_bag(extended));
        let (frame, middle, finished, count, is_current, of_rows, values, overflows) = Default::default();
        Ok(Self {
            singles,
            has_bag,
            frame,
            front,
            middle,
            back,
            frames,
            finished,
            count,
            is_current,
            of_rows,
            values,
            overflows,
        })
    }

    /// Starts again with a frame whose state is known. If that is not empty, the frame must keep its start.
    pub(super) fn start(&mut self, frame: Range<usize>, state: &[u8]) -> Result<()> {
        (self.middle, self.frame, self.is_current) = (frame.start, frame, false);
        self.back.reset(0..1);
        self.back.merge_one(0, state)
    }

    /// The state of a frame that has kept its start.
    pub(super) fn state(&self) -> Vec<u8> {
        let mut state = Vec::new();
        self.back.write(0, &mut state);
        state
    }

    /// Adds the result of the next row.
    pub(super) fn push(&mut self, frame: Range<usize>) -> Result<()> {
        if !self.is_current || frame != self.frame {
            self.slide(frame)?;
            let at = self.count - self.finished;
            self.frames.combine(at, &*self.back, 0..1);
            if let Some(oldest) = (self.middle - self.frame.start).checked_sub(1) {
                self.frames.combine(at, &*self.front, oldest..oldest + 1);
            }
            (self.count, self.is_current) = (self.count + 1, true);
        }
        self.of_rows.push(self.count as u32 - 1);
        if self.frames.bytes() > FRAME_BYTES { self.finish_frames() } else { Ok(()) }
    }

    fn slide(&mut self, to: Range<usize>) -> Result<()> {
        let loses_rows = to.start > self.frame.start;
        if to.start < self.frame.start
            || to.end < self.frame.end
            || (loses_rows && (self.has_bag || to.start >= self.frame.end))
        {
            self.start(to.start..to.start, &[])?;
        }
        if to.start > self.middle {
            self.middle = self.frame.end;
            self.front.resize(0);
            self.back.reset(0..1);
            for (row, at) in (to.start..self.middle).rev().zip(0..) {
                self.back.combine(0, &*self.singles, row..row + 1);
                self.front.combine(at, &*self.back, 0..1);
            }
            self.back.reset(0..1);
        }
        self.back.combine(0, &*self.singles, self.frame.end..to.end);
        self.frame = to;
        Ok(())
    }

    fn finish_frames(&mut self) -> Result<()> {
        let mut overflows = Vec::new();
        self.values.push(self.frames.finish(0..self.count - self.finished, &mut overflows)?);
        self.overflows.extend(overflows.into_iter().map(|(frame, exact)| (self.finished + frame, exact)));
        (self.frames, self.finished) = (self.frames.empty(), self.count);
        Ok(())
    }

    /// The result of each row.
    pub(super) fn finish(
        mut self,
        call: &AggregateCall,
        failures: &mut Vec<(usize, RowError)>,
    ) -> Result<ArrayRef> {
        self.finish_frames()?;
        let failed = |(row, frame): (usize, &u32)| {
            Some((row, overflow(call, self.overflows.get(&(*frame as usize))?)))
        };
        failures.extend(self.of_rows.iter().enumerate().filter_map(failed));
        let values = concat(&Vec::from_iter(self.values.iter().map(AsRef::as_ref))).map_err(kernel)?;
        take(&values, &UInt32Array::from(self.of_rows), None).map_err(kernel)
    }
}
