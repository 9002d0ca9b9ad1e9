//! Which folders a look has seen. A folder that is moved in later brings files whose times say that they were there long ago.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Found;
use super::folder::Stamp;

/// Folders that are remembered.
const MOST: usize = 256;

/// The youngest folders, under whatever name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Census {
    /// All that were made later than this are listed.
    after_us: i64,
    /// Their numbers on the disk, sorted.
    nodes: Arc<[u32]>,
}

/// When a folder was made, 0 if that is not known, and its number on the disk.
pub(crate) type Birth = (i64, u32);

impl Census {
    pub(super) fn of(folders: impl Iterator<Item = Birth>) -> Self {
        let mut folders: Vec<Birth> = folders.collect();
        let after_us = match folders.len().checked_sub(MOST + 1) {
            Some(older) => folders.select_nth_unstable(older).1.0,
            None => 0,
        };
        let mut nodes: Vec<u32> =
            folders.iter().filter(|(born, _)| *born > after_us).map(|(_, node)| *node).collect();
        nodes.sort_unstable();
        Self { after_us, nodes: nodes.into() }
    }

    /// Whether a folder was surely not there.
    pub(crate) fn lacks(&self, (born_us, node): Birth) -> bool {
        born_us > self.after_us && self.nodes.binary_search(&node).is_err()
    }
}

/// The folder of each file.
pub(crate) fn births(files: &[Found]) -> impl Iterator<Item = Birth> {
    let mut known = HashMap::new();
    files.iter().map(move |file| {
        let look = || Stamp::now(&Path::new("/").join(&*file.folder)).ok().flatten().map(|stamp| stamp.birth);
        file.store
            .local
            .then(|| *known.entry(&file.folder).or_insert_with(look))
            .flatten()
            .unwrap_or_default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_young_folders_are_told_to_be_new() {
        let folders = (1..=1000).map(|n| (i64::from(n), n));
        let census = Census::of(folders.clone());
        assert_eq!(census.nodes.len(), MOST);
        assert!(folders.chain([(0, 0), (700, 5000)]).all(|folder| !census.lacks(folder)));
        assert!(census.lacks((800, 5000)));
    }
}
