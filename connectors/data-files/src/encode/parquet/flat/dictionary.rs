//! The dictionary of a column: its distinct values in the plain encoding, and a hash table of their codes.

use std::ops::Range;

use arrow::array::{Array as _, ArrayRef, AsArray as _};
use conveyor_model::distinct::Distinct;
use parquet::basic::Type;

use super::{put_text, width};
use crate::encode::parquet::DICTIONARY_BYTES;

const EMPTY: u16 = u16::MAX;
/// With up to so many values, each distinct text of a batch is looked up only once.
const FEW: usize = 256;

#[derive(Default)]
pub(super) struct Dictionary {
    pub(super) plain: Vec<u8>,
    /// For each code, its number, or the hash of its text and where that is.
    words: Vec<u64>,
    texts: Vec<Range<usize>>,
    /// Linear probing, so sparse that collisions are rare.
    slots: Vec<u16>,
}

#[inline(always)]
fn home(word: u64, slots: usize) -> usize {
    ((((word ^ word >> 32).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) * slots as u64) >> 32) as usize
}

#[inline(always)]
fn word<const N: usize>(number: &[u8; N]) -> u64 {
    let mut padded = [0; 8];
    padded[..N].copy_from_slice(number);
    u64::from_le_bytes(padded)
}

impl Dictionary {
    pub(super) fn len(&self) -> usize {
        self.words.len()
    }

    pub(super) fn memory(&self) -> usize {
        self.plain.capacity() + 8 * self.words.capacity() + 16 * self.texts.capacity() + 2 * self.slots.len()
    }

    /// Whether it must not take so many more values.
    pub(super) fn is_full(&self, more: usize) -> bool {
        self.plain.len() >= DICTIONARY_BYTES || self.len() + more >= usize::from(EMPTY)
    }

    pub(super) fn add_numbers<const N: usize>(&mut self, numbers: &[[u8; N]], codes: &mut Vec<u16>) {
        let (start, mut row) = (codes.len(), 0);
        codes.resize(start + numbers.len(), 0);
        loop {
            row += self.known_numbers(&numbers[row..], &mut codes[start + row..]);
            let Some(number) = numbers.get(row) else { return };
            self.plain.extend_from_slice(number);
            self.insert(word(number));
        }
    }

    /// Sets codes until a number is new, and returns how many. On its own, the loop stays in registers.
    #[inline(never)]
    fn known_numbers<const N: usize>(&self, numbers: &[[u8; N]], codes: &mut [u16]) -> usize {
        for (row, (number, code)) in numbers.iter().zip(codes).enumerate() {
            let Some(found) = self.find(word(number), |_| true) else { return row };
            *code = found;
        }
        numbers.len()
    }

    pub(super) fn add_texts(&mut self, values: &ArrayRef, codes: &mut Vec<u16>) {
        let texts = values.as_string_view();
        match (self.len() <= FEW.min(texts.len() / 4))
            .then(|| Distinct::of(std::slice::from_ref(values), FEW))
            .flatten()
        {
            Some(distinct) => {
                let known = Vec::from_iter(
                    distinct
                        .firsts
                        .values()
                        .iter()
                        .map(|row| self.add_text(texts.value(*row as usize).as_bytes())),
                );
                codes.extend(distinct.codes.iter().map(|code| known[*code as usize]));
            }
            None => codes.extend(texts.bytes_iter().map(|text| self.add_text(text))),
        }
    }

    #[inline]
    fn add_text(&mut self, text: &[u8]) -> u16 {
        let hash = const { ahash::RandomState::with_seeds(1, 2, 3, 4) }.hash_one(text);
        self.find(hash, |code| self.plain[self.texts[code].clone()] == *text).unwrap_or_else(|| {
            self.texts.push(put_text(text, &mut self.plain));
            self.insert(hash)
        })
    }

    #[inline(always)]
    fn find(&self, word: u64, is_equal: impl Fn(usize) -> bool) -> Option<u16> {
        let mut at = home(word, self.slots.len());
        loop {
            let code = *self.slots.get(at)?;
            if *self.words.get(usize::from(code))? == word && is_equal(code.into()) {
                return Some(code);
            }
            at = (at + 1) & (self.slots.len() - 1);
        }
    }

    #[inline(never)]
    fn insert(&mut self, word: u64) -> u16 {
        let mut first = self.len();
        self.words.push(word);
        if self.slots.len() < 3 * self.len() {
            (self.slots, first) = (vec![EMPTY; (4 * self.slots.len()).max(256)], 0);
        }
        for code in first..self.len() {
            let mut at = home(self.words[code], self.slots.len());
            while self.slots[at] != EMPTY {
                at = (at + 1) & (self.slots.len() - 1);
            }
            self.slots[at] = code as u16;
        }
        self.len() as u16 - 1
    }

    /// The values that these codes stand for, and how often.
    pub(super) fn uses(&self, codes: &[u16], physical: Type) -> impl Iterator<Item = (&[u8], usize)> {
        let (mut counts, width) = (vec![0_u32; self.len()], width(physical));
        codes.iter().for_each(|code| counts[usize::from(*code)] += 1);
        let value = move |code: usize| {
            &self.plain[self.texts.get(code).cloned().unwrap_or(code * width..(code + 1) * width)]
        };
        counts
            .into_iter()
            .enumerate()
            .filter(|(_, uses)| *uses > 0)
            .map(move |(code, uses)| (value(code), uses as usize))
    }
}
