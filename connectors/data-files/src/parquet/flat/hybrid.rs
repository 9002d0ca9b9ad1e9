//! Decodes the hybrid of run-length encoding and bit packing, in which levels and dictionary codes are stored.

use arrow::array::BooleanBufferBuilder;
use arrow::buffer::BooleanBuffer;
use bytes::{Buf as _, Bytes};
use conveyor_formats::varint;

use super::plain::leading;

pub(super) struct Hybrid {
    bytes: Bytes,
    bits: usize,
    /// The values that are left of the current run, and the one that it repeats unless it is packed.
    left: usize,
    repeated: Option<u32>,
    /// The number of the next value of a packed run, which begins with `bytes`.
    next: usize,
}

impl Hybrid {
    pub(super) fn new(bytes: Bytes, bits: u8) -> Self {
        Self { bytes, bits: bits.into(), left: 0, repeated: None, next: 0 }
    }

    /// Bits without a header, as plain booleans are.
    pub(super) fn bitmap(bytes: Bytes) -> Self {
        Self { left: 8 * bytes.len(), ..Self::new(bytes, 1) }
    }

    fn begin_run(&mut self) -> Option<()> {
        let mut rest = self.bytes.get(std::mem::take(&mut self.next) / 8 * self.bits..)?;
        let header = u32::try_from(varint::unsigned(&mut rest)?).ok()? as usize;
        let length = self.bytes.len() - rest.len();
        self.bytes.advance(length);
        (self.left, self.repeated) = match header & 1 {
            0 => (header / 2, Some(self.bytes.try_get_uint_le(self.bits.div_ceil(8)).ok()? as u32)),
            _ => (header / 2 * 8, (self.bits == 0).then_some(0)),
        };
        (self.left > 0 && self.bits <= 32).then_some(())
    }

    /// Consumes so many values, and calls `visit` with the number of those in each run.
    #[inline(always)]
    fn runs(&mut self, mut count: usize, mut visit: impl FnMut(&Self, usize)) -> Option<()> {
        while count > 0 {
            if self.left == 0 {
                self.begin_run()?;
            }
            let length = self.left.min(count);
            let end = if self.repeated.is_some() { 0 } else { self.next + length };
            if end * self.bits > 8 * self.bytes.len() {
                return None;
            }
            visit(self, length);
            (self.next, self.left, count) = (end, self.left - length, count - length);
        }
        Some(())
    }

    /// Reads single values of the current packed run.
    #[inline(always)]
    fn getter(&self) -> impl Fn(usize) -> u32 + Copy {
        let (bytes, bits) = (&self.bytes[..], self.bits);
        move |at| {
            (u64::from_le_bytes(leading(&bytes[at * bits / 8..])) >> (at * bits % 8) & ((1 << bits) - 1))
                as u32
        }
    }

    /// Reads so many values of one bit.
    pub(super) fn read_bits(&mut self, count: usize) -> Option<BooleanBuffer> {
        let mut out = BooleanBufferBuilder::new(count);
        self.runs(count, |run, length| match run.repeated {
            Some(value) => out.append_n(length, value != 0),
            None => out.append_packed_range(run.next..run.next + length, &run.bytes),
        })?;
        Some(out.finish())
    }

    /// Appends so many values.
    pub(super) fn read(&mut self, count: usize, out: &mut Vec<u32>) -> Option<()> {
        out.reserve(count);
        self.runs(count, |run, length| {
            if let Some(value) = run.repeated {
                return out.resize(out.len() + length, value);
            }
            let (end, first) = (run.next + length, run.next.div_ceil(8));
            out.extend((run.next..end.min(8 * first)).map(run.getter()));
            if 8 * first < end {
                UNPACK[run.bits - 1](&run.bytes[first * run.bits..end / 8 * run.bits], out);
                out.extend((end / 8 * 8..end).map(run.getter()));
            }
        })
    }

    /// Consumes so many values, and appends only those at the `chosen` places, which ascend.
    pub(super) fn read_chosen(&mut self, count: usize, mut chosen: &[u32], out: &mut Vec<u32>) -> Option<()> {
        let mut start = 0;
        out.reserve(chosen.len());
        self.runs(count, |run, length| {
            let own;
            (own, chosen) = chosen.split_at(
                chosen[..length.min(chosen.len())].partition_point(|at| (*at as usize) < start + length),
            );
            let (get, shift) = (run.getter(), run.next.wrapping_sub(start));
            match run.repeated {
                Some(value) => out.resize(out.len() + own.len(), value),
                None => out.extend(own.iter().map(move |at| get(shift.wrapping_add(*at as usize)))),
            }
            start += length;
        })
    }
}

type Unpack = fn(&[u8], &mut Vec<u32>);

macro_rules! widths {
    ($($bits:literal)*) => { [$(unpack::<$bits>),*] };
}

const UNPACK: [Unpack; 32] =
    widths!(1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31 32);

/// Eight values take `BITS` bytes.
fn unpack<const BITS: usize>(packed: &[u8], out: &mut Vec<u32>) {
    out.extend(packed.as_chunks::<BITS>().0.iter().flat_map(|group| {
        let mut values = [0; 8];
        for (at, value) in values.iter_mut().enumerate() {
            let (start, mut word) = ((at * BITS / 8).min(BITS.saturating_sub(8)), [0; 8]);
            word[..BITS.min(8)].copy_from_slice(&group[start..][..BITS.min(8)]);
            *value = (u64::from_le_bytes(word) >> (at * BITS - 8 * start) & ((1 << BITS) - 1)) as u32;
        }
        values
    }));
}
