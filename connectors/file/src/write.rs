//! One subtask of the file sink: writes rows to staged objects, invisible until the committer publishes them.

pub(crate) mod checksum;
pub(crate) mod config;
pub(crate) mod encode;
pub(crate) mod layout;
mod overflow;
pub(crate) mod publish;
pub(crate) mod rebuild_names;
mod tables;
pub(crate) mod target;

use std::collections::HashMap;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::compute::take_record_batch;
use async_trait::async_trait;
use conveyor_connector_sdk::plain::Pace;
use conveyor_data_files::encode::FLUSH;
use conveyor_data_files::partition;
use conveyor_formats::Encoder;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::secret::Secrets;
use conveyor_model::sink::{Refused, Sink, SinkContext};
use conveyor_model::{Batch, Epoch, Error, Kind, Result};
use conveyor_objects::Writer;

use self::config::{SinkConfig, SinkPlan};
use self::layout::Layout;
use self::tables::Tables;
use self::target::Target;
use crate::base::store::locate;
use crate::codes;
use crate::write::config::Publish;
use conveyor_data_files::spill::SpillBuffer;

/// Maximum partitions with an open file; rows of the others wait for the end of the epoch.
const MAX_OPEN: usize = 64;
/// Memory budget for the overhead of open partition files: the larger it is per file, the fewer are open.
const OPEN_BYTES: usize = 128 << 20;
/// Bytes that an upload buffers.
const UPLOAD_BYTES: usize = 8 << 20;
/// Limit on the buffered row groups of all open files, as a multiple of the row group size.
const ROW_GROUPS: u64 = 8;
/// The default of `rollTime` with `publish: roll`, in milliseconds.
const ROLL_TIME_MS: u64 = 15 * 60 * 1000;

/// An object being written.
struct Open {
    encoder: Box<dyn Encoder>,
    writer: Writer,
    buffer: Vec<u8>,
    crc: crc32fast::Hasher,
    staged: String,
    number: u64,
    rows: u64,
    /// Bytes handed to the writer.
    bytes: u64,
    /// Bytes charged to the rate limit.
    noted: f64,
    opened_us: u64,
    /// Memory that the encoder uses for rows.
    memory: usize,
}

impl Open {
    /// Writes the encoded bytes if there are enough. Returns how many were written.
    async fn flush(&mut self) -> Result<u64> {
        let written = self.buffer.len() as u64;
        if self.buffer.len() < FLUSH {
            return Ok(0);
        }
        self.crc.update(&self.buffer);
        self.writer.write(&mut self.buffer).await?;
        self.bytes += written;
        Ok(written)
    }

    /// Charges the object's growth to the rate limit; `held` bytes are still in the encoder.
    fn note(&mut self, held: f64, pace: &mut Pace) {
        let size = self.bytes as f64 + self.buffer.len() as f64 + held;
        pace.note(size - std::mem::replace(&mut self.noted, size));
    }
}

/// An object that is complete.
struct Closed {
    staged: String,
    sum: u32,
    folder: String,
    number: u64,
    rows: u64,
    bytes: u64,
}

impl Closed {
    /// Puts the checksum into a local file's name. An object store keeps checksums itself, and would have to copy the object.
    async fn with_checksum(self, target: &Target) -> Result<Self> {
        if !target.is_local() {
            return Ok(self);
        }
        let staged = checksum::named(&self.staged, self.sum);
        let is_there = target.rename(&self.staged, &staged, self.bytes).await?;
        if is_there { Ok(Self { staged, ..self }) } else { Err(unreachable_folder()) }
    }
}

/// Writes files.
pub(crate) struct FileSink {
    context: SinkContext,
    plan: SinkPlan,
    layout: Layout,
    target: Target,
    open: HashMap<String, Open>,
    /// Maximum number of open files.
    most_open: usize,
    closed: Vec<Closed>,
    /// Number of the next object of this subtask and incarnation.
    next_number: u64,
    /// Rows of partitions without an open file.
    waiting: SpillBuffer,
    tables: Tables,
    /// Finds the waiting rows that the format cannot hold.
    judge: Option<Box<dyn Encoder>>,
    bytes: u64,
    pace: Pace,
    /// Output bytes per byte buffered in an encoder, measured on the last closed file.
    packed: f64,
    /// Set after a failed write: this epoch's rows may be lost, so only a restart from the last commit helps.
    broken: Option<(Kind, String)>,
}

