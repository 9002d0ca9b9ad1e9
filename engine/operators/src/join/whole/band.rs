//! An interval index for a table whose rows all have one key, so that a join on `x BETWEEN low AND high` does not test every pair.
//!
//! Each row of either input is an interval, possibly a single point, and only overlapping intervals can match. Bounds are mapped to
//! numbers in a way that may make different values equal, but never reverses them. The join's condition then tests the candidates.

use arrow::array::{ArrayRef, AsArray, UInt32Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type};
use conveyor_model::Result;

use super::rows::Rows;
use crate::layout::kernel;

/// The lower and the upper bound of each row; `None` if either is null.
type Intervals = Vec<Option<(i128, i128)>>;

pub(super) struct BandIndex {
    /// The lower bound and the number of each row, ascending.
    rows: Vec<(i128, u32)>,
    /// A binary tree in heap order, whose leaves are `rows`: the greatest upper bound below each node.
    highest: Vec<i128>,
}

/// The rows of a chunk that are being looked up.
pub(super) struct BandProbe {
    intervals: Intervals,
    /// The current row, and the first place in the index that it has not passed.
    row: usize,
    place: usize,
}

/// Whether values of this type can be bounds.
pub(in crate::join) fn takes(of: &DataType) -> bool {
    of.is_numeric()
        || of.is_string()
        || matches!(of, DataType::Date32 | DataType::Timestamp(..) | DataType::Time64(_))
}

fn bounds(values: &ArrayRef) -> Result<Vec<Option<i128>>> {
    let typed = |to| cast(values, &to).map_err(kernel);
    let of_text = |text: &str| {
        i128::from_be_bytes(std::array::from_fn(|at| text.as_bytes().get(at).copied().unwrap_or(0)))
            ^ i128::MIN
    };
    let of_float = |value: f64| match i128::from(value.abs().to_bits()) {
        _ if value.is_nan() => i128::MAX,
        magnitude if value < 0.0 => -magnitude,
        magnitude => magnitude,
    };
    Ok(match values.data_type() {
        DataType::Decimal128(..) => values.as_primitive::<Decimal128Type>().iter().collect(),
        of if of.is_string() => {
            typed(DataType::Utf8View)?.as_string_view().iter().map(|text| text.map(of_text)).collect()
        }
        of if of.is_signed_integer() || of.is_temporal() => typed(DataType::Int64)?
            .as_primitive::<Int64Type>()
            .iter()
            .map(|value| value.map(i128::from))
            .collect(),
        _ => typed(DataType::Float64)?
            .as_primitive::<Float64Type>()
            .iter()
            .map(|value| value.map(of_float))
            .collect(),
    })
}

fn intervals(rows: &Rows, [low, high]: [usize; 2]) -> Result<Intervals> {
    Ok(bounds(&rows.column(low)?)?
        .into_iter()
        .zip(bounds(&rows.column(high)?)?)
        .map(|(low, high)| low.zip(high))
        .collect())
}

impl BandIndex {
    /// The most bytes for each row, also while it is built.
    pub(super) const ROW_BYTES: usize = 144;

    pub(super) fn new(table: &Rows, columns: [usize; 2]) -> Result<Self> {
        let all = intervals(table, columns)?;
        let mut rows = Vec::from_iter(
            all.iter().zip(0..).filter_map(|(interval, row)| Some((interval.as_ref()?.0, row))),
        );
        rows.sort_unstable();
        let leaves = rows.len().next_power_of_two();
        let mut highest = vec![i128::MIN; 2 * leaves];
        for (leaf, (_, row)) in highest[leaves..].iter_mut().zip(&rows) {
            *leaf = all[*row as usize].map_or(i128::MIN, |(_, high)| high);
        }
        (1..leaves).rev().for_each(|node| highest[node] = highest[2 * node].max(highest[2 * node + 1]));
        Ok(Self { rows, highest })
    }

    /// The first place from `start` on whose upper bound is at least `low`.
    fn next(&self, start: usize, low: i128) -> Option<usize> {
        let leaves = self.highest.len() / 2;
        let mut node = (start < self.rows.len()).then_some(leaves + start)?;
        while self.highest[node] < low {
            // The largest subtree that begins right after this one.
            node = Some(node >> node.trailing_ones()).filter(|left| *left > 0)? + 1;
        }
        while node < leaves {
            node = 2 * node + usize::from(self.highest[2 * node] < low);
        }
        Some(node - leaves)
    }
}

impl BandProbe {
    /// `has_key` says for each row whether it has the key of the table.
    pub(super) fn new(
        chunk: &Rows,
        columns: [usize; 2],
        has_key: impl Iterator<Item = bool>,
    ) -> Result<Self> {
        let all = intervals(chunk, columns)?.into_iter().zip(has_key);
        Ok(Self {
            intervals: all.map(|(interval, has_key)| interval.filter(|_| has_key)).collect(),
            row: 0,
            place: 0,
        })
    }

    /// Up to `limit` further candidates: the rows of the chunk, and those of the table.
    pub(super) fn pairs(&mut self, index: &BandIndex, limit: usize) -> (UInt32Array, UInt32Array) {
        let (mut rows, mut found) = (Vec::new(), Vec::new());
        while rows.len() < limit
            && let Some(interval) = self.intervals.get(self.row)
        {
            match interval.and_then(|(low, high)| {
                index.next(self.place, low).filter(|place| index.rows[*place].0 <= high)
            }) {
                Some(place) => {
                    rows.push(self.row as u32);
                    found.push(index.rows[place].1);
                    self.place = place + 1;
                }
                None => (self.row, self.place) = (self.row + 1, 0),
            }
        }
        (rows.into(), found.into())
    }

    pub(super) fn has_more(&self) -> bool {
        self.row < self.intervals.len()
    }
}
