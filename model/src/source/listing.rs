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

    /// Whether one of the `earlier` files is gone, or has less than half of its size.
    pub fn lacks_any_of(&self, earlier: &Self) -> bool {
        earlier.0.iter().any(|(file, bytes)| self.0.get(file).copied().unwrap_or(0) < bytes.div_ceil(2))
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
}
