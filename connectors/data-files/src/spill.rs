//! Buffers rows of many partitions so that they can be written one partition at a time. Spills to sorted
//! temporary files when memory is full.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{BufReader, BufWriter, Seek as _, Write as _};
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use arrow::array::RecordBatch;
use arrow::compute::interleave_record_batch;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow_ipc::reader::FileReader;
use conveyor_model::{Error, Result};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::encode::scratch;
use super::reconcile::conform_to_schema;
use crate::codes;
use conveyor_objects::io_error;

/// Memory limit for buffered rows.
const ROOM: usize = 32 << 20;
/// Maximum rows per assembled batch.
const BATCH_ROWS: usize = 8192;
/// Bytes always allowed per column of a batch: smaller batches of a wide table would be too slow.
const COLUMN_BYTES: usize = 512;
/// Maximum temporary files read at once; beyond that they are merged first.
const FILES: usize = 64;

/// Rows of one partition, by its number.
type PartitionRows = (u32, RecordBatch);
type Parts = Peekable<Box<dyn Iterator<Item = Result<PartitionRows>> + Send>>;

/// Buffered rows, grouped by partition.
pub struct SpillBuffer {
    schema: SchemaRef,
    /// Where temporary files go.
    place: PathBuf,
    room: usize,
    folders: Vec<String>,
    numbers: HashMap<String, u32>,
    held: Buffered,
    sorted: Vec<SortedRun>,
}

/// Rows in memory.
#[derive(Default)]
struct Buffered {
    batches: Vec<RecordBatch>,
    /// Partition, batch and row.
    rows: Vec<(u32, u32, u32)>,
    bytes: usize,
}

/// A temporary file of rows sorted by partition.
struct SortedRun {
    file: File,
    /// Row count of each partition in the file.
    parts: Vec<(u32, usize)>,
    batch_rows: usize,
}

impl SpillBuffer {
    /// Creates an empty buffer. Temporary files are created, unnamed, in the folder `place`.
    pub fn new(schema: SchemaRef, place: PathBuf) -> Self {
        Self {
            schema,
            place,
            room: ROOM,
            folders: Vec::new(),
            numbers: HashMap::new(),
            held: Buffered::default(),
            sorted: Vec::new(),
        }
    }

    /// Whether a partition has buffered rows.
    pub fn has(&self, folder: &str) -> bool {
        self.numbers.contains_key(folder)
    }

    /// Whether no rows are buffered.
    pub fn is_empty(&self) -> bool {
        self.folders.is_empty()
    }

    /// Adds rows; `parts` gives their partitions, in order.
    ///
    /// # Errors
    /// When a temporary file cannot be written.
    pub async fn add(&mut self, rows: RecordBatch, parts: &[(String, usize)]) -> Result<()> {
        let batch = self.held.batches.len() as u32;
        let mut row = 0;
        for (folder, length) in parts {
            let number = match self.numbers.get(folder) {
                Some(number) => *number,
                None => {
                    self.folders.push(folder.clone());
                    self.numbers.insert(folder.clone(), self.folders.len() as u32 - 1);
                    self.folders.len() as u32 - 1
                }
            };
            self.held.rows.extend((row..row + *length as u32).map(|row| (number, batch, row)));
            row += *length as u32;
        }
        self.held.bytes += rows.get_array_memory_size() + 12 * rows.num_rows();
        self.held.batches.push(rows);
        if self.held.bytes < self.room {
            return Ok(());
        }
        let (held, place) = (std::mem::take(&mut self.held), self.place.clone());
        let batch_rows = held.batch_rows();
        let sorted = aside(move || write(held.parts(), batch_rows, &place)).await?;
        self.sorted.push(sorted);
        if self.sorted.len() < FILES {
            return Ok(());
        }
        let (files, place, schema) =
            (std::mem::take(&mut self.sorted), self.place.clone(), self.schema.clone());
        let batch_rows = files.iter().map(|file| file.batch_rows).fold(batch_rows, usize::min);
        let all =
            aside(move || write(merged(files, Buffered::default(), &schema)?, batch_rows, &place)).await?;
        self.sorted.push(all);
        Ok(())
    }

    /// All rows, partition by partition, each with its folder.
    pub fn drain(&mut self) -> Drained {
        let (held, files, schema) =
            (std::mem::take(&mut self.held), std::mem::take(&mut self.sorted), self.schema.clone());
        let (give, parts) = mpsc::channel(2);
        spawn_blocking(move || {
            let all = match merged(files, held, &schema) {
                Ok(all) => all,
                Err(e) => return drop(give.blocking_send(Err(e))),
            };
            for part in all {
                if give.blocking_send(part).is_err() {
                    return;
                }
            }
        });
        self.numbers.clear();
        Drained { folders: std::mem::take(&mut self.folders), parts }
    }
}

/// The buffered rows, in partition order.
pub struct Drained {
    folders: Vec<String>,
    parts: mpsc::Receiver<Result<PartitionRows>>,
}

