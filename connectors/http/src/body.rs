//! Decodes request and response bodies into rows, in bounded memory.

use std::io::Read;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use bytes::Bytes;
use conveyor_connector_sdk::reread;
use conveyor_connector_sdk::settings::Settings;
use conveyor_formats::convert::{fit, pick};
use conveyor_formats::{CsvOptions, DecodeOptions, RejectedRecord, TextFormat};
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::credit::cost;
use conveyor_model::dead_letter::Rejected;
use conveyor_model::dropped::Unplanned;
use conveyor_model::facts::SchemaFact;
use conveyor_model::origin::RowIds;
use conveyor_model::predicate::Predicate;
use conveyor_model::source::{Reread, Rereader, SourceContext, SourceRows};
use conveyor_model::{Batch, Error, Origin, Result, RowRef};
use hyper::HeaderMap;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE};

use super::{ipc, json};
use crate::codes;

/// Suffix of the split name in CSV dead letters, so that a replay knows their format.
const CSV_SPLIT: &str = ".csv";

/// The record format of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub(super) enum Format {
    Json,
    Ndjson,
    Csv,
    Arrow,
}

impl Format {
    /// The format that a media type's suffix or a file extension indicates.
    pub(super) fn named(name: &str) -> Option<Self> {
        if name.starts_with("application/vnd.apache.arrow.") {
            return Some(Self::Arrow);
        }
        match name.rsplit(['/', '+', '.']).next()?.trim_start_matches("x-") {
            "json" => Some(Self::Json),
            "ndjson" | "jsonl" | "jsonlines" => Some(Self::Ndjson),
            "csv" => Some(Self::Csv),
            "arrow" | "arrows" => Some(Self::Arrow),
            _ => None,
        }
    }

    fn text(self) -> TextFormat {
        if self == Self::Csv { TextFormat::Csv(CsvOptions::default()) } else { TextFormat::Ndjson }
    }
}

/// Settings shared by the connectors that read bodies.
#[derive(Debug, Clone, Settings)]
#[setting(default)]
pub(super) struct Bodies {
    /// Format of the bodies. By default it follows from each `Content-Type`.
    format: Option<Format>,
    /// Where the records are in a JSON body: a field name, or a path such as `/data/items` or `/1`. By default the body is a record or an array
    /// of records.
    records: Option<String>,
    /// Maximum size of a body as it is transferred.
    #[setting(kind = Size, default = "16MiB", operational)]
    pub(super) max_body_bytes: usize,
    /// Maximum size of a body after decompression, and of its rows in memory.
    #[setting(kind = Size, default = "64MiB", operational)]
    pub(super) max_decompressed_bytes: usize,
}

impl Bodies {
    /// The format of a body with these headers, if they or the settings determine it.
    pub(super) fn format(&self, headers: &HeaderMap) -> Option<Format> {
        self.format.or_else(|| {
            let media = headers.get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()?;
            Format::named(&media.trim().to_ascii_lowercase())
        })
    }

    /// The setting `records`.
    pub(super) fn records_place(&self) -> Option<&str> {
        self.records.as_deref()
    }

    /// Decodes a body's `Content-Encoding`.
    /// Fails with `BadInput` if the encoding is unknown, or the body is damaged or too large.
    pub(super) fn decompress(&self, headers: &HeaderMap, body: Bytes) -> Result<Bytes> {
        let damaged = |e: std::io::Error| {
            Error::bad_input(codes::HTTP_BODY, "the body cannot be decompressed")
                .because(e)
                .help("check `Content-Encoding`")
        };
        let encoding = headers.get(CONTENT_ENCODING).filter(|_| !body.is_empty());
        let reader: Box<dyn Read> = match encoding.map(|name| name.as_bytes().to_ascii_lowercase()).as_deref()
        {
            None | Some(b"identity") => return Ok(body.clone()),
            Some(b"gzip" | b"x-gzip") => Box::new(flate2::bufread::MultiGzDecoder::new(&body[..])),
            Some(b"deflate") => Box::new(flate2::bufread::ZlibDecoder::new(&body[..])),
            Some(b"zstd") => Box::new(zstd::Decoder::with_buffer(&body[..]).map_err(damaged)?),
            Some(_) => {
                return Err(Error::bad_input(
                    codes::HTTP_MEDIA_TYPE,
                    "the `Content-Encoding` of the body is not supported",
                )
                .help("use gzip, deflate, zstd or none"));
            }
        };
        let (limit, mut plain) = (self.max_decompressed_bytes, Vec::new());
        reader.take((limit as u64).saturating_add(1)).read_to_end(&mut plain).map_err(damaged)?;
        if plain.len() > limit { Err(too_large(limit)) } else { Ok(plain.into()) }
    }

