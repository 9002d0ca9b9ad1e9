//! Reads the Arrow IPC stream format (`.arrows`; pyarrow's `new_stream`, Polars' `write_ipc_stream`) in
//! order, as it has no footer. Positions are as in the file format: batch index times 2^32 plus row index.

use std::io::Read;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use arrow_ipc::reader::StreamReader;
use async_trait::async_trait;
use conveyor_formats::columnar::Columns;
use conveyor_formats::guard::corrupt;
use conveyor_formats::read::ReadRequest;
use conveyor_model::Result;
use conveyor_model::origin::RowIds;

use super::split::Split;
use super::{Next, SplitReader};
use crate::base::blocking::Blocking;
use crate::base::chunks::{Chunks, get};
use crate::base::listing::SourceFile;
use crate::base::store::file_changed;

/// Longest schema in a stream without markers. Text or the file magic, read as a length, is far more.
const LEGACY_SCHEMA_BYTES: u64 = 1 << 24;

/// Whether a file is in the stream format: it starts with a message rather than the file magic.
///
/// # Errors
/// As [`get`]; `ipc-endianness` for a stream in another byte order.
pub(crate) async fn is_stream(file: &SourceFile) -> Result<bool> {
    if file.size < 8 {
        return Ok(false);
    }
    let head = get(file, 0..8, false).await?;
    // Before Arrow 0.15 there was no marker before a message's length.
    let has_marker = head.starts_with(&[0xFF; 4]);
    let start = if has_marker { 8 } else { 4 };
    let length = head[..start].last_chunk().map_or(0, |bytes| u64::from(u32::from_le_bytes(*bytes)));
    let message = start as u64..start as u64 + length;
    if length == 0 || message.end > file.size || !has_marker && length > LEGACY_SCHEMA_BYTES {
        return Ok(has_marker);
    }
    super::ipc::check_stream_schema(&get(file, message, false).await?, &file.url).map(|()| true)
}

enum Item {
    Schema(Schema),
    Rows(RecordBatch),
}

fn start(file: &Arc<SourceFile>) -> Blocking<Item> {
    let chunks = Chunks::new(file.clone(), 0, file.size, file.size, false);
    let (url, size) = (file.url.clone(), file.size);
    Blocking::spawn(file.url.clone(), chunks, move |mut reader, out| {
        let broken = |e: ArrowError| corrupt(&url, "the Arrow stream cannot be read").because(e);
        // Do not allocate for a message that claims to be longer than the file.
        let mut stream = match StreamReader::try_new((&mut reader).take(size), None) {
            Ok(stream) => stream,
            Err(e) => {
                let e = broken(e);
                out.send(Err(reader.take_error().unwrap_or(e)));
                return;
            }
        };
        if !out.send(Ok(Item::Schema(stream.schema().as_ref().clone()))) {
            return;
        }
        loop {
            match stream.next() {
                None => {
                    if stream.get_mut().read(&mut [0]).is_ok_and(|more| more > 0) {
                        let error = corrupt(&url, "there is data after the end of the Arrow stream");
                        out.send(Err(error.help("write each stream to a separate file")));
                    }
                    return;
                }
                Some(Ok(rows)) => {
                    if !out.send(Ok(Item::Rows(rows))) {
                        return;
                    }
                }
                Some(Err(e)) => {
                    out.send(Err(broken(e)));
                    return;
                }
            }
        }
    })
}

/// The stream's schema.
/// Fails with `file-corrupt` if its first message cannot be read.
pub(crate) async fn schema(file: &Arc<SourceFile>) -> Result<Schema> {
    match start(file).next().await {
        Some(Ok(Item::Schema(schema))) => Ok(schema),
        Some(Err(e)) => Err(e),
        _ => Err(corrupt(&file.url, "the Arrow stream has no schema")),
    }
}

/// Reads one stream.
pub(crate) struct ArrowStream {
    file: Arc<SourceFile>,
    columns: Columns,
    stream: Blocking<Item>,
    /// The batch being delivered.
    current: Option<RecordBatch>,
    /// Number of the batch being delivered, or of the next one.
    batch: u64,
    row: usize,
    /// Batches received.
    seen: u64,
    reported: u64,
}

impl ArrowStream {
    /// Opens a stream at a position.
    pub(crate) fn open(split: &Split, wanted: &Arc<ReadRequest>, from: u64) -> Self {
        Self {
            file: split.file.clone(),
            columns: Columns::new(wanted, wanted.predicate.clone()),
            stream: start(&split.file),
            current: None,
            batch: from >> 32,
            row: (from & u64::from(u32::MAX)) as usize,
            seen: 0,
            reported: 0,
        }
    }
}

#[async_trait]
impl SplitReader for ArrowStream {
    async fn next(&mut self, most: usize) -> Result<Next> {
        loop {
            if let Some(rows) = self.current.take() {
                let count = rows.num_rows().saturating_sub(self.row).min(most);
                if count == 0 {
                    (self.batch, self.row) = (self.batch + 1, 0);
                    continue;
                }
                let bytes = self.stream.bytes() - std::mem::replace(&mut self.reported, self.stream.bytes());
                let ids = RowIds::Range { start: self.position(), len: count };
                let piece = self.columns.piece(&rows.slice(self.row, count), &ids, bytes)?;
                self.row += count;
                self.current = Some(rows);
                return Ok(Next::Rows(piece));
            }
            match self.stream.next().await {
                Some(Ok(Item::Schema(_))) => {}
                Some(Ok(Item::Rows(rows))) => {
                    self.seen += 1;
                    self.current = (self.seen > self.batch).then_some(rows);
                }
                Some(Err(e)) => return Err(e),
                None if self.file.same(&self.file.now().await?) => return Ok(Next::End),
                None => return Err(file_changed(&self.file.url)),
            }
        }
    }

    fn position(&self) -> u64 {
        (self.batch << 32) + self.row as u64
    }
}
