//! A pass over all values of a step, in bounded memory.

use arrow::array::{RecordBatch, UInt32Array};
use conveyor_model::Result;

use super::{Folder, SLOT_BYTES, StepState, ValueKey, Values};
use crate::layout::kernel;

impl StepState {
    /// Passes the values to `keep`, some at a time, and removes those for which it returns false. The next checkpoint has the whole state.
    pub(crate) fn retain_values(
        &mut self,
        mut keep: impl FnMut(&mut Self, &[(ValueKey<'_>, &[u8])]) -> Result<Vec<bool>>,
    ) -> Result<()> {
        let taken = std::mem::replace(
            &mut self.values,
            Values::new(self.budget.share(), Folder(self.budget.folder())),
        );
        (self.values.first_slot, self.checkpoints.rewrite) = (taken.first_slot, true);
        let mut visit = |state: &mut Self, stored: Vec<[Vec<u8>; 2]>| {
            let values = stored.iter().map(|[key, value]| {
                (ValueKey::decode(key).expect("it was encoded here").1, &value[SLOT_BYTES..])
            });
            let values = Vec::from_iter(values.filter(|(key, _)| key.slot >= taken.first_slot));
            keep(state, &values)?
                .into_iter()
                .zip(values)
                .filter(|(stays, _)| *stays)
                .try_for_each(|(_, (key, value))| state.put(key, value))
        };
        let (mut some, mut bytes) = (Vec::new(), 0);
        taken.each(&mut |key, value| {
            some.push([key.to_vec(), value.to_vec()]);
            bytes += key.len() + value.len();
            if bytes < self.work_bytes() {
                return Ok(());
            }
            bytes = 0;
            visit(self, std::mem::take(&mut some))
        })?;
        visit(self, some)
    }

    /// The last row of each value that [`Self::put_rows`] has written.
    pub(crate) fn last_rows<'v>(
        &self,
        kind: usize,
        values: impl Iterator<Item = &'v [u8]>,
    ) -> Result<RecordBatch> {
        let (mut all, mut last, mut rows) = (Vec::new(), Vec::new(), 0);
        for value in values {
            all.extend_from_slice(value);
            rows += super::split_rows(value).count() as u32;
            last.push(rows - 1);
        }
        arrow::compute::take_record_batch(&self.decode_rows(kind, &all)?, &UInt32Array::from(last))
            .map_err(kernel)
    }

    /// The size of the values.
    pub(crate) fn value_bytes(&self) -> u64 {
        self.values.bytes()
    }
}