    /// The records of a decompressed body.
    /// Fails with `BadInput` if a JSON document is malformed.
    pub(super) fn records(&self, format: Format, body: Bytes) -> Result<Records> {
        let is_document = format == Format::Json;
        let (format, bytes) = match format {
            Format::Json => (Format::Ndjson, json::lines(&body, self.records.as_deref())?.into()),
            _ => (format, body),
        };
        let may_be_envelope = is_document && self.records.is_none() && json::records(&bytes).nth(1).is_none();
        Ok(Records { format, bytes, limit: self.max_decompressed_bytes, may_be_envelope })
    }

    /// The error of a body that is longer than `maxBodyBytes`.
    pub(super) fn too_long(&self) -> Error {
        Error::bad_input(
            codes::HTTP_TOO_LARGE,
            format!("the body has more than {} bytes", self.max_body_bytes),
        )
        .help("put fewer rows into one body, or raise `maxBodyBytes`")
    }
}

/// The error of a body that grows beyond `maxDecompressedBytes`.
pub(super) fn too_large(limit: usize) -> Error {
    Error::bad_input(
        codes::HTTP_TOO_LARGE,
        format!("the body takes more than {limit} bytes when it is decoded"),
    )
    .help("put fewer rows into one body, or raise `maxDecompressedBytes`")
}

/// The full and the projected schema of the records.
#[derive(Debug, Clone)]
pub(super) struct Columns {
    full: SchemaRef,
    pub(super) wanted: SchemaRef,
}

impl Columns {
    /// Fails with `BadInput` if the projection names a column that is not there.
    pub(super) fn new(full: &SchemaRef, projection: &[String]) -> Result<Self> {
        let fields = projection.iter().map(|name| {
            let unknown =
                || Error::bad_input(codes::COLUMN_UNKNOWN, format!("the source has no column `{name}`"));
            full.fields().find(name).map(|(_, field)| field.clone()).ok_or_else(unknown)
        });
        Ok(Self { full: full.clone(), wanted: Arc::new(Schema::new(fields.collect::<Result<Vec<_>>>()?)) })
    }

    /// Whether the source has `otherFields: keep`.
    pub(super) fn keeps_messages(&self) -> bool {
        SchemaFact::KEEPS_MESSAGE.is_set(&self.full)
    }

    pub(super) fn all(&self) -> &[FieldRef] {
        self.full.fields()
    }
}

/// The records of one body. A JSON document has been converted to lines.
pub(super) struct Records {
    pub(super) format: Format,
    pub(super) bytes: Bytes,
    /// Memory limit for the decoded rows.
    limit: usize,
    /// The only record is a whole JSON document, which may be just an envelope around the real records.
    pub(super) may_be_envelope: bool,
}

impl Records {
    pub(super) fn none() -> Self {
        Self { format: Format::Ndjson, bytes: Bytes::new(), limit: 0, may_be_envelope: false }
    }

    /// The records' schema: the declared columns, plus those inferred from text.
    /// Fails with `BadInput` if no columns can be determined.
    pub(super) fn schema(&self, declared: &[FieldRef]) -> Result<SchemaRef> {
        self.refuse_envelope(declared)?;
        match self.format {
            Format::Arrow => declared_schema(declared),
            format => Ok(format.text().infer(&self.bytes, true, declared)?.schema),
        }
    }

    /// Decodes all records into rows.
    /// Fails with `BadInput` for a problem with the whole body: its header, an Arrow column, or its size.
    pub(super) fn decode(&self, columns: &Columns) -> Result<Rows> {
        if !columns.keeps_messages() {
            self.refuse_envelope(columns.full.fields())?;
        } else if matches!(self.format, Format::Csv | Format::Arrow) {
            return Err(Error::bad_input(
                codes::HTTP_MEDIA_TYPE,
                "the body is not JSON, and the source has `otherFields: keep`",
            )
            .help("use application/json or application/x-ndjson"));
        }
        let mut rows = Rows {
            rows: RecordBatch::new_empty(columns.wanted.clone()),
            rejected: Vec::new(),
            at: Vec::new(),
            format: self.format,
            bytes: self.bytes.len() as u64,
            memory: 0,
            unplanned: Unplanned::default(),
        };
        let mut parts = Vec::new();
        if self.format == Format::Arrow {
            ipc::read(&self.bytes, self.limit, |batch| {
                let part = pick(&fit(&columns.full, &batch)?, &columns.wanted)?;
                rows.count(&part, &[], self.limit)?;
                let first = rows.at.len() as u64;
                rows.at.extend(first..first + part.num_rows() as u64);
                parts.push(part);
                Ok(())
            })?;
        } else {
            parts = self.decode_text(columns, &mut rows).map_err(|error| match error.code() {
                codes::CSV_HEADER => {
                    error.help("send comma-separated values, with a header whose names are in `schema`")
                }
                _ => error,
            })?;
        }
        rows.rows = concat_batches(&columns.wanted, &parts).map_err(|e| too_large(self.limit).because(e))?;
        Ok(rows)
    }

