//! The dead letters of one replay, saved before it starts so that a crash cannot change what is replayed.

use std::fs::File;
use std::io::{BufReader, BufWriter};
use std::path::{Path, PathBuf};

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use arrow::ipc::reader::FileReader;
use arrow::ipc::writer::FileWriter;
use conveyor_model::{Epoch, Error, Result, credit};
use conveyor_store::dlq::{Era, schema};

use crate::codes;

/// Metadata key for the last epoch before the pipeline's reset, as of when the dead letters were selected.
const SINCE: &str = "conveyor.since";
/// Metadata key for the dead letters' life; omitted if they have none.
const LIFE: &str = "conveyor.life";

/// Writes a file of one era's dead letters. It gets its final name when finished, and is deleted otherwise.
pub struct Writer {
    writer: Option<FileWriter<BufWriter<File>>>,
    path: PathBuf,
}

/// Ending of files that are being written.
const ASIDE: &str = "tmp";

impl Writer {
    /// Creates a file.
    pub fn create(path: &Path, era: &Era) -> Result<Self> {
        let unwritable = |e: std::io::Error| unwritable(path, e);
        std::fs::create_dir_all(folder_of(path)).map_err(unwritable)?;
        let file = File::create(path.with_extension(ASIDE)).map_err(unwritable)?;
        let writer = FileWriter::try_new(BufWriter::new(file), &schema::schema());
        let mut writer = writer.map_err(|e| self::unwritable(path, e))?;
        writer.write_metadata(SINCE, era.since.0.to_string());
        if !era.life.is_empty() {
            writer.write_metadata(LIFE, &era.life);
        }
        Ok(Self { writer: Some(writer), path: path.to_owned() })
    }

    /// Adds dead letters.
    pub fn write(&mut self, letters: &RecordBatch) -> Result<()> {
        let Some(writer) = self.writer.as_mut().filter(|_| letters.num_rows() > 0) else { return Ok(()) };
        writer.write(letters).map_err(|e| unwritable(&self.path, e))
    }

    /// Adds dead letters in small batches. A replay commits only between batches, however slow its steps are.
    pub(crate) fn write_in_parts(&mut self, letters: &RecordBatch) -> Result<()> {
        const ROWS: usize = 256;
        (0..letters.num_rows()).step_by(ROWS).try_for_each(|from| {
            let part = credit::detached(letters, from..letters.num_rows().min(from + ROWS));
            self.write(&part.map_err(|e| unwritable(&self.path, e))?)
        })
    }

    /// Makes the file durable and gives it its final name.
    pub fn finish(mut self) -> Result<()> {
        let Some(writer) = self.writer.take() else { return Ok(()) };
        let buffer = writer.into_inner().map_err(|e| unwritable(&self.path, e))?;
        let unwritable = |e: std::io::Error| unwritable(&self.path, e);
        let file = buffer.into_inner().map_err(|e| unwritable(e.into_error()))?;
        file.sync_all().map_err(unwritable)?;
        std::fs::rename(self.path.with_extension(ASIDE), &self.path).map_err(unwritable)?;
        File::open(folder_of(&self.path)).and_then(|f| f.sync_all()).map_err(unwritable)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if self.writer.take().is_some() {
            drop(std::fs::remove_file(self.path.with_extension(ASIDE)));
        }
    }
}

fn unwritable(path: &Path, cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::runtime(codes::REPLAY_FILE, "the dead letters of a replay cannot be written")
        .in_split(path.display())
        .because(cause)
}

fn folder_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("."))
}

/// The batches of a dead-letter file, one in memory at a time.
pub type Letters = FileReader<BufReader<File>>;

/// Opens a dead-letter file.
///
/// # Errors
/// `replay-file` if it is gone or damaged.
pub fn open(path: &Path) -> Result<Letters> {
    let failed = |e: Box<dyn std::error::Error + Send + Sync>| {
        Error::runtime(codes::REPLAY_FILE, "the dead letters of a replay cannot be read")
            .in_split(path.display())
            .because(e)
            .help("the file is missing from the data directory: the dead letters themselves are untouched")
    };
    let file = File::open(path).map_err(|e| failed(e.into()))?;
    FileReader::try_new_buffered(file, None).map_err(|e| failed(e.into()))
}

/// The era of the dead letters, as of when they were selected.
pub fn era(letters: &Letters) -> Era {
    let said = letters.custom_metadata();
    let since = said.get(SINCE).and_then(|since| since.parse().ok()).unwrap_or_default();
    Era::new(said.get(LIFE).map_or("", String::as_str), Epoch(since))
}

/// Durably truncates a file to its first `batches`.
///
/// # Errors
/// If the file cannot be read or written.
pub fn keep(path: &Path, batches: usize) -> Result<()> {
    let letters = open(path)?;
    if letters.num_batches() <= batches {
        return Ok(());
    }
    let mut kept = Writer::create(path, &era(&letters))?;
    for batch in letters.take(batches) {
        kept.write(&batch.map_err(unreadable)?)?;
    }
    kept.finish()
}

/// The error for dead letters that cannot be read back.
pub fn unreadable(cause: ArrowError) -> Error {
    Error::runtime(codes::REPLAY_FILE, "the dead letters of a replay cannot be read").because(cause)
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, BinaryArray, Int64Array, StringViewArray, TimestampMicrosecondArray};
    use arrow::datatypes::DataType;

    use super::*;

    fn letter(position: i64) -> RecordBatch {
        let schema = schema::schema();
        let columns = schema.fields().iter().map(|field| -> ArrayRef {
            match field.data_type() {
                DataType::Int64 => std::sync::Arc::new(Int64Array::from(vec![position])),
                DataType::Utf8View => std::sync::Arc::new(StringViewArray::from(vec!["x"])),
                DataType::Binary => std::sync::Arc::new(BinaryArray::from(vec![&b"x"[..]])),
                _ => std::sync::Arc::new(TimestampMicrosecondArray::from(vec![0]).with_timezone("UTC")),
            }
        });
        RecordBatch::try_new(schema.clone(), columns.collect()).expect("a letter")
    }

    #[test]
    fn what_is_committed_stays_and_keeps_its_era() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("letters.arrow");
        let letters: Vec<_> = (0..3).map(letter).collect();
        let picked = Era::new("0123", Epoch(7));
        let mut file = Writer::create(&path, &picked).expect("begun");
        letters.iter().for_each(|letter| file.write(letter).expect("written"));
        file.finish().expect("finished");
        for (batches, left) in [(9, 3), (2, 2), (2, 2), (0, 0)] {
            keep(&path, batches).expect("kept");
            let there = open(&path).expect("read");
            assert_eq!(era(&there), picked);
            let there: Vec<_> = there.collect::<Result<_, _>>().expect("read");
            assert_eq!(there, letters[..left]);
        }
    }
}
