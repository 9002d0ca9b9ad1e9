//! The dead-letter queue: opens writers and publishes what they staged.

use std::sync::Arc;

use async_trait::async_trait;
use conveyor_model::dead_letter::{DeadLetterContext, DeadLetterQueue, DeadLetters};
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{DlqPlan, Plan};
use conveyor_model::rebuild::{Corrections, EndedRun};
use conveyor_model::trash::{Cause, Record, Retention};
use conveyor_model::{Clock, Epoch, Error, Incarnation, Life, PipelineId, Result, RowRef};
use conveyor_objects::{StoreLocation, StoreOptions};
use futures::{StreamExt, TryStreamExt};

use super::compact::{self, Published};
use super::reader::DeadLetterReader;
use super::writer::Writer;
use crate::objects::{self, Created, Objects};
use crate::{Store, codes, paths};

/// Returns a row's attempt count, including this attempt, from the step id and the row. The default is 1.
pub type Attempts = Arc<dyn Fn(&str, &RowRef) -> Result<u32> + Send + Sync>;

const USUAL_FOLDER: &str = "dlq";

/// A plan's dead-letter location: its own path, or `dlq` under the store's location.
pub fn location(store: &str, plan: &Plan) -> String {
    plan.dlq.path.clone().unwrap_or_else(|| usual_location(store))
}

/// The default dead-letter location under the store's location.
pub fn usual_location(store: &str) -> String {
    format!("{}/{USUAL_FOLDER}", store.trim_end_matches('/'))
}

/// Like [`location`], with connection settings: the plan's own, or the store's.
///
/// # Errors
/// `settings-invalid` if the plan's are invalid.
pub fn place(store: &StoreLocation, plan: &Plan) -> Result<StoreLocation> {
    place_of(store, &plan.dlq).map_err(|e| e.in_pipeline(&plan.pipeline))
}

/// Like [`place`], from the setting `dlq` alone.
///
/// # Errors
/// As [`place`].
pub fn place_of(store: &StoreLocation, dlq: &DlqPlan) -> Result<StoreLocation> {
    let usual =
        || StoreLocation { location: usual_location(&store.location), options: store.options.clone() };
    Ok(own_place(dlq)?.unwrap_or_else(usual))
}

/// The place that the setting `dlq` names, if the dead letters are not in the store.
fn own_place(dlq: &DlqPlan) -> Result<Option<StoreLocation>> {
    let Some(path) = &dlq.path else { return Ok(None) };
    let options = dlq.store.as_ref().map(StoreOptions::of).transpose()?.unwrap_or_default();
    Ok(Some(StoreLocation { location: path.clone(), options }))
}

