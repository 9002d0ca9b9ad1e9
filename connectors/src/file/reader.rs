//! What reads one split, whatever its format.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use arrow::record_batch::RecordBatch;
use async_trait::async_trait;
use conveyor_model::dead_letter::{Rejected, RowError};
use conveyor_model::origin::RowIds;
use conveyor_model::predicate::Predicate;
use conveyor_model::source::SourceRows;
use conveyor_model::{Batch, Error, Origin, Result, RowRef};

use super::config::{FileFormat, SourceConfig};
use super::content::Content;
use super::decompress::Compression;
use super::follow::Marks;
use super::listing::SourceFile;
use super::shaped::Reading;
use super::split::Split;
use super::{avro, folders, ipc, parquet, shaped, stream, text};

/// A record that could not become a row.
#[derive(Debug)]
pub(crate) struct BadRecord {
    /// Byte offset or row number.
    pub(crate) at: u64,
    /// Why.
    pub(crate) error: RowError,
    /// What stands there.
    pub(crate) bytes: Vec<u8>,
}

/// Rows of one read.
pub(crate) struct Piece {
    /// The rows, projected.
    pub(crate) rows: RecordBatch,
    /// Their positions.
    pub(crate) ids: RowIds,
    /// Records that could not become rows.
    pub(crate) rejected: Vec<BadRecord>,
    /// Rows left out by the predicate.
    pub(crate) pruned: u64,
    /// Bytes read for it.
    pub(crate) bytes: u64,
}

impl Piece {
    /// As the source hands it on: `split` is the split that it was read from, `known_as` the one in the identity of its rows.
    ///
    /// # Errors
    /// If the reader has lost track of its rows.
    pub(crate) fn delivered(
        self,
        source: &Arc<str>,
        split: &Arc<str>,
        known_as: &Arc<str>,
    ) -> Result<SourceRows> {
        if self.rows.num_rows() != self.ids.len() {
            return Err(
                Error::runtime("rows-without-place", "a reader lost track of its rows").in_split(known_as)
            );
        }
        let rejected = self.rejected.into_iter().map(|bad| Rejected {
            row: RowRef { source: source.clone(), split: known_as.clone(), position: bad.at, sub: 0 },
            error: bad.error,
            bytes: bad.bytes,
        });
        Ok(SourceRows {
            rejected: rejected.collect(),
            batch: Batch::new(self.rows, Origin::new(source.clone(), known_as.clone(), self.ids)),
            split: split.clone(),
            pruned: self.pruned,
            bytes: self.bytes,
        })
    }
}

/// What a reader says.
pub(crate) enum Next {
    /// Rows.
    Rows(Piece),
    /// Nothing for now; only from a file that may grow.
    Wait,
    /// The split is read to its end.
    End,
}

/// Reads one split from a position on.
#[async_trait]
pub(crate) trait SplitReader: Send {
    /// The next rows, at most `rows` of them.
    ///
    /// # Errors
    /// When the file cannot be read on.
    async fn next(&mut self, rows: usize) -> Result<Next>;

    /// Where to go on after what was delivered.
    fn position(&self) -> u64;

    /// The file now has `size` bytes, more than before.
    fn grown(&mut self, _size: u64) {}

    /// What the file was read up to [`SplitReader::position`] is known by, where it may be renamed.
    fn marks(&self) -> Marks {
        Marks::default()
    }

    /// What was read since it was opened; `None` where it does not read a file from its start to its end.
    fn content(&self) -> Option<Content> {
        None
    }

    /// Looks at what lies before the position to go on from: whether it is what was read, as far as these marks tell.
    ///
    /// # Errors
    /// When the file cannot be read.
    async fn recalls(&mut self, _marks: &Marks) -> Result<bool> {
        Ok(true)
    }

    /// Whether it is the very file that lies where `file` says now, and is read on there.
    ///
    /// # Errors
    /// When the file cannot be looked at.
    async fn moved(&mut self, _file: &Arc<SourceFile>) -> Result<bool> {
        Ok(false)
    }

    /// No name leads to the file any more: whether there is more of it to read. `None` if it cannot be read without a name.
    ///
    /// # Errors
    /// When the file cannot be looked at.
    async fn apart(&mut self) -> Result<Option<bool>> {
        Ok(None)
    }

