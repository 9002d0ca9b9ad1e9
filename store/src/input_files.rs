//! The files with which the current run of a rebuild began, and whether it lacks files of the last published result.
//!
//! A change adds a numbered record before it deletes the older ones, so that a crash never leaves none.

use conveyor_model::source::{InputFiles, LostFiles};
use conveyor_model::{Kind, PipelineId, Result};
use serde::{Deserialize, Serialize};

use crate::{Store, paths, store};

const FORMAT: u32 = 1;
const WHAT: &str = "record of input files";

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    format: u32,
    number: u64,
    files: InputFiles,
    lost: LostFiles,
}

impl Store {
    /// Records the files of a new run. Unless the last run `is_published`, the new one also lacks the files that it has lacked.
    ///
    /// # Errors
    /// If the store is unavailable.
    pub async fn put_input_files(&self, id: &PipelineId, files: InputFiles, is_published: bool) -> Result<()> {
        let keys = self.input_file_keys(id).await?;
        let last = self.newest_input_files(&keys).await?;
        let is_damaged = last.format != FORMAT;
        let carried = if is_published && !is_damaged { LostFiles::None } else { last.lost };
        let lost = files.lost_since(&last.files).max(carried);
        if files == last.files && lost == last.lost {
            return Ok(());
        }
        let number = last.number + 1;
        let key = paths::input_file_list(id, number);
        // It exists only if the newest record is damaged.
        if keys.contains(&key) {
            self.objects.delete(&key).await?;
        }
        self.objects.create(&key, store::to_json(WHAT, &Stored { format: FORMAT, number, files, lost })?).await?;
        self.objects.delete_all(keys.into_iter().filter(|older| *older != key).collect()).await
    }

    pub(crate) async fn get_lost_files(&self, id: &PipelineId) -> Result<LostFiles> {
        Ok(self.newest_input_files(&self.input_file_keys(id).await?).await?.lost)
    }

    async fn input_file_keys(&self, id: &PipelineId) -> Result<Vec<String>> {
        Ok(self.objects.list(&paths::input_file_lists(id)).await?.into_iter().map(|(key, _)| key).collect())
    }

    /// A damaged record proves nothing, so all files count as lost.
    async fn newest_input_files(&self, keys: &[String]) -> Result<Stored> {
        let Some(key) = keys.iter().max() else { return Ok(Stored::default()) };
        let bytes = self.objects.get(key).await?.unwrap_or_default();
        match self.parse(WHAT, key, &bytes, FORMAT) {
            Err(error) if error.kind() == Kind::Corrupt => Ok(Stored { lost: LostFiles::All, ..Stored::default() }),
            stored => stored,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_written() {
        let golden = r#"{"format":1,"number":2,"files":{"17":100},"lost":"some"}"#;
        let stored: Stored = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), golden);
    }
}
