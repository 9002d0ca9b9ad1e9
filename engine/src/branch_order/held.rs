//! Holds the input of a task until a barrier, and sorts it by the numbers of its rows.

use arrow::array::UInt32Array;
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::{Batch, Error, Result};

use super::number::Number;
use crate::codes;
use crate::compact::compact;
use crate::edge::local::cost;

/// Sources end an epoch long before this, except within a transaction.
const MAX_HELD_BYTES: u64 = 256 << 20;

#[derive(Default)]
pub(crate) struct RowsToSort {
    held: Vec<Batch>,
    bytes: u64,
}

impl RowsToSort {
    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Holds these rows. If there are too many, it returns the older half.
    pub(crate) fn push(&mut self, batch: Batch) -> Result<Option<Sorted>> {
        self.hold(batch);
        if self.bytes < MAX_HELD_BYTES { Ok(None) } else { self.release_half() }
    }

    fn hold(&mut self, batch: Batch) {
        let rows = compact(batch.rows().clone());
        let batch = batch.with_rows(rows);
        self.bytes += cost(&batch);
        self.held.push(batch);
    }

    fn release_half(&mut self) -> Result<Option<Sorted>> {
        let Some(mut due) = self.release_all()? else { return Ok(None) };
        let mut rest = due.order.split_off(due.order.len().div_ceil(2));
        // In the order of arrival, the rows of a batch are together, which keeps their origin small.
        rest.sort_unstable();
        self.hold(due.all.take(&UInt32Array::from(rest)).map_err(not_sorted)?);
        Ok(Some(due))
    }

    pub(crate) fn release_all(&mut self) -> Result<Option<Sorted>> {
        let held = std::mem::take(self).held;
        let Some(first) = held.first() else { return Ok(None) };
        let all = Batch::concat(&first.schema(), &held).map_err(not_sorted)?;
        let number =
            |row: u32| all.origin().sequence().and_then(|sequence| Number::of(sequence[row as usize]));
        // Numbers of different tasks cannot be compared. So the rows of a task are sorted only among the places at which they arrived.
        let mut places = Vec::from_iter(0..all.num_rows() as u32);
        let (mut rows, mut order) = (places.clone(), places.clone());
        places.sort_by_key(|&row| number(row).map(Number::task));
        rows.sort_by_key(|&row| number(row));
        for (place, row) in places.into_iter().zip(rows) {
            order[place as usize] = row;
        }
        Ok(Some(Sorted { all, order }))
    }
}

/// Rows that are due.
pub(crate) struct Sorted {
    all: Batch,
    order: Vec<u32>,
}

impl Sorted {
    pub(crate) fn batches(&self) -> impl Iterator<Item = Result<Batch>> {
        let take = |rows: &[u32]| self.all.take(&UInt32Array::from(rows.to_vec())).map_err(not_sorted);
        self.order.chunks(BATCH_ROWS).map(take)
    }
}

fn not_sorted(error: arrow::error::ArrowError) -> Error {
    Error::runtime(codes::COALESCE, "rows cannot be put in order").because(error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::branch_order::Numbering;
    use crate::testing::{ids, numbers};

    fn ids_of(due: Result<Option<Sorted>>) -> Vec<i64> {
        due.unwrap().unwrap().batches().flat_map(|batch| ids(&batch.unwrap())).collect()
    }

    #[test]
    fn rows_of_other_tasks_and_rows_without_a_number_keep_their_places() {
        let of_task = |task, ids| Numbering::new(task, 1).put_on(numbers("s", "a", ids));
        let (one, other, mut held) = (of_task(1, 0..3), of_task(0, 10..12), RowsToSort::default());
        for batch in [one.slice(2, 1), numbers("s", "a", 20..22), one.slice(0, 2), other] {
            assert!(held.push(batch).unwrap().is_none());
        }
        assert_eq!(ids_of(held.release_all()), [0, 20, 21, 1, 2, 10, 11]);
        assert!(held.is_empty());
    }

    #[test]
    fn the_newer_half_is_sorted_with_the_rows_that_follow() {
        let (all, mut held) = (Numbering::new(0, 1).put_on(numbers("s", "a", 0..6)), RowsToSort::default());
        held.hold(all.slice(4, 2));
        held.hold(all.slice(0, 2));
        assert_eq!(ids_of(held.release_half()), [0, 1]);
        held.hold(all.slice(2, 2));
        assert_eq!(ids_of(held.release_all()), [2, 3, 4, 5]);
    }
}
