//! `existing: replace` for a folder: files that the pipeline had published before it began anew go when those of its new run are there.
//!
//! Which files these are is written down before the first of the new run appears, so that a repetition after a crash deletes the same ones, and
//! none of the new. Until they go both stand side by side: a reader may see rows twice for that time, and never none.

use conveyor_model::plan::Mode;
use conveyor_model::{Epoch, Result};
use serde::{Deserialize, Serialize};

use super::FileCommitter;
use super::ledger::pretty;
use crate::write::config::Existing;

/// Version of the form.
const FORMAT: u32 = 1;

/// Files whose place a new run takes.
#[derive(Serialize, Deserialize)]
struct Earlier {
    format: u32,
    files: Vec<String>,
}

impl FileCommitter {
    /// The reset whose earlier files are to go.
    fn replaces(&self) -> Option<Epoch> {
        let folder = self.plan.single.is_none() && self.plan.config.existing == Existing::Replace;
        self.context.forgotten.filter(|_| folder && !self.layout.replays())
    }

    /// Writes down which files are to go, before the first new one appears. Those of replays that come later belong to the new run.
    pub(super) async fn note_earlier(&mut self) -> Result<()> {
        let Some(forgotten) = self.replaces().filter(|_| !self.noted) else { return Ok(()) };
        let name = self.layout.earlier(forgotten);
        if !self.target.exists(&name).await? {
            let earlier = Earlier { format: FORMAT, files: self.earlier_files(forgotten).await? };
            self.target.put_new(&name, pretty(&earlier)?).await?;
        }
        self.noted = true;
        Ok(())
    }

    /// Deletes them, once the new files are there: those of a job at its end, others with the first that comes.
    pub(super) async fn replace_earlier(&self, last: bool) -> Result<()> {
        let Some(forgotten) = self.replaces().filter(|_| last || self.context.mode == Mode::Streaming) else {
            return Ok(());
        };
        let done = self.layout.replaced(forgotten);
        if self.target.exists(&done).await? {
            return Ok(());
        }
        let earlier: Earlier = self.ledger.read(&self.layout.earlier(forgotten)).await?;
        for file in &earlier.files {
            fail::fail_point!("file-clean-before-delete");
            self.target.delete(file).await?;
            fail::fail_point!("file-clean-after-delete");
        }
        self.target.put_new(&done, Vec::new()).await.map(drop)
    }
}
