//! `head`: passes the first rows of a subtask, for a `LIMIT` without an order.
//!
//! It saves no state, so it passes as many again after a restart. The rank that follows it applies the exact limit.

use conveyor_model::step::{Extension, Step};
use conveyor_model::{Batch, Result};

use crate::operator::{BuildContext, Emitter, Operator};

struct Head {
    left: usize,
}

pub(crate) fn build(_: &Step, extension: &Extension, _: &BuildContext<'_>) -> Result<Box<dyn Operator>> {
    Ok(Box::new(Head { left: extension.settings()? }))
}

impl Operator for Head {
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        let taken = self.left.min(batch.num_rows());
        self.left -= taken;
        out.filtered((batch.num_rows() - taken) as u64);
        out.emit(batch.slice(0, taken));
        Ok(())
    }

    fn has_enough(&self) -> bool {
        self.left == 0
    }
}