impl Drained {
    /// The next rows and their folder; `None` at the end. A folder's rows are consecutive.
    ///
    /// # Errors
    /// When a temporary file cannot be read.
    pub async fn next(&mut self) -> Result<Option<(&str, RecordBatch)>> {
        match self.parts.recv().await.transpose()? {
            None => Ok(None),
            Some((number, rows)) => Ok(self.folders.get(number as usize).map(|folder| (&**folder, rows))),
        }
    }
}

async fn aside<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let stopped = |e| Error::runtime(codes::WRITE_STOPPED, "a file operation was cancelled").because(e);
    spawn_blocking(work).await.map_err(stopped)?
}

fn unsorted(error: ArrowError) -> Error {
    Error::runtime(codes::PARTITIONS_UNSORTED, "rows could not be sorted by their partitions").because(error)
}

impl Buffered {
    /// Rows per batch, such that one batch from each temporary file fits in memory at once.
    fn batch_rows(&self) -> usize {
        let columns = self.batches.first().map_or(0, RecordBatch::num_columns);
        let row_bytes = self.bytes.div_ceil(self.rows.len().max(1)).max(1);
        ((ROOM / FILES).max(columns * COLUMN_BYTES) / row_bytes).clamp(1, BATCH_ROWS)
    }

    /// The rows in the order of their partitions.
    fn parts(mut self) -> Box<dyn Iterator<Item = Result<PartitionRows>> + Send> {
        self.rows.sort_unstable();
        let (mut next, batch_rows) = (0, self.batch_rows());
        let chunks = std::iter::from_fn(move || {
            let rows = &self.rows[next..self.rows.len().min(next + batch_rows)];
            if rows.is_empty() {
                return None;
            }
            next += rows.len();
            let places: Vec<(usize, usize)> =
                rows.iter().map(|(_, batch, row)| (*batch as usize, *row as usize)).collect();
            let batches: Vec<&RecordBatch> = self.batches.iter().collect();
            let chunk = interleave_record_batch(&batches, &places).map_err(unsorted);
            let numbers = rows.chunk_by(|a, b| a.0 == b.0).map(|rows| (rows[0].0, rows.len()));
            Some(chunk.map(|chunk| slices(&chunk, numbers)))
        });
        Box::new(chunks.flat_map(|chunk| match chunk {
            Ok(parts) => parts.into_iter().map(Ok).collect(),
            Err(e) => vec![Err(e)],
        }))
    }
}

fn slices(rows: &RecordBatch, parts: impl Iterator<Item = (u32, usize)>) -> Vec<PartitionRows> {
    let mut from = 0;
    let slice = parts.map(|(number, length)| {
        from += length;
        (number, rows.slice(from - length, length))
    });
    slice.collect()
}

/// Creates an anonymous file, which disappears with the process.
fn unnamed(place: &Path) -> Result<File> {
    static NUMBER: AtomicU64 = AtomicU64::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let path = place.join(format!(".conveyor-sorted-{}-{number}", std::process::id()));
    let made = || {
        fs::create_dir_all(place)?;
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&path)?;
        fs::remove_file(&path).map(|()| file)
    };
    made().map_err(|e| io_error(e, &path.display().to_string()))
}

/// Writes rows that are in order into a temporary file.
fn write(
    rows: impl Iterator<Item = Result<PartitionRows>>,
    batch_rows: usize,
    place: &Path,
) -> Result<SortedRun> {
    let failed = |e| io_error(e, &place.display().to_string());
    let mut out = BufWriter::new(unnamed(place)?);
    let (mut parts, mut encoder, mut buffer) = (Vec::<(u32, usize)>::new(), None, Vec::new());
    let mut pending: Vec<RecordBatch> = Vec::new();
    let mut flush = |pending: &mut Vec<RecordBatch>, out: &mut BufWriter<File>| -> Result<()> {
        let Some(first) = pending.first() else { return Ok(()) };
        let rows = arrow::compute::concat_batches(&first.schema(), &*pending).map_err(unsorted)?;
        pending.clear();
        let encoder = match &mut encoder {
            Some(encoder) => encoder,
            None => encoder.insert(scratch(&rows.schema())?),
        };
        encoder.encode(&rows, &mut buffer)?;
        out.write_all(&buffer).map_err(failed)?;
        buffer.clear();
        Ok(())
    };
    let mut rows_pending = 0;
    for part in rows {
        let (number, rows) = part?;
        match parts.last_mut() {
            Some((last, length)) if *last == number => *length += rows.num_rows(),
            _ => parts.push((number, rows.num_rows())),
        }
        rows_pending += rows.num_rows();
        pending.push(rows);
        if rows_pending >= batch_rows {
            flush(&mut pending, &mut out)?;
            rows_pending = 0;
        }
    }
    flush(&mut pending, &mut out)?;
    if let Some(mut encoder) = encoder {
        encoder.finish(&mut buffer)?;
        out.write_all(&buffer).map_err(failed)?;
    }
    let mut file = out.into_inner().map_err(|e| failed(e.into_error()))?;
    file.rewind().map_err(failed)?;
    Ok(SortedRun { file, parts, batch_rows })
}