    pub(super) fn refuse_envelope(&self, columns: &[FieldRef]) -> Result<()> {
        if self.may_be_envelope { json::refuse_envelope(&self.bytes, columns) } else { Ok(()) }
    }

    fn decode_text(&self, columns: &Columns, rows: &mut Rows) -> Result<Vec<RecordBatch>> {
        let mut decoder = self.format.text().decoder(DecodeOptions {
            full_schema: columns.full.clone(),
            projection: columns.wanted.fields().iter().map(|field| field.name().clone()).collect(),
            predicate: Predicate::default(),
            // The decoder preallocates a whole batch, and many bodies have only one row.
            batch_rows: memchr::memchr_iter(b'\n', &self.bytes).take(BATCH_ROWS).count() + 1,
            max_record_bytes: self.bytes.len() + 1,
        })?;
        let (mut parts, mut offset) = (Vec::new(), 0);
        while offset < self.bytes.len() {
            let decoded = decoder.decode(&self.bytes.slice(offset..), offset as u64, true)?;
            assert!(decoded.consumed > 0, "a decoder that has the end of its input gets on");
            offset += decoded.consumed;
            rows.count(&decoded.rows, &decoded.rejected, self.limit)?;
            rows.at.extend_from_slice(&decoded.at);
            rows.rejected.extend(decoded.rejected);
            rows.unplanned.add(&decoded.unplanned);
            parts.push(decoded.rows);
        }
        Ok(parts)
    }
}

/// A schema of just the declared columns.
/// Fails with `BadInput` if there are none.
pub(super) fn declared_schema(declared: &[FieldRef]) -> Result<SchemaRef> {
    if declared.is_empty() {
        return Err(Error::bad_input(
            codes::SCHEMA_NEEDED,
            "the columns of the bodies cannot be inferred in advance",
        )
        .help("declare the columns under `schema`"));
    }
    Ok(Arc::new(Schema::new(declared.to_vec())))
}

/// The decoded content of one body. It is delivered in one read, so that no epoch ends within it.
pub(super) struct Rows {
    pub(super) rows: RecordBatch,
    pub(super) rejected: Vec<RejectedRecord>,
    /// Where each row is in the body: its first byte, or in Arrow its number.
    at: Vec<u64>,
    format: Format,
    bytes: u64,
    /// Memory used, in bytes.
    pub(super) memory: usize,
    unplanned: Unplanned,
}

impl Rows {
    /// Rows and rejected records.
    pub(super) fn records(&self) -> usize {
        self.at.len() + self.rejected.len()
    }

    /// Converts to a source's output, starting at `position` in the split, which is advanced past the rows.
    pub(super) fn deliver(self, source: &Arc<str>, split: &str, position: &mut u64) -> SourceRows {
        let first = *position;
        *position += self.bytes.max(self.at.len() as u64);
        let named: Arc<str> =
            if self.format == Format::Csv { format!("{split}{CSV_SPLIT}").into() } else { split.into() };
        let rejected = self.rejected.into_iter().map(|record| Rejected {
            row: RowRef {
                source: source.clone(),
                split: named.clone(),
                position: first + record.offset,
                sub: 0,
            },
            error: record.error,
            bytes: record.bytes,
        });
        let ids = RowIds::Listed { at: self.at.iter().map(|at| first + at).collect(), sub: None };
        SourceRows {
            rejected: rejected.collect(),
            batch: Batch::new(self.rows, Origin::new(source.clone(), named, ids))
                .with_unplanned(self.unplanned),
            split: split.into(),
            pruned: 0,
            bytes: self.bytes,
        }
    }

    fn count(&mut self, part: &RecordBatch, rejected: &[RejectedRecord], limit: usize) -> Result<()> {
        let letters = rejected.iter().map(|one| size_of_val(one) + one.bytes.len() + one.error.message.len());
        let positions = part.num_rows().saturating_mul(size_of::<u64>());
        self.memory =
            letters.chain([positions, cost(part) as usize]).fold(self.memory, usize::saturating_add);
        if self.memory > limit { Err(too_large(limit)) } else { Ok(()) }
    }
}

/// Runs decoding off the threads that serve connections.
///
/// # Errors
/// What `work` returns.
pub(super) async fn decode_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|e| Error::runtime(codes::HTTP_STOPPED, "the decoding of a body was cancelled").because(e))?
}

/// Creates a decoder for replaying a split's rejected records.
/// Fails with `BadInput` if the columns cannot be read from text.
pub(super) fn rereader(context: &SourceContext, split: &str) -> Result<Box<dyn Rereader>> {
    let options = reread::options(context);
    if split.ends_with(CSV_SPLIT) {
        return Ok(Box::new(CsvRecords(options)));
    }
    Ok(Box::new(reread::Records(TextFormat::Ndjson.decoder(options)?)))
}

