//! Removes the dead letters that a rollback takes back. They go to the trash first, because they may be the only copy of their rows.

use arrow::array::{AsArray as _, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::Int64Type;
use conveyor_model::trash::Record;
use conveyor_model::{Epoch, PipelineId, Result};

use super::file;
use super::reader::{DeadLetterFile, DeadLetterReader};
use super::schema::{EPOCH, schema};
use crate::paths;

impl DeadLetterReader {
    /// Removes the dead letters of a life between two epochs. Without a `record` they are deleted. Idempotent.
    pub(super) async fn roll_back(
        &self,
        (pipeline, life): (&PipelineId, &str),
        after: Epoch,
        before: Epoch,
        record: Option<&Record>,
    ) -> Result<()> {
        let mut files = self.files(Some(pipeline)).await?;
        files.retain(|file| file.life == life && after < file.epoch && file.epoch < before);
        let mut has_entry = false;
        for file in &files {
            let Some(cut) = self.cut(file, after).await? else { continue };
            if let Some(record) = record {
                if !std::mem::replace(&mut has_entry, true) {
                    self.begin_entry(record).await?;
                }
                match &cut {
                    Cut::Whole => self.copy_to_entry(record, file).await?,
                    Cut::Part { removed, .. } => {
                        let bytes = file::encode(removed, schema(), life)?;
                        self.add_to_entry(record, &file.key, bytes).await?;
                    }
                }
            }
            match cut {
                Cut::Whole => self.purge(file).await?,
                Cut::Part { kept, .. } => self.purge_except(file, &kept).await?,
            }
        }
        if let Some(record) = record.filter(|_| has_entry) {
            self.announce(record, "the dead letters since the savepoint");
        }
        Ok(())
    }

    /// What a file loses whose name has an epoch after `after`; `None` if an earlier rollback has taken those rows.
    async fn cut(&self, file: &DeadLetterFile, after: Epoch) -> Result<Option<Cut>> {
        if paths::parts_of(&file.key).is_none() {
            return Ok(Some(Cut::Whole));
        }
        // A compacted file is named after its newest epoch.
        let letters = self.read(file).await?;
        let removed = select(&letters, |epoch| epoch > after);
        let kept = select(&letters, |epoch| epoch <= after);
        Ok(removed.iter().any(|batch| batch.num_rows() > 0).then_some(Cut::Part { removed, kept }))
    }
}

/// The rows that a rollback takes from a file.
enum Cut {
    Whole,
    Part { removed: Vec<RecordBatch>, kept: Vec<RecordBatch> },
}

fn select(letters: &[RecordBatch], is_selected: impl Fn(Epoch) -> bool) -> Vec<RecordBatch> {
    let of_batch = |batch: &RecordBatch| {
        let epochs = batch[EPOCH].as_primitive::<Int64Type>();
        let flags = BooleanArray::from_unary(epochs, |epoch| is_selected(Epoch(epoch as u64)));
        filter_record_batch(batch, &flags).expect("there is a flag for each row")
    };
    letters.iter().map(of_batch).collect()
}
