//! The dead letters of one task: in memory up to a bound, then in staged Parquet objects.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow::temporal_conversions::timestamp_us_to_datetime;
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use bytes::Bytes;
use conveyor_model::dead_letter::{DeadLetterContext, DeadLetters, DeadRows};
use conveyor_model::manifest::StagedRef;
use conveyor_model::{Clock, Epoch, Error, Result, nested};

use super::file;
use super::group::{Group, GroupKey};
use super::schema::schema;
use super::store::Attempts;
use crate::objects::{self, Objects};
use crate::{blocking, codes, paths};

/// Buffered rows that trigger staging.
pub(crate) const MAX_ROWS: usize = 50_000;
/// Buffered bytes that trigger staging.
pub(crate) const MAX_BYTES: usize = 4 << 20;

/// Numbers the files of this process; a task of one incarnation lives in one process.
static FILES: AtomicU64 = AtomicU64::new(1);

/// A file that is staged or awaiting upload.
struct Staged {
    key: String,
    group: GroupKey,
    sequence: u64,
    rows: u64,
    bytes: u64,
    /// The epoch written in its rows.
    epoch: Epoch,
    /// Its bytes, until they are uploaded.
    unsent: Option<Bytes>,
}

pub(crate) struct Writer {
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    attempts: Option<Attempts>,
    context: DeadLetterContext,
    groups: BTreeMap<GroupKey, Group>,
    staged: Vec<Staged>,
    /// The likely next epoch, for files that fill up before it ends. If it is another, they are rewritten.
    expected: Epoch,
    schemas: Vec<(SchemaRef, Arc<str>)>,
    /// Set while rows are neither buffered nor in a file. If it is still set at the next call they were lost,
    /// and the epoch must not commit without them.
    in_doubt: bool,
}

impl Writer {
    pub(crate) fn new(
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
        attempts: Option<Attempts>,
        context: DeadLetterContext,
    ) -> Self {
        Self {
            objects,
            clock,
            attempts,
            context,
            groups: BTreeMap::new(),
            staged: Vec::new(),
            expected: Epoch(1),
            schemas: Vec::new(),
            in_doubt: false,
        }
    }

    /// The schema as JSON, made once for each.
    fn schema_json(&mut self, schema: &SchemaRef) -> Result<Arc<str>> {
        let known = |s: &SchemaRef| Arc::ptr_eq(s, schema) || s == schema;
        if let Some((_, json)) = self.schemas.iter().find(|(s, _)| known(s)) {
            return Ok(json.clone());
        }
        let json = nested::to_json("row's schema", schema.as_ref())?;
        let json: Arc<str> = String::from_utf8_lossy(&json).into();
        self.schemas.push((schema.clone(), json.clone()));
        Ok(json)
    }

    fn check(&self) -> Result<()> {
        if self.in_doubt {
            return Err(Error::runtime(
                codes::DEAD_LETTERS_IN_DOUBT,
                "an earlier failure has lost dead letters of this task",
            )
            .help("start the pipeline again from its committed epoch"));
        }
        Ok(())
    }

    /// A unique name for a staged file, and its sequence number.
    fn fresh_name(&self) -> (String, u64) {
        let sequence = FILES.fetch_add(1, Ordering::Relaxed);
        let random = uuid::Uuid::new_v4().simple().to_string();
        let DeadLetterContext { pipeline, incarnation, task, life, .. } = &self.context;
        (paths::dlq_staged(pipeline, *incarnation, *task, sequence, &random, life), sequence)
    }

