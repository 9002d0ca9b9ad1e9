//! Continuous percentiles, such as the median. The stored state is that of a [bag](super::bag); in memory its floats are integers.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Float64Array};
use arrow::datatypes::Float64Type;
use conveyor_model::Result;
use conveyor_model::floats::canonical;

use super::accumulator::{Function, Overflows, States};
use super::bag::{SLACK_BYTES, next_limit, nth, total};
use super::codec;
use super::extreme::ordered;

/// What precedes a float in a stored entry: the length of its row encoding, and that encoding's flag for a value.
const PREFIX: [u8; 2] = [9, 1];

/// With its fraction.
pub(super) struct Percentile(pub(super) f64);

#[derive(Default)]
pub(super) struct Values {
    /// A value and how often it occurs. Values may repeat.
    entries: Vec<(i64, u64)>,
    limit: usize,
}

impl Values {
    #[inline]
    fn push(&mut self, entry: (i64, u64)) {
        self.entries.push(entry);
        if size_of_val(&self.entries[..]) > self.limit + SLACK_BYTES {
            self.compact();
        }
    }

    #[cold]
    fn compact(&mut self) {
        let before = size_of_val(&self.entries[..]);
        self.entries.sort_unstable_by_key(|entry| entry.0);
        self.entries.dedup_by(|next, kept| {
            kept.1 += if next.0 == kept.0 { next.1 } else { 0 };
            next.0 == kept.0
        });
        self.limit = next_limit(before, size_of_val(&self.entries[..]));
    }

    fn percentile(&self, fraction: f64) -> Option<f64> {
        let (position, mut entries) = ((total(&self.entries) - 1.0) * fraction, self.entries.clone());
        let mut value =
            |position| nth(&mut entries, position).map(|number| f64::from_bits(ordered(number) as u64));
        let (low, share) = (value(position.floor())?, position.fract());
        if share == 0.0 {
            return Some(low);
        }
        let high = value(position.ceil())?;
        Some(if (high - low).is_finite() {
            low + (high - low) * share
        } else {
            low * (1.0 - share) + high * share
        })
    }
}

impl Function for Percentile {
    type State = Values;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        let floats = canonical(&operands[0]);
        states.update(groups, floats.as_primitive::<Float64Type>().values(), |all, value| {
            all.push((ordered(value.to_bits() as i64), 1))
        });
        Ok(())
    }

    fn merge(&self, all: &mut Values, mut stored: &[u8]) -> Option<()> {
        while !stored.is_empty() {
            let value;
            (value, stored) = stored.strip_prefix(&PREFIX)?.split_first_chunk()?;
            all.push((i64::from_be_bytes(*value) ^ i64::MIN, codec::unsigned(&mut stored)?));
        }
        Some(())
    }

    fn combine(&self, all: &mut Values, other: &Values) {
        other.entries.iter().for_each(|entry| all.push(*entry));
    }

    fn write(all: &Values, out: &mut Vec<u8>) {
        for (value, count) in &all.entries {
            out.extend_from_slice(&PREFIX);
            out.extend_from_slice(&(value ^ i64::MIN).to_be_bytes());
            codec::put_unsigned(*count, out);
        }
    }

    fn finish(&self, states: &[Values], _: &mut Overflows) -> Result<ArrayRef> {
        Ok(Arc::new(states.iter().map(|all| all.percentile(self.0)).collect::<Float64Array>()))
    }

    fn heap(all: &Values) -> usize {
        all.entries.capacity() * size_of::<(i64, u64)>()
    }
}
