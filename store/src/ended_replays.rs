//! The records that tell a rollback which replays of dead letters have followed its savepoint.
//!
//! Times would not do: the checkpoint of a quiet pipeline can be much older than the savepoint that retains it.

use std::collections::BTreeSet;

use conveyor_model::{Epoch, PipelineId, Result};
use serde::{Deserialize, Serialize};

use crate::{Savepoint, Store, paths, store};

const FORMAT: u32 = 1;
const WHAT: &str = "record of a replay";

/// A replay that has ended.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EndedReplay {
    format: u32,
    /// The replay.
    pub replay: PipelineId,
    /// Its rows have gone only to targets that can take them back or overwrite them, and into no state.
    pub can_be_undone: bool,
    /// The name and the epoch of each savepoint that existed at its end.
    savepoints: BTreeSet<(String, Epoch)>,
}

impl Store {
    /// Records the end of a replay, if its pipeline has a savepoint. Idempotent.
    pub async fn record_ended_replay(&self, replay: &PipelineId, can_be_undone: bool) -> Result<()> {
        let all = self.savepoints(&replay.original()).await?;
        let savepoints = BTreeSet::from_iter(all.into_iter().map(|one| (one.name, one.manifest.epoch)));
        if savepoints.is_empty() {
            return Ok(());
        }
        let record = EndedReplay { format: FORMAT, replay: replay.clone(), can_be_undone, savepoints };
        self.objects.create(&paths::ended_replay(replay), store::to_json(WHAT, &record)?).await.map(drop)
    }

    /// The recorded replays that have ended after a savepoint was created.
    pub async fn replays_after(
        &self,
        Savepoint { name, manifest, .. }: &Savepoint,
    ) -> Result<Vec<EndedReplay>> {
        let mut all = Vec::new();
        for (key, _) in self.objects.list(&paths::ended_replays(&manifest.pipeline)).await? {
            let Some(bytes) = self.objects.get(&key).await? else { continue };
            let record: EndedReplay =
                self.parse(WHAT, &key, &bytes, FORMAT).map_err(|e| e.help("delete this object"))?;
            if record.savepoints.contains(&(name.clone(), manifest.epoch)) {
                all.push(record);
            }
        }
        Ok(all)
    }

    /// Deletes the record of a replay that a committed rollback undoes.
    pub async fn forget_ended_replay(&self, replay: &PipelineId) -> Result<()> {
        self.objects.delete(&paths::ended_replay(replay)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_written() {
        let golden = r#"{"format":1,"replay":{"namespace":"default","name":"r"},"canBeUndone":true,"savepoints":[["good",4]]}"#;
        let record: EndedReplay = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), golden);
    }
}
