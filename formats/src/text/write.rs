//! Values as text, for encoders and messages.

use super::scan::sixteen;

/// Bytes of a value shown in a message.
const SHOWN: usize = 60;

/// Formats a value for a message: truncated, with non-text bytes replaced.
pub(crate) fn shown(value: &[u8]) -> String {
    let cut = &value[..value.len().min(SHOWN)];
    let mut text = String::with_capacity(cut.len() + 5);
    text.push('`');
    for c in String::from_utf8_lossy(cut).chars() {
        if c.is_control() { text.extend(c.escape_debug()) } else { text.push(c) }
    }
    text + if value.len() > SHOWN { "…`" } else { "`" }
}

/// Bytes buffered before output: small enough to stay in the CPU cache.
const GATHERED: usize = 48 << 10;

/// Space that is always reserved for a short value.
pub(crate) const SHORT: usize = 64;

/// A text writer. Its buffer is initialized past the end, so that sixteen bytes can be stored at once even if
/// fewer are valid.
#[derive(Debug, Default)]
pub(crate) struct TextWriter {
    buffer: Vec<u8>,
    /// Bytes written.
    at: usize,
    /// Whether to write non-finite floats as words.
    pub(crate) words: bool,
    /// Writes years that have more than four digits.
    pub(crate) long_years: bool,
}

/// A short constant text.
#[derive(Debug, Clone)]
pub(crate) struct Fixed {
    head: [u8; 16],
    text: Box<[u8]>,
}

impl Fixed {
    /// Creates it from its bytes.
    pub(crate) fn new(text: &[u8]) -> Self {
        let mut head = [0; 16];
        let n = text.len().min(16);
        head[..n].copy_from_slice(&text[..n]);
        Self { head, text: text.into() }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.text
    }
}

/// Integer part and ten-thousandths of a double that is nearest to a decimal with at most four fraction
/// digits, as prices and measurements are. With up to fifteen digits, no other decimal that short round-trips
/// to it, so this is the shortest form, found by a division instead of a search.
#[inline(always)]
fn short_decimal(value: f64) -> Option<(u64, u64)> {
    // Smaller numbers are written with an exponent, larger ones have too many digits.
    if !(0.001..1e10).contains(&value) {
        return None;
    }
    let parts = (value * 1e4 + 0.5) as i64;
    (parts as f64 / 1e4 == value).then_some((parts as u64 / 10_000, parts as u64 % 10_000))
}

/// The first number with more than eight digits.
const NINE_DIGITS: u64 = 100_000_000;
/// Eight times the character `0`.
const ZEROS: u64 = u64::from_le_bytes([b'0'; 8]);

/// The digits of a number below [`NINE_DIGITS`], one per byte, first digit lowest. It is split in half three
/// times, all parts in parallel; the multiplications and shifts divide by 100 and by 10.
#[inline(always)]
fn eight_digits(number: u64) -> u64 {
    let fours = (number / 10_000) | (number % 10_000) << 32;
    let hundreds = (fours * 10_486) >> 20 & 0x7f_0000_007f;
    let twos = hundreds | (fours - 100 * hundreds) << 16;
    let tens = (twos * 103) >> 10 & 0x000f_000f_000f_000f;
    tens | (twos - 10 * tens) << 8
}

/// Writes an integer at the start of [`SHORT`] or more bytes, and returns its length.
#[inline(always)]
pub(super) fn write_integer(value: i64, space: &mut [u8]) -> usize {
    let sign = usize::from(value < 0);
    space[0] = b'-';
    sign + write_unsigned(value.unsigned_abs(), &mut space[sign..])
}

#[inline(always)]
fn write_unsigned(value: u64, space: &mut [u8]) -> usize {
    if value >= NINE_DIGITS {
        return write_long_unsigned(value, space);
    }
    let digits = eight_digits(value);
    let zeros = (digits | 1 << 56).trailing_zeros() as usize / 8;
    space[..8].copy_from_slice(&((digits | ZEROS) >> (8 * zeros)).to_le_bytes());
    8 - zeros
}

