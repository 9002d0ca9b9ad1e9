//! Reads Arrow IPC files one record batch at a time. A row's position is its batch index times 2^32 plus its
//! index in the batch, so earlier batches need not be scanned.
//!
//! Before allocating, every declared length is checked against the file size, and declared decompressed sizes
//! against a limit.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::buffer::Buffer;
use arrow::datatypes::{Schema, SchemaRef};
use arrow_ipc::reader::{FileDecoder, read_footer_length};
use arrow_ipc::{Block, MetadataVersion, root_as_footer_with_opts};
use async_trait::async_trait;
use conveyor_formats::columnar::Columns;
use conveyor_formats::guard::{corrupt, guarded, not_a};
use conveyor_formats::ipc::decompressed;
use conveyor_formats::read::ReadRequest;
use conveyor_model::nested::MAX_LEVELS;
use conveyor_model::origin::RowIds;
use conveyor_model::{Error, Result, credit};
use tokio::task::{JoinHandle, spawn_blocking};

use super::parquet::group;
use super::split::Split;
use super::{Next, SplitReader, ipc_stream};
use crate::base::chunks::{get, stopped};
use crate::base::listing::SourceFile;
use crate::codes;

/// Size of the footer length and the magic after it.
const TRAILER: u64 = 10;
/// Maximum decompressed size of one record batch.
const MAX_BATCH: u64 = 1 << 30;

/// The next record batch is read ahead only if it and the current one are no larger than this.
const READ_AHEAD_BYTES: u64 = 8 << 20;
/// Maximum table depth in a footer; the library's default is too low for our deepest columns.
const MOST_TABLES: usize = 2 * MAX_LEVELS + 8;

/// The default options of a function, whose type is in a crate that only the library depends on.
fn default_of<'a, O: Default, T>(_: fn(&'a O, &'a [u8]) -> T) -> O {
    O::default()
}

struct Footer {
    schema: SchemaRef,
    version: MetadataVersion,
    dictionaries: Vec<Block>,
    batches: Vec<Block>,
}

async fn footer(file: &SourceFile) -> Result<Footer> {
    let url = &*file.url;
    if file.size < TRAILER + 8 {
        return Err(not_a("an Arrow IPC file", url));
    }
    let trailer = get(file, file.size - TRAILER..file.size, false).await?;
    let trailer: [u8; 10] = trailer[..].try_into().map_err(|_| not_a("an Arrow IPC file", url))?;
    let length = read_footer_length(trailer).map_err(|e| not_a("an Arrow IPC file", url).because(e))? as u64;
    let end = file.size - TRAILER;
    if length > end {
        return Err(corrupt(url, "the footer claims to be longer than the file"));
    }
    let bytes = get(file, end - length..end, false).await?;
    guarded(url, || parse_footer(file, &bytes))
}

fn check_byte_order(schema: arrow_ipc::Schema<'_>, url: &str) -> Result<()> {
    if schema.endianness().equals_to_target_endianness() {
        return Ok(());
    }
    Err(Error::bad_input(codes::IPC_ENDIANNESS, "the file was written with a different byte order")
        .in_split(url)
        .help("read it and write it again with pyarrow on this machine"))
}

/// Checks the byte order in a stream's first message, which the library ignores. It reports any other fault itself.
pub(super) fn check_stream_schema(message: &[u8], url: &str) -> Result<()> {
    let schema = arrow_ipc::root_as_message(message).ok().and_then(|message| message.header_as_schema());
    schema.map_or(Ok(()), |schema| check_byte_order(schema, url))
}