    /// Ends where the file ends now.
    fn grows_no_more(&mut self) {}
}

/// What all readers of a source are asked for.
#[derive(Clone)]
pub(crate) struct ReadRequest {
    /// Full schema as planned.
    pub(crate) full_schema: SchemaRef,
    /// Columns to deliver, in this order.
    pub(crate) projection: Vec<String>,
    /// Schema of those.
    pub(crate) schema: SchemaRef,
    /// Only rows for which this is true.
    pub(crate) predicate: Predicate,
    /// Most rows that are decoded at once.
    pub(crate) batch_rows: usize,
    /// Streaming with `follow`: files may grow, and be renamed.
    pub(crate) grows: bool,
}

/// Opens the reader of a split at a position (0 at first).
///
/// # Errors
/// `BadInput` if the file is not what its format says.
pub(crate) async fn open(
    split: &Split,
    config: &SourceConfig,
    wanted: &Arc<ReadRequest>,
    from: Option<u64>,
) -> Result<Box<dyn SplitReader>> {
    let held =
        if config.reads_folders() { folders::held(&config.patterns()?, &split.file.url) } else { Vec::new() };
    match folders::part(wanted, &held, &split.file.url)? {
        None => open_file(split, config, wanted, from).await,
        Some(parted) if parted.pruned => Ok(Box::new(folders::LeftOut(from.unwrap_or(0)))),
        Some(parted) => {
            let inner = open_file(split, config, &parted.wanted, from).await?;
            Ok(Box::new(parted.around(inner, &wanted.schema)))
        }
    }
}

async fn open_file(
    split: &Split,
    config: &SourceConfig,
    wanted: &Arc<ReadRequest>,
    from: Option<u64>,
) -> Result<Box<dyn SplitReader>> {
    let columns: Vec<String> = wanted.full_schema.fields().iter().map(|f| f.name().clone()).collect();
    let reading = shaped::reading(&split.file, config, &columns).await?;
    match open_format(split, config, wanted, reading, from).await {
        Err(e) => Err(shaped::not_columnar(&split.file, config, e).await),
        opened => opened,
    }
}

async fn open_format(
    split: &Split,
    config: &SourceConfig,
    wanted: &Arc<ReadRequest>,
    reading: Reading,
    from: Option<u64>,
) -> Result<Box<dyn SplitReader>> {
    let Reading { format, preface, whole } = reading;
    match format {
        FileFormat::Text(format, compression) => {
            let reader = text::TextReader::open(split, config, wanted, &format, compression, from)?;
            Ok(Box::new(reader.knowing(preface, whole)))
        }
        FileFormat::Parquet => {
            Ok(Box::new(parquet::ParquetReader::open(split, wanted, from.unwrap_or(0)).await?))
        }
        FileFormat::Ipc if stream::is_stream(&split.file).await? => {
            Ok(Box::new(stream::ArrowStream::open(split, wanted, from.unwrap_or(0))))
        }
        FileFormat::Ipc => Ok(Box::new(ipc::IpcReader::open(split, wanted, from.unwrap_or(0)).await?)),
        FileFormat::Avro => {
            Ok(Box::new(avro::AvroReader::open(split, wanted, from.unwrap_or(0), config.limits())))
        }
    }
}

/// The splits of a file.
///
/// # Errors
/// When a columnar file's footer cannot be read.
pub(crate) async fn splits(
    file: &Arc<super::listing::SourceFile>,
    config: &SourceConfig,
    one: bool,
) -> Result<Vec<Split>> {
    if one || file.size <= config.range_bytes {
        return Ok(vec![Split::whole(file)]);
    }
    if !shaped::has_pieces(file, config).await? {
        return Ok(vec![Split::whole(file)]);
    }
    match config.format_of(&file.url)? {
        FileFormat::Parquet => parquet::splits(file, config.range_bytes).await,
        FileFormat::Ipc => ipc::splits(file, config.range_bytes).await,
        _ => Ok(Split::ranges(file, config.range_bytes)),
    }
}

/// Whether files of a format can be read in pieces.
pub(crate) fn has_pieces(format: &FileFormat) -> bool {
    match format {
        FileFormat::Text(format, compression) => *compression == Compression::None && format.ranges(),
        FileFormat::Parquet | FileFormat::Ipc => true,
        FileFormat::Avro => false,
    }
}
