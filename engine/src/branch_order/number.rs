//! The number of a row: its source task, its place among the rows of that task, and its branch, from the high bits to the low ones.
//!
//! It travels as the row's [mark](conveyor_model::Origin::marks). A step that reads it as a watermark sees one that is more than
//! 100,000 years old, and makes no row late.

use async_trait::async_trait;
use conveyor_model::edge::Inlet;
use conveyor_model::origin::NO_MARK;
use conveyor_model::{Batch, Frame};

use crate::read_limit::ReadLimit;

const TASK_BITS: u32 = 12;
const ROW_BITS: u32 = 44;
const BRANCH_BITS: u32 = 6;
const LAST_BRANCH: u64 = (1 << BRANCH_BITS) - 1;
/// The mark of the number 0.
const FIRST_MARK: i64 = NO_MARK + 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Number(u64);

impl Number {
    fn new(task: u64, row: u64) -> Self {
        Self(((task % (1 << TASK_BITS)) << ROW_BITS | (row % (1 << ROW_BITS))) << BRANCH_BITS)
    }

    /// `None` for a mark with another meaning.
    pub(super) fn of(mark: i64) -> Option<Self> {
        let number = u64::try_from(mark.checked_sub(FIRST_MARK)?).ok()?;
        (number < 1 << (TASK_BITS + ROW_BITS + BRANCH_BITS)).then_some(Self(number))
    }

    fn mark(self) -> i64 {
        FIRST_MARK + self.0 as i64
    }

    pub(super) fn task(self) -> u64 {
        self.0 >> (ROW_BITS + BRANCH_BITS)
    }

    fn in_later_branch(self, offset: u64) -> Self {
        Self(self.0 & !LAST_BRANCH | (self.0 & LAST_BRANCH).saturating_add(offset).min(LAST_BRANCH))
    }
}

/// Numbers the rows of one source task.
pub(crate) struct Numbering {
    task: u64,
    next: u64,
    /// In bytes. It bounds the rows that the receivers hold.
    pub(crate) limit: ReadLimit,
}

impl Numbering {
    pub(super) fn new(task: usize, epoch_bytes: u64) -> Self {
        Self { task: task as u64, next: 0, limit: ReadLimit::new(Some(epoch_bytes)) }
    }

    pub(crate) fn put_on(&mut self, batch: Batch) -> Batch {
        let rows = self.next..self.next + batch.num_rows() as u64;
        self.next = rows.end;
        let batch = batch.with_marks(Some(rows.map(|row| Number::new(self.task, row).mark()).collect()));
        self.limit.count(crate::edge::local::cost(&batch));
        batch
    }
}

/// Ranks the rows of one input of a union, for a record that also comes through an earlier input.
pub(super) struct BranchInlet {
    pub(super) inlet: Box<dyn Inlet>,
    pub(super) offset: u64,
}

#[async_trait]
impl Inlet for BranchInlet {
    async fn next(&mut self) -> Option<Frame> {
        let offset = self.offset;
        let moved = |&mark: &i64| Number::of(mark).map_or(mark, |of| of.in_later_branch(offset).mark());
        Some(match self.inlet.next().await? {
            Frame::Data { batch, cost } => {
                let marks = batch.origin().marks().map(|marks| marks.iter().map(moved).collect());
                Frame::Data { batch: batch.with_marks(marks), cost }
            }
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::relational::RETRACTION;

    use super::*;

    #[test]
    fn no_other_mark_is_taken_for_a_number() {
        let last = Number::new((1 << TASK_BITS) - 1, (1 << ROW_BITS) - 1).in_later_branch(u64::MAX);
        for number in [Number::new(0, 0), last] {
            assert_eq!(Number::of(number.mark()), Some(number));
        }
        let year_us = 366 * 86_400_000_000;
        for mark in [NO_MARK, RETRACTION, 0, -1, -100_000 * year_us] {
            assert_eq!(Number::of(mark), None);
        }
    }

    #[test]
    fn the_last_branch_of_a_row_is_before_the_next_row() {
        assert!(Number::new(3, 7).in_later_branch(40).in_later_branch(40) < Number::new(3, 8));
    }
}
