//! The hash table of a join of whole inputs.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use arrow::compute::BatchCoalescer;
use arrow::datatypes::{DataType, Field, Schema};
use conveyor_model::{Result, credit};

use super::WholeJoin;
use super::dense::DenseKeys;
use crate::groups::{ABSENT, GroupTable};
use crate::join::RIGHT;
use crate::join::input::null_keys;
use crate::layout::{conform, kernel};
use crate::state::{ChunkId, HashRange};
use crate::window::identity;

/// Rows of one input.
pub(super) struct Rows {
    pub(super) keys: Vec<ArrayRef>,
    /// The hash of the identity, then the values.
    pub(super) columns: Vec<ArrayRef>,
}

impl Rows {
    pub(super) fn new(stored: &RecordBatch, keys: usize) -> Self {
        let (keys, rest) = stored.columns().split_at(keys);
        let (columns, identities) = rest.split_at(rest.len() - 3);
        let mut columns = columns.to_vec();
        // Rows of an earlier release have slots of their own, so no chunk has both forms.
        if columns[0].null_count() > 0 {
            columns[0] = Arc::new(UInt64Array::from(identity::hashes(identities)));
        }
        Self { keys: keys.to_vec(), columns }
    }

    pub(super) fn len(&self) -> usize {
        self.columns[0].len()
    }
}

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
        let empty = Rows::new(&RecordBatch::new_empty(join.schemas[side].clone()), input.key_types.len());
        let keys = if side == RIGHT && input.is_outer { empty.keys.len() } else { 0 };
        let kept = |rows: &Rows| [&rows.columns[..], &rows.keys[..keys]].concat();
        let fields = Vec::from_iter(
            kept(&empty).iter().map(|column| Field::new("", column.data_type().clone(), true)),
        );
        let schema = Arc::new(Schema::new(fields));
        // Unlike `concat`, it frees each chunk before the next is unpacked.
        let mut whole = BatchCoalescer::new(
            schema.clone(),
            chunks.iter().map(|id| join.state.rows_of(*id)).sum::<usize>() + 1,
        );
        for id in chunks {
            let rows = join.read(*id, range)?;
            whole.push_batch(conform(&schema, kept(&rows), rows.len())?).map_err(kernel)?;
            key_parts.push(rows.keys);
        }
        whole.finish_buffered_batch().map_err(kernel)?;
        let (groups, distinct, mut nexts) = Groups::new(&input.key_types, key_parts)?;
        let mut columns =
            whole.next_completed_batch().map_or_else(|| kept(&empty), |rows| rows.into_parts().1);
        let rows = Rows { keys: columns.split_off(empty.columns.len()), columns };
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
        let rows: u64 =
            self.rows.keys.iter().chain(&self.rows.columns).map(|column| credit::column_cost(column)).sum();
        let groups = match &self.groups {
            Groups::Dense(keys) => keys.bytes(),
            Groups::Hashed(table) => table.bytes(),
        };
        rows as usize + groups + size_of::<u32>() * (self.firsts.len() + self.nexts.len())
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
