//! Deletes dead letters in two steps, so that the caller can ask for confirmation in between.

use arrow::array::{BooleanArray, RecordBatch};
use conveyor_model::Result;
use conveyor_store::dlq::DeadLetterFile;

use super::{Condition, LetterLocation, filtered};

/// Dead letters that are selected for deletion.
pub struct Purge<'a> {
    /// How many.
    pub rows: u64,
    /// The files that hold them.
    pub files: Vec<(&'a LetterLocation, DeadLetterFile)>,
    condition: &'a Condition,
}

impl<'a> Purge<'a> {
    /// Finds the dead letters that `condition` selects, and changes nothing.
    pub async fn find(places: &'a [LetterLocation], condition: &'a Condition) -> Result<Self> {
        let mut purge = Self { rows: 0, files: Vec::new(), condition };
        for place in places {
            for file in place.files().await? {
                let (gone, _) = partition(place, &file, condition).await?;
                if gone > 0 {
                    purge.rows += gone;
                    purge.files.push((place, file));
                }
            }
        }
        condition.check_fields_were_kept().map(|()| purge)
    }

    /// Deletes them permanently.
    ///
    /// # Errors
    /// If a file cannot be read or rewritten.
    pub async fn run(&self) -> Result<()> {
        for (place, file) in &self.files {
            // Read once more, so that only one file is in memory at a time.
            let (gone, keep) = partition(place, file, self.condition).await?;
            // A file that was damaged meanwhile has no rows to keep either.
            if gone > 0 {
                place.reader.purge_except(file, &keep).await?;
            }
        }
        Ok(())
    }
}

/// The number of a file's rows that match the condition, and the remaining rows.
async fn partition(
    place: &LetterLocation,
    file: &DeadLetterFile,
    condition: &Condition,
) -> Result<(u64, Vec<RecordBatch>)> {
    let (mut gone, mut keep) = (0, Vec::new());
    for batch in place.reader.read(file).await? {
        let mask = condition.mask_in_time(&batch)?;
        gone += mask.true_count() as u64;
        let stays: BooleanArray = mask.values().iter().map(|picked| Some(!picked)).collect();
        keep.push(filtered(&batch, &stays)?);
    }
    Ok((gone, keep))
}
