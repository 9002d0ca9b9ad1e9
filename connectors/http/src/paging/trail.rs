//! A bounded memory of the pages of one poll, which recognizes a page that comes again.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// How many of the first pages, and of the latest, are remembered.
pub(super) const REMEMBERED: u64 = 256;

/// The pages before one. Stored as part of the position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Trail {
    pub(super) pages: u64,
    /// Records of the largest page.
    pub(super) largest: usize,
    /// Empty pages since the last record.
    pub(super) empty: u64,
    /// Whether the previous page announced another.
    pub(super) more: Option<bool>,
    /// Hash of the previous page's first record, if that page named itself as the next.
    pub(super) head: Option<u64>,
    /// Hashes of the fields that could identify the records of the last page that had any.
    pub(super) keys: Vec<u64>,
    /// Pages in a row that may have repeated the one before.
    pub(super) similar: u64,
    /// Hashes of the first pages, and of each whose number is a power of two: any cycle includes one of those in the end.
    kept: Vec<[u64; 2]>,
    /// Hashes of the latest pages.
    latest: VecDeque<[u64; 2]>,
}

impl Trail {
    pub(super) fn is_empty(&self) -> bool {
        self.pages == 0
    }

    /// Whether a remembered page has this hash for its URL or its records.
    pub(super) fn has(&self, hash: u64) -> bool {
        self.kept.iter().chain(&self.latest).any(|hashes| hashes.contains(&hash))
    }

    /// Adds a page, with the hashes of its URL and its records.
    pub(super) fn add(&mut self, hashes: [u64; 2], count: usize) {
        self.pages += 1;
        self.largest = self.largest.max(count);
        self.empty = if count == 0 { self.empty + 1 } else { 0 };
        if self.pages <= REMEMBERED || self.pages.is_power_of_two() {
            return self.kept.push(hashes);
        }
        if self.latest.len() as u64 == REMEMBERED {
            self.latest.pop_front();
        }
        self.latest.push_back(hashes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cycle_of_any_length_is_found_in_bounded_memory() {
        for (start, length, found_at) in [(0, 2000, 2000), (900, 200, 1100), (600, 700, 1723)] {
            let mut trail = Trail::default();
            let pages =
                (0..).map(|step: u64| if step < start { step } else { start + (step - start) % length });
            let new = pages.take_while(|page| {
                let is_new = !trail.has(*page);
                trail.add([*page; 2], 1);
                is_new
            });
            assert_eq!(new.count(), found_at);
            assert!(trail.kept.len() + trail.latest.len() < 2 * REMEMBERED as usize + 64);
        }
    }
}
