//! Coalesces small batches: after a selective filter, per-batch overhead would exceed the cost of the rows.

use conveyor_model::{Batch, Error, Result};

use crate::codes;
use crate::compact::compact;

/// Maximum bytes of small batches buffered.
const MAX_HELD_BYTES: u64 = 4 << 20;

/// Buffers small batches until they fill a large one. Preserves row order.
#[derive(Debug)]
pub(crate) struct Coalescer {
    target_rows: usize,
    held: Vec<Batch>,
    rows: usize,
    bytes: u64,
}

impl Coalescer {
    /// Targets `target_rows` per batch; 0 or 1 disables coalescing.
    pub(crate) fn new(target_rows: usize) -> Self {
        Self { target_rows, held: Vec::new(), rows: 0, bytes: 0 }
    }

    /// Changes the target size, unless coalescing is disabled.
    pub(crate) fn aim(&mut self, target_rows: usize) {
        if self.target_rows > 1 {
            self.target_rows = target_rows.max(2);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Adds a batch, and appends any completed batches to `out`.
    /// Fails if the batches have different schemas, which is a bug in an operator.
    pub(crate) fn push(&mut self, batch: Batch, out: &mut Vec<Batch>) -> Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        // A third, so that both halves of a batch that was divided by key pass.
        if self.held.is_empty() && batch.num_rows() * 3 >= self.target_rows {
            out.push(batch);
            return Ok(());
        }
        if self.rows + batch.num_rows() > self.target_rows {
            self.flush(out)?;
            return self.push(batch, out);
        }
        let rows = compact(batch.rows().clone());
        let batch = batch.with_rows(rows);
        self.rows += batch.num_rows();
        self.bytes += conveyor_model::credit::cost(batch.rows());
        self.held.push(batch);
        if self.rows >= self.target_rows || self.bytes >= MAX_HELD_BYTES {
            self.flush(out)?;
        }
        Ok(())
    }

    /// Puts all that is held into `out`.
    pub(crate) fn flush(&mut self, out: &mut Vec<Batch>) -> Result<()> {
        let held = std::mem::take(&mut self.held);
        self.rows = 0;
        self.bytes = 0;
        match held.len() {
            0 => {}
            1 => out.extend(held),
            _ => {
                let joined = Batch::concat(&held[0].schema(), &held).map_err(|e| {
                    Error::runtime(codes::COALESCE, "batches of one step differ in their columns").because(e)
                })?;
                out.push(joined);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{ids, numbers};

    proptest! {
        #[test]
        fn keeps_all_rows_in_order(sizes in prop::collection::vec(0usize..40, 0..30), target in 0usize..50) {
            let mut coalescer = Coalescer::new(target);
            let mut out = Vec::new();
            let mut next = 0;
            for n in sizes {
                coalescer.push(numbers("s", "a", next..next + n as i64), &mut out).unwrap();
                next += n as i64;
            }
            coalescer.flush(&mut out).unwrap();
            prop_assert!(coalescer.is_empty());
            let all: Vec<i64> = out.iter().flat_map(ids).collect();
            prop_assert_eq!(all, (0..next).collect::<Vec<_>>());
            let small = out.windows(2).filter(|w| w[0].num_rows() + w[1].num_rows() <= target / 3).count();
            prop_assert_eq!(small, 0, "two small neighbours should have been joined");
        }
    }
}
