//! Encoders of the file sink: optionally compressed text, Parquet, Arrow IPC and Avro.

mod parquet;
mod spreadsheet;

use std::io::{self, Write};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow_avro::compression::CompressionCodec;
use arrow_avro::writer::AvroWriter;
use arrow_avro::writer::format::AvroOcfFormat;
use arrow_ipc::writer::{FileWriter, IpcWriteOptions};
use conveyor_formats::portable::{Form, PortableCast};
use conveyor_formats::{Encoder, TextFormat};
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};
use parking::Shared;

use self::parquet::ParquetEncoder;
pub(crate) use self::spreadsheet::BYTE_ORDER_MARK;
use self::spreadsheet::SpreadsheetEncoder;
use super::config::{Codec, Encoding, SinkConfig, SinkPlan};
use crate::base::decompress::{Compression, Packing};
use crate::codes;

/// Memory that the writer allocates for an empty dictionary's hash table.
const TABLE_BYTES: usize = 64 << 10;
/// zstd level of text and Parquet: the fastest that still halves the size.
const ZSTD_LEVEL: i32 = 1;

/// The encoder of one file. `header` is false for the parts of one CSV file, which get neither names nor a byte order mark.
///
/// # Errors
/// `BadInput` if the format cannot hold a column's type.
pub(crate) fn encoder(plan: &SinkPlan, header: bool) -> Result<Box<dyn Encoder>> {
    let schema = &plan.file_schema;
    match &plan.encoding {
        Encoding::Text(format, compression) => text(format, *compression, header, plan),
        Encoding::Parquet(codec) => {
            let SinkConfig { max_row_group_rows, max_row_group_bytes, .. } = plan.config;
            ParquetEncoder::open(schema, *codec, max_row_group_rows, max_row_group_bytes)
        }
        Encoding::Ipc(codec) => Ok(Box::new(IpcEncoder::new(schema, *codec)?)),
        Encoding::Avro(codec) => Ok(Box::new(AvroEncoder::new(schema, *codec)?)),
    }
}

/// Approximate memory use of an encoder with no rows.
pub(crate) fn idle_bytes(plan: &SinkPlan) -> usize {
    match &plan.encoding {
        Encoding::Parquet(_) => plan.file_schema.flattened_fields().len() * TABLE_BYTES,
        _ => 0,
    }
}

/// An encoder used only to find the rows that the sink's real encoders would reject.
///
/// # Errors
/// As [`encoder`].
pub(crate) fn validator(plan: &SinkPlan) -> Result<Box<dyn Encoder>> {
    let form = match &plan.encoding {
        Encoding::Text(format, _) => return format.encoder(&plan.file_schema),
        Encoding::Parquet(_) => Form::Parquet,
        Encoding::Ipc(_) => Form::Ipc,
        Encoding::Avro(_) => Form::Avro,
    };
    Ok(Box::new(Validator(PortableCast::new(&plan.file_schema, form)?)))
}

struct Validator(PortableCast);

impl Encoder for Validator {
    fn encode(&mut self, rows: &RecordBatch, _out: &mut Vec<u8>) -> Result<Refused> {
        self.0.rows(rows).map(|(_, refused)| refused).map_err(|e| failed("a file", e))
    }

    fn finish(&mut self, _out: &mut Vec<u8>) -> Result<()> {
        Ok(())
    }

    fn buffered(&self) -> usize {
        0
    }
}

/// An encoder for internal temporary files.
///
/// # Errors
/// As [`encoder`].
pub(crate) fn scratch(schema: &SchemaRef) -> Result<Box<dyn Encoder>> {
    Ok(Box::new(IpcEncoder::new(schema, Codec::Lz4)?))
}

fn text(
    format: &TextFormat,
    compression: Compression,
    header: bool,
    plan: &SinkPlan,
) -> Result<Box<dyn Encoder>> {
    let mut format = format.clone();
    if let TextFormat::Csv(csv) = &mut format {
        csv.header &= header;
    }
    let inner: Box<dyn Encoder> = match plan.config.spreadsheet {
        true => Box::new(SpreadsheetEncoder::new(&format, &plan.file_schema, header)?),
        false => format.encoder(&plan.file_schema)?,
    };
    let sink = Shared::default();
    let stream = match compression.packed() {
        Packing::None => return Ok(inner),
        Packing::Xz | Packing::Bzip2 => unreachable!("no setting or name of a sink selects them"),
        Packing::Gzip => {
            Stream::Gzip(flate2::write::GzEncoder::new(sink.clone(), flate2::Compression::fast()))
        }
        Packing::Zstd => {
            Stream::Zstd(zstd::Encoder::new(sink.clone(), ZSTD_LEVEL).map_err(|e| failed("zstd", e))?)
        }
    };
    Ok(Box::new(Compressed { inner, plain: Vec::new(), stream: Some(stream), sink }))
}

/// The prefix of a file assembled from parts: the byte order mark and header of CSV, if it has them.
///
/// # Errors
/// As [`encoder`].
pub(crate) fn head(plan: &SinkPlan) -> Result<Vec<u8>> {
    let mut head = Vec::new();
    if let Encoding::Text(TextFormat::Csv(csv), _) = &plan.encoding
        && (csv.header || plan.config.spreadsheet)
    {
        let mut encoder = encoder(plan, true)?;
        encoder.encode(&RecordBatch::new_empty(plan.file_schema.clone()), &mut head)?;
        encoder.finish(&mut head)?;
    }
    Ok(head)
}

fn failed(format: &str, e: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::runtime(codes::ENCODE_FAILED, format!("rows could not be written as {format}")).because(e)
}

