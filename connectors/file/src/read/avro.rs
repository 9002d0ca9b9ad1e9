//! Reads Avro object container files, from their start to their end. A row's position is its number in the file.
//!
//! The decoder only gets validated input: [`Container`] checks each block's framing and decompresses it,
//! [`Shape`] walks its records, and only whole records of known number and length are passed on.

use std::io::BufReader;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use async_trait::async_trait;
use conveyor_data_files::avro::container::{Container, MAX_BLOCK};
use conveyor_formats::avro::shape::{Bytes, Shape};
use conveyor_formats::avro::{Decoder, names};
use conveyor_formats::columnar::Columns;
use conveyor_formats::guard::{corrupt, not_a};
use conveyor_formats::read::ReadRequest;
use conveyor_model::origin::RowIds;
use conveyor_model::{Error, Result, nested};

use super::split::Split;
use super::{Next, SplitReader};
use crate::base::blocking::{Blocking, ChunkRead, Emitter};
use crate::base::chunks::Chunks;
use crate::base::decompress::{Limits, Total};
use crate::base::listing::SourceFile;
use crate::codes;

/// Approximate memory limit for one decoded batch, unless a single row is larger.
const BATCH_BYTES: u64 = 16 << 20;

/// Output of the decoder thread.
enum Item {
    Schema(Schema),
    /// Number of the first row, and the rows.
    Rows(u64, RecordBatch),
}

/// The part of a file to read.
#[derive(Clone, Copy)]
struct BlockRange {
    /// First row wanted.
    from: u64,
    batch_rows: usize,
    limits: Limits,
}

/// Starts a thread that decodes a file, sending the schema and then the rows.
fn start(file: &Arc<SourceFile>, part: BlockRange) -> Blocking<Item> {
    let chunks = Chunks::new(file.clone(), 0, file.size, file.size, false);
    let (url, size) = (file.url.clone(), file.size);
    Blocking::spawn(file.url.clone(), chunks, move |mut reader, out| {
        if let Err(e) = pump(&mut reader, &url, size, part, out) {
            out.send(Err(reader.take_error().unwrap_or(e)));
        }
    })
}

/// The error for a recursive schema, if this is one.
fn recursive(url: &Arc<str>, schema: &[u8]) -> Option<Error> {
    /// Maximum bracket depth of a schema that is inspected.
    const DEEPEST: usize = 256;
    if nested::brackets(schema) > DEEPEST {
        return None;
    }
    let name = names::recursive(&names::simple(nested::from_json(schema).ok()?))?;
    let why = format!("the type `{name}` of the file is recursive, which a column type cannot be");
    let error = Error::bad_input(codes::AVRO_RECURSIVE, why).in_split(&**url);
    Some(error.help("write the file without this field, or with its value as JSON text"))
}

fn pump(
    reader: &mut ChunkRead,
    url: &Arc<str>,
    size: u64,
    part: BlockRange,
    out: &Emitter<Item>,
) -> Result<()> {
    let mut file = Container::open(BufReader::with_capacity(128 << 10, reader), url)?;
    let unusable = |why: String| corrupt(url, "the file's schema cannot be used").because(why);
    let shape = Shape::parse(&file.schema);
    let shape = shape.map_err(|why| recursive(url, &file.schema).unwrap_or_else(|| unusable(why)))?;
    let written = nested::from_json(&file.schema).map_err(|e| unusable(e.to_string()))?;
    let named = names::simple(written);
    let decoder = Decoder::new(named.to_string().as_bytes()).map_err(|e| unusable(e.to_string()))?;
    if !out.send(Ok(Item::Schema(decoder.schema.as_ref().clone()))) {
        return Ok(());
    }
    let mut rows = Rows { decoder, url, part, out, next: part.from, held: Vec::new(), count: 0, cost: 0 };
    let (mut number, mut total) = (0, Total::new(size));
    loop {
        let block = match file.block() {
            Ok(Some(block)) => block,
            Ok(None) => return rows.flush().map(drop),
            Err(e) => return rows.flush().and(Err(e)),
        };
        let (at, records) = (block.at, block.records);
        let behind = records.saturating_add(number);
        let counted = |bytes: Vec<u8>| match file.is_compressed() {
            true => total.add(bytes.len() as u64, part.limits, url).map(|()| bytes),
            false => Ok(bytes),
        };
        // A block that was read before need not be decompressed again.
        let go_on = behind <= part.from
            || match file.records(block).and_then(counted) {
                Ok(bytes) => rows.take(&shape, &bytes, records, number, at)?,
                Err(e) => return rows.flush().and(Err(e)),
            };
        if !go_on {
            return Ok(());
        }
        number = behind;
    }
}

/// Validated records waiting to be decoded as a batch.
struct Rows<'a> {
    decoder: Decoder,
    url: &'a Arc<str>,
    part: BlockRange,
    out: &'a Emitter<Item>,
    /// Number of the first record held, or of the next one.
    next: u64,
    held: Vec<u8>,
    count: usize,
    cost: u64,
}

