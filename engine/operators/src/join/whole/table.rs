//! The hash table of a join of whole inputs.

use arrow::array::RecordBatch;
use conveyor_model::Result;

use super::HashJoin;
use super::band::BandIndex;
use super::rows::Rows;
use crate::join::RIGHT;
use crate::key_index::KeyIndex;
use crate::state::{ChunkId, HashRange};

pub(super) struct Table {
    /// Without keys, unless the output needs them.
    pub(super) rows: Rows,
    pub(super) index: KeyIndex,
    pub(super) band: Option<BandIndex>,
}

impl Table {
    pub(super) fn new(join: &HashJoin, side: usize, chunks: &[ChunkId], range: HashRange) -> Result<Self> {
        let (input, mut key_parts) = (&join.inputs[side], Vec::new());
        let mut empty = Rows::new(&RecordBatch::new_empty(join.schemas[side].clone()), input.key_types.len());
        empty.keys.retain(|_| side == RIGHT && input.is_outer);
        let parts =
            chunks.iter().map(|id| join.read(*id, range).inspect(|rows| key_parts.push(rows.keys.clone())));
        let rows = Rows::concat(&empty, chunks.iter().map(|id| join.state.rows_of(*id)).sum(), parts)?;
        let index = KeyIndex::new(&input.key_types, key_parts)?;
        let band = join
            .output
            .band
            .filter(|_| index.repeats_one_key())
            .map(|columns| BandIndex::new(&rows, columns[side]))
            .transpose()?;
        Ok(Self { rows, index, band })
    }

    pub(super) fn bytes(&self) -> usize {
        self.rows.bytes()
            + self.index.bytes()
            + self.band.as_ref().map_or(0, |_| BandIndex::ROW_BYTES * self.rows.len())
    }
}
