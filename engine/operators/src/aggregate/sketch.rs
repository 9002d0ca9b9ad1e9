//! `approx_distinct`: a list of short hashes while there are few, then HyperLogLog with a standard error of 0.8 %.
//! Both depend only on the set of values.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array};
use conveyor_model::Result;
use smallvec::SmallVec;

use super::accumulator::{Function, Overflows, States};
use super::codec::Encoding;
use crate::partition::hash_key;

const REGISTER_BITS: u32 = 14;
const REGISTERS: usize = 1 << REGISTER_BITS;
/// A stored list is shorter than the registers, which tells the two apart.
const MAX_LISTED: usize = 2048;
/// The bits of a short hash that hold its rank. The others are the top 26 bits of the full hash.
const RANK: u32 = 0x3f;

pub(super) struct ApproxDistinct(pub(super) Encoding);

pub(super) enum Sketch {
    /// Short hashes, ascending.
    Listed(SmallVec<u32, 4>),
    /// The greatest rank for each value of the top bits.
    Registers(Box<[u8]>),
}

impl Default for Sketch {
    fn default() -> Self {
        Self::Listed(SmallVec::new())
    }
}

impl Sketch {
    fn insert(&mut self, short: u32) {
        if let Self::Listed(list) = self {
            let Err(at) = list.binary_search(&short) else { return };
            if list.len() < MAX_LISTED {
                return list.insert(at, short);
            }
        }
        let register = &mut self.registers()[(short >> (32 - REGISTER_BITS)) as usize];
        *register = (*register).max((short & RANK) as u8);
    }

    /// Converts a list first.
    fn registers(&mut self) -> &mut [u8] {
        if let Self::Listed(list) = self {
            let list = std::mem::take(list);
            *self = Self::Registers(vec![0; REGISTERS].into());
            list.into_iter().for_each(|short| self.insert(short));
        }
        let Self::Registers(registers) = self else { unreachable!("a list was just converted") };
        registers
    }

    /// Ertl's estimator, in which a series replaces the weight of empty registers. It needs no table of biases.
    fn estimate(&self) -> i64 {
        let registers = match self {
            Self::Listed(list) => return list.len() as i64,
            Self::Registers(registers) => registers,
        };
        let mut ranks = [0u32; RANK as usize + 1];
        registers.iter().for_each(|rank| ranks[usize::from(*rank) & RANK as usize] += 1);
        let used = ranks[1..].iter().rfold(0.0, |sum, count| (sum + f64::from(*count)) / 2.0);
        let all = REGISTERS as f64;
        let mut power = f64::from(ranks[0]) / all;
        let mut empty = power;
        for term in 0..32 {
            power *= power;
            empty += power * f64::from(1u32 << term);
        }
        (all * all / (2.0 * std::f64::consts::LN_2 * (used + all * empty))).round() as i64
    }
}

impl Function for ApproxDistinct {
    type State = Sketch;

    fn add(&self, states: &mut States<Self>, groups: &[u32], operands: &[ArrayRef]) -> Result<()> {
        states.update(groups, &self.0.encode(operands)?, |sketch, value| {
            let hash = hash_key(value.data());
            sketch.insert(((hash >> 32) as u32 & !RANK) | (hash.trailing_zeros().min(38) + 1));
        });
        Ok(())
    }

    fn merge(&self, sketch: &mut Sketch, stored: &[u8]) -> Option<()> {
        if stored.len() == REGISTERS {
            sketch.registers().iter_mut().zip(stored).for_each(|(held, rank)| *held = (*held).max(*rank));
            return Some(());
        }
        let (list, []) = stored.as_chunks::<4>() else { return None };
        list.iter().for_each(|short| sketch.insert(u32::from_le_bytes(*short)));
        Some(())
    }

    fn write(sketch: &Sketch, out: &mut Vec<u8>) {
        match sketch {
            Sketch::Listed(list) => out.extend(list.iter().flat_map(|short| short.to_le_bytes())),
            Sketch::Registers(registers) => out.extend_from_slice(registers),
        }
    }

    fn finish(&self, sketches: &[Sketch], _: &mut Overflows) -> Result<ArrayRef> {
        Ok(Arc::new(Int64Array::from_iter_values(sketches.iter().map(Sketch::estimate))))
    }

    fn heap(sketch: &Sketch) -> usize {
        match sketch {
            Sketch::Listed(list) => usize::from(list.spilled()) * list.capacity() * size_of::<u32>(),
            Sketch::Registers(_) => REGISTERS,
        }
    }
}