impl SortedRun {
    /// Reads its rows back.
    fn parts(self, schema: &SchemaRef) -> Result<Box<dyn Iterator<Item = Result<PartitionRows>> + Send>> {
        let reader = FileReader::try_new(BufReader::new(self.file), None).map_err(unsorted)?;
        let schema = schema.clone();
        let mut left = self.parts.into_iter().peekable();
        let batches = reader.map(move |rows| {
            let rows = conform_to_schema(&rows.map_err(unsorted)?, &schema)?;
            let (mut from, mut parts) = (0, Vec::new());
            while from < rows.num_rows()
                && let Some((number, length)) = left.peek_mut()
            {
                let taken = (*length).min(rows.num_rows() - from);
                parts.push((*number, rows.slice(from, taken)));
                from += taken;
                *length -= taken;
                if *length == 0 {
                    left.next();
                }
            }
            Ok(parts)
        });
        Ok(Box::new(batches.flat_map(|batch: Result<Vec<PartitionRows>>| match batch {
            Ok(parts) => parts.into_iter().map(Ok).collect(),
            Err(e) => vec![Err(e)],
        })))
    }
}

/// All rows in the order of their partitions.
fn merged(
    files: Vec<SortedRun>,
    held: Buffered,
    schema: &SchemaRef,
) -> Result<impl Iterator<Item = Result<PartitionRows>> + Send + use<>> {
    let mut all: Vec<Parts> = Vec::new();
    for file in files {
        all.push(file.parts(schema)?.peekable());
    }
    all.push(held.parts().peekable());
    Ok(std::iter::from_fn(move || {
        // An error comes first.
        let number = |part: &Result<PartitionRows>| part.as_ref().map_or(0, |(number, _)| number + 1);
        let next = |parts: &mut Parts| parts.peek().map(number);
        let least = all.iter_mut().enumerate().filter_map(|(at, parts)| Some((next(parts)?, at))).min();
        least.and_then(|(_, at)| all[at].next())
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, AsArray, Int64Array, StringViewArray};
    use arrow::datatypes::Int64Type;

    use super::*;

    fn rows(from: i64, length: i64) -> RecordBatch {
        let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(from..from + length));
        let text = (from..from + length).map(|id| Some(format!("a text that is not short: {id}")));
        let text: ArrayRef = Arc::new(StringViewArray::from_iter(text));
        RecordBatch::try_from_iter([("id", ids), ("text", text)]).unwrap()
    }

    /// Adds `n` rows round-robin to `partitions`, and returns the rows drained from each.
    async fn sorted(room: usize, n: i64, partitions: i64) -> Vec<(String, Vec<i64>)> {
        let dir = tempfile::tempdir().unwrap();
        let mut waiting = SpillBuffer::new(rows(0, 0).schema(), dir.path().to_owned());
        waiting.room = room;
        for from in (0..n).step_by(partitions as usize) {
            let parts: Vec<_> = (0..partitions).map(|part| (format!("p={part}"), 1)).collect();
            waiting.add(rows(from, partitions), &parts).await.unwrap();
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "temporary files have no names");
        let mut drained = waiting.drain();
        let mut found: Vec<(String, Vec<i64>)> = Vec::new();
        while let Some((folder, rows)) = drained.next().await.unwrap() {
            let ids = rows.column(0).as_primitive::<Int64Type>().values().to_vec();
            let text = rows.column(1).as_string_view();
            assert!(ids.iter().zip(text).all(|(id, text)| text.unwrap().ends_with(&format!(" {id}"))));
            match found.last_mut() {
                Some((last, all)) if last == folder => all.extend(ids),
                _ => found.push((folder.to_owned(), ids)),
            }
        }
        assert!(waiting.is_empty() && !waiting.has("p=0"));
        found
    }

    #[tokio::test]
    async fn long_rows_are_read_back_a_few_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let text: ArrayRef = Arc::new(StringViewArray::from_iter_values(vec!["x".repeat(20_000); 200]));
        let long = RecordBatch::try_from_iter([("text", text)]).unwrap();
        let mut waiting = SpillBuffer::new(long.schema(), dir.path().to_owned());
        waiting.room = 1;
        waiting.add(long, &[("p=0".to_owned(), 200)]).await.unwrap();
        let (mut drained, mut all) = (waiting.drain(), 0);
        while let Some((_, rows)) = drained.next().await.unwrap() {
            assert!(rows.get_array_memory_size() < 2 * ROOM / FILES, "{} rows", rows.num_rows());
            all += rows.num_rows();
        }
        assert_eq!(all, 200);
    }

    #[tokio::test]
    async fn rows_come_out_partition_by_partition_however_little_room_there_is() {
        let (n, partitions) = (2_000, 100);
        let wanted: Vec<(String, Vec<i64>)> = (0..partitions)
            .map(|part| (format!("p={part}"), (part..n).step_by(partitions as usize).collect()))
            .collect();
        // All in memory, some files, and more files than are read at once.
        for room in [usize::MAX, 200_000, 1] {
            let mut found = sorted(room, n, partitions).await;
            found.iter_mut().for_each(|(_, ids)| ids.sort_unstable());
            assert_eq!(found, wanted, "{room}");
        }
    }
}
