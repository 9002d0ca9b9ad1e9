//! Records of where a pipeline's members run, from which they learn whether they share folders and a network.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use conveyor_model::{Incarnation, PipelineId, Result};
use serde::{Deserialize, Serialize};

use crate::{Store, objects, paths, store};

const FORMAT: u32 = 1;

/// What one member of an incarnation found on its machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Site {
    /// The sidecar's name.
    pub sidecar: String,
    /// The id in each local folder that it writes to, by the path in the plan.
    pub folders: BTreeMap<String, String>,
    /// Equal for processes with the same loopback interface; `None` if the system does not tell.
    pub network: Option<String>,
    /// The sidecars that it sends rows to and that advertise `0.0.0.0` or `[::]`.
    pub dials_locally: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
struct Record {
    format: u32,
    site: Site,
}

impl Site {
    /// The file in a folder that holds its id.
    pub const FOLDER_ID: &str = paths::FOLDER_ID;

    /// Notes the id of a local folder, first creating the folder and a random id where they are missing.
    ///
    /// # Errors
    /// If the folder cannot be read or written.
    pub async fn add_folder(&mut self, path: &str) -> Result<()> {
        let folder = objects::open(&path.into())?;
        let mut id = folder.get(paths::FOLDER_ID).await?;
        if id.is_none() {
            folder
                .create(paths::FOLDER_ID, Bytes::from(format!("{}\n", uuid::Uuid::new_v4().simple())))
                .await?;
            // Another process may have won the race.
            id = folder.get(paths::FOLDER_ID).await?;
        }
        self.folders
            .insert(path.to_owned(), String::from_utf8_lossy(&id.unwrap_or_default()).trim().to_owned());
        Ok(())
    }
}

impl Store {
    /// Whether the store has the record that the leader writes before it deploys an incarnation.
    pub async fn has_start(&self, pipeline: &PipelineId, incarnation: Incarnation) -> Result<bool> {
        Ok(self.objects.size(&paths::start(pipeline, incarnation)).await?.is_some())
    }

    /// Records a member's site, and deletes those of earlier incarnations except `keep`.
    pub async fn put_site(
        &self,
        pipeline: &PipelineId,
        (incarnation, member): (Incarnation, u32),
        site: &Site,
        keep: Option<Incarnation>,
    ) -> Result<()> {
        let bytes = store::to_json("member's site", &Record { format: FORMAT, site: site.clone() })?;
        self.objects.create(&paths::site(pipeline, incarnation, member), bytes).await?;
        let (own, kept) =
            (paths::sites(pipeline, incarnation), keep.map(|keep| paths::sites(pipeline, keep)));
        for (key, _) in self.objects.list(&paths::all_sites(pipeline)).await? {
            if key < own && !kept.as_ref().is_some_and(|kept| key.starts_with(kept)) {
                self.objects.delete(&key).await?;
            }
        }
        Ok(())
    }

    /// The sites that an incarnation's members have recorded so far.
    ///
    /// # Errors
    /// If the store is unavailable, or a record is damaged.
    pub async fn sites(&self, pipeline: &PipelineId, incarnation: Incarnation) -> Result<Vec<Site>> {
        let mut sites = Vec::new();
        for (key, _) in self.objects.list(&paths::sites(pipeline, incarnation)).await? {
            if let Some(bytes) = self.objects.get(&key).await? {
                sites.push(self.parse::<Record>("member's site", &key, &bytes, FORMAT)?.site);
            }
        }
        Ok(sites)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_stored_form_is_fixed_and_only_needed_records_stay() {
        let golden =
            r#"{"format":1,"site":{"sidecar":"a","folders":{"out":"1"},"network":"n","dialsLocally":["b"]}}"#;
        let record: Record = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), golden);
        let folder = tempfile::tempdir().unwrap();
        let (store, id) = (Store::open(folder.path().to_str().unwrap()).unwrap(), PipelineId::new("a", "b"));
        for (incarnation, member) in [(1, 0), (2, 0), (4, 0), (4, 1), (3, 0)] {
            store
                .put_site(&id, (Incarnation(incarnation), member), &record.site, Some(Incarnation(1)))
                .await
                .unwrap();
        }
        for (incarnation, left) in [(1, 1), (2, 0), (4, 2)] {
            assert_eq!(
                store.sites(&id, Incarnation(incarnation)).await.unwrap(),
                vec![record.site.clone(); left]
            );
        }
    }
}
