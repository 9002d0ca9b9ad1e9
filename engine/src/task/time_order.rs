//! Merges the partitions of a topic by event time before a sink whose readers see the order of its rows.
//!
//! A source reads a backlog one partition after another. The rows of a partition keep their order, and so do those of a record key.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::UInt32Array;
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::credit::cost;
use conveyor_model::{Batch, Error, Result};

use crate::codes;
use crate::compact::compact;
use crate::operators::time_reader::times;

/// With this many bytes held, the older half is released before the checkpoint.
const MAX_HELD_BYTES: u64 = 32 << 20;

pub(crate) struct TimeOrder {
    column: String,
    /// The greatest event time so far, by source and split.
    newest: BTreeMap<(Arc<str>, Arc<str>), i64>,
    held: Vec<Batch>,
    /// For each held row, the greatest event time of its split up to that row.
    positions: Vec<i64>,
    bytes: u64,
}

impl TimeOrder {
    pub(crate) fn new(column: String) -> Self {
        Self { column, newest: BTreeMap::new(), held: Vec::new(), positions: Vec::new(), bytes: 0 }
    }

    /// Holds these rows, and returns the oldest ones if there are too many.
    pub(crate) fn push(&mut self, batch: Batch) -> Result<Vec<Batch>> {
        let times = times(batch.rows(), &self.column)?;
        let mut times = times.iter();
        for segment in batch.origin().segments() {
            let newest =
                self.newest.entry((segment.source.clone(), segment.split.clone())).or_insert(i64::MIN);
            for time in times.by_ref().take(segment.rows.len()) {
                *newest = time.map_or(*newest, |time| time.max(*newest));
                self.positions.push(*newest);
            }
        }
        let rows = compact(batch.rows().clone());
        self.bytes += cost(&rows);
        self.held.push(batch.with_rows(rows));
        if self.bytes < MAX_HELD_BYTES {
            Ok(Vec::new())
        } else {
            self.release(self.positions.len().div_ceil(2))
        }
    }

    pub(crate) fn release_all(&mut self) -> Result<Vec<Batch>> {
        self.release(self.positions.len())
    }

    /// Returns at least the `count` oldest rows, in order.
    fn release(&mut self, count: usize) -> Result<Vec<Batch>> {
        let (held, positions) = (std::mem::take(&mut self.held), std::mem::take(&mut self.positions));
        self.bytes = 0;
        if count == positions.len() && positions.is_sorted() {
            return Ok(held);
        }
        let failed = |error| Error::runtime(codes::COALESCE, "rows cannot be put in order").because(error);
        let all = Batch::concat(&held[0].schema(), &held).map_err(failed)?;
        let mut order = Vec::from_iter(0..positions.len() as u32);
        order.sort_by_key(|row| positions[*row as usize]);
        let (due, rest) = order.split_at_mut(count);
        let take = |rows: &[u32]| all.take(&UInt32Array::from(rows.to_vec())).map_err(failed);
        // In the order of arrival, the rows of a split are together, which keeps their origin small.
        rest.sort_unstable();
        if !rest.is_empty() {
            let kept = take(rest)?;
            let rows = compact(kept.rows().clone());
            self.bytes = cost(&rows);
            self.held.push(kept.with_rows(rows));
            self.positions.extend(rest.iter().map(|row| positions[*row as usize]));
        }
        due.chunks(BATCH_ROWS).map(take).collect()
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, RecordBatch, TimestampMicrosecondArray};
    use conveyor_model::Origin;
    use conveyor_model::origin::RowIds;

    use super::*;

    fn batch(split: &str, first: u64, values: &[Option<i64>]) -> Batch {
        let column: ArrayRef = Arc::new(TimestampMicrosecondArray::from(values.to_vec()));
        let rows = RecordBatch::try_from_iter_with_nullable([("t", column, true)]).unwrap();
        let ids = RowIds::Listed { at: (first..).take(values.len()).collect(), sub: None };
        Batch::new(rows, Origin::new("topic".into(), split.into(), ids))
    }

    fn times_of(batches: &[Batch]) -> Vec<Option<i64>> {
        batches.iter().flat_map(|batch| Vec::from_iter(&times(batch.rows(), "t").unwrap())).collect()
    }

    #[test]
    fn splits_are_merged_and_each_keeps_its_order() {
        let mut order = TimeOrder::new("t".to_owned());
        assert!(order.push(batch("a", 0, &[Some(1), Some(5), Some(2), None, Some(9)])).unwrap().is_empty());
        assert!(order.push(batch("b", 0, &[Some(3), Some(7)])).unwrap().is_empty());
        assert_eq!(times_of(&order.release(3).unwrap()), [Some(1), Some(3), Some(5)]);
        order.push(batch("b", 2, &[Some(8)])).unwrap();
        assert_eq!(times_of(&order.release_all().unwrap()), [Some(2), None, Some(7), Some(8), Some(9)]);
        assert!(order.release_all().unwrap().is_empty());
    }
}
