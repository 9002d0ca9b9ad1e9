//! The values of a `count(DISTINCT)` that are not counted yet, as one set of (group, value) for a whole table.

use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef, AsArray as _, BinaryArray, UInt32Array};
use arrow::datatypes::{DataType, UInt32Type};
use arrow_row::Rows;
use conveyor_model::Result;

use super::codec::{self, Encoding};
use crate::groups::GroupTable;

pub(super) struct Distinct {
    pub(super) encoding: Arc<Encoding>,
    pairs: GroupTable,
}

/// Encoded values, by group.
pub(super) struct Lists {
    values: Rows,
    /// Indices of `values`, ordered by group.
    order: Vec<u32>,
    /// Where each group begins in `order`, and where the last ends.
    starts: Vec<u32>,
}

impl Distinct {
    pub(super) fn new(encoding: Arc<Encoding>) -> Result<Self> {
        Ok(Self { pairs: GroupTable::new(&[DataType::UInt32, encoding.types[0].clone()])?, encoding })
    }

    pub(super) fn bytes(&self) -> usize {
        self.pairs.bytes()
    }

    pub(super) fn len(&self) -> usize {
        self.pairs.len()
    }

    pub(super) fn add(&mut self, groups: Vec<u32>, values: ArrayRef) -> Result<()> {
        self.add_pairs(&[Arc::new(UInt32Array::from(groups)), values])
    }

    /// Adds what [`Distinct::take_pairs`] gave.
    pub(super) fn add_pairs(&mut self, pairs: &[ArrayRef]) -> Result<()> {
        self.pairs.assign(pairs, pairs[0].len(), &mut Vec::new())
    }

    /// Adds the values that follow the count in stored states.
    pub(super) fn merge(&mut self, groups: &[u32], stored: &BinaryArray) -> Result<()> {
        let (mut owners, mut values) = (Vec::new(), Vec::new());
        for (group, stored) in groups.iter().zip(stored) {
            let Some(mut stored) = stored.filter(|stored| !stored.is_empty()) else { continue };
            codec::unsigned::<u64>(&mut stored).ok_or_else(codec::unreadable)?;
            while !stored.is_empty() {
                values.push(codec::bytes(&mut stored).ok_or_else(codec::unreadable)?);
                owners.push(*group);
            }
        }
        self.add(owners, self.encoding.arguments(values.into_iter())?)
    }

    /// Empties the set into a column of groups and a column of values.
    pub(super) fn take_pairs(&mut self) -> Result<Vec<ArrayRef>> {
        let pairs = self.pairs.keys(0..self.len());
        self.pairs.clear();
        pairs
    }

    /// Empties the set of a table with this many groups.
    pub(super) fn take_lists(&mut self, groups: usize) -> Result<Lists> {
        let pairs = self.take_pairs()?;
        let owners = pairs[0].as_primitive::<UInt32Type>().values();
        // A counting sort that fills each group from its end.
        let mut starts = vec![0; groups + 1];
        owners.iter().for_each(|group| starts[*group as usize] += 1);
        (0..groups).for_each(|group| starts[group + 1] += starts[group]);
        let mut order = vec![0; owners.len()];
        for (at, group) in owners.iter().enumerate().rev() {
            starts[*group as usize] -= 1;
            order[starts[*group as usize] as usize] = at as u32;
        }
        Ok(Lists { values: self.encoding.encode(&pairs[1..])?, order, starts })
    }
}

impl Lists {
    pub(super) fn of(&self, group: usize) -> impl ExactSizeIterator<Item = &[u8]> {
        let order = &self.order[self.starts[group] as usize..self.starts[group + 1] as usize];
        order.iter().map(|at| self.values.row(*at as usize).data())
    }
}
