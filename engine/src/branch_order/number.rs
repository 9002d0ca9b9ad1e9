//! The sequence number of a row: its source task, its place among the rows of that task, and its branch, from the high bits to the low ones.

use async_trait::async_trait;
use conveyor_model::Frame;
use conveyor_model::edge::Inlet;

const TASK_BITS: u32 = 12;
const ROW_BITS: u32 = 44;
const BRANCH_BITS: u32 = 8;
const LAST_BRANCH: u64 = (1 << BRANCH_BITS) - 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Number(pub(super) u64);

impl Number {
    /// Rows are counted from 1.
    pub(super) fn new(task: u64, row: u64) -> Self {
        Self(((task % (1 << TASK_BITS)) << ROW_BITS | (row % (1 << ROW_BITS))) << BRANCH_BITS)
    }

    /// `None` for a row without a number.
    pub(super) fn of(value: u64) -> Option<Self> {
        (value != 0).then_some(Self(value))
    }

    pub(super) fn task(self) -> u64 {
        self.0 >> (ROW_BITS + BRANCH_BITS)
    }

    fn in_later_branch(self, offset: u64) -> Self {
        Self(self.0 & !LAST_BRANCH | (self.0 & LAST_BRANCH).saturating_add(offset).min(LAST_BRANCH))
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
        let moved = |&value: &u64| Number::of(value).map_or(0, |number| number.in_later_branch(offset).0);
        Some(match self.inlet.next().await? {
            Frame::Data { batch, cost } => {
                let sequence = batch.origin().sequence().map(|all| all.iter().map(moved).collect());
                Frame::Data { batch: batch.with_sequence(sequence), cost }
            }
            other => other,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_branch_of_a_row_is_before_the_next_row() {
        assert!(Number::new(3, 7).in_later_branch(200).in_later_branch(200) < Number::new(3, 8));
    }
}
