//! A content fingerprint that identifies a file regardless of its name and modification time.
//!
//! For text it is a position-weighted sum of the decompressed bytes, modulo a prime. Sums of parts read by
//! different subtasks or runs add up to the whole, so nothing is read twice.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use conveyor_model::Result;
use conveyor_model::hash::fnv1a;
use fearless_simd::{Level, dispatch};
use serde::{Deserialize, Serialize};

use super::identity::GONE;
use super::quarantine::is_content_error;
use super::sniff::format_of;
use super::split::{Progress, Split};
use crate::base::chunks;
use crate::base::config::{FileFormat, PACKED, SourceConfig};
use crate::base::decompress::{Compression, decompress};
use crate::base::listing::SourceFile;
use crate::codes;

/// 2^61 − 1, a prime.
const PRIME: u64 = (1 << 61) - 1;
/// Ratio between the weights of consecutive words.
const WEIGHT: u64 = 0x0b87_3593_cc9e_2d51;
/// Bytes of a word.
const WORD: usize = 8;
/// Words that are weighted and summed before each reduction.
const BLOCK: usize = 512;
/// Weights are cut into three parts of so many bits. A block's products of a part and half a word add up within 64 bits.
const PART_BITS: usize = 21;
/// The parts of the weights of a block's words, the lowest first.
static WEIGHTS: LazyLock<[[u32; BLOCK]; 3]> = LazyLock::new(|| {
    let part = |word: usize, part: usize| {
        (plus(weight(word as u64), 0) >> (part * PART_BITS)) as u32 % (1 << PART_BITS)
    };
    [0, 1, 2].map(|at| std::array::from_fn(|word| part(word, at)))
});
/// Bytes of a file that are read at a time.
const PIECE: u64 = 4 << 20;
/// Largest columnar file that is read separately to fingerprint it. It is usually cached.
const LONGEST: u64 = 256 << 20;

/// The fingerprint of a file's bytes from some offset up to the read position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Content {
    /// Start offset.
    #[serde(default, skip_serializing_if = "is_zero")]
    from: u64,
    sum: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn reduced(number: u64) -> u64 {
    (number & PRIME) + (number >> 61)
}

fn times(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    reduced((product as u64 & PRIME) + (product >> 61) as u64)
}

/// Adds two sums, fully reduced.
fn plus(a: u64, b: u64) -> u64 {
    let sum = reduced(a + b);
    if sum >= PRIME { sum - PRIME } else { sum }
}

/// The weight of the word at this index.
fn weight(mut number: u64) -> u64 {
    let (mut weight, mut power) = (1, WEIGHT);
    while number > 0 {
        if number & 1 == 1 {
            weight = times(weight, power);
        }
        power = times(power, power);
        number >>= 1;
    }
    weight
}

/// A word containing these bytes, starting at its byte `at`.
fn word(bytes: &[u8], at: usize) -> u64 {
    let mut word = [0; WORD];
    word[at..at + bytes.len()].copy_from_slice(bytes);
    reduced(u64::from_le_bytes(word))
}

/// The weighted sum of words, the first with weight 1.
fn sum_of_words(bytes: &[u8]) -> u64 {
    let (blocks, rest) = bytes.as_chunks::<{ WORD * BLOCK }>();
    let rest = rest.chunks(WORD).rev().fold(0, |sum, bytes| times(sum, WEIGHT) + word(bytes, 0));
    let (weights, step, mut sum, mut first) = (&*WEIGHTS, weight(BLOCK as u64), 0, 1);
    for block in blocks {
        sum = reduced(sum + times(dispatch!(Level::new(), _ => sum_of_block(block, weights)), first));
        first = times(first, step);
    }
    reduced(sum + times(reduced(rest), first))
}

/// Multiplies numbers of 32 bits only, so that the compiler can vectorize it.
#[inline(always)]
fn sum_of_block(block: &[u8; WORD * BLOCK], weights: &[[u32; BLOCK]; 3]) -> u64 {
    let mut sums = [(0, 0); 3];
    for (at, word) in block.as_chunks::<WORD>().0.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        for ((low, high), parts) in sums.iter_mut().zip(weights) {
            *low += (word & 0xFFFF_FFFF) * u64::from(parts[at]);
            *high += (word >> 32) * u64::from(parts[at]);
        }
    }
    sums.iter().rfold(0, |sum, (low, high)| reduced(times(sum, 1 << PART_BITS) + low + times(*high, 1 << 32)))
}

/// The sum of bytes that begin at `offset`.
fn sum_at(offset: u64, bytes: &[u8]) -> u64 {
    let at = (offset % WORD as u64) as usize;
    let (first, rest) = bytes.split_at(bytes.len().min((WORD - at) % WORD));
    let first = times(word(first, if first.is_empty() { 0 } else { at }), weight(offset / WORD as u64));
    plus(first, times(sum_of_words(rest), weight(offset.div_ceil(WORD as u64))))
}

