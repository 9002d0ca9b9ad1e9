//! Reads the dead letters of several locations as one, after edits of `dlq.path`. A file that was copied counts once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use conveyor_model::{PipelineId, Result};
use conveyor_objects::StoreLocation;

use super::reader::{DeadLetterFile, DeadLetterReader};
use crate::objects::{self, Created, Objects};
use crate::paths;

impl DeadLetterReader {
    /// Also reads an earlier location, if it still has dead letters of `writer`. Returns whether it has.
    pub async fn add_location(&mut self, place: &StoreLocation, writer: &PipelineId) -> Result<bool> {
        let earlier = objects::open_existing(place)?;
        if earlier.list(&paths::dlq_pipeline(writer)).await?.is_empty() {
            return Ok(false);
        }
        self.locations.push(earlier);
        let names: Vec<&str> = self.locations.iter().map(|one| one.location()).collect();
        self.objects =
            Arc::new(Union { name: format!("{{{}}}", names.join(",")), all: self.locations.clone() });
        Ok(true)
    }

    /// A reader for each location.
    pub(super) fn locations(&self) -> Vec<Self> {
        let readers = self.locations.iter().cloned().map(Self::with_objects);
        readers.map(|reader| Self { unread: self.unread.clone(), ..reader }).collect()
    }

    /// The files of all locations, without copies of those that were purged or compacted in another.
    pub(super) async fn files_of_all(&self, prefix: &str) -> Result<Vec<DeadLetterFile>> {
        let mut files = BTreeMap::new();
        for location in self.locations() {
            for file in location.files_below(prefix).await? {
                files.entry(file.key.clone()).or_insert(file);
            }
        }
        let purged: BTreeSet<String> =
            self.objects.list(&paths::purged_files()).await?.into_iter().map(|(key, _)| key).collect();
        files.retain(|key, _| !purged.contains(&paths::purged(key)));
        self.without_compacted(files.into_values().collect()).await
    }
}

/// Reads from the first location that has an object. Writes go to all, so that each has every record of a replay.
struct Union {
    name: String,
    all: Vec<Arc<dyn Objects>>,
}

#[async_trait]
impl Objects for Union {
    async fn create(&self, key: &str, bytes: Bytes) -> Result<Created> {
        for earlier in &self.all[1..] {
            earlier.create(key, bytes.clone()).await?;
        }
        self.all[0].create(key, bytes).await
    }

    async fn get(&self, key: &str) -> Result<Option<Bytes>> {
        for one in &self.all {
            if let Some(bytes) = one.get(key).await? {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    async fn size(&self, key: &str) -> Result<Option<u64>> {
        Ok(self.get(key).await?.map(|bytes| bytes.len() as u64))
    }

    async fn rename(&self, _: &str, _: &str) -> Result<Created> {
        unreachable!("purges and compactions work on one location")
    }

    async fn delete(&self, key: &str) -> Result<()> {
        for one in &self.all {
            one.delete(key).await?;
        }
        Ok(())
    }

    async fn list(&self, prefix: &str) -> Result<Vec<(String, u64)>> {
        let mut found = BTreeMap::new();
        for one in self.all.iter().rev() {
            found.extend(one.list(prefix).await?);
        }
        Ok(found.into_iter().collect())
    }

    fn location(&self) -> &str {
        &self.name
    }
}