fn parse_footer(file: &SourceFile, bytes: &[u8]) -> Result<Footer> {
    let url = &*file.url;
    let mut options = default_of(root_as_footer_with_opts);
    options.max_depth = MOST_TABLES;
    let footer = root_as_footer_with_opts(&options, bytes)
        .map_err(|e| corrupt(url, "the footer cannot be read").because(e.to_string()))?;
    let schema = footer.schema().ok_or_else(|| corrupt(url, "the footer has no schema"))?;
    check_byte_order(schema, url)?;
    let blocks =
        |list: Vec<&Block>| -> Result<Vec<Block>> {
            list.into_iter()
                .map(|b| {
                    if fits(b, file.size) { Ok(*b) } else { Err(corrupt(url, "a block is outside the file")) }
                })
                .collect()
        };
    Ok(Footer {
        schema: Arc::new(arrow_ipc::convert::fb_to_schema(schema)),
        version: footer.version(),
        dictionaries: blocks(footer.dictionaries().into_iter().flatten().collect())?,
        batches: blocks(footer.recordBatches().into_iter().flatten().collect())?,
    })
}

fn range_of(block: &Block) -> Option<std::ops::Range<u64>> {
    let start = u64::try_from(block.offset()).ok()?;
    let metadata = u64::try_from(block.metaDataLength()).ok()?;
    let body = u64::try_from(block.bodyLength()).ok()?;
    Some(start..start.checked_add(metadata)?.checked_add(body)?)
}

fn fits(block: &Block, size: u64) -> bool {
    block.metaDataLength() > 8 && range_of(block).is_some_and(|r| r.end <= size)
}

async fn read_block(file: &SourceFile, block: &Block) -> Result<Buffer> {
    let range = range_of(block).ok_or_else(|| corrupt(&file.url, "a block is outside the file"))?;
    let bytes = get(file, range, false).await?;
    guarded(&file.url, || check_declared(&file.url, block, &bytes))?;
    Ok(Buffer::from(bytes))
}

/// Checks the declared sizes of compressed buffers, which the decoder allocates without validation.
fn check_declared(url: &str, block: &Block, bytes: &[u8]) -> Result<()> {
    let metadata = usize::try_from(block.metaDataLength()).unwrap_or(0).min(bytes.len());
    let (head, body) = bytes.split_at(metadata);
    let skip = if head.starts_with(&[0xff; 4]) { 8 } else { 4 };
    let message = arrow_ipc::root_as_message(head.get(skip..).unwrap_or_default())
        .map_err(|e| corrupt(url, "a block's header cannot be read").because(e.to_string()))?;
    let total = decompressed(&message, body, MAX_BATCH)
        .ok_or_else(|| corrupt(url, "a compressed buffer does not match its header"))?;
    if total > MAX_BATCH {
        return Err(Error::bad_input(
            codes::DECOMPRESSION_LIMIT,
            format!("one record batch claims to hold {total} bytes; the limit is {MAX_BATCH}"),
        )
        .in_split(url)
        .help("if the file is valid, write it with smaller batches"));
    }
    Ok(())
}

/// The file's own schema.
/// Fails with `file-corrupt` if the footer cannot be read.
pub(crate) async fn schema(file: &Arc<SourceFile>) -> Result<Schema> {
    if ipc_stream::is_stream(file).await? {
        return ipc_stream::schema(file).await;
    }
    Ok(footer(file).await?.schema.as_ref().clone())
}

/// Divides a file into splits of whole record batches, about `range_bytes` each.
pub(crate) async fn splits(file: &Arc<SourceFile>, range_bytes: u64) -> Result<Vec<Split>> {
    if ipc_stream::is_stream(file).await? {
        return Ok(vec![Split::whole(file)]);
    }
    let footer = footer(file).await?;
    let sizes = footer.batches.iter().map(|b| range_of(b).map_or(0, |r| r.end - r.start));
    let (starts, total) = group(sizes, range_bytes);
    Ok(Split::pieces(file, &starts, total))
}

/// Reads some record batches of a file.
pub(crate) struct IpcReader {
    file: Arc<SourceFile>,
    columns: Columns,
    decoder: Arc<FileDecoder>,
    /// The index of the next block, while it is read and decoded on another thread.
    ahead: Option<(usize, JoinHandle<Result<RecordBatch>>)>,
    blocks: Vec<Block>,
    /// First block after the split.
    end: usize,
    /// The block being delivered, decoded.
    current: Option<RecordBatch>,
    block: usize,
    row: usize,
}