impl Store {
    /// Whether these files of dead letters, which the newest checkpoint of `plan` has staged, have all been published.
    ///
    /// # Errors
    /// If their location cannot be read.
    pub async fn has_published_letters(&self, plan: &Plan, staged: &[StagedRef]) -> Result<bool> {
        let (objects, prefix) = match own_place(&plan.dlq)? {
            Some(place) => (objects::open_existing(&place)?, String::new()),
            None => (self.objects.clone(), format!("{USUAL_FOLDER}/")),
        };
        for file in staged {
            if objects.size(&format!("{prefix}{}", file.publish)).await?.is_none()
                && objects.size(&format!("{prefix}{}", paths::purged(&file.publish))).await?.is_none()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Dead letters in a directory or an object store. Cheap to clone.
#[derive(Clone)]
pub struct DeadLetterStore {
    pub(crate) objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    attempts: Option<Attempts>,
    /// Overrides the life id of the writing pipeline.
    life: Option<String>,
    published: Arc<Published>,
    retention: Retention,
}

impl DeadLetterStore {
    /// Opens a directory (created if it does not exist) or an object-store URL.
    pub fn new(place: impl Into<StoreLocation>, clock: Arc<dyn Clock>) -> Result<Self> {
        Ok(Self::with_objects(objects::open(&place.into())?, clock))
    }

    /// Opens the [`place`] of a plan's dead letters. It never creates the directory of the store.
    ///
    /// # Errors
    /// As [`place`], and `store-gone` if the dead letters belong in a store whose directory is missing.
    pub fn of_plan(store: &StoreLocation, plan: &Plan, clock: Arc<dyn Clock>) -> Result<Self> {
        let place = place(store, plan)?;
        let objects = match plan.dlq.path {
            Some(_) => objects::open(&place)?,
            None => objects::open_in_store(store, USUAL_FOLDER, &place)?,
        };
        Ok(Self::with_objects(objects, clock).with_retention(Retention::of(plan)))
    }

    pub(crate) fn with_objects(objects: Arc<dyn Objects>, clock: Arc<dyn Clock>) -> Self {
        Self {
            objects,
            clock,
            attempts: None,
            life: None,
            published: Arc::default(),
            retention: Retention::default(),
        }
    }

    /// Sets how long the trash keeps what is removed. The location of an earlier plan gets the retention of the running one.
    #[must_use]
    pub fn with_retention(mut self, retention: Retention) -> Self {
        self.retention = retention;
        self
    }

    /// Sets how a replay counts its rows' attempts.
    #[must_use]
    pub fn with_attempts(mut self, attempts: Attempts) -> Self {
        self.attempts = Some(attempts);
        self
    }

    /// Tags a replay's output with the life id of those it replays, to keep repeated failures with them.
    #[must_use]
    pub fn of_life(mut self, life: &str) -> Self {
        self.life = Some(life.to_owned());
        self
    }

    /// The reading side of the same location.
    pub fn reader(&self) -> DeadLetterReader {
        DeadLetterReader::with_objects(self.objects.clone())
    }

    /// The record for what a rollback removes; `None` if the pipeline keeps no trash. A retry has the same `removal`.
    fn rollback_record(&self, owner: (&PipelineId, &str), removal: &str) -> Option<Record> {
        let removal = format!("dead letters {removal}");
        Record::new(owner, Cause::Rollback, &removal, self.retention, self.clock.wall_us())
    }
}

#[async_trait]
impl DeadLetterQueue for DeadLetterStore {
    fn writer(&self, mut context: DeadLetterContext) -> Box<dyn DeadLetters> {
        if let Some(life) = &self.life {
            context.life.clone_from(life);
        }
        Box::new(Writer::new(self.objects.clone(), self.clock.clone(), self.attempts.clone(), context))
    }

    async fn publish(&self, epoch: Epoch, staged: &[StagedRef]) -> Result<()> {
        const AT_ONCE: usize = 8;
        let each = futures::stream::iter(staged.iter().map(Ok));
        let objects = self.objects.as_ref();
        each.try_for_each_concurrent(AT_ONCE, |file| publish(objects, epoch, file)).await
    }

    async fn sweep(&self, pipeline: &PipelineId, life: &Life, current: Incarnation) -> Result<()> {
        let given = self.life.as_ref().map(|id| Life { id: id.clone(), ..Life::default() });
        let life = given.as_ref().unwrap_or(life);
        // A pending compaction still needs its staged file.
        self.reader().finish_compactions().await?;
        fail::fail_point!("store-before-dlq-sweep");
        for (key, _) in self.objects.list(&paths::dlq_staging(pipeline)).await? {
            // Files staged by another log under this name may still be published by it.
            if paths::parse_staged(&key).is_some_and(|(i, of)| i < current && life.has_written(of, i)) {
                self.objects.delete(&key).await?;
            }
        }
        fail::fail_point!("store-after-dlq-sweep");
        // The plan of a replay lacks its pipeline's retention.
        if pipeline.is_replay() {
            return Ok(());
        }
        self.reader().expire_trash((pipeline, &life.id), self.retention, self.clock.wall_us()).await
    }

    async fn count_open(&self, pipeline: &PipelineId, life: &Life, since: Epoch) -> Result<u64> {
        let reader = self.reader();
        let mut files = reader.files(None).await?;
        files.retain(|file| {
            file.pipeline.original() == *pipeline
                && file.life == life.id
                && (file.pipeline.is_replay() || file.epoch > since)
        });
        let tallies = reader.tally(pipeline, files, &reader.eras(pipeline).await?).await?;
        Ok(tallies.iter().map(|tally| tally.open).sum())
    }

    async fn corrections(&self, pipeline: &PipelineId) -> Result<Option<Arc<dyn Corrections>>> {
        super::reapplied::load(self.objects.as_ref(), pipeline).await
    }

    async fn remove_until(&self, pipeline: &PipelineId, life: &Life, until: Epoch) -> Result<()> {
        let mut run = EndedRun::default();
        run.since = until;
        self.end_rebuild(pipeline, life, &run).await
    }

    async fn end_rebuild(&self, pipeline: &PipelineId, life: &Life, run: &EndedRun) -> Result<()> {
        self.reader().end_rebuild(pipeline, &life.id, run).await
    }

    async fn undo_replays(&self, pipeline: &PipelineId, replays: &[PipelineId]) -> Result<()> {
        let removal = String::from_iter(replays.iter().map(|replay| replay.name.as_str()));
        let record = |life: &str| self.rollback_record((pipeline, life), &removal);
        self.reader().undo_replays(pipeline, replays, record).await
    }

    async fn remove_between(
        &self,
        pipeline: &PipelineId,
        life: &Life,
        after: Epoch,
        before: Epoch,
    ) -> Result<()> {
        let owner = (pipeline, life.id.as_str());
        let record = self.rollback_record(owner, &format!("{after} {before}"));
        self.reader().roll_back(owner, after, before, record.as_ref()).await
    }

    async fn join(&self, pipeline: &PipelineId, since: Epoch, newest: Epoch, of: &[StagedRef]) -> Result<()> {
        let names = of.iter().map(|file| file.publish.as_str());
        for folder in self.published.add(pipeline, names) {
            self.reader().compact(&folder, since, newest).await?;
        }
        Ok(())
    }
}

async fn publish(objects: &dyn Objects, epoch: Epoch, file: &StagedRef) -> Result<()> {
    let Some(bytes) = objects.get(&file.staged).await? else {
        let published = objects.size(&file.publish).await?.is_some();
        // A user purged it after an earlier publish.
        if published
            || objects.size(&paths::purged(&file.publish)).await?.is_some()
            || compact::is_compacted(objects, &file.publish).await?
        {
            return Ok(());
        }
        return Err(lost(objects, epoch, file, "is gone"));
    };
    super::file::verify(&format!("{}/{}", objects.location(), file.staged), &bytes).map_err(|e| {
        let (rows, location, name) = (file.rows, objects.location(), &file.publish);
        e.help(format!(
            "restore it from a backup; or, to continue without its {rows} dead letters, move it to {location}/{name}"
        ))
    })?;
    match objects.rename(&file.staged, &file.publish).await? {
        Created::New => Ok(()),
        // A crash came between the two halves of an earlier rename.
        Created::Exists if objects.get(&file.staged).await? == objects.get(&file.publish).await? => {
            objects.delete(&file.staged).await
        }
        Created::Exists => {
            Err(lost(objects, epoch, file, "cannot be published: its name is taken by another one"))
        }
    }
}

fn lost(objects: &dyn Objects, epoch: Epoch, file: &StagedRef, why: &str) -> Error {
    let message = format!("a file with {} dead letters of the committed epoch {epoch} {why}", file.rows);
    Error::corrupt(codes::DEAD_LETTERS_LOST, message)
        .in_split(format!("{}/{}", objects.location(), file.staged))
        .help(format!("restore it from a backup under this name or as {}", file.publish))
}

/// Runs `work` for each item with a bounded number at once, in order.
pub(crate) async fn in_order<T, U, F: Future<Output = Result<U>>>(
    items: impl IntoIterator<Item = T>,
    work: impl FnMut(T) -> F,
) -> Result<Vec<U>> {
    futures::stream::iter(items).map(work).buffered(4).try_collect().await
}
