//! The files with which the last run of a rebuild began, and the sinks whose published result had files that are gone since.
//!
//! A change adds a numbered record before it deletes the older ones, so that a crash never leaves none.

use conveyor_model::source::InputFiles;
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
}

impl Store {
    /// Records the files of a new run. If files of the last one are gone, it marks each of the `sinks` until that has published.
    ///
    /// # Errors
    /// If the store is unavailable.
    pub async fn put_input_files(&self, id: &PipelineId, files: InputFiles, sinks: &[&str]) -> Result<()> {
        let listed = self.objects.list(&paths::input_file_lists(id)).await?;
        let keys = Vec::from_iter(listed.into_iter().map(|(key, _)| key));
        let last = self.newest_input_files(&keys).await?;
        if last.as_ref().is_some_and(|last| last.files == files) {
            return Ok(());
        }
        if last.as_ref().is_none_or(|last| files.lacks_any_of(&last.files)) {
            for sink in sinks {
                self.objects.create(&paths::lost_files(id, sink), Vec::new().into()).await?;
            }
        }
        let number = match last {
            Some(last) => last.number + 1,
            None => {
                self.objects.delete_all(keys.clone()).await?;
                1
            }
        };
        let key = paths::input_file_list(id, number);
        self.objects.create(&key, store::to_json(WHAT, &Stored { format: FORMAT, number, files })?).await?;
        self.objects.delete_all(keys.into_iter().filter(|older| *older != key).collect()).await
    }

    pub(crate) async fn read_input_files(&self, id: &PipelineId) -> Result<InputFiles> {
        let listed = self.objects.list(&paths::input_file_lists(id)).await?;
        let keys = Vec::from_iter(listed.into_iter().map(|(key, _)| key));
        Ok(self.newest_input_files(&keys).await?.unwrap_or_default().files)
    }

    /// `None` if the record is damaged. It then proves nothing, so files count as lost.
    async fn newest_input_files(&self, keys: &[String]) -> Result<Option<Stored>> {
        let Some(key) = keys.iter().max() else { return Ok(Some(Stored::default())) };
        let bytes = self.objects.get(key).await?.unwrap_or_default();
        match self.parse(WHAT, key, &bytes, FORMAT) {
            Err(error) if error.kind() == Kind::Corrupt => Ok(None),
            stored => stored.map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_written() {
        let golden = r#"{"format":1,"number":2,"files":{"sizes":{"17":100},"samples":{"17":[3,5]}}}"#;
        let stored: Stored = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), golden);
    }
}