#[inline(never)]
fn write_long_unsigned(value: u64, space: &mut [u8]) -> usize {
    let len = write_unsigned(value / NINE_DIGITS, space);
    space[len..len + 8].copy_from_slice(&(eight_digits(value % NINE_DIGITS) | ZEROS).to_le_bytes());
    len + 8
}

/// As [`write_integer`] for a finite number, with the fewest digits that round-trip.
#[inline(always)]
pub(super) fn write_float(value: f64, space: &mut [u8]) -> usize {
    let Some((whole, fraction)) = short_decimal(value.abs()) else { return write_long_float(value, space) };
    let sign = usize::from(value < 0.0);
    space[0] = b'-';
    let len = sign + write_unsigned(whole, &mut space[sign..]);
    // The point and one to four digits, without trailing zeros.
    let digits = eight_digits(fraction) >> 32;
    let zeros = (digits as u32 | 1).leading_zeros() as usize / 8;
    space[len..len + 8].copy_from_slice(&((digits | ZEROS) << 8 | u64::from(b'.')).to_le_bytes());
    len + 5 - zeros
}

#[inline(never)]
fn write_long_float(value: f64, space: &mut [u8]) -> usize {
    let mut buffer = zmij::Buffer::new();
    let text = buffer.format_finite(value).as_bytes();
    space[..text.len()].copy_from_slice(text);
    text.len()
}

impl TextWriter {
    /// Reserves `more` bytes plus a short value.
    #[inline(always)]
    pub(crate) fn room(&mut self, more: usize) {
        if self.buffer.len() < self.at + more + SHORT {
            self.grow(more);
        }
    }

    /// Room for `more` bytes and a short value, to be filled directly. [`TextWriter::advance`] says how much of it counts.
    #[inline(always)]
    pub(crate) fn space(&mut self, more: usize) -> &mut [u8] {
        self.room(more);
        &mut self.buffer[self.at..self.at + more + SHORT]
    }

    #[inline(always)]
    pub(crate) fn advance(&mut self, bytes: usize) {
        self.at += bytes;
    }

    /// All space after what was written, to be filled directly.
    #[inline(always)]
    pub(crate) fn unused(&mut self) -> &mut [u8] {
        &mut self.buffer[self.at..]
    }

    /// Counts all but the last `bytes` of [`TextWriter::unused`] as written.
    #[inline(always)]
    pub(crate) fn leave_unused(&mut self, bytes: usize) {
        self.at = self.buffer.len() - bytes;
    }

    /// Reserves space and writes the first `count` of sixteen bytes in quotes.
    #[inline(always)]
    pub(crate) fn quoted(&mut self, bytes: [u8; 16], count: usize) {
        let space = self.space(0);
        space[0] = b'"';
        space[1..17].copy_from_slice(&bytes);
        space[1 + count] = b'"';
        self.advance(count + 2);
    }

    #[cold]
    fn grow(&mut self, more: usize) {
        let needed = (self.at + more + SHORT).max(2 * self.buffer.len()).max(2 * GATHERED);
        self.buffer.resize(needed, 0);
    }

    /// Bytes written and not yet sent.
    pub(crate) fn at(&self) -> usize {
        self.at
    }

    /// What was written from `at` on.
    pub(crate) fn since(&self, at: usize) -> &[u8] {
        &self.buffer[at..self.at]
    }

    /// Discards what was written from `at` on.
    pub(crate) fn back(&mut self, at: usize) {
        self.at = at;
    }

    /// Flushes to `out` if enough is buffered.
    #[inline(always)]
    pub(crate) fn send(&mut self, out: &mut Vec<u8>) {
        if self.at >= GATHERED {
            self.flush(out);
        }
    }

