//! Encoders of Parquet, Arrow IPC and Avro files.

mod buffer;
mod parquet;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use arrow_avro::compression::CompressionCodec;
use arrow_avro::writer::AvroWriter;
use arrow_avro::writer::format::AvroOcfFormat;
use arrow_ipc::writer::{FileWriter, IpcWriteOptions};
use conveyor_formats::Encoder;
use conveyor_formats::portable::{Form, PortableCast};
use conveyor_model::settings::Settings;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};

pub use self::buffer::Shared;
pub use self::parquet::ParquetEncoder;
use crate::codes;

/// zstd level of text and Parquet: the fastest that still halves the size.
pub const ZSTD_LEVEL: i32 = 1;

/// Encoded bytes buffered before they are written to the target.
pub const FLUSH: usize = 1 << 20;

/// Compression of what a sink writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub enum Codec {
    /// None.
    None,
    /// gzip, text only.
    Gzip,
    /// zstd.
    Zstd,
    /// Snappy, Parquet and Avro only.
    Snappy,
    /// LZ4, IPC only.
    Lz4,
}

/// An encoder for internal temporary files.
///
/// # Errors
/// If Arrow IPC cannot hold a column's type.
pub fn scratch(schema: &SchemaRef) -> Result<Box<dyn Encoder>> {
    Ok(Box::new(IpcEncoder::new(schema, Codec::Lz4)?))
}

/// The error of an encoder that no single row has caused.
pub fn failed(format: &str, e: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::runtime(codes::ENCODE_FAILED, format!("rows could not be written as {format}")).because(e)
}

fn unfit(format: &str, e: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::bad_input(codes::FORMAT_TYPE, format!("{format} cannot hold a column of these rows"))
        .because(e)
        .help("cast the column to another type, or drop it")
}

/// Writes an Arrow IPC file.
pub struct IpcEncoder {
    writer: FileWriter<Shared>,
    fit: PortableCast,
    sink: Shared,
}

impl IpcEncoder {
    /// Fails if the format cannot hold a column's type.
    pub fn new(schema: &SchemaRef, codec: Codec) -> Result<Self> {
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
}

/// Writes an Avro container file.
pub struct AvroEncoder {
    writer: AvroWriter<Shared>,
    fit: PortableCast,
    sink: Shared,
}

impl AvroEncoder {
    /// Fails if the format cannot hold a column's type.
    pub fn new(schema: &SchemaRef, codec: Codec) -> Result<Self> {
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
}
