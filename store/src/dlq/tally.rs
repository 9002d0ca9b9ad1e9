//! The replay status of a pipeline's dead letters. Each row counts once, by its most recent dead letter.

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::datatypes::{Int64Type, TimestampMicrosecondType};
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
    eras: Vec<History>,
}

/// What has happened to the dead letters of one era.
#[derive(Debug)]
struct History {
    era: Era,
    replayed: Replayed,
    /// If a reset has ended the era, the sources whose rows were not read again.
    kept: Option<BTreeSet<String>>,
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
    /// Its row was read again after a reset.
    Past,
}

impl Standing {
    fn of(&self, file: &DeadLetterFile, letters: &RecordBatch) -> Result<Vec<Status>> {
        let ids = LetterKey::of(letters)?;
        let Some(History { replayed, kept, again, .. }) =
            self.eras.iter().find(|one| one.replayed.is_about(file, &self.pipeline, &one.era))
        else {
            return Ok(vec![Status::Past; ids.len()]);
        };
        let (sources, tried) =
            (letters[SOURCE].as_string_view(), letters[ATTEMPTS].as_primitive::<Int64Type>());
        let status = |(row, id): (usize, &LetterKey)| {
            Ok(match tried.value(row) {
                _ if kept.as_ref().is_some_and(|kept| !kept.contains(sources.value(row))) => Status::Past,
                tried if i64::from(again.get(id)?) > tried => Status::Older,
                tried if replayed.is_open(id, tried)? => Status::Open,
                _ => Status::Replayed,
            })
        };
        ids.iter().enumerate().map(status).collect()
    }

    /// The status of each dead letter of a file: `open`, `replayed`, `failed-again` or `read-again`.
    ///
    /// # Errors
    /// If an identity column is missing.
    pub fn statuses(&self, file: &DeadLetterFile, letters: &RecordBatch) -> Result<Vec<&'static str>> {
        let name = |status| match status {
            Status::Open => "open",
            Status::Replayed => "replayed",
            Status::Older => "failed-again",
            Status::Past => "read-again",
        };
        Ok(self.of(file, letters)?.into_iter().map(name).collect())
    }

    /// For each dead letter of a file, whether it awaits replay.
    ///
    /// # Errors
    /// If an identity column is missing.
    pub fn open(&self, file: &DeadLetterFile, letters: &RecordBatch) -> Result<BooleanArray> {
        Ok(self.of(file, letters)?.into_iter().map(|status| Some(status == Status::Open)).collect())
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
        for era in [self.kept_eras().as_slice(), eras].concat() {
            let (replayed, mut again) = (self.replayed(pipeline, &era).await?, LetterNumbers::default());
            for file in files {
                if replayed.replays.contains(&file.pipeline.name) {
                    self.add_attempts(file, &mut again).await?;
                }
            }
            known.push(History { kept: self.kept_sources(&era).cloned(), era, replayed, again });
        }
        Ok(Standing { pipeline: pipeline.clone(), eras: known })
    }

    async fn add_attempts(&self, file: &DeadLetterFile, attempts: &mut LetterNumbers) -> Result<()> {
        for batch in self.columns(file, Some(ONLY)).await? {
            let tried = batch[ATTEMPTS].as_primitive::<Int64Type>();
            for (row, id) in LetterKey::of(&batch)?.into_iter().enumerate() {
                attempts.raise(id, |_| u32::try_from(tried.value(row)).unwrap_or(0))?;
            }
        }
        Ok(())
    }

    /// Counts the dead letters in some files of a pipeline and of its replays. Those whose rows were read
    /// again after a reset are neither open nor replayed.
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
    for (row, stand) in standing.of(file, batch)?.into_iter().enumerate() {
        let at = times.value(row);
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
