//! Decodes the hybrid of run-length encoding and bit packing, in which levels and dictionary codes are stored.

use bytes::{Buf as _, Bytes};
use conveyor_formats::varint;

pub(super) struct Hybrid {
    bytes: Bytes,
    bits: usize,
    /// The values that are left of the current run, and the one that it repeats unless it is packed.
    left: usize,
    repeated: Option<u32>,
    /// Unpacked values that were not asked for yet.
    spare: Vec<u32>,
}

impl Hybrid {
    pub(super) fn new(bytes: Bytes, bits: u8) -> Self {
        Self { bytes, bits: bits.into(), left: 0, repeated: None, spare: Vec::new() }
    }

    /// Bits without a header, as plain booleans are.
    pub(super) fn bitmap(bytes: Bytes) -> Self {
        Self { left: 8 * bytes.len(), ..Self::new(bytes, 1) }
    }

    fn begin_run(&mut self) -> Option<()> {
        let mut rest = &self.bytes[..];
        let header = u32::try_from(varint::unsigned(&mut rest)?).ok()? as usize;
        let length = self.bytes.len() - rest.len();
        self.bytes.advance(length);
        (self.left, self.repeated) = match header & 1 {
            0 => (header / 2, Some(self.bytes.try_get_uint_le(self.bits.div_ceil(8)).ok()? as u32)),
            _ => (header / 2 * 8, (self.bits == 0).then_some(0)),
        };
        (self.left > 0 && self.bits <= 32).then_some(())
    }

    /// Skips so many values if they are a run of ones.
    pub(super) fn skip_ones(&mut self, count: usize) -> Option<bool> {
        if self.left == 0 && self.spare.is_empty() {
            self.begin_run()?;
        }
        let are_ones = self.repeated == Some(1) && self.left >= count;
        self.left -= if are_ones { count } else { 0 };
        Some(are_ones)
    }

    /// Appends so many values.
    pub(super) fn read(&mut self, count: usize, out: &mut Vec<u32>) -> Option<()> {
        let end = out.len() + count;
        out.reserve(count + 8);
        out.append(&mut self.spare);
        while out.len() < end {
            if self.left == 0 {
                self.begin_run()?;
            }
            let (start, wanted) = (out.len(), self.left.min(end - out.len()));
            if let Some(value) = self.repeated {
                out.resize(start + wanted, value);
            } else {
                let packed = self.bytes.get(..wanted.div_ceil(8) * self.bits)?;
                UNPACK[self.bits - 1](packed, out);
                self.bytes.advance(packed.len());
            }
            self.left -= out.len() - start;
        }
        self.spare.extend(out.drain(end..));
        Some(())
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
