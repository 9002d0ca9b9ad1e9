//! Finds the rows of a fixed table by key, for hash joins and lookups. Threads can share it.

mod dense;

use arrow::array::ArrayRef;
use arrow::buffer::NullBuffer;
use arrow::datatypes::DataType;
use conveyor_model::Result;

use self::dense::DenseKeys;
use crate::groups::{ABSENT, GroupTable};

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
        // This spreads out a small index, which is faster to probe.
        table.reserve(0);
        let distinct = table.len();
        Ok((Self::Hashed(table), distinct, of_rows))
    }
}

/// Rows with equal keys are chained in the order of the table.
pub(crate) struct KeyIndex {
    groups: Groups,
    /// The first row of each group; empty if they have the same number.
    firsts: Vec<u32>,
    /// The next row with the key of each row; empty if no key repeats.
    nexts: Vec<u32>,
}

impl KeyIndex {
    /// Takes the key columns of each part of the table.
    pub(crate) fn new(types: &[DataType], parts: Vec<Vec<ArrayRef>>) -> Result<Self> {
        let (groups, distinct, mut nexts) = Groups::new(types, parts)?;
        if nexts.iter().copied().eq(0..distinct as u32) {
            return Ok(Self { groups, firsts: Vec::new(), nexts: Vec::new() });
        }
        let mut firsts = vec![ABSENT; distinct];
        for (row, group) in nexts.iter_mut().enumerate().rev() {
            *group = std::mem::replace(&mut firsts[*group as usize], row as u32);
        }
        Ok(Self { groups, firsts, nexts: if distinct == nexts.len() { Vec::new() } else { nexts } })
    }

    pub(crate) fn bytes(&self) -> usize {
        let groups = match &self.groups {
            Groups::Dense(keys) => keys.bytes(),
            Groups::Hashed(table) => table.bytes(),
        };
        groups + size_of::<u32>() * (self.firsts.len() + self.nexts.len())
    }

    /// The first row that has each key, or [`ABSENT`].
    pub(crate) fn find(&self, keys: &[ArrayRef], nulls_match: bool) -> Result<Vec<u32>> {
        let (mut found, nulls_match) = match &self.groups {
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

    pub(crate) fn repeats_one_key(&self) -> bool {
        self.firsts.len() == 1
    }

    pub(crate) fn is_unique(&self) -> bool {
        self.nexts.is_empty()
    }

    /// The next row with the same key, or [`ABSENT`].
    #[inline]
    pub(crate) fn next(&self, row: u32) -> u32 {
        self.nexts.get(row as usize).copied().unwrap_or(ABSENT)
    }
}

/// Null for the rows that have a null in their key.
pub(crate) fn null_keys(keys: &[ArrayRef]) -> Option<NullBuffer> {
    let nulls = keys.iter().fold(None, |nulls: Option<NullBuffer>, key| {
        NullBuffer::union(nulls.as_ref(), key.logical_nulls().as_ref())
    });
    nulls.filter(|nulls| nulls.null_count() > 0)
}
