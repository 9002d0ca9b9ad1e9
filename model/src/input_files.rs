//! The files with which a rebuild starts, and whether some are lost since an earlier start.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::hash::fnv1a;

/// The number of lines in the sample of a file.
const SAMPLE_LINES: usize = 64;
/// A single line changes in any correction.
const LEAST_LINES: usize = 2;

/// What is known about each file, by a hash of its location. A URL may contain a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputFiles {
    sizes: BTreeMap<u64, u64>,
    /// The smallest hashes of a file's lines, so that their order does not matter.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    samples: BTreeMap<u64, BTreeSet<u32>>,
}

impl InputFiles {
    /// Adds a file.
    pub fn insert(&mut self, location: &str, bytes: u64) {
        self.sizes.insert(fnv1a(location), bytes);
    }

    /// Adds a sample of a file's lines. Each run must pass the same part of the file, such as its start.
    pub fn sample<'a>(&mut self, location: &str, lines: impl Iterator<Item = &'a [u8]>) {
        // The multiplication spreads the hashes of lines that differ only in their last bytes.
        let hashes = lines.map(|line| (fnv1a(line).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32);
        let smallest = BTreeSet::from_iter(hashes).into_iter().take(SAMPLE_LINES);
        self.samples.insert(fnv1a(location), smallest.collect());
    }

    /// Adds the files of another source.
    pub fn merge(&mut self, other: Self) {
        self.sizes.extend(other.sizes);
        self.samples.extend(other.samples);
    }

    /// Whether there is no file.
    pub fn is_empty(&self) -> bool {
        self.sizes.is_empty()
    }

    /// Whether one of the `earlier` files is gone, has less than half of its size, or is overwritten with other lines.
    pub fn lacks_any_of(&self, earlier: &Self) -> bool {
        let has_shrunk =
            |(file, bytes): (&u64, &u64)| self.sizes.get(file).copied().unwrap_or(0) < bytes.div_ceil(2);
        let is_overwritten = |(file, before): (&u64, &BTreeSet<u32>)| {
            self.samples.get(file).is_some_and(|now| {
                // The sample of a file that has grown ends at a smaller hash, and says nothing about greater ones.
                let end = now.last().filter(|_| now.len() == SAMPLE_LINES).unwrap_or(&u32::MAX);
                before.range(..=end).count() >= LEAST_LINES && before.is_disjoint(now)
            })
        };
        earlier.sizes.iter().any(has_shrunk) || earlier.samples.iter().any(is_overwritten)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(list: &[(&str, u64)]) -> InputFiles {
        let mut files = InputFiles::default();
        list.iter().for_each(|(name, bytes)| files.insert(name, *bytes));
        files
    }

    #[test]
    fn a_file_is_lost_if_it_is_gone_or_has_less_than_half_of_its_size() {
        let earlier = files(&[("monday", 100), ("tuesday", 100), ("empty", 0)]);
        let lacks_any = |now| files(now).lacks_any_of(&earlier);
        assert!(!lacks_any(&[("monday", 50), ("tuesday", 200), ("wednesday", 1)]));
        assert!(lacks_any(&[("monday", 49), ("tuesday", 100)]));
        assert!(lacks_any(&[("tuesday", 100), ("wednesday", 100)]));
        assert!(!earlier.lacks_any_of(&InputFiles::default()));
    }

    fn export(ids: impl Iterator<Item = u32>) -> InputFiles {
        let lines = Vec::from_iter(ids.map(|id| format!("{id},shop")));
        let mut all = files(&[("export", 100)]);
        all.sample("export", lines.iter().map(String::as_bytes));
        all
    }

    #[test]
    fn a_file_is_lost_if_it_has_none_of_its_earlier_lines() {
        for rows in [2, 3, 10, 30, 1000, 5000] {
            let earlier = export(0..rows);
            assert!(export(rows..2 * rows).lacks_any_of(&earlier), "the next delivery of {rows}");
            assert!(!export((0..rows).rev()).lacks_any_of(&earlier), "another order of {rows}");
            assert!(!export(rows / 2..2 * rows).lacks_any_of(&earlier), "a window of {rows} that moves");
            assert!(!export(0..100 * rows).lacks_any_of(&earlier), "{rows} that grow");
        }
        assert!(!export(1..2).lacks_any_of(&export(0..1)), "too few to tell");
        assert!(!files(&[("export", 100)]).lacks_any_of(&export(0..30)), "no sample");
    }
}