impl FileSink {
    /// Opens a subtask. Nothing is written before the first row.
    ///
    /// # Errors
    /// `BadInput` as [`SinkPlan::new`].
    pub(crate) fn open(config: SinkConfig, context: SinkContext, secrets: &dyn Secrets) -> Result<Self> {
        let plan = SinkPlan::new(config, &context.schema, context.mode)?;
        let location = locate(&plan.folder, &plan.config.store, secrets)?;
        // A local target needs space for these rows anyway.
        let scratch =
            location.local_path().map_or_else(std::env::temp_dir, |path| path.join(layout::STAGING));
        let target = Target::new(location)?;
        let upload = if matches!(target, Target::Remote(..)) { UPLOAD_BYTES } else { 0 };
        let most_open = OPEN_BYTES / (encode::idle_bytes(&plan) + upload).max(1);
        let most_open = most_open.clamp(1, MAX_OPEN);
        let layout = Layout::new(&context, &plan);
        let bytes_per_second = plan.config.bytes_per_second;
        let schema = if plan.tables.is_some() { Tables::waiting_schema() } else { plan.file_schema.clone() };
        let waiting = SpillBuffer::new(schema, scratch);
        Ok(Self {
            context,
            plan,
            layout,
            target,
            open: HashMap::new(),
            most_open,
            closed: Vec::new(),
            next_number: 0,
            waiting,
            tables: Tables::default(),
            judge: None,
            bytes: 0,
            pace: Pace::new(bytes_per_second),
            packed: 1.0,
            broken: None,
        })
    }

    async fn start(&mut self, folder: &str) -> Result<Open> {
        let encoder = self.tables.encoder(folder, &self.plan)?;
        let number = self.next_number;
        self.next_number += 1;
        let staged = self.layout.staged(self.context.incarnation, self.context.subtask, number);
        let writer = self.target.create(&staged, self.plan.config.roll_size).await?;
        Ok(Open {
            encoder,
            writer,
            buffer: Vec::new(),
            crc: crc32fast::Hasher::new(),
            staged,
            number,
            rows: 0,
            bytes: 0,
            noted: 0.0,
            opened_us: self.context.clock.monotonic_us(),
            memory: 0,
        })
    }

    async fn write_to(&mut self, folder: &str, rows: &RecordBatch) -> Result<Refused> {
        if !self.open.contains_key(folder) {
            let fresh = self.start(folder).await?;
            self.open.insert(folder.to_owned(), fresh);
        }
        let Some(open) = self.open.get_mut(folder) else { return Err(unreachable_folder()) };
        let refused = open.encoder.encode(rows, &mut open.buffer)?;
        open.rows += (rows.num_rows() - refused.len()) as u64;
        self.bytes += open.flush().await?;
        open.memory = open.encoder.memory();
        // Charge per batch, not per file: one large charge would cause a long pause and delay a barrier.
        let held = open.encoder.buffered();
        open.note(held as f64 * self.packed, &mut self.pace);
        let size = open.bytes + (open.buffer.len() + held) as u64;
        let age_ms = (self.context.clock.monotonic_us() - open.opened_us) / 1000;
        if size >= self.plan.config.roll_size
            || !self.rolls() && self.plan.config.roll_time.is_some_and(|t| age_ms >= t)
        {
            self.close(folder).await?;
        }
        self.ease().await?;
        Ok(refused)
    }

    /// Whether files stay open across checkpoints.
    fn rolls(&self) -> bool {
        self.plan.config.publish == Publish::Roll && self.context.mode == Mode::Streaming
    }

    /// Flushes the fullest files while the total buffered exceeds the limit.
    async fn ease(&mut self) -> Result<()> {
        let room = self.plan.config.max_row_group_bytes.saturating_mul(ROW_GROUPS);
        while self.open.values().map(|open| open.memory as u64).sum::<u64>() > room {
            let Some(fullest) = self.open.values_mut().max_by_key(|open| open.memory) else { break };
            if !fullest.encoder.ease(&mut fullest.buffer)? {
                break;
            }
            fullest.memory = fullest.encoder.memory();
            self.bytes += fullest.flush().await?;
        }
        Ok(())
    }

    /// Completes the object of a folder and makes it durable.
    async fn close(&mut self, folder: &str) -> Result<()> {
        let Some(mut open) = self.open.remove(folder) else { return Ok(()) };
        let (held, before) = (open.encoder.buffered(), open.bytes + open.buffer.len() as u64);
        while open.encoder.ease(&mut open.buffer)? {
            self.bytes += open.flush().await?;
        }
        open.encoder.finish(&mut open.buffer)?;
        if held > 0 {
            // Small files are mostly footer.
            self.packed = ((open.bytes + open.buffer.len() as u64 - before) as f64 / held as f64).min(1.0);
        }
        open.note(0.0, &mut self.pace);
        let left = open.buffer.len() as u64;
        if left > 0 {
            open.crc.update(&open.buffer);
            open.writer.write(&mut open.buffer).await?;
            open.bytes += left;
            self.bytes += left;
        }
        open.writer.finish().await?;
        let Open { staged, crc, number, rows, bytes, .. } = open;
        let closed = Closed { staged, sum: crc.finalize(), folder: folder.to_owned(), number, rows, bytes };
        self.closed.push(closed.with_checksum(&self.target).await?);
        Ok(())
    }
}

fn unreachable_folder() -> Error {
    Error::runtime(codes::SINK_LOST_FILE, "a file that the sink was writing is gone")
        .because("it was deleted, or another run of this rebuild has finished first")
        .help("run the pipeline again")
}

