//! `read_time`: adds the value of `now()` to the rows of a stream. It runs in the task of their source.

use std::sync::Arc;

use arrow::array::{ArrayRef, TimestampMicrosecondArray};
use conveyor_model::message::{self, READ_TIME};
use conveyor_model::step::Step;
use conveyor_model::{Batch, Clock, Result};

use crate::layout::Layout;
use crate::operator::{Emitter, Operator};

pub(crate) struct ReadTime {
    /// Without one, the time is null.
    clock: Option<Arc<dyn Clock>>,
    layout: Layout,
}

impl ReadTime {
    pub(crate) fn new(step: &Step, clock: Option<Arc<dyn Clock>>) -> Result<Self> {
        let made = [(READ_TIME.to_owned(), message::field(READ_TIME).data_type().clone())];
        Ok(Self { clock, layout: Layout::new(step, &made)? })
    }
}

impl Operator for ReadTime {
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        let times = match &self.clock {
            Some(clock) => TimestampMicrosecondArray::from_value(clock.wall_us(), batch.num_rows()),
            None => TimestampMicrosecondArray::new_null(batch.num_rows()),
        };
        let rows = self.layout.assemble(batch.rows(), &[Arc::new(times.with_timezone("UTC")) as ArrayRef])?;
        out.emit(batch.with_rows(rows));
        Ok(())
    }
}