impl Content {
    /// An empty fingerprint starting at `offset`.
    pub(crate) fn begin(offset: u64) -> Self {
        Self { from: offset, sum: 0 }
    }

    /// The fingerprint of a whole file with this sum.
    pub(crate) fn of_whole(sum: u64) -> Self {
        Self { from: 0, sum }
    }

    /// Adds the next bytes, which start at `offset`.
    pub(crate) fn push(&mut self, offset: u64, bytes: &[u8]) {
        self.sum = plus(self.sum, sum_at(offset, bytes));
    }

    /// Combines this with the fingerprint of the bytes before it. `None` if that is unknown.
    pub(crate) fn behind(self, before: Option<&Progress>) -> Option<Self> {
        match before {
            Some(at) if self.from > 0 => {
                let before = at.content.filter(|_| at.next == self.from)?;
                Some(Self { from: before.from, sum: plus(before.sum, self.sum) })
            }
            _ => Some(self),
        }
    }

    /// Combines a file's pieces, each given with its end offset. `None` if there is a gap.
    pub(crate) fn joined(pieces: impl Iterator<Item = (Option<Self>, u64)>) -> Option<Self> {
        let mut pieces: Vec<(Self, u64)> =
            pieces.map(|(one, next)| Some((one?, next))).collect::<Option<_>>()?;
        pieces.retain(|(piece, next)| piece.from < *next);
        pieces.sort_unstable_by_key(|(piece, _)| piece.from);
        pieces
            .iter()
            .try_fold((Self::default(), 0), |(all, end), (piece, next)| {
                (piece.from == end).then(|| (Self { from: 0, sum: plus(all.sum, piece.sum) }, *next))
            })
            .map(|(all, _)| all)
    }

    /// The sum, if it starts at the beginning of the file.
    pub(crate) fn whole(self) -> Option<u64> {
        (self.from == 0).then_some(self.sum)
    }
}

/// Fingerprints a columnar split up front: its reader seeks, so it cannot do so while reading.
pub(crate) async fn of_columns(split: &Split, config: &SourceConfig) -> Option<Content> {
    let is_text = matches!(split.file.format(config), Ok(FileFormat::Text(..)) | Err(_));
    if is_text || split.number != 0 {
        return None;
    }
    // Without it, fall back on modification times.
    sum_of_file(&split.file).await.ok().flatten().map(Content::of_whole)
}

/// The sum of a file's bytes, or of its ETag; `None` if that would take too long.
async fn sum_of_file(file: &SourceFile) -> Result<Option<u64>> {
    if !file.store.local {
        return Ok(file.etag.as_ref().map(|tag| fnv1a(tag) & PRIME));
    }
    match file.size > LONGEST {
        true => Ok(None),
        false => sum_of_range(file, 0..file.size).await.map(Some),
    }
}

async fn sum_of_range(file: &SourceFile, range: Range<u64>) -> Result<u64> {
    let mut sum = 0;
    for start in range.clone().step_by(PIECE as usize) {
        sum = chunks::fold(file, start..range.end.min(start + PIECE), sum, |sum, at, bytes| {
            plus(sum, sum_at(at, bytes))
        })
        .await?;
    }
    Ok(sum)
}

/// The sum of a range of decompressed bytes; `None` if the file ends earlier. With `whole` it must end there.
async fn sum_of_unpacked(
    file: &Arc<SourceFile>,
    how: Compression,
    config: &SourceConfig,
    range: Range<u64>,
    whole: bool,
) -> Result<Option<u64>> {
    let mut text = decompress(file, how, config.limits());
    let (mut sum, mut offset) = (0, 0);
    while offset < range.end || whole {
        let Some(piece) = text.next().await.transpose()? else { break };
        let from = range.start.saturating_sub(offset).min(piece.len() as u64) as usize;
        let to = range.end.saturating_sub(offset).min(piece.len() as u64) as usize;
        if from < to {
            sum = plus(sum, sum_at(offset + from as u64, &piece[from..to]));
        }
        offset += piece.len() as u64;
        if whole && offset > range.end {
            return Ok(None);
        }
    }
    Ok((offset >= range.end).then_some(sum))
}

/// The name without its compression extension.
pub(crate) fn unpacked(url: &str) -> &str {
    PACKED.iter().find_map(|end| url.strip_suffix(end)).unwrap_or(url)
}

/// The base name without its compression extension. It distinguishes files with equal content.
pub(crate) fn last_name(url: &str) -> &str {
    unpacked(url).rsplit('/').next().unwrap_or(url)
}

/// Hashes of the URLs that the file would have if compressed or decompressed.
pub(crate) fn twins(url: &str) -> Vec<u64> {
    let all = std::iter::once("").chain(PACKED).map(|end| format!("{}{end}", unpacked(url)));
    all.filter(|other| other != url).map(fnv1a).collect()
}

