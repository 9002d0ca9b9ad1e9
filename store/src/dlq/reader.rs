//! The reading side: lists published files, counts, streams their rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use conveyor_model::{Epoch, Error, Incarnation, Kind, PipelineId, Result};
use conveyor_objects::StoreLocation;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

use super::era::Era;
use super::file;
use super::schema::{CODE, FAILED_AT, OPERATOR_NAME};
use super::store::in_order;
use crate::objects::{self, Objects};
use crate::paths::DlqKey;
use crate::{blocking, codes, paths};

/// A published file of dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterFile {
    /// Key below the location.
    pub key: String,
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Stable id of the step that failed.
    pub operator: String,
    /// Day of failure, `yyyy-mm-dd`.
    pub date: String,
    /// Epoch.
    pub epoch: Epoch,
    /// Incarnation that wrote it.
    pub incarnation: Incarnation,
    /// The pipeline's life id; empty if it had none.
    pub life: String,
    /// Size in bytes.
    pub bytes: u64,
}

impl DeadLetterFile {
    /// Parses the key of a published file; `None` for other objects.
    pub(super) fn of(key: String, bytes: u64) -> Option<Self> {
        let DlqKey { pipeline, operator, date, epoch, incarnation, life } = paths::parse_dlq(&key)?;
        Some(Self { key, pipeline, operator, date, epoch, incarnation, life, bytes })
    }

    /// The epoch of all its rows; `None` for a compacted file that spans several.
    pub(super) fn numbered(&self) -> Option<Epoch> {
        paths::parts_of(&self.key).is_none().then_some(self.epoch)
    }
}

/// Dead letters of one pipeline and life, step and code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Stable id of the step.
    pub operator_id: String,
    /// Its name.
    pub operator_name: String,
    /// Error code.
    pub code: String,
    /// The pipeline's life id; empty if it had none.
    pub life: String,
    /// Rows.
    pub rows: u64,
    /// First failure, microseconds since 1970.
    pub first_us: i64,
    /// Last failure.
    pub last_us: i64,
}

/// The grouping key of summaries: pipeline (replays count separately), step id, code and life.
pub type Counted = (PipelineId, String, String, String);

impl Summary {
    /// This summary's grouping key.
    pub fn counted(&self) -> Counted {
        (self.pipeline.clone(), self.operator_id.clone(), self.code.clone(), self.life.clone())
    }

    /// Merges in another summary.
    pub fn add(&mut self, other: &Self) {
        self.rows += other.rows;
        self.first_us = self.first_us.min(other.first_us);
        self.last_us = self.last_us.max(other.last_us);
    }
}

/// A callback for unreadable files.
pub type Unread = Arc<dyn Fn(&Error) + Send + Sync>;

/// Reads what was published. Cheap to clone.
#[derive(Clone)]
pub struct DeadLetterReader {
    pub(crate) objects: Arc<dyn Objects>,
    pub(super) unread: Option<Unread>,
    /// The current location, then earlier ones. `objects` is their union.
    pub(super) locations: Vec<Arc<dyn Objects>>,
    /// Eras that a reset has ended, each with the sources whose rows were not read again.
    pub(super) kept: Vec<(Era, BTreeSet<String>)>,
}

impl DeadLetterReader {
    /// Opens a directory or an object-store URL.
    pub fn open(place: impl Into<StoreLocation>) -> Result<Self> {
        Ok(Self::with_objects(objects::open(&place.into())?))
    }

    /// Opens a location to read from: a directory that does not exist has no dead letters, and is not created.
    pub fn open_existing(place: impl Into<StoreLocation>) -> Result<Self> {
        Ok(Self::with_objects(objects::open_existing(&place.into())?))
    }

    pub(crate) fn with_objects(objects: Arc<dyn Objects>) -> Self {
        Self { locations: vec![objects.clone()], objects, unread: None, kept: Vec::new() }
    }

    /// Skips damaged files, so that they do not hide the others, and reports them to `unread`.
    #[must_use]
    pub fn passing_over(mut self, unread: Unread) -> Self {
        self.unread = Some(unread);
        self
    }

    /// Returns `instead` for damaged data, if skipping is enabled.
    pub(super) fn or_else<T>(&self, read: Result<T>, instead: T) -> Result<T> {
        match (read, &self.unread) {
            (Err(error), Some(unread)) if error.kind() == Kind::Corrupt => {
                unread(&error);
                Ok(instead)
            }
            (read, _) => read,
        }
    }

    /// Lists the published files of one pipeline or all, sorted by key. First completes any purges and
    /// compactions interrupted by a crash.
    pub async fn files(&self, pipeline: Option<&PipelineId>) -> Result<Vec<DeadLetterFile>> {
        let prefix = pipeline.map(paths::dlq_pipeline).unwrap_or_default();
        if self.locations.len() == 1 {
            self.files_below(&prefix).await
        } else {
            self.files_of_all(&prefix).await
        }
    }