#[async_trait]
impl Sink for FileSink {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        self.check_broken()?;
        self.pace.ready().await;
        let written = self.write_batch(batch.rows()).await;
        self.broken = written.as_ref().err().map(|e| (e.kind(), e.to_string()));
        written.map_err(|e| e.at(&self.context.name))
    }

    async fn prepare(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>> {
        self.check_broken()?;
        let staged = self.stage(epoch).await;
        self.broken = staged.as_ref().err().map(|e| (e.kind(), e.to_string()));
        staged.map_err(|e| e.at(&self.context.name))
    }

    fn open_for(&self) -> Option<Duration> {
        // A file that is nearly full ends at a checkpoint, so that no tiny one follows it.
        let is_full = |open: &Open| {
            open.bytes + (open.buffer.len() + open.encoder.buffered()) as u64
                >= self.plan.config.roll_size / 10 * 9
        };
        if !self.rolls()
            || self.broken.is_some()
            || !self.closed.is_empty()
            || self.open.values().any(is_full)
        {
            return None;
        }
        let age_us =
            self.context.clock.monotonic_us() - self.open.values().map(|open| open.opened_us).min()?;
        Duration::from_millis(self.plan.config.roll_time.unwrap_or(ROLL_TIME_MS))
            .checked_sub(Duration::from_micros(age_us))
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl FileSink {
    /// Only the next incarnation can rewrite the lost rows, so the error must not look transient to a retry.
    fn check_broken(&self) -> Result<()> {
        let Some((kind, why)) = &self.broken else { return Ok(()) };
        let e = Error::new(
            if *kind == Kind::Unavailable { Kind::Runtime } else { *kind },
            codes::SINK_BROKEN,
            "an earlier write has failed, so rows of this epoch may be missing",
        );
        let e = e.because(why.clone());
        Err(e
            .at(&self.context.name)
            .help("the pipeline must resume from its last committed epoch: start it again"))
    }

    async fn write_batch(&mut self, rows: &RecordBatch) -> Result<Refused> {
        if rows.num_rows() == 0 {
            return Ok(Refused::new());
        }
        if let Some(template) = self.plan.tables.clone() {
            return self.write_tables(&template, rows).await;
        }
        let failed = |e| Error::runtime(codes::PROJECT_FAILED, "columns could not be selected").because(e);
        let in_file = rows.project(&self.plan.file_columns).map_err(failed)?;
        if self.plan.partition_columns.is_empty() {
            return self.write_to("", &in_file).await;
        }
        let schema = self.context.schema.clone();
        let names: Vec<&str> =
            self.plan.partition_columns.iter().map(|&i| schema.field(i).name().as_str()).collect();
        let columns: Vec<_> = self.plan.partition_columns.iter().map(|&i| rows.column(i).clone()).collect();
        let partition::Groups { folders, mut refused } =
            partition::group(&names, &columns, |folder| self.target.has_room(folder))?;
        let mut others = Vec::new();
        for (folder, indices) in folders {
            let opens = self.open.len() < self.most_open && !self.waiting.has(&folder);
            if !opens && !self.open.contains_key(&folder) {
                others.push((folder, indices));
                continue;
            }
            let part = take_record_batch(&in_file, &indices).map_err(failed)?;
            let of_part = self.write_to(&folder, &part).await?;
            refused.extend(of_part.into_iter().map(|(row, error)| (indices.value(row) as usize, error)));
        }
        refused.extend(self.wait(&in_file, others).await?);
        refused.cold_sort_by_key(|r| r.0);
        Ok(refused)
    }

    async fn stage(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>> {
        let mut folders: Vec<String> = self.open.keys().cloned().collect();
        folders.sort_unstable();
        for folder in folders {
            self.close(&folder).await?;
        }
        self.write_waiting().await?;
        let tables = std::mem::take(&mut self.tables);
        if self.closed.is_empty() {
            return Ok(Vec::new());
        }
        self.target.sync(self.layout.staging()).await?;
        fail::fail_point!("file-stage-after-folder-sync");
        let mut refs = Vec::with_capacity(self.closed.len());
        for closed in std::mem::take(&mut self.closed) {
            let publish = self.layout.publish(
                tables.folder(&closed.folder),
                epoch,
                self.context.incarnation,
                self.context.subtask,
                closed.number,
            );
            let publish =
                if self.plan.single.is_some() { checksum::named(&publish, closed.sum) } else { publish };
            refs.push(StagedRef { staged: closed.staged, publish, rows: closed.rows, bytes: closed.bytes });
        }
        // Parts of a single file are merged at the end, whatever the delivery guarantee.
        if self.context.delivery == Delivery::AtLeastOnce && self.plan.single.is_none() {
            publish::publish(&self.target, &refs).await?;
            return Ok(Vec::new());
        }
        Ok(refs)
    }
}

#[cfg(test)]
mod tests;