/// The length and sum of a whole file, decompressed if it is text. `None` if it has no sum, is not in its format, or
/// is uncompressed and has none of the given `lengths`.
/// Fails if the file cannot be reached, or changes meanwhile.
pub(crate) async fn measure(
    file: &Arc<SourceFile>,
    config: &SourceConfig,
    lengths: Option<&[u64]>,
) -> Result<Option<(u64, u64)>> {
    let measured = async {
        match format_of(file, config).await? {
            FileFormat::Text(_, how) if how != Compression::None => {
                let (mut text, mut all, mut length) =
                    (decompress(file, how, config.limits()), Content::begin(0), 0);
                while let Some(piece) = text.next().await.transpose()? {
                    all.push(length, &piece);
                    length += piece.len() as u64;
                }
                Ok(Some((length, all.sum)))
            }
            _ if lengths.is_some_and(|lengths| !lengths.contains(&file.size)) => Ok(None),
            FileFormat::Text(..) => Ok(Some((file.size, sum_of_range(file, 0..file.size).await?))),
            _ => sum_of_file(file).await.map(|sum| sum.map(|sum| (file.size, sum))),
        }
    };
    match measured.await {
        Err(e) if is_content_error(&e) => Ok(None),
        measured => measured,
    }
}

/// Whether a file contains what was read from another: all of it if that was finished, otherwise the prefix
/// read. False if this cannot be determined.
/// Fails if the file cannot be read. A file that changes during the check counts as different.
pub(crate) async fn holds(
    file: &Arc<SourceFile>,
    config: &SourceConfig,
    at: &Progress,
    done: bool,
) -> Result<bool> {
    let (Some(known), Ok(format)) = (at.content, format_of(file, config).await) else { return Ok(false) };
    let range = known.from..at.next;
    let whole = done && at.total.is_none();
    let sum = match format {
        FileFormat::Text(_, Compression::None) if file.size != if whole { at.next } else { at.size } => {
            return Ok(false);
        }
        FileFormat::Text(_, Compression::None) => sum_of_range(file, range).await.map(Some),
        FileFormat::Text(_, how) => sum_of_unpacked(file, how, config, range, whole).await,
        _ if file.size != at.size => return Ok(false),
        _ => sum_of_file(file).await,
    };
    match sum {
        Ok(sum) => Ok(sum == Some(known.sum)),
        Err(e) if GONE.contains(&e.code()) || e.code() == codes::FILE_CORRUPT => Ok(false),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(bytes: u64) -> Vec<u8> {
        (0..bytes).map(|n| (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8).collect()
    }

    #[test]
    fn blocks_have_the_sum_of_their_words() {
        let mixed = (0..3 * WORD * BLOCK + 13).map(|at| weight(at as u64) as u8).collect();
        for bytes in [mixed, vec![0xFF; 2 * WORD * BLOCK]] {
            let scalar = bytes.chunks(WORD).rfold(0, |sum, bytes| {
                (sum * u128::from(WEIGHT) + u128::from(word(bytes, 0))) % u128::from(PRIME)
            });
            assert_eq!(u128::from(sum_at(0, &bytes)), scalar);
        }
    }

    #[test]
    fn parts_add_up_to_the_whole_wherever_it_is_cut() {
        let text = [text(2800), vec![0xff; 2200]].concat();
        // The definition, computed byte by byte.
        let wanted = text.iter().enumerate().fold(0, |sum, (at, byte)| {
            plus(sum, times(reduced(u64::from(*byte) << (at % 8 * 8)), weight(at as u64 / 8)))
        });
        for cuts in [vec![], vec![1], vec![7, 8, 9], vec![64, 500, 501], vec![3, 999]] {
            let mut content = Content::begin(0);
            let ends = cuts.iter().copied().chain([text.len()]);
            ends.fold(0, |from, to| {
                content.push(from as u64, &text[from..to]);
                to
            });
            assert_eq!(content.whole(), Some(wanted), "{cuts:?}");
        }
    }

    #[test]
    fn a_change_of_one_byte_and_an_exchange_of_two_are_seen() {
        let text = text(5000);
        let sum = |text: &[u8]| sum_at(0, text);
        for at in (0..4999).step_by(7) {
            let (mut other, mut exchanged) = (text.clone(), text.clone());
            other[at] ^= 1;
            exchanged.swap(at, at + 1);
            assert_ne!(sum(&other), sum(&text), "{at}");
            assert!(exchanged == text || sum(&exchanged) != sum(&text), "{at}");
        }
    }

    #[test]
    fn pieces_of_a_file_are_joined_unless_one_lacks() {
        let text = text(100);
        let piece = |from: usize, to: usize| {
            let mut content = Content::begin(from as u64);
            content.push(from as u64, &text[from..to]);
            (Some(content), to as u64)
        };
        let all = Content::joined([piece(40, 100), piece(0, 40), (Some(Content::begin(30)), 30)].into_iter());
        assert_eq!(all, piece(0, 100).0);
        assert_eq!(Content::joined([piece(40, 100), piece(0, 39)].into_iter()), None);
        assert_eq!(Content::joined([piece(0, 40), (None, 100)].into_iter()), None);
    }
}
