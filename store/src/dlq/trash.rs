//! The trash of a dead-letter location. It has the layout of an output folder's, so `conveyorctl trash` reads both (ADR 55).

use conveyor_model::rebuild::EndedRun;
use conveyor_model::trash::{FOLDER, LOG_TARGET, Record, record_path, shell_word, trashed_path};
use conveyor_model::{PipelineId, Result, nested};

use super::reader::{DeadLetterFile, DeadLetterReader};

impl DeadLetterReader {
    /// Copies files that are about to be purged to an entry, and tells the user.
    pub(super) async fn copy_to_trash(&self, record: &Record, files: &[DeadLetterFile]) -> Result<()> {
        self.objects
            .create(&record_path(&record.id), nested::to_json("record of the trash", record)?.into())
            .await?;
        for file in files {
            if let Some(bytes) = self.objects.get(&file.key).await? {
                self.objects.create(&trashed_path(&record.id, &file.key), bytes).await?;
            }
        }
        tracing::warn!(
            target: LOG_TARGET,
            "{}. `conveyorctl trash restore {} --path {} --to FOLDER` copies them back",
            record.announcement("the dead letters of the earlier result"),
            record.id,
            shell_word(&format!("{}/", self.objects.location().trim_end_matches('/'))),
        );
        Ok(())
    }

    /// Deletes the entries whose retention has ended.
    pub(super) async fn expire_trash(&self, pipeline: &PipelineId, life: &str, run: &EndedRun) -> Result<()> {
        let folder = format!("{FOLDER}/");
        let keys = Vec::from_iter(self.objects.list(&folder).await?.into_iter().map(|(key, _)| key));
        for key in &keys {
            let Some(id) = key[folder.len()..].strip_suffix(".json") else { continue };
            let Some(bytes) = self.objects.get(key).await? else { continue };
            let record = nested::from_json::<Record>(&bytes).ok().filter(|record| record.is_valid(id));
            if record.is_some_and(|record| record.has_expired_for((pipeline, life), run.retention, run.at_us))
            {
                let entry = format!("{folder}{id}/");
                self.objects
                    .delete_all(keys.iter().filter(|key| key.starts_with(&entry)).cloned().collect())
                    .await?;
                self.objects.delete(key).await?;
            }
        }
        Ok(())
    }
}