fn unfit(format: &str, e: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::bad_input(codes::FORMAT_TYPE, format!("{format} cannot hold a column of these rows"))
        .because(e)
        .help("cast the column to another type, or drop it")
}

mod parking {
    //! A byte buffer shared between the library that writes to it and the encoder that drains it.

    use std::sync::{Arc, Mutex, PoisonError};

    /// Largest empty buffer that is kept.
    const KEPT: usize = 4 << 20;

    /// The buffer.
    #[derive(Clone, Default)]
    pub(crate) struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Shared {
        /// Moves the content to the end of `out`.
        pub(crate) fn drain_into(&self, out: &mut Vec<u8>) {
            let mut held = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if held.is_empty() {
                return;
            }
            if out.is_empty() {
                std::mem::swap(&mut *held, out);
            } else {
                out.append(&mut held);
            }
            // Release large capacity rather than leave it idle.
            if held.capacity() > KEPT {
                *held = Vec::new();
            }
        }
    }

    impl std::io::Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
}

enum Stream {
    Gzip(flate2::write::GzEncoder<Shared>),
    Zstd(zstd::Encoder<'static, Shared>),
}

impl Stream {
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Stream::Gzip(gzip) => gzip.write_all(bytes),
            Stream::Zstd(zstd) => zstd.write_all(bytes),
        }
    }

    fn finish(self) -> io::Result<()> {
        match self {
            Stream::Gzip(gzip) => gzip.finish().map(drop),
            Stream::Zstd(zstd) => zstd.finish().map(drop),
        }
    }
}

struct Compressed {
    inner: Box<dyn Encoder>,
    plain: Vec<u8>,
    stream: Option<Stream>,
    sink: Shared,
}

impl Compressed {
    fn compress(&mut self, out: &mut Vec<u8>) -> Result<()> {
        if let Some(stream) = &mut self.stream {
            stream.write_all(&self.plain).map_err(|e| failed("compressed text", e))?;
        }
        self.plain.clear();
        self.sink.drain_into(out);
        Ok(())
    }
}

impl Encoder for Compressed {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused> {
        let refused = self.inner.encode(rows, &mut self.plain)?;
        self.compress(out)?;
        Ok(refused)
    }

    fn finish(&mut self, out: &mut Vec<u8>) -> Result<()> {
        self.inner.finish(&mut self.plain)?;
        self.compress(out)?;
        if let Some(stream) = self.stream.take() {
            stream.finish().map_err(|e| failed("compressed text", e))?;
        }
        self.sink.drain_into(out);
        Ok(())
    }

    fn buffered(&self) -> usize {
        self.plain.len() + self.inner.buffered()
    }
}

struct IpcEncoder {
    writer: FileWriter<Shared>,
    fit: PortableCast,
    sink: Shared,
}

impl IpcEncoder {
    fn new(schema: &SchemaRef, codec: Codec) -> Result<Self> {
        let codec = match codec {
            Codec::Lz4 => Some(arrow_ipc::CompressionType::LZ4_FRAME),
            Codec::Zstd => Some(arrow_ipc::CompressionType::ZSTD),
            _ => None,
        };
        let options =
            IpcWriteOptions::default().try_with_compression(codec).map_err(|e| failed("Arrow IPC", e))?;
        let sink = Shared::default();
        let fit = PortableCast::new(schema, Form::Ipc)?;
        let writer = FileWriter::try_new_with_options(sink.clone(), fit.schema(), options)
            .map_err(|e| unfit("Arrow IPC", e))?;
        Ok(Self { writer, fit, sink })
    }
}

impl Encoder for IpcEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused> {
        let (rows, refused) = self.fit.rows(rows).map_err(|e| failed("Arrow IPC", e))?;
        if rows.num_rows() > 0 {
            self.writer.write(&rows).map_err(|e| failed("Arrow IPC", e))?;
        }
        self.sink.drain_into(out);
        Ok(refused)
    }

    fn finish(&mut self, out: &mut Vec<u8>) -> Result<()> {
        self.writer.finish().map_err(|e| failed("Arrow IPC", e))?;
        self.sink.drain_into(out);
        Ok(())
    }

    fn buffered(&self) -> usize {
        0
    }
}

struct AvroEncoder {
    writer: AvroWriter<Shared>,
    fit: PortableCast,
    sink: Shared,
}

impl AvroEncoder {
    fn new(schema: &SchemaRef, codec: Codec) -> Result<Self> {
        let codec = match codec {
            Codec::Zstd => Some(CompressionCodec::ZStandard),
            Codec::Snappy => Some(CompressionCodec::Snappy),
            _ => None,
        };
        let fit = PortableCast::new(schema, Form::Avro)?;
        let sink = Shared::default();
        let writer = arrow_avro::writer::WriterBuilder::new(fit.schema().as_ref().clone())
            .with_compression(codec)
            .build::<_, AvroOcfFormat>(sink.clone())
            .map_err(|e| unfit("Avro", e))?;
        Ok(Self { writer, fit, sink })
    }
}

impl Encoder for AvroEncoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused> {
        let (rows, refused) = self.fit.rows(rows).map_err(|e| failed("Avro", e))?;
        if rows.num_rows() > 0 {
            self.writer.write(&rows).map_err(|e| failed("Avro", e))?;
        }
        self.sink.drain_into(out);
        Ok(refused)
    }

    fn finish(&mut self, out: &mut Vec<u8>) -> Result<()> {
        self.writer.finish().map_err(|e| failed("Avro", e))?;
        self.sink.drain_into(out);
        Ok(())
    }

    fn buffered(&self) -> usize {
        0
    }
}
