//! Aggregates that need all values of a group: percentiles, `mode`, lists, and sums of distinct values.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, Float64Array, ListArray, StringViewArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{Field, Float64Type};
use conveyor_expr::{AggregateFunction, Extended};
use conveyor_model::Result;

use super::accumulator::{self, Count, Function, Overflows, States};
use super::codec::{self, Encoding};
use super::sum::sum_of;
use crate::layout::kernel;

/// The limit of a list or text, as for those that expressions make.
const MAX_VALUE_BYTES: u64 = 8 << 20;
/// A bag is compacted when it has doubled, and grown by this much.
const SLACK_BYTES: usize = 4096;

pub(super) struct BagFunction {
    pub(super) function: Extended,
    pub(super) encoding: Encoding,
}

/// Encoded operands, and how often they occur.
type Entry<'a> = (&'a [u8], u64);

/// Entries in their stored form. They may repeat.
#[derive(Default)]
pub(super) struct Bag {
    stored: Vec<u8>,
    compacted_bytes: usize,
}

pub(super) fn write_entry((operands, count): Entry<'_>, out: &mut Vec<u8>) {
    codec::put_bytes(operands, out);
    codec::put_unsigned(count, out);
}

fn read_entry<'a>(stored: &mut &'a [u8]) -> Option<Entry<'a>> {
    codec::bytes(stored).zip(codec::unsigned(stored))
}

impl Bag {
    fn add(&mut self, entry: Entry<'_>) {
        write_entry(entry, &mut self.stored);
        if self.stored.len() > 2 * self.compacted_bytes + SLACK_BYTES {
            let mut stored = Vec::new();
            self.sorted().into_iter().for_each(|entry| write_entry(entry, &mut stored));
            *self = Self { compacted_bytes: stored.len(), stored };
        }
    }

    fn sorted(&self) -> Vec<Entry<'_>> {
        let mut rest = self.stored.as_slice();
        let mut entries = Vec::from_iter(std::iter::from_fn(|| read_entry(&mut rest)));
        entries.sort();
        entries.dedup_by(|next, kept| {
            kept.1 += if next.0 == kept.0 { next.1 } else { 0 };
            next.0 == kept.0
        });
        entries
    }
}

fn total(entries: &[Entry<'_>]) -> f64 {
    entries.iter().map(|(_, count)| count).sum::<u64>() as f64
}

/// The value at this position, from 0.
fn nth<'a>(entries: &[Entry<'a>], position: f64) -> Option<&'a [u8]> {
    let mut seen = 0;
    entries.iter().find_map(|(operands, count)| {
        seen += count;
        (seen > position as u64).then_some(*operands)
    })
}

