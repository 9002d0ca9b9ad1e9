//! The replay status of a pipeline's dead letters. Each row counts once, by its most recent dead letter.

use std::collections::BTreeMap;

use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::datatypes::{Int64Type, TimestampMicrosecondType};
use conveyor_model::dead_letter::REPLAY;
use conveyor_model::{PipelineId, Result};

use super::era::Era;
use super::id::LetterKey;
use super::numbers::LetterNumbers;
use super::reader::{Counted, DeadLetterFile, DeadLetterReader, Summary};
use super::replayed::Replayed;
use super::schema::{
    ATTEMPTS, CODE, FAILED_AT, OPERATOR_ID, OPERATOR_NAME, POSITION, ROW_INDEX, SOURCE, SPLIT,
};

/// Rows of one pipeline, step, code and life.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tally {
    /// The grouping key, count and time range.
    pub summary: Summary,
    /// Rows awaiting replay.
    pub open: u64,
    /// Those that were replayed and have not failed again.
    pub replayed: u64,
}

const ONLY: &[&str] =
    &[OPERATOR_ID, OPERATOR_NAME, SOURCE, SPLIT, POSITION, ROW_INDEX, CODE, FAILED_AT, ATTEMPTS];

/// Decides which dead letters of a pipeline and its replays await replay, by each row's most recent one.
#[derive(Debug)]
pub struct Standing {
    pipeline: PipelineId,
    replayed: Vec<(Era, Replayed)>,
    /// The attempt counts of rows that failed again in a replay.
    again: LetterNumbers,
}

/// The status of one dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Open,
    Replayed,
    /// The same row has a newer dead letter.
    Older,
    /// It predates a reset.
    Past,
}

impl Standing {
    fn of(&self, file: &DeadLetterFile) -> impl Fn(&LetterKey, i64) -> Result<Status> {
        let era = self.replayed.iter().find(|(era, replayed)| replayed.is_about(file, &self.pipeline, era));
        move |id, tried| {
            Ok(match era {
                // Dead letters from before a reset count as different rows.
                None => Status::Past,
                Some(_) if i64::from(self.again.get(id)?) > tried => Status::Older,
                Some((_, replayed)) if replayed.is_open(id, tried)? => Status::Open,
                Some(_) => Status::Replayed,
            })
        }
    }

    /// For each dead letter of a file, whether it awaits replay.
    ///
    /// # Errors
    /// If an identity column is missing.
    pub fn open(&self, file: &DeadLetterFile, letters: &RecordBatch) -> Result<BooleanArray> {
        let (stand, tried) = (self.of(file), letters[ATTEMPTS].as_primitive::<Int64Type>());
        let ids = LetterKey::of(letters)?;
        ids.iter()
            .zip(tried.values())
            .map(|(id, tried)| Ok(Some(stand(id, *tried)? == Status::Open)))
            .collect()
    }
}

impl DeadLetterReader {
    /// The status of the dead letters in some files of a pipeline and of its replays, which count as its own.
    ///
    /// # Errors
    /// `Corrupt` if a record or a file is damaged.
    pub async fn standing(
        &self,
        pipeline: &PipelineId,
        files: &[DeadLetterFile],
        eras: &[Era],
    ) -> Result<Standing> {
        let mut known = Vec::new();
        for era in eras {
            known.push((era.clone(), self.replayed(pipeline, era).await?));
        }
        let mut again = LetterNumbers::default();
        for file in files.iter().filter(|file| file.pipeline.name.contains(REPLAY)) {
            for batch in self.columns(file, Some(ONLY)).await? {
                let tried = batch[ATTEMPTS].as_primitive::<Int64Type>();
                for (row, id) in LetterKey::of(&batch)?.into_iter().enumerate() {
                    again.raise(id, |_| u32::try_from(tried.value(row)).unwrap_or(0))?;
                }
            }
        }
        Ok(Standing { pipeline: pipeline.clone(), replayed: known, again })
    }

    /// Counts the dead letters in some files of a pipeline and of its replays. Those from before a reset are
    /// neither open nor replayed.
    ///
    /// # Errors
    /// As [`DeadLetterReader::standing`].
    pub async fn tally(
        &self,
        pipeline: &PipelineId,
        files: Vec<DeadLetterFile>,
        eras: &[Era],
    ) -> Result<Vec<Tally>> {
        let standing = self.standing(pipeline, &files, eras).await?;
        let mut found = BTreeMap::new();
        for file in files {
            for batch in self.columns(&file, Some(ONLY)).await? {
                count(&file, &batch, &standing, &mut found)?;
            }
        }
        Ok(found.into_values().collect())
    }
}

fn count(
    file: &DeadLetterFile,
    batch: &RecordBatch,
    standing: &Standing,
    found: &mut BTreeMap<Counted, Tally>,
) -> Result<()> {
    let (names, codes) = (batch[OPERATOR_NAME].as_string_view(), batch[CODE].as_string_view());
    let times = batch[FAILED_AT].as_primitive::<TimestampMicrosecondType>();
    let (stand, tried) = (standing.of(file), batch[ATTEMPTS].as_primitive::<Int64Type>());
    for (row, id) in LetterKey::of(batch)?.into_iter().enumerate() {
        let (stand, at) = (stand(&id, tried.value(row))?, times.value(row));
        if stand == Status::Older {
            continue;
        }
        let one = Summary {
            pipeline: standing.pipeline.clone(),
            operator_id: file.operator.clone(),
            operator_name: names.value(row).to_owned(),
            code: codes.value(row).to_owned(),
            life: file.life.clone(),
            rows: 1,
            first_us: at,
            last_us: at,
        };
        let (open, done) = (u64::from(stand == Status::Open), u64::from(stand == Status::Replayed));
        match found.get_mut(&one.counted()) {
            Some(tally) => {
                tally.summary.add(&one);
                (tally.open, tally.replayed) = (tally.open + open, tally.replayed + done);
            }
            None => {
                found.insert(one.counted(), Tally { summary: one, open, replayed: done });
            }
        }
    }
    Ok(())
}