    /// Flushes to `out`.
    pub(crate) fn flush(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.buffer[..self.at]);
        self.clear();
    }

    /// Discards all that was written.
    #[inline]
    pub(crate) fn clear(&mut self) {
        self.at = 0;
        // Do not keep a huge buffer because of one huge value.
        if self.buffer.len() > 16 * GATHERED {
            self.buffer = Vec::new();
        }
    }

    /// Writes a byte; space must be reserved.
    #[inline(always)]
    pub(crate) fn byte(&mut self, byte: u8) {
        self.buffer[self.at] = byte;
        self.at += 1;
    }

    /// Writes bytes; space must be reserved.
    #[inline(always)]
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.buffer[self.at..self.at + bytes.len()].copy_from_slice(bytes);
        self.at += bytes.len();
    }

    /// Writes the first `count` of sixteen bytes; space must be reserved for all.
    #[inline(always)]
    pub(crate) fn part(&mut self, bytes: [u8; 16], count: usize) {
        self.buffer[self.at..self.at + 16].copy_from_slice(&bytes);
        self.at += count;
    }

    /// Reserves space and writes a constant.
    #[inline(always)]
    pub(crate) fn fixed(&mut self, text: &Fixed) {
        self.room(text.text.len());
        if text.text.len() <= 16 {
            self.part(text.head, text.text.len());
        } else {
            self.bytes(&text.text);
        }
    }

    /// Writes bytes of any length, sixteen at a time.
    #[inline(always)]
    pub(crate) fn plain(&mut self, bytes: &[u8]) {
        self.room(bytes.len());
        let mut at = 0;
        while let Some(chunk) = sixteen(bytes, at) {
            self.part(chunk, 16);
            at += 16;
        }
        self.bytes(&bytes[at..]);
    }

    /// Writes an integer.
    pub(crate) fn integer(&mut self, value: i64) {
        self.at += write_integer(value, self.space(0));
    }

    /// Writes an unsigned integer.
    pub(crate) fn unsigned(&mut self, value: u64) {
        self.at += write_unsigned(value, self.space(0));
    }

    /// Writes a finite number with the fewest digits that round-trip.
    pub(crate) fn float(&mut self, value: f64) {
        self.at += write_float(value, self.space(0));
    }

    /// The same in single precision.
    pub(crate) fn float32(&mut self, value: f32) {
        self.room(0);
        let mut text = zmij::Buffer::new();
        self.bytes(text.format_finite(value).as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn written(value: f64) -> String {
        let mut pen = TextWriter::default();
        pen.float(value);
        let mut out = Vec::new();
        pen.flush(&mut out);
        String::from_utf8(out).expect("digits")
    }

    fn searched(value: f64) -> String {
        zmij::Buffer::new().format_finite(value).to_owned()
    }

    #[test]
    fn numbers_are_as_short_as_can_be() {
        let edges =
            [0.0, -0.0, 0.001, 0.0009, 0.0001, 1e-5, 1e10, 9_999_999_999.999_9, 1e15, 1e16, 1e300, 5e-324];
        for value in edges.into_iter().chain([0.1 + 0.2, 1.0, 500.0, 984.59, 905.8228, -12.5, f64::MAX]) {
            assert_eq!(written(value), searched(value));
        }
    }

    #[test]
    fn integers_have_the_digits_that_the_standard_library_gives_them() {
        let edges = (0..19).flat_map(|power| [-1, 0, 1].map(|near| 10_i64.pow(power) + near));
        // Each value of either half of eight digits.
        let halves = (0..10_000).flat_map(|half| [half, half * 10_001]);
        let mut pen = TextWriter::default();
        for value in edges.chain(halves).flat_map(|value| [value, -value]).chain([i64::MIN, i64::MAX]) {
            pen.integer(value);
            assert_eq!(pen.since(0), value.to_string().as_bytes());
            pen.back(0);
        }
        pen.unsigned(u64::MAX);
        assert_eq!(pen.since(0), u64::MAX.to_string().as_bytes());
    }

    proptest! {
        #[test]
        fn decimals_are_written_alike(digits in 0u64..100_000_000_000_000, scale in 0usize..6, minus: bool) {
            let value = digits as f64 / [1.0, 1e1, 1e2, 1e3, 1e4, 1e5][scale] * if minus { -1.0 } else { 1.0 };
            prop_assert_eq!(written(value), searched(value));
            prop_assert_eq!(written(value * 0.92), searched(value * 0.92));
            prop_assert_eq!(written(value.next_up()), searched(value.next_up()));
        }

        #[test]
        fn all_numbers_are_written_alike(value in prop::num::f64::NORMAL | prop::num::f64::SUBNORMAL | prop::num::f64::ZERO) {
            prop_assert_eq!(written(value), searched(value));
        }
    }
}
