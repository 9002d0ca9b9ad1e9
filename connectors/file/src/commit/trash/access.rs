//! Lists, restores and purges the entries of a folder's trash, for `conveyorctl trash`.

use async_trait::async_trait;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::settings::ConnectorSettings as _;
use conveyor_model::trash::{Entry, Trash};
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;
use serde_json::Value;

use super::{contents, place, purge, records, trashed_path};
use crate::base::store::{StoreOptions, locate};
use crate::codes;
use crate::commit::bulk::{self, folders_of};
use crate::write::config::{SinkConfig, split_file, split_tables};
use crate::write::target::{Target, is_one_file};

/// Bytes of a file that are copied at a time.
const CHUNK: usize = 8 << 20;

struct FolderTrash {
    target: Target,
    /// The sink's connection settings. They also apply to the folder that gets restored files.
    store: StoreOptions,
}

/// Opens the trash of the folder to which a sink with these settings writes.
pub(crate) fn open(config: &Value) -> Result<Box<dyn Trash>> {
    let SinkConfig { path, store, .. } = SinkConfig::from_config(config)?;
    let folder = if is_one_file(&path) { split_file(&path).0 } else { split_tables(&path).0 };
    let target = Target::new(locate(folder, &store, &EnvSecrets)?)?;
    Ok(Box::new(FolderTrash { target, store }))
}

impl FolderTrash {
    async fn copy(&self, from: &str, destination: &Target, to: &str) -> Result<()> {
        let size = self.target.size(from).await?;
        let mut writer = destination.create(to, size).await?;
        for start in (0..size).step_by(CHUNK) {
            let mut bytes = self.target.read_range(from, start, CHUNK).await?;
            writer.write(&mut bytes).await?;
        }
        writer.finish().await
    }
}

#[async_trait]
impl Trash for FolderTrash {
    fn place(&self) -> String {
        place(&self.target)
    }

    async fn list(&self) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for record in records(&self.target).await? {
            let mut entry = record.entry();
            for path in contents(&self.target, &entry.id).await? {
                entry.files += 1;
                entry.bytes += self.target.size(&trashed_path(&entry.id, &path)).await?;
            }
            entries.push(entry);
        }
        entries.cold_sort_by_key(|entry| entry.at_us);
        Ok(entries)
    }

    async fn restore(&self, entry: &Entry, folder: &str) -> Result<()> {
        let destination = Target::new(locate(folder, &self.store, &EnvSecrets)?)?;
        if !destination.walk(|_| false).await?.is_empty() {
            return Err(Error::bad_input(
                codes::TARGET_EXISTS,
                "the folder for the restored files is not empty",
            )
            .in_split(place(&destination))
            .help("give a new folder with --to, and move the files that you need from there"));
        }
        let paths = contents(&self.target, &entry.id).await?;
        for path in &paths {
            self.copy(&trashed_path(&entry.id, path), &destination, path).await?;
        }
        bulk::sync(&destination, folders_of(paths.iter())).await
    }

    async fn purge(&self, entry: &Entry) -> Result<()> {
        purge(&self.target, &entry.id).await
    }
}
