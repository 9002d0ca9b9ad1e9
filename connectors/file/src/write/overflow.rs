//! Handles partitions over the open-file limit: their rows wait, and are written at the end of the epoch.

use arrow::array::{BooleanArray, RecordBatch, UInt32Array};
use arrow::compute::{filter_record_batch, take_record_batch};
use arrow::error::ArrowError;
use conveyor_formats::Encoder;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};
use conveyor_objects::Writer;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use super::target::Target;
use super::{Closed, FLUSH, FileSink, encode};
use crate::codes;

/// Files made durable concurrently: disks, and stores even more, handle many nearly as fast as one.
const AT_ONCE: usize = 16;

fn untaken(error: ArrowError) -> Error {
    Error::runtime(codes::PARTITION_FAILED, "rows could not be grouped by partition").because(error)
}

/// A partition's file while it is being written. Most are small enough for a single write.
struct OverflowFile {
    folder: String,
    number: u64,
    staged: String,
    encoder: Box<dyn Encoder>,
    buffer: Vec<u8>,
    crc: flate2::Crc,
    writer: Option<Writer>,
    rows: u64,
    /// Bytes handed to the writer.
    bytes: u64,
}

impl OverflowFile {
    /// Writes what is ready.
    async fn write(&mut self, target: &Target) -> Result<()> {
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None => self.writer.insert(target.create(&self.staged, self.buffer.len() as u64).await?),
        };
        self.bytes += self.buffer.len() as u64;
        self.crc.update(&self.buffer);
        writer.write(&mut self.buffer).await
    }

    /// Completes the file and makes it durable.
    async fn finish(mut self, target: Target) -> Result<Closed> {
        if !self.buffer.is_empty() || self.writer.is_none() {
            self.write(&target).await?;
        }
        if let Some(writer) = self.writer {
            writer.finish().await?;
        }
        let Self { staged, folder, number, rows, bytes, .. } = self;
        Closed { staged, sum: self.crc.sum(), folder, number, rows, bytes }.with_checksum(&target).await
    }
}

impl FileSink {
    /// Buffers rows; `parts` gives the folders and their rows in `rows`.
    pub(super) async fn wait(
        &mut self,
        rows: &RecordBatch,
        parts: Vec<(String, UInt32Array)>,
    ) -> Result<Refused> {
        if parts.is_empty() {
            return Ok(Refused::new());
        }
        let places: Vec<u32> = parts.iter().flat_map(|(_, indices)| indices.values()).copied().collect();
        let taken = take_record_batch(rows, &UInt32Array::from(places.clone())).map_err(untaken)?;
        let refused = self.validate_rows(&taken)?;
        let mut kept = vec![true; taken.num_rows()];
        refused.iter().for_each(|(row, _)| kept[*row] = false);
        let taken = match refused.is_empty() {
            true => taken,
            false => filter_record_batch(&taken, &BooleanArray::from(kept.clone())).map_err(untaken)?,
        };
        let mut from = 0;
        let lengths = parts.into_iter().map(|(folder, indices)| {
            from += indices.len();
            (folder, kept[from - indices.len()..from].iter().filter(|kept| **kept).count())
        });
        let lengths: Vec<(String, usize)> = lengths.filter(|(_, length)| *length > 0).collect();
        self.waiting.add(taken, &lengths).await?;
        Ok(refused.into_iter().map(|(row, error)| (places[row] as usize, error)).collect())
    }

    /// Finds the rows that the format cannot hold, which must be reported immediately.
    fn validate_rows(&mut self, rows: &RecordBatch) -> Result<Refused> {
        let judge = match &mut self.judge {
            Some(judge) => judge,
            None => self.judge.insert(encode::validator(&self.plan)?),
        };
        judge.encode(rows, &mut Vec::new())
    }

    /// Writes the rows that wait.
    pub(super) async fn write_waiting(&mut self) -> Result<()> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let mut drained = self.waiting.drain();
        let mut made: Option<OverflowFile> = None;
        let mut finishing = FuturesUnordered::new();
        loop {
            let next = drained.next().await?;
            let roll_size = self.plan.config.roll_size;
            let ended = |made: &mut OverflowFile| {
                let size = made.bytes + (made.buffer.len() + made.encoder.buffered()) as u64;
                size >= roll_size || next.as_ref().is_none_or(|(folder, _)| *folder != made.folder)
            };
            if let Some(mut whole) = made.take_if(ended) {
                whole.encoder.finish(&mut whole.buffer)?;
                finishing.push(whole.finish(self.target.clone()));
            }
            while finishing.len() >= AT_ONCE || next.is_none() && !finishing.is_empty() {
                if let Some(closed) = finishing.next().await {
                    let closed = closed?;
                    self.bytes += closed.bytes;
                    self.pace.note(closed.bytes as f64);
                    self.closed.push(closed);
                }
            }
            let Some((folder, rows)) = next else { return Ok(()) };
            let rows = self.tables.unpack(folder, rows)?;
            let part = match &mut made {
                Some(part) => part,
                None => made.insert(self.make(folder)?),
            };
            let refused = part.encoder.encode(&rows, &mut part.buffer)?;
            part.rows += rows.num_rows() as u64;
            if let Some((_, error)) = refused.first() {
                let message = format!("a row was accepted that the format cannot hold: {error:?}");
                return Err(Error::runtime(codes::PARTITION_REFUSED, message));
            }
            if part.buffer.len() >= FLUSH {
                part.write(&self.target).await?;
            }
        }
    }

    fn make(&mut self, folder: &str) -> Result<OverflowFile> {
        let number = self.next_number;
        self.next_number += 1;
        Ok(OverflowFile {
            folder: folder.to_owned(),
            number,
            staged: self.layout.staged(self.context.incarnation, self.context.subtask, number),
            encoder: self.tables.encoder(folder, &self.plan)?,
            buffer: Vec::new(),
            crc: flate2::Crc::new(),
            writer: None,
            rows: 0,
            bytes: 0,
        })
    }
}