    pub(super) async fn files_below(&self, prefix: &str) -> Result<Vec<DeadLetterFile>> {
        const TRIES: usize = 20;
        let mut tries = 0;
        loop {
            self.finish_purges().await?;
            self.finish_compactions().await?;
            let before = self.changes().await?;
            let listed = self.objects.list(prefix).await?.into_iter();
            tries += 1;
            // A listing made while files were being replaced may contain both old and new, or neither.
            let whole = before.iter().all(|key| !key.ends_with(".json")) && self.changes().await? == before;
            if whole || tries == TRIES {
                let files = listed.filter_map(|(key, bytes)| DeadLetterFile::of(key, bytes));
                return self.without_compacted(files.collect()).await;
            }
        }
    }

    /// The rows of one file, in the columns of [`super::schema::schema`]. All of them have the same `row_schema`.
    ///
    /// # Errors
    /// `Corrupt` if the file is damaged, `dead-letters-gone` if it was purged meanwhile.
    pub async fn read(&self, file: &DeadLetterFile) -> Result<Vec<RecordBatch>> {
        self.columns(file, None).await
    }

    pub(super) async fn columns(
        &self,
        of: &DeadLetterFile,
        only: Option<&'static [&'static str]>,
    ) -> Result<Vec<RecordBatch>> {
        let place = format!("{}/{}", self.objects.location(), of.key);
        let Some(bytes) = self.objects.get(&of.key).await? else {
            if let Some(letters) = self.read_compacted(of).await? {
                return letters.iter().map(|batch| file::project(batch, only)).collect();
            }
            return Err(self.gone(of));
        };
        let epoch = of.numbered();
        let work = blocking::run(move || file::decode_letters(&place, bytes, epoch, only));
        let stopped = |e| {
            Error::runtime(codes::STORE_STOPPED, "the process is stopping while dead letters are being read")
                .because(e)
        };
        self.or_else(work.await.map_err(stopped)?, Vec::new())
    }

    pub(super) fn gone(&self, file: &DeadLetterFile) -> Error {
        Error::runtime(codes::DEAD_LETTERS_GONE, "a dead-letter file no longer exists")
            .in_split(format!("{}/{}", self.objects.location(), file.key))
            .help("it was purged meanwhile: run the command again")
    }

    /// All rows of `files`, one file in memory at a time.
    pub fn stream(&self, files: Vec<DeadLetterFile>) -> BoxStream<'static, Result<RecordBatch>> {
        let reader = self.clone();
        let batches = futures::stream::iter(files).then(move |file| {
            let reader = reader.clone();
            async move {
                reader.read(&file).await.map(|batches| futures::stream::iter(batches.into_iter().map(Ok)))
            }
        });
        batches.try_flatten().boxed()
    }

    /// Counts by pipeline, step, code and life.
    pub async fn summary(&self, pipeline: Option<&PipelineId>) -> Result<Vec<Summary>> {
        let files = self.files(pipeline).await?;
        self.summary_of(files).await
    }

    /// Like `summary`, for the given files.
    pub async fn summary_of(&self, files: Vec<DeadLetterFile>) -> Result<Vec<Summary>> {
        const ONLY: &[&str] = &[OPERATOR_NAME, CODE, FAILED_AT];
        let read = in_order(files, |file| async move {
            let batches = self.columns(&file, Some(ONLY)).await?;
            Ok(count(&file, &batches))
        });
        let mut found: BTreeMap<Counted, Summary> = BTreeMap::new();
        for s in read.await?.into_iter().flatten() {
            let key = s.counted();
            match found.get_mut(&key) {
                Some(sum) => sum.add(&s),
                None => {
                    found.insert(key, s);
                }
            }
        }
        Ok(found.into_values().collect())
    }
}

/// Counts of one file by code.
fn count(file: &DeadLetterFile, batches: &[RecordBatch]) -> Vec<Summary> {
    let mut found: BTreeMap<String, Summary> = BTreeMap::new();
    for batch in batches {
        let names = batch.column(0).as_string_view();
        let codes = batch.column(1).as_string_view();
        let times = batch.column(2).as_primitive::<TimestampMicrosecondType>();
        for row in 0..batch.num_rows() {
            let (code, at) = (codes.value(row), times.value(row));
            if let Some(sum) = found.get_mut(code) {
                sum.rows += 1;
                sum.first_us = sum.first_us.min(at);
                sum.last_us = sum.last_us.max(at);
                continue;
            }
            let sum = Summary {
                pipeline: file.pipeline.clone(),
                operator_id: file.operator.clone(),
                operator_name: names.value(row).to_owned(),
                code: code.to_owned(),
                life: file.life.clone(),
                rows: 1,
                first_us: at,
                last_us: at,
            };
            found.insert(code.to_owned(), sum);
        }
    }
    found.into_values().collect()
}
