//! How the dead letters of a pipeline stand: each row counts once, by the letter that it left last.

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
    /// Which, how many and when.
    pub summary: Summary,
    /// Those that wait for a replay.
    pub open: u64,
    /// Those that were replayed and have not failed again.
    pub replayed: u64,
}

const ONLY: &[&str] =
    &[OPERATOR_ID, OPERATOR_NAME, SOURCE, SPLIT, POSITION, ROW_INDEX, CODE, FAILED_AT, ATTEMPTS];

/// Which letters of a pipeline and of its replays wait for a replay: each row by the letter that it left last.
#[derive(Debug)]
pub struct Standing {
    pipeline: PipelineId,
    replayed: Vec<(Era, Replayed)>,
    /// What has failed again in a replay, and how often it was tried by then.
    again: LetterNumbers,
}

/// How one letter stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Open,
    Replayed,
    /// The same row has left another letter since.
    Older,
    /// It was left before the pipeline began anew.
    Past,
}

impl Standing {
    fn of(&self, file: &DeadLetterFile) -> impl Fn(&LetterKey, i64) -> Result<Status> {
        let era = self.replayed.iter().find(|(era, replayed)| replayed.is_about(file, &self.pipeline, era));
        move |id, tried| {
            Ok(match era {
                // Letters of before a reset are of other rows.
                None => Status::Past,
                Some(_) if i64::from(self.again.get(id)?) > tried => Status::Older,
                Some((_, replayed)) if replayed.is_open(id, tried)? => Status::Open,
                Some(_) => Status::Replayed,
            })
        }
    }

    /// For each letter of a file whether it waits for a replay.
    ///
    /// # Errors
    /// If the letters lack a column that tells them apart.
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
    /// How the letters of some files of a pipeline and of its replays stand, which count as its own.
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

    /// Counts the letters of some files of a pipeline and of its replays. What a pipeline had left before it began anew
    /// is neither open nor replayed.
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
