//! Streams one input of a rebuild's join through the hash table of the other, once that one is complete (ADR 48).
//!
//! The complete input stays in the state, and streamed rows leave nothing there. So a checkpoint is that of an ordinary join which has
//! not seen the streamed rows. An input whose unmatched rows are emitted never becomes the table, because its matches would be state.

use conveyor_model::key_filter::KeyFilter;
use conveyor_model::{Batch, Result};

use super::pass::Pass;
use super::rows::Rows;
use super::{ALL, HashJoin, table_bytes};

use crate::join::input::ENDED;
use crate::key_index::null_keys;
use crate::operator::{Emitter, KeyNumbers};
use crate::state::HashRange;

#[derive(Default)]
pub(super) enum Streaming {
    #[default]
    Off,
    /// This input is complete. It becomes the table after so many more bytes of the other, which may still prove to be far smaller.
    Pending {
        side: usize,
        bytes: usize,
    },
    Active,
}

impl HashJoin {
    pub(super) fn end_input(&mut self, side: usize) -> Result<()> {
        self.store_small(side)?;
        self.state.set_fact(ENDED[side], 1);
        let [own, others] = [side, 1 - side].map(|side| self.state.chunks(side, ALL, HashRange::ALL));
        if !self.inputs[side].is_outer && self.parts(&own).len() <= 1 {
            let bytes = (self.state.row_bytes(&own) / 4).saturating_sub(self.state.row_bytes(&others));
            self.streaming = Streaming::Pending { side, bytes };
        }
        Ok(())
    }

    /// Starts to stream if that pays after these further bytes.
    pub(super) fn count_stored(&mut self, added: usize) -> Result<()> {
        match self.streaming {
            Streaming::Pending { side, bytes } if bytes > added => {
                self.streaming = Streaming::Pending { side, bytes: bytes - added }
            }
            Streaming::Pending { side, .. } => {
                self.store_small(1 - side)?;
                (self.streaming, self.pass) =
                    (Streaming::Active, Some(Pass::new(self, HashRange::ALL, Some(side))));
            }
            Streaming::Off | Streaming::Active => {}
        }
        Ok(())
    }

    pub(super) fn stream(&mut self, side: usize, batch: Batch, out: &mut Emitter) -> Result<()> {
        let (input, (rows, origin)) = (&self.inputs[side], batch.into_parts());
        let keys = input.keys(&rows)?;
        let unmatchable = null_keys(&keys).filter(|_| !input.is_outer).map_or(0, |nulls| nulls.null_count());
        out.filtered(unmatchable as u64);
        out.folded((rows.num_rows() - unmatchable) as u64);
        let rows = Rows::streamed(keys, input.values.iter().map(|column| rows.column(*column)), origin);
        self.pass.as_mut().expect("streaming has a pass").feed(rows, &self.output)?;
        self.stream_part(out)
    }

    pub(super) fn stream_part(&mut self, out: &mut Emitter) -> Result<()> {
        let mut pass = self.pass.take().expect("streaming has a pass");
        pass.next_part(self, out)?;
        if pass.is_idle() {
            self.state.remove_slots(1 - pass.side, ALL);
        }
        self.pass = Some(pass);
        Ok(())
    }

    pub(super) fn end_streaming(&mut self) {
        (self.streaming, self.pass) = (Streaming::Off, None);
        for fact in ENDED {
            if self.state.fact(fact).is_some() {
                self.state.set_fact(fact, 0);
            }
        }
    }

    pub(super) fn numbers_of(&self, side: usize, keys: &[usize]) -> Result<Option<Vec<KeyNumbers>>> {
        if size_of::<i64>() * keys.len() * self.state.rows(side) as usize > 2 * table_bytes(&self.state) {
            return Ok(None);
        }
        let mut all = vec![Vec::new(); keys.len()];
        for id in self.state.chunks(side, ALL, HashRange::ALL) {
            let columns = self.read(id, HashRange::ALL)?.keys;
            for (parts, key) in all.iter_mut().zip(keys) {
                let Some(numbers) = KeyFilter::numbers(&columns[*key]) else { return Ok(None) };
                parts.push(numbers);
            }
        }
        Ok(Some(all))
    }
}
