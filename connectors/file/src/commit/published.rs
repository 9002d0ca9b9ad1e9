//! Lists a pipeline's files in a folder, from its own ledger and those of its dead-letter replays.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use conveyor_model::sink::Holdings;
use conveyor_model::{Epoch, PipelineId, Result};
use object_store::ObjectStore as _;

use super::FileCommitter;
use super::ledger::Published;
use crate::base::listing::RESERVED;
use crate::base::overlap;
use crate::base::store::{store_error, unescape};
use crate::codes;
use crate::write::layout::Layout;
use crate::write::target::{Target, aside, is_one_file};

/// The pipelines and sinks that have a ledger where a sink with this path writes, if that is a local folder.
pub(crate) async fn writers(path: &str) -> Vec<(PipelineId, String)> {
    if path.contains("://") && !path.starts_with("file://") {
        return Vec::new();
    }
    let Some(mut folder) = overlap::name(None, path).map(PathBuf::from) else { return Vec::new() };
    if is_one_file(path) {
        folder.pop();
    }
    let names = ledgers(&Target::Local(Arc::new(folder))).await.unwrap_or_default();
    names.iter().filter_map(|name| Layout::writer(name)).collect()
}

/// Names of the ledger folders directly under the reserved folder.
pub(super) async fn ledgers(target: &Target) -> Result<Vec<String>> {
    match target {
        Target::Local(root) => {
            let names = aside(root.join(RESERVED), |folder| {
                let mut names = Vec::new();
                for entry in std::fs::read_dir(folder)? {
                    let entry = entry?;
                    // The temporary file of a lock has a name like that of a ledger.
                    if entry.path().is_dir() {
                        names.extend(entry.file_name().into_string());
                    }
                }
                Ok(names)
            });
            match names.await {
                Err(e) if e.code() == codes::FILE_NOT_FOUND => Ok(Vec::new()),
                names => names,
            }
        }
        Target::Remote(store, prefix) => {
            let folder = prefix.clone().join(RESERVED);
            let listed = store.objects.list_with_delimiter(Some(&folder)).await;
            let listed = listed.map_err(|e| store_error(e, &store.url(&folder)))?;
            let names = listed.common_prefixes.iter().filter_map(|path| path.filename());
            Ok(names.map(unescape).collect())
        }
    }
}

impl FileCommitter {
    /// Files listed in ledger entries, optionally only up to an epoch, without those of replaced reports.
    pub(super) async fn named(&self, until: Option<Epoch>) -> Result<Vec<(Epoch, Published)>> {
        let mut entries = self.ledger.entries(until).await?;
        let removed = Vec::from_iter(
            entries.iter().filter_map(|entry| Some(entry.removed_after?.0 + 1..entry.epoch.0)),
        );
        entries.retain(|entry| !removed.iter().any(|epochs| epochs.contains(&entry.epoch.0)));
        let first = entries.iter().filter_map(|entry| entry.replaced_before).max();
        let files = entries
            .into_iter()
            .flat_map(|entry| entry.files.into_iter().map(move |file| (entry.epoch, file)));
        Ok(files.filter(|(_, file)| Layout::stager(&file.path) >= first).collect())
    }

    /// Files that replays of the pipeline's dead letters have added.
    pub(super) async fn replayed(&self) -> Result<Vec<Published>> {
        let mut files = Vec::new();
        for folder in ledgers(&self.target).await? {
            let Some(folder) = self.layout.manifests_of_replay(&folder) else { continue };
            for name in self.target.names(&folder).await? {
                files.extend(self.ledger.entry_at(&format!("{folder}/{name}")).await?.files);
            }
        }
        Ok(files)
    }

    /// Names of all files from before a reset. The run after it has none yet.
    pub(super) async fn earlier_files(&self, forgotten: Epoch) -> Result<Vec<String>> {
        let own = self.named(Some(forgotten)).await?.into_iter().map(|(_, file)| file);
        Ok(own.chain(self.replayed().await?).map(|file| file.path).collect())
    }

    /// What the target holds from this pipeline.
    pub(super) async fn held(&self) -> Result<Holdings> {
        let name = self.plan.single.as_deref().unwrap_or_default();
        let replaced = self.is_replaced_on_reset();
        let mut held = Holdings { place: self.target.display(name), replaced, ..Holdings::default() };
        if self.plan.single.is_some() {
            let mut rows = 0;
            let mut new = 0;
            let mut made = false;
            let mut first = None;
            for epoch in self.continued_epochs().await? {
                let entry = self.ledger.entry(epoch).await?;
                first = first.max(entry.replaced_before);
                let files = entry.files.iter().filter(|file| Layout::stager(&file.path) >= first);
                let written: u64 = files.map(|file| file.rows).sum();
                rows += written;
                new += if self.is_ours(epoch) { written } else { 0 };
                made |= entry.joined.as_deref() == Some(name);
            }
            if made && self.target.exists(name).await? {
                held.rows = rows;
                held.new = new;
            } else if made {
                held.gone = new;
            }
            return Ok(held);
        }
        let mut seen = Listings::default();
        // Parts are deleted once they are in the single file that the sink wrote before an edit.
        let (named, parts) = (self.named(None).await?, self.layout.parts());
        for (epoch, file) in named.into_iter().filter(|(_, file)| !file.path.starts_with(&parts)) {
            let (there, new) = (seen.has(&self.target, &file.path).await?, self.is_ours(epoch));
            held.rows += if there { file.rows } else { 0 };
            held.new += if there && new { file.rows } else { 0 };
            held.gone += if !there && new { file.rows } else { 0 };
        }
        for file in self.replayed().await? {
            held.rows += if seen.has(&self.target, &file.path).await? { file.rows } else { 0 };
        }
        Ok(held)
    }
}

/// Cached folder listings, so that one request covers all files of a folder.
#[derive(Default)]
struct Listings(BTreeMap<String, BTreeSet<String>>);

impl Listings {
    async fn has(&mut self, target: &Target, path: &str) -> Result<bool> {
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        if !self.0.contains_key(folder) {
            let names = target.names(folder).await?.into_iter().collect();
            self.0.insert(folder.to_owned(), names);
        }
        // An earlier version may have encoded the name differently.
        Ok(self.0[folder].contains(name) || target.exists_encoded(path).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_temporary_file_of_a_killed_run_is_no_ledger() {
        let dir = tempfile::tempdir().unwrap();
        let reserved = dir.path().join(RESERVED);
        std::fs::create_dir_all(reserved.join("default.sales.out")).unwrap();
        std::fs::write(reserved.join(".turn-0123456789abcdef-1234.tmp~"), "").unwrap();
        let target = Target::Local(Arc::new(dir.path().to_owned()));
        assert_eq!(ledgers(&target).await.unwrap(), ["default.sales.out"]);
    }
}