impl Rows<'_> {
    /// Buffers a block's records, numbered from `first`. Returns false if the receiver is gone.
    fn take(&mut self, shape: &Shape, bytes: &[u8], records: u64, first: u64, at: u64) -> Result<bool> {
        let damaged = |message: String| corrupt(self.url, &message);
        if records > bytes.len() as u64 {
            let claim = format!("a block claims {records} records in {} bytes", bytes.len());
            let claim = damaged(claim).at_position(format!("byte {at}"));
            return self.flush().and(Err(claim));
        }
        let mut rest = Bytes::new(bytes);
        // Start of the records not yet buffered.
        let mut begin = 0;
        for number in first..first + records {
            let left = rest.left();
            let cost = match shape.walk(&mut rest, MAX_BLOCK) {
                Ok(cost) => cost,
                Err(why) => {
                    let error = damaged(format!("a record of the Avro file cannot be read: {why}"));
                    self.held.extend_from_slice(&bytes[begin..bytes.len() - left as usize]);
                    return self.flush().and(Err(error.at_position(format!("row {number}"))));
                }
            };
            let end = bytes.len() - rest.left() as usize;
            if number < self.part.from {
                begin = end;
                continue;
            }
            self.count += 1;
            self.cost += cost;
            if self.count >= self.part.batch_rows || self.cost >= BATCH_BYTES {
                self.held.extend_from_slice(&bytes[begin..end]);
                begin = end;
                if !self.flush()? {
                    return Ok(false);
                }
            }
        }
        self.held.extend_from_slice(&bytes[begin..bytes.len() - rest.left() as usize]);
        match rest.left() {
            0 => Ok(true),
            left => {
                let error = damaged(format!("a block has {left} extra bytes after its {records} records"));
                self.flush().and(Err(error.at_position(format!("byte {at}"))))
            }
        }
    }

    /// Decodes and sends the buffered records. Returns false if the receiver is gone.
    fn flush(&mut self) -> Result<bool> {
        if self.count == 0 {
            return Ok(true);
        }
        let broken = |e: ArrowError| {
            corrupt(self.url, "the rest of the Avro data cannot be read")
                .because(e)
                .at_position(format!("row {}", self.next))
        };
        let rows = self.decoder.decode(self.count, &self.held).map_err(broken)?;
        let first = self.next;
        self.next += self.count as u64;
        (self.count, self.cost) = (0, 0);
        self.held.clear();
        Ok(self.out.send(Ok(Item::Rows(first, rows))))
    }
}

/// The file's own schema.
/// Fails with `file-corrupt` if the header cannot be read.
pub(crate) async fn schema(file: &Arc<SourceFile>, limits: Limits) -> Result<Schema> {
    match start(file, BlockRange { from: u64::MAX, batch_rows: 1, limits }).next().await {
        Some(Ok(Item::Schema(schema))) => Ok(schema),
        Some(Err(e)) => Err(e),
        _ => Err(not_a("an Avro file", &file.url)),
    }
}

/// Reads one file.
pub(crate) struct AvroReader {
    file: Arc<SourceFile>,
    columns: Columns,
    part: BlockRange,
    stream: Option<Blocking<Item>>,
    /// Decoded rows left over from the last read.
    held: Option<RecordBatch>,
    /// Next row to deliver.
    next: u64,
    reported: u64,
}

impl AvroReader {
    /// Opens a file at row `from`; blocks before it are not decompressed.
    pub(crate) fn open(split: &Split, wanted: &Arc<ReadRequest>, from: u64, limits: Limits) -> Self {
        Self {
            file: split.file.clone(),
            columns: Columns::new(wanted, wanted.predicate.clone()),
            part: BlockRange { from, batch_rows: wanted.batch_rows, limits },
            stream: None,
            held: None,
            next: from,
            reported: 0,
        }
    }
}

#[async_trait]
impl SplitReader for AvroReader {
    async fn next(&mut self, most: usize) -> Result<Next> {
        let stream = self.stream.get_or_insert_with(|| start(&self.file, self.part));
        while self.held.is_none() {
            match stream.next().await {
                Some(Ok(Item::Rows(first, rows))) => (self.next, self.held) = (first, Some(rows)),
                Some(Ok(Item::Schema(_))) => {}
                Some(Err(e)) => return Err(e),
                None if self.file.same(&self.file.now().await?) => return Ok(Next::End),
                None => return Err(crate::base::store::file_changed(&self.file.url)),
            }
        }
        let bytes = stream.bytes() - std::mem::replace(&mut self.reported, stream.bytes());
        let Some(rows) = self.held.take() else { return Ok(Next::End) };
        let (count, all) = (most.min(rows.num_rows()), rows.num_rows());
        if count < all {
            self.held = Some(rows.slice(count, all - count));
        }
        let ids = RowIds::Range { start: self.next, len: count };
        self.next += count as u64;
        Ok(Next::Rows(self.columns.piece(&rows.slice(0, count), &ids, bytes)?))
    }

    fn position(&self) -> u64 {
        self.next
    }
}
