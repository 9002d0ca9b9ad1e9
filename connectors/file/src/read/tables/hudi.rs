//! Compares the files of a Hudi partition with each other and with the table's timeline.

use std::collections::HashSet;

use conveyor_model::{Error, Result};

use super::{Folder, HELP, Urls};
use crate::codes;

/// The file group of a base file, `GROUP_0-1-2_INSTANT.parquet`.
fn group(url: &str) -> Option<&str> {
    let (rest, instant) = url.strip_suffix(".parquet")?.rsplit_once('_')?;
    let (group, token) = rest.rsplit_once('_')?;
    let is_base = instant.parse::<u64>().is_ok() && token.split('-').count() == 3;
    is_base.then_some(group)
}

/// Fails if a file group has several versions or a log, or if the table has replaced groups.
pub(super) async fn check(partition: &Folder) -> Result<()> {
    let Some(url) = partition.new.iter().filter(|url| group(url).is_some()).min() else { return Ok(()) };
    let mut table = Folder { store: partition.store.clone(), root: partition.root.clone(), new: Urls::new() };
    while table.list(".hoodie/hoodie.prop*").await?.is_empty() {
        if table.root.is_empty() {
            return Ok(());
        }
        table.root.truncate(table.root.rfind('/').unwrap_or(0));
    }
    let (files, mut groups) = (partition.list("*.parquet").await?, HashSet::new());
    let mut has_changes = !files.iter().filter_map(|file| group(&file.url)).all(|group| groups.insert(group));
    for pattern in [".*.log.*", "*.log.*"] {
        has_changes |= !partition.list(pattern).await?.is_empty();
    }
    for pattern in [".hoodie/*.replacecommit", ".hoodie/timeline/*.replacecommit"] {
        has_changes |= !table.list(pattern).await?.is_empty();
    }
    if !has_changes {
        return Ok(());
    }
    let message = "the folder is a Hudi table, and its files may have rows that are replaced or deleted";
    Err(Error::bad_input(codes::HUDI_TABLE, message).in_split(url).help(HELP))
}
