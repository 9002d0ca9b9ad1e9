//! What a source holds at the start of a rebuild, and what it has lost since an earlier start.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::hash::fnv1a;

/// The input of a source at one time.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct InputListing {
    /// See [`SourceConnector::input_version`](super::SourceConnector::input_version).
    pub version: Option<String>,
    /// Empty if the source does not read files.
    pub files: InputFiles,
}

impl InputListing {
    /// A listing with these fields.
    pub fn new(version: Option<String>, files: InputFiles) -> Self {
        Self { version, files }
    }
}

/// The size of each file, by a hash of its location. A URL may contain a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct InputFiles(BTreeMap<u64, u64>);

/// How many input files of an earlier result are gone, or have lost much of their content.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum LostFiles {
    /// None, or the files are unknown.
    #[default]
    None,
    /// Some are lost, and others are still there.
    Some,
    /// All are lost.
    All,
}

impl InputFiles {
    /// Adds a file.
    pub fn insert(&mut self, location: &str, bytes: u64) {
        self.0.insert(fnv1a(location), bytes);
    }

    /// Adds the files of another source.
    pub fn merge(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Whether there is no file.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Compares these files with `earlier` ones. A file that has less than half of its size counts as lost.
    pub fn lost_since(&self, earlier: &Self) -> LostFiles {
        let mut with_content = earlier.0.iter().filter(|(_, bytes)| **bytes > 0);
        let is_lost = |(file, bytes): (&u64, &u64)| self.0.get(file).is_none_or(|now| *now < bytes.div_ceil(2));
        if !with_content.clone().any(is_lost) {
            LostFiles::None
        } else if with_content.all(is_lost) {
            LostFiles::All
        } else {
            LostFiles::Some
        }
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
        let lost = |now| files(now).lost_since(&earlier);
        assert_eq!(lost(&[("monday", 50), ("tuesday", 200), ("wednesday", 1)]), LostFiles::None);
        assert_eq!(lost(&[("monday", 49), ("tuesday", 100)]), LostFiles::Some);
        assert_eq!(lost(&[("tuesday", 100), ("wednesday", 100)]), LostFiles::Some);
        assert_eq!(lost(&[("wednesday", 200), ("empty", 0)]), LostFiles::All);
        assert_eq!(earlier.lost_since(&InputFiles::default()), LostFiles::None);
    }
}
