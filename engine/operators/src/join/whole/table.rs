//! The hash table of a join of whole inputs.

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::DataType;
use conveyor_model::Result;

use super::WholeJoin;
use super::dense::DenseKeys;
use super::rows::Rows;
use crate::groups::{ABSENT, GroupTable};
use crate::join::RIGHT;
use crate::join::input::null_keys;
use crate::state::{ChunkId, HashRange};

/// Numbers the distinct keys.
enum Groups {
    Dense(DenseKeys),
    Hashed(GroupTable),
}

impl Groups {
    /// Takes the key columns of each chunk. Also returns the number of groups, and the group of each row.
    fn new(types: &[DataType], parts: Vec<Vec<ArrayRef>>) -> Result<(Self, usize, Vec<u32>)> {
        let mut of_rows = Vec::with_capacity(parts.iter().map(|keys| keys[0].len()).sum());
        if DenseKeys::takes(types)
            && let Some(dense) = DenseKeys::new(&parts.concat())
        {
            parts.iter().for_each(|keys| of_rows.extend(dense.find(&keys[0])));
            let distinct = dense.len;
            return Ok((Self::Dense(dense), distinct, of_rows));
        }
        let (mut table, mut of_part) = (GroupTable::new(types)?, Vec::new());
        table.reserve(of_rows.capacity());
        for keys in parts {
            table.assign(&keys, keys[0].len(), &mut of_part)?;
            of_rows.extend_from_slice(&of_part);
        }
        let distinct = table.len();
        Ok((Self::Hashed(table), distinct, of_rows))
    }
}

pub(super) struct Table {
    /// Without keys, unless the output needs them.
    pub(super) rows: Rows,
    groups: Groups,
    /// The first row of each group; empty if they have the same number.
    firsts: Vec<u32>,
    /// The next row with the key of each row; empty if no key repeats.
    nexts: Vec<u32>,
}

impl Table {
    pub(super) fn new(join: &WholeJoin, side: usize, chunks: &[ChunkId], range: HashRange) -> Result<Self> {
        let (input, mut key_parts) = (&join.inputs[side], Vec::new());
        let mut empty = Rows::new(&RecordBatch::new_empty(join.schemas[side].clone()), input.key_types.len());
        empty.keys.retain(|_| side == RIGHT && input.is_outer);
        let parts =
            chunks.iter().map(|id| join.read(*id, range).inspect(|rows| key_parts.push(rows.keys.clone())));
        let rows = Rows::concat(&empty, chunks.iter().map(|id| join.state.rows_of(*id)).sum(), parts)?;
        let (groups, distinct, mut nexts) = Groups::new(&input.key_types, key_parts)?;
        if nexts.iter().copied().eq(0..distinct as u32) {
            return Ok(Self { rows, groups, firsts: Vec::new(), nexts: Vec::new() });
        }
        let mut firsts = vec![ABSENT; distinct];
        for (row, group) in nexts.iter_mut().enumerate().rev() {
            *group = std::mem::replace(&mut firsts[*group as usize], row as u32);
        }
        Ok(Self { rows, groups, firsts, nexts: if distinct == nexts.len() { Vec::new() } else { nexts } })
    }

    pub(super) fn bytes(&self) -> usize {
        let groups = match &self.groups {
            Groups::Dense(keys) => keys.bytes(),
            Groups::Hashed(table) => table.bytes(),
        };
        self.rows.bytes() + groups + size_of::<u32>() * (self.firsts.len() + self.nexts.len())
    }

    /// The first row that has each key, or [`ABSENT`].
    pub(super) fn find(&mut self, keys: &[ArrayRef], nulls_match: bool) -> Result<Vec<u32>> {
        let (mut found, nulls_match) = match &mut self.groups {
            Groups::Dense(dense) => (dense.find(&keys[0]), false),
            Groups::Hashed(table) => (table.find(keys)?, nulls_match),
        };
        if let Some(nulls) = null_keys(keys).filter(|_| !nulls_match) {
            (!nulls.inner()).set_indices().for_each(|row| found[row] = ABSENT);
        }
        if !self.firsts.is_empty() {
            found
                .iter_mut()
                .for_each(|group| *group = self.firsts.get(*group as usize).copied().unwrap_or(ABSENT));
        }
        Ok(found)
    }

    pub(super) fn is_unique(&self) -> bool {
        self.nexts.is_empty()
    }

    /// The next row with the same key, or [`ABSENT`].
    #[inline]
    pub(super) fn next(&self, row: u32) -> u32 {
        self.nexts.get(row as usize).copied().unwrap_or(ABSENT)
    }
}
