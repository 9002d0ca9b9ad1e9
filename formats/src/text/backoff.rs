//! Pauses a decoder's fast path on input that it cannot read, where trying it costs more than it saves.

const LONGEST_PAUSE: usize = 4096;

/// A pause, counted in lines, that doubles with each failure in a row.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    length: usize,
    left: usize,
}

impl Backoff {
    /// Whether the next line is left to the scalar path.
    #[inline(always)]
    pub(crate) fn skips_line(&mut self) -> bool {
        let skips = self.left > 0;
        self.left -= usize::from(skips);
        skips
    }

    /// Records whether an attempt was worth its cost. The first two failures cause no pause.
    pub(crate) fn record(&mut self, paid: bool) {
        self.length = if paid { 0 } else { (2 * self.length + 1).min(LONGEST_PAUSE) };
        self.left = self.length / 4;
    }
}