    /// Rewrites files whose epoch column names another epoch, as external readers use it.
    async fn number(&mut self, epoch: Epoch) -> Result<()> {
        for at in 0..self.staged.len() {
            if self.staged[at].epoch == epoch {
                continue;
            }
            let old = self.staged[at].key.clone();
            let place = format!("{}/{old}", self.objects.location());
            let bytes = self.objects.get(&old).await?.ok_or_else(|| {
                Error::corrupt(codes::DEAD_LETTERS_LOST, "a staged dead-letter file is gone").in_split(&place)
            })?;
            let life = self.context.life.clone();
            let encoded = blocking::run(move || {
                file::encode(&file::decode_letters(&place, bytes, Some(epoch), None)?, schema(), &life)
            });
            let bytes = encoded.await.map_err(stopped)??;
            let (key, _) = self.fresh_name();
            objects::create_same(self.objects.as_ref(), &key, bytes.clone()).await?;
            let staged = &mut self.staged[at];
            (staged.key, staged.bytes, staged.epoch) = (key, bytes.len() as u64, epoch);
            self.objects.delete(&old).await?;
        }
        Ok(())
    }

    /// Encodes all buffered rows and uploads the files. The next call retries failed uploads.
    async fn flush(&mut self, epoch: Epoch) -> Result<()> {
        while let Some((key, group)) = self.groups.pop_first() {
            self.in_doubt = true;
            let (name, sequence) = self.fresh_name();
            let (context, of, rows) = (self.context.clone(), key.clone(), group.rows() as u64);
            let encoded = blocking::run(move || {
                let batch = group.finish(&of, &context, epoch.0)?;
                file::encode(&[batch], schema(), &context.life)
            });
            let bytes = encoded.await.map_err(stopped)??;
            let (length, unsent) = (bytes.len() as u64, Some(bytes));
            self.staged.push(Staged { key: name, group: key, sequence, rows, bytes: length, epoch, unsent });
            self.in_doubt = false;
        }
        for file in &mut self.staged {
            if let Some(bytes) = &file.unsent {
                fail::fail_point!("store-before-dlq-flush");
                objects::create_same(self.objects.as_ref(), &file.key, bytes.clone()).await?;
                file.unsent = None;
                fail::fail_point!("store-after-dlq-flush");
            }
        }
        Ok(())
    }
}

fn stopped(e: tokio::task::JoinError) -> Error {
    Error::runtime(codes::STORE_STOPPED, "the process is stopping while dead letters are being written")
        .because(e)
}

#[async_trait]
impl DeadLetters for Writer {
    async fn write(
        &mut self,
        operator: &str,
        name: &str,
        rows: DeadRows,
        event_time_us: Option<Vec<Option<i64>>>,
    ) -> Result<()> {
        self.check()?;
        if rows.is_empty() {
            return Ok(());
        }
        let now = self.clock.wall_us();
        let date = timestamp_us_to_datetime(now)
            .map_or_else(|| "unknown".to_owned(), |t| t.format("%Y-%m-%d").to_string());
        let schema = match &rows {
            DeadRows::Raw(_) => None,
            DeadRows::Typed { rows, .. } => Some(self.schema_json(&rows.schema())?),
        };
        let key = GroupKey { operator: operator.to_owned(), date, schema };
        let group = self.groups.entry(key).or_insert_with(|| Group::new(name));
        self.in_doubt = true;
        group.push(operator, &rows, event_time_us.as_deref(), now, self.attempts.as_ref())?;
        self.in_doubt = false;
        let (held, bytes) = self.groups.values().fold((0, 0), |(r, b), g| (r + g.rows(), b + g.bytes()));
        if held >= MAX_ROWS || bytes >= MAX_BYTES {
            self.flush(self.expected).await?;
        }
        Ok(())
    }

    async fn stage(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>> {
        self.check()?;
        self.expected = Epoch(epoch.0 + 1);
        self.flush(epoch).await?;
        self.number(epoch).await?;
        let DeadLetterContext { pipeline, incarnation, task, life, .. } = &self.context;
        let name = |file: Staged| {
            let folder = paths::dlq_folder(pipeline, &file.group.operator, &file.group.date);
            let part = paths::dlq_part(epoch, *incarnation, *task, file.sequence, life);
            StagedRef {
                staged: file.key,
                publish: format!("{folder}/{part}"),
                rows: file.rows,
                bytes: file.bytes,
            }
        };
        Ok(std::mem::take(&mut self.staged).into_iter().map(name).collect())
    }
}