impl BagFunction {
    fn interpolated(&self, groups: &[Vec<Entry<'_>>], fraction: f64) -> Result<ArrayRef> {
        let position = |entries| (total(entries) - 1.0) * fraction;
        let [low, high] = [f64::floor, f64::ceil]
            .map(|round| self.encoding.or_nulls(groups.iter().map(|of| nth(of, round(position(of))))));
        let (low, high) = (low?, high?);
        let pairs = low.as_primitive::<Float64Type>().iter().zip(high.as_primitive::<Float64Type>().values());
        let between = pairs.zip(groups).map(|((low, high), of)| {
            let (low, share) = (low?, position(of).fract());
            Some(match high - low {
                _ if share == 0.0 => low,
                distance if distance.is_finite() => low + distance * share,
                _ => low * (1.0 - share) + high * share,
            })
        });
        Ok(Arc::new(between.collect::<Float64Array>()))
    }

    fn lists(
        &self,
        mut groups: Vec<Vec<Entry<'_>>>,
        separator: Option<&str>,
        overflows: &mut Overflows,
    ) -> Result<ArrayRef> {
        let values = self.encoding.arguments(groups.iter().flatten().map(|entry| entry.0))?;
        let (sizes, mut first, mut rows) = (conveyor_expr::value_sizes(&values), 0, Vec::new());
        for (group, entries) in groups.iter_mut().enumerate() {
            let size = |row| {
                separator.map_or_else(
                    || sizes(row).max(1),
                    |between| (between.len() + values.as_string_view().value(row).len()) as u64,
                )
            };
            let bytes: u64 = entries.iter().zip(first..).map(|((_, count), row)| count * size(row)).sum();
            let own = first as u32..;
            first += entries.len();
            if bytes > MAX_VALUE_BYTES {
                overflows.push((group, format!("{bytes} bytes long")));
                entries.clear();
            }
            rows.extend(
                entries
                    .iter()
                    .zip(own)
                    .flat_map(|((_, count), row)| std::iter::repeat_n(row, *count as usize)),
            );
        }
        let values =
            arrow::compute::take(&values, &arrow::array::UInt32Array::from(rows), None).map_err(kernel)?;
        let offsets = OffsetBuffer::from_lengths(groups.iter().map(|entries| total(entries) as usize));
        let nulls = NullBuffer::from_iter(groups.iter().map(|entries| !entries.is_empty()));
        let lists = ListArray::new(
            Arc::new(Field::new_list_field(values.data_type().clone(), true)),
            offsets,
            values,
            Some(nulls),
        );
        let Some(separator) = separator else { return Ok(Arc::new(lists)) };
        let joined = lists
            .iter()
            .map(|list| Some(Vec::from_iter(list?.as_string_view().iter().flatten()).join(separator)));
        Ok(Arc::new(joined.collect::<StringViewArray>()))
    }
}

impl Function for BagFunction {
    type State = Bag;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        states.update(groups, &self.encoding.encode(operands)?, |bag, row| bag.add((row.data(), 1)));
        Ok(())
    }

    fn merge(&self, bag: &mut Bag, mut stored: &[u8]) -> Option<()> {
        while !stored.is_empty() {
            bag.add(read_entry(&mut stored)?);
        }
        Some(())
    }

    fn write(bag: &Bag, out: &mut Vec<u8>) {
        out.extend_from_slice(&bag.stored);
    }

    fn finish(&self, bags: &[Bag], overflows: &mut Overflows) -> Result<ArrayRef> {
        let mut groups = Vec::from_iter(bags.iter().map(Bag::sorted));
        match self.function {
            Extended::Percentile { fraction, is_continuous: true } => self.interpolated(&groups, fraction),
            Extended::Percentile { fraction, .. } => {
                let position = |rows: f64| rows - (rows - rows * fraction).floor() - 1.0;
                self.encoding.or_nulls(groups.iter().map(|of| nth(of, position(total(of)))))
            }
            Extended::Distinct(function) => {
                let mut inner = match function {
                    AggregateFunction::Count => accumulator::of(Count),
                    _ => sum_of(&self.encoding.types[0], function),
                };
                let owners = groups
                    .iter()
                    .zip(0..)
                    .flat_map(|(entries, group)| std::iter::repeat_n(group, entries.len()));
                inner.resize(groups.len());
                inner.add(
                    &Vec::from_iter(owners),
                    &[self.encoding.arguments(groups.iter().flatten().map(|entry| entry.0))?],
                )?;
                inner.finish(0..groups.len(), overflows)
            }
            Extended::List { is_distinct, ref separator } => {
                groups.iter_mut().flatten().filter(|_| is_distinct).for_each(|entry| entry.1 = 1);
                self.lists(groups, separator.as_deref(), overflows)
            }
            Extended::Mode => self
                .encoding
                .or_nulls(groups.iter().map(|of| Some(of.iter().rev().max_by_key(|entry| entry.1)?.0))),
            Extended::Covariance { .. } | Extended::Correlation => unreachable!("these have sums, not a bag"),
        }
    }

    fn heap(bag: &Bag) -> usize {
        bag.stored.capacity()
    }
}