/// Decodes CSV records. Those with a different column order start with a byte order mark and their header.
struct CsvRecords(DecodeOptions);

impl Rereader for CsvRecords {
    fn reread(&mut self, record: &Bytes) -> Result<Reread> {
        let mut decoder = Format::Csv.text().decoder(self.0.clone())?;
        let header =
            memchr::memchr(b'\n', record).filter(|_| record.starts_with(json::MARK)).map_or(0, |end| end + 1);
        if header > 0 {
            decoder.learn(&record[..header], true)?;
        }
        reread::Records(decoder).reread(&record.slice(header..))
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::Int64Array;
    use arrow::datatypes::{DataType, Field};
    use arrow_ipc::CompressionType;
    use arrow_ipc::writer::{FileWriter, IpcWriteOptions};

    use super::*;

    fn schema() -> SchemaRef {
        Arc::new(Schema::new(vec![Field::new("n", DataType::Int64, true)]))
    }

    fn decode(format: Format, body: impl Into<Bytes>) -> Result<usize, &'static str> {
        let bodies = Bodies { max_decompressed_bytes: 1 << 20, ..Bodies::default() };
        let columns = Columns::new(&schema(), &["n".into()]).unwrap();
        let rows = bodies.records(format, body.into()).and_then(|records| records.decode(&columns));
        rows.map(|rows| rows.records()).map_err(|e| e.code())
    }

    fn arrow(rows: usize, codec: CompressionType) -> Vec<u8> {
        let options = IpcWriteOptions::default().try_with_compression(Some(codec)).unwrap();
        let mut writer = FileWriter::try_new_with_options(Vec::new(), &schema(), options).unwrap();
        writer
            .write(&RecordBatch::try_new(schema(), vec![Arc::new(Int64Array::from(vec![7; rows]))]).unwrap())
            .unwrap();
        writer.into_inner().unwrap()
    }

    #[test]
    fn a_small_body_does_not_become_much_memory() {
        assert_eq!(decode(Format::Ndjson, "{}\n".repeat(20_000)), Ok(20_000));
        assert_eq!(decode(Format::Ndjson, "{}\n".repeat(100_000)), Err("http-too-large"));
        assert_eq!(decode(Format::Ndjson, "x\n".repeat(20_000)), Err("http-too-large"));
        for codec in [CompressionType::LZ4_FRAME, CompressionType::ZSTD] {
            assert_eq!(decode(Format::Arrow, arrow(1000, codec)), Ok(1000));
            assert_eq!(decode(Format::Arrow, arrow(200_000, codec)), Err("http-too-large"));
        }
    }

    #[test]
    fn records_in_an_envelope_are_not_read_as_a_row_of_nulls() {
        let both =
            Arc::new(Schema::new(["n", "m"].map(|name| Field::new(name, DataType::Int64, true)).to_vec()));
        let columns = Columns::new(&both, &["n".into()]).unwrap();
        for (body, place) in [
            (r#"{"count": 2, "data": [{"n": 1, "m": 1}, {"n": 2}]}"#, Some("/data")),
            ("{\"a/b\": {\n \"c\": {\"n\": 1, \"m\": 1}}}", Some("/a~1b/c")),
            (r#"{"count": 0, "data": {"items": [ ]}}"#, Some("/data/items")),
            (r#"{"n": 1, "data": [{"n": 2, "m": 2}]}"#, None),
            (r#"{"team": {"n": 1}, "teams": [{"n": 1}], "tags": [], "list": [1]}"#, None),
            ("{}", None),
        ] {
            let records = Bodies::default().records(Format::Json, body.into()).unwrap();
            let expected = place.map(|place| format!("set `records: {place}`"));
            for error in [records.decode(&columns).err(), records.schema(both.fields()).err()] {
                assert_eq!(error.as_ref().and_then(Error::help_text), expected.as_deref(), "{body}");
            }
        }
    }

    #[test]
    fn damaged_arrow_is_refused_or_has_its_rows() {
        let whole = arrow(100, CompressionType::LZ4_FRAME);
        for at in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x7f;
            for body in [damaged, whole[..at].to_vec()] {
                assert!(matches!(decode(Format::Arrow, body), Ok(0 | 100) | Err(_)), "byte {at}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_decoded_to_its_end(text in "(n\n)?[n1,\"{}\\[\\]: \r\n\u{feff}]{0,12}") {
            for format in [Format::Json, Format::Ndjson, Format::Csv] {
                proptest::prop_assert!(decode(format, text.clone()).unwrap_or(0) <= text.len());
            }
        }
    }
}
