//! Staging and ledger rules for sinks whose target shows writes immediately, so rows must await their commit.

use std::sync::Arc;

use arrow::array::{Array, RecordBatch};
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::Staging;
use conveyor_model::{Epoch, Error, Incarnation, Result};
use serde::{Deserialize, Serialize};

use crate::codes;

/// Rows are staged at this many bytes, without waiting for the barrier.
pub const PART_BYTES: usize = 8 << 20;

/// Memory used by a [`Gathered`]: the rows, and their copy being uploaded.
pub const HELD_BYTES: u64 = 2 * PART_BYTES as u64;

/// Version of the stored form of an [`Entry`].
pub const FORMAT: u32 = 1;

/// One subtask's rows since its last barrier, in order: the newest in memory, the rest staged.
///
/// A failed call changes nothing, and can be retried.
pub struct Gathered {
    staging: Arc<dyn Staging>,
    rows: Vec<RecordBatch>,
    held: usize,
    staged: Vec<StagedRef>,
    bytes: u64,
}

impl Gathered {
    /// Creates an empty buffer.
    pub fn new(staging: Arc<dyn Staging>) -> Self {
        Self { staging, rows: Vec::new(), held: 0, staged: Vec::new(), bytes: 0 }
    }

    /// Adds rows. All batches must have the same schema.
    ///
    /// # Errors
    /// If staging the earlier rows fails.
    pub async fn push(&mut self, rows: RecordBatch) -> Result<()> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        let size: usize = rows.columns().iter().map(|column| column.get_array_memory_size()).sum();
        if self.held + size > PART_BYTES {
            self.stage().await?;
        }
        self.held += size;
        self.rows.push(rows);
        Ok(())
    }

    /// Stages the remaining rows, and returns all references since the last call.
    ///
    /// # Errors
    /// If staging fails.
    pub async fn finish(&mut self) -> Result<Vec<StagedRef>> {
        self.stage().await?;
        Ok(std::mem::take(&mut self.staged))
    }

    /// Bytes staged so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    async fn stage(&mut self) -> Result<()> {
        if !self.rows.is_empty() {
            let staged = self.staging.put(&self.rows).await?;
            self.bytes += staged.bytes;
            self.staged.push(staged);
            self.rows.clear();
            self.held = 0;
        }
        Ok(())
    }
}

/// A target's ledger entry for one sink of one pipeline. The default means that it was never written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The writer's [`FORMAT`].
    pub format: u32,
    /// Life of the pipeline that has claimed the target; empty before that.
    pub life: String,
    /// The newest incarnation that has claimed or written it.
    pub incarnation: Incarnation,
    /// Id of that incarnation's start; empty if it has not claimed it.
    pub start: String,
    /// The newest epoch whose rows are in the target.
    pub epoch: Option<Epoch>,
}

impl Default for Entry {
    fn default() -> Self {
        Self {
            format: FORMAT,
            life: String::new(),
            incarnation: Incarnation(0),
            start: String::new(),
            epoch: None,
        }
    }
}

impl Entry {
    /// The entry after a start claims the target. `release` is the instruction for removing the entry.
    ///
    /// # Errors
    /// `Fenced` if the target belongs to another life, or a copy of this one has started since.
    pub fn claimed(&self, by: &Holder, release: &str) -> Result<Self> {
        self.check_format()?;
        let rival = self.incarnation == by.incarnation && !self.start.is_empty() && self.start != by.start;
        let why = if !self.life.is_empty() && self.life != by.life {
            format!(
                "the target belongs to a pipeline of this name with life id {}, but this one has life id {}: it \
                 uses a different data directory",
                self.life, by.life
            )
        } else if rival || self.incarnation > by.incarnation {
            format!(
                "incarnation {} of this pipeline was started with a copy of this data directory",
                self.incarnation
            )
        } else {
            let Holder { life, incarnation, start } = by.clone();
            return Ok(Self { format: FORMAT, life, incarnation, start, epoch: self.epoch });
        };
        Err(Error::fenced(codes::TARGET_TAKEN, why).help(format!(
            "run the pipeline with the data directory that wrote there; to write all rows again, {release}"
        )))
    }

    /// The entry to write together with the rows of `epoch`; `None` if they are already in the target. `by`
    /// is the committer's claim, if it has made one.
    ///
    /// # Errors
    /// `Fenced` if a newer incarnation or another start owns the target.
    pub fn committed(
        &self,
        epoch: Epoch,
        incarnation: Incarnation,
        by: Option<&Holder>,
    ) -> Result<Option<Self>> {
        self.check_format()?;
        let differs = |theirs: &str, ours: &str| !theirs.is_empty() && theirs != ours;
        let same = self.incarnation == incarnation;
        let rival =
            by.is_some_and(|by| differs(&self.life, &by.life) || (same && differs(&self.start, &by.start)));
        if rival || self.incarnation > incarnation {
            let why = format!(
                "another incarnation of the pipeline, number {}, is now writing the target",
                self.incarnation
            );
            return Err(Error::fenced(codes::LEDGER_FENCED, why).help(
                "this process must not write any more; if the other one should not be running, stop it",
            ));
        }
        if self.epoch >= Some(epoch) {
            return Ok(None);
        }
        let (life, start) = match by {
            Some(by) => (by.life.clone(), by.start.clone()),
            None => (self.life.clone(), if same { self.start.clone() } else { String::new() }),
        };
        Ok(Some(Self { format: FORMAT, life, incarnation, start, epoch: Some(epoch) }))
    }

    fn check_format(&self) -> Result<()> {
        if self.format == FORMAT {
            return Ok(());
        }
        let why =
            format!("the target's ledger has version {}, but this release supports {FORMAT}", self.format);
        Err(Error::corrupt(codes::LEDGER_VERSION, why).help("use the release that wrote it"))
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::Kind;

    use super::*;

    fn holder(life: &str, incarnation: u64, start: &str) -> Holder {
        Holder { life: life.into(), incarnation: Incarnation(incarnation), start: start.into() }
    }

    #[test]
    fn a_target_is_claimed_by_later_starts_of_one_life_only() {
        let entry = Entry::default().claimed(&holder("a", 2, "x"), "").unwrap();
        assert_eq!(entry.claimed(&holder("a", 2, "x"), "").unwrap(), entry);
        assert_eq!(entry.claimed(&holder("a", 3, "y"), "").unwrap().incarnation, Incarnation(3));
        for other in [holder("b", 3, "y"), holder("a", 2, "y"), holder("a", 1, "y")] {
            assert_eq!(entry.claimed(&other, "").unwrap_err().code(), "target-taken");
            let commit = entry.committed(Epoch(1), other.incarnation, Some(&other));
            assert_eq!(commit.unwrap_err().kind(), Kind::Fenced);
        }
    }

    #[test]
    fn an_epoch_is_written_once_in_a_form_that_stays() {
        let by = holder("a", 2, "x");
        let entry = Entry::default().committed(Epoch(5), by.incarnation, Some(&by)).unwrap().unwrap();
        let stored = r#"{"format":1,"life":"a","incarnation":2,"start":"x","epoch":5}"#;
        assert_eq!(serde_json::to_string(&entry).unwrap(), stored);
        assert_eq!(entry.committed(Epoch(5), Incarnation(3), None).unwrap(), None);
        assert_eq!(entry.committed(Epoch(4), by.incarnation, Some(&by)).unwrap(), None);
        let newer = Entry { format: FORMAT + 1, ..entry };
        assert_eq!(newer.committed(Epoch(6), by.incarnation, None).unwrap_err().kind(), Kind::Corrupt);
    }
}