impl IpcReader {
    /// Opens a split at a position (0 means its start).
    /// Fails with `file-corrupt` if the footer or a dictionary cannot be read.
    pub(crate) async fn open(split: &Split, wanted: &Arc<ReadRequest>, from: u64) -> Result<Self> {
        let file = split.file.clone();
        let footer = footer(&file).await?;
        let columns = Columns::new(wanted, wanted.predicate.clone());
        let projection = columns.indices(&footer.schema);
        let mut decoder = FileDecoder::new(footer.schema.clone(), footer.version).with_projection(projection);
        for block in &footer.dictionaries {
            let bytes = read_block(&file, block).await?;
            guarded(&file.url, || {
                let read = decoder.read_dictionary(block, &bytes);
                read.map_err(|e| corrupt(&file.url, "a dictionary cannot be read").because(e))
            })?;
        }
        let all = footer.batches.len();
        let (start, end) = split.piece.map_or((0, all), |p| (p.start as usize, (p.end as usize).min(all)));
        let (block, row) = ((from >> 32) as usize, (from & u64::from(u32::MAX)) as usize);
        let (block, row) = if block < start { (start, 0) } else { (block, row) };
        Ok(Self {
            file,
            columns,
            decoder: decoder.into(),
            ahead: None,
            blocks: footer.batches,
            end,
            current: None,
            block,
            row,
        })
    }

    fn place(&self) -> String {
        format!("record batch {}, row {}", self.block, self.row)
    }

    async fn decode(&mut self) -> Result<RecordBatch> {
        let read = |block| read_batch(self.file.clone(), self.decoder.clone(), block);
        let batch = match self.ahead.take() {
            Some((block, ahead)) if block == self.block => ahead.await.map_err(stopped)??,
            _ => read(self.blocks[self.block]).await?,
        };
        let is_small = |next: &&Block| credit::cost(&batch).max(next.bodyLength() as u64) <= READ_AHEAD_BYTES;
        self.ahead = self.blocks[..self.end]
            .get(self.block + 1)
            .filter(is_small)
            .map(|next| (self.block + 1, tokio::spawn(read(*next))));
        Ok(batch)
    }
}

async fn read_batch(file: Arc<SourceFile>, decoder: Arc<FileDecoder>, block: Block) -> Result<RecordBatch> {
    let bytes = read_block(&file, &block).await?;
    let decode = move || {
        let url = &file.url;
        let decoded = guarded(url, || {
            let batch = decoder.read_record_batch(&block, &bytes);
            batch.map_err(|e| corrupt(url, "a record batch cannot be read").because(e))
        })?;
        decoded.ok_or_else(|| corrupt(url, "a block holds no record batch"))
    };
    spawn_blocking(decode).await.map_err(stopped)?
}

#[async_trait]
impl SplitReader for IpcReader {
    async fn next(&mut self, most: usize) -> Result<Next> {
        loop {
            if self.block >= self.end {
                return Ok(Next::End);
            }
            let (batch, bytes) = match self.current.take() {
                Some(batch) => (batch, 0),
                None => {
                    let batch = self.decode().await.map_err(|e| e.at_position(self.place()))?;
                    (batch, range_of(&self.blocks[self.block]).map_or(0, |r| r.end - r.start))
                }
            };
            let rows = batch.num_rows().saturating_sub(self.row).min(most);
            if rows == 0 {
                self.block += 1;
                self.row = 0;
                continue;
            }
            let ids = RowIds::Range { start: ((self.block as u64) << 32) + self.row as u64, len: rows };
            let piece = self.columns.piece(&batch.slice(self.row, rows), &ids, bytes)?;
            self.row += rows;
            if self.row < batch.num_rows() {
                self.current = Some(batch);
            } else {
                self.block += 1;
                self.row = 0;
            }
            return Ok(Next::Rows(piece));
        }
    }

    fn position(&self) -> u64 {
        ((self.block as u64) << 32) + self.row as u64
    }
}
