//! Sniffs the dialect of a text file from its first bytes, for whatever the settings leave unspecified. Each
//! file is sniffed separately, since a source's files may come from different people.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use conveyor_formats::sniff::{self, Sniffed};
use conveyor_formats::{CsvOptions, TextFormat};
use conveyor_model::{Error, Result};
use serde_json::Value;

use crate::base::buffer_pool::make_room;
use crate::base::chunks;
use crate::base::config::{FileFormat, SourceConfig};
use crate::base::decompress::{Compression, Packing, decompress};
use crate::base::dialect::Dialect;
use crate::base::framing::complete_lines;
use crate::base::listing::SourceFile;
use crate::codes;

/// Bytes sniffed from a file, or more if its first record is longer.
const SHAPE: usize = 128 << 10;
/// Maximum bytes searched for the end of the first record.
const LONGEST: u64 = 2 << 20;
/// Key in a bad record's settings prefix: the columns whose number format is ambiguous.
pub(crate) const UNCLEAR: &str = "unclear";
/// Key in a bad record's settings prefix: all values are quoted.
pub(crate) const QUOTES_ALL: &str = "quotesAll";

/// The start of a file.
#[derive(Default)]
pub(crate) struct Sample {
    pub(crate) bytes: Vec<u8>,
    /// Whether this is the whole file.
    pub(crate) complete: bool,
}

/// How a file is read.
pub(crate) struct ReadOptions {
    pub(crate) format: FileFormat,
    /// The prefix for its bad records, so that they can be decoded again without the file.
    pub(crate) preface: Vec<u8>,
    /// The whole file, if it is plain text and sniffing just read it.
    pub(crate) whole: Option<Bytes>,
}

/// Determines how to read a file. `columns` are the expected columns.
/// Fails with `BadInput` if the text is ambiguous, or is not text.
pub(crate) async fn read_options(
    file: &Arc<SourceFile>,
    config: &SourceConfig,
    columns: &[String],
) -> Result<ReadOptions> {
    let planned = file.format(config)?;
    // Do not sniff followed files: the result may change as they grow.
    if config.follow || file.size == 0 || !matches!(planned, FileFormat::Text(..)) {
        return Ok(ReadOptions { format: planned, preface: Vec::new(), whole: None });
    }
    let (shaped, start) = match config.shapes.get(file) {
        Some(known) => (known, Sample::default()),
        None => {
            let (shaped, start) = sniff(file, config, columns, 0).await?;
            config.shapes.put(file, shaped.clone());
            (shaped, start)
        }
    };
    let preface = shaped.preface(&planned);
    let whole = start.complete && shaped.compression == Compression::None;
    Ok(ReadOptions {
        format: FileFormat::Text(shaped.format, shaped.compression),
        preface,
        whole: whole.then(|| start.bytes.into()),
    })
}

/// The format of a file as it is read.
pub(crate) async fn format_of(file: &Arc<SourceFile>, config: &SourceConfig) -> Result<FileFormat> {
    read_options(file, config, &[]).await.map(|reading| reading.format)
}

/// Whether a file can be split. An unreadable one is opened whole, which reports the error.
pub(crate) async fn has_pieces(file: &Arc<SourceFile>, config: &SourceConfig) -> Result<bool> {
    let planned = file.format(config)?;
    if config.framing.joins() {
        return Ok(false);
    }
    if config.follow || !matches!(planned, FileFormat::Text(..)) {
        return Ok(super::has_pieces(&planned));
    }
    match sniff(file, config, &[], 0).await {
        Ok((shaped, start)) if has_late_header(&shaped.format, &start.bytes, config) => Ok(false),
        Ok((shaped, _)) => Ok(super::has_pieces(&FileFormat::Text(shaped.format, shaped.compression))),
        Err(e) if super::quarantine::is_content_error(&e) => Ok(false),
        Err(e) => Err(e),
    }
}

/// Whether comments may fill the first range of a CSV file, which has to contain the header.
fn has_late_header(format: &TextFormat, start: &[u8], config: &SourceConfig) -> bool {
    let TextFormat::Csv(csv @ CsvOptions { comment: Some(_), .. }) = format else { return false };
    let first = &start[..start.len().min(usize::try_from(config.range_bytes).unwrap_or(usize::MAX))];
    let mut lines = first[..complete_lines(first)].split(|byte| *byte == b'\n').skip(csv.skip_lines);
    lines.all(|line| config.framing.is_comment(line) || !line.iter().any(u8::is_ascii_alphanumeric))
}

/// Looks at the start of a text file, at `most` bytes of it if that is more than its shape takes.
pub(crate) async fn sniff(
    file: &Arc<SourceFile>,
    config: &SourceConfig,
    columns: &[String],
    most: u64,
) -> Result<(Dialect, Sample)> {
    detect(file, config, columns, most.max(SHAPE as u64)).await.map_err(|e| e.in_split(&file.url))
}

/// State while sniffing a file.
struct Look<'a> {
    file: &'a Arc<SourceFile>,
    /// Explicit settings, plus those detected so far.
    text: BTreeMap<String, Value>,
    own: SourceConfig,
    begin: Sample,
    most: u64,
    told: Sniffed,
}

impl Look<'_> {
    /// Applies a detected setting and reads the start again with it.
    async fn learn(&mut self, name: &'static str, value: Value) -> Result<()> {
        self.told.settings.insert(name, value.clone());
        self.text.insert(name.to_owned(), value);
        self.own = self.own.written(self.text.clone())?;
        self.begin = start(self.file, &self.own, self.most).await?;
        Ok(())
    }

    /// Detects the text's encoding.
    async fn encoding(&mut self, given: Option<Value>) -> Result<()> {
        let text = &self.begin.bytes;
        // A byte order mark overrides a setting that applies to many files.
        let marked =
            [&b"\xEF\xBB\xBF"[..], b"\xFF\xFE", b"\xFE\xFF"].iter().any(|mark| text.starts_with(mark));
        let found = sniff::encoding(text)?.filter(|_| marked || given.is_none());
        match (found, given) {
            (Some(found), _) => self.learn("encoding", found.into()).await,
            (None, None) => sniff::check_utf8(head(&self.begin).0),
            (None, Some(given)) => {
                let utf8 = marked
                    || sniff::is_utf8_after_all(given.as_str().unwrap_or_default(), head(&self.begin).0);
                self.learn("encoding", if utf8 { "utf-8".into() } else { given }).await
            }
        }
    }
}

async fn detect(
    file: &Arc<SourceFile>,
    config: &SourceConfig,
    columns: &[String],
    most: u64,
) -> Result<(Dialect, Sample)> {
    let given = config.given();
    let mut text = given.clone();
    let encoding = text.remove("encoding");
    let is_unpacked = is_unpacked(file, config).await?;
    let mut own = config.written(text.clone())?;
    if let Some(plain) = own.packed(Packing::None).filter(|_| is_unpacked) {
        own = plain;
    }
    let mut begin = start(file, &own, most).await?;
    if let Some(packed) = unexpected(&begin.bytes).and_then(|packed| own.packed(packed)) {
        own = packed;
        begin = start(file, &own, most).await?;
    }
    let lines = matches!(file.format(&own)?, FileFormat::Text(TextFormat::Lines, _));
    sniff::check_text(&begin.bytes, lines)?;
    let mut look = Look { file, text, own, begin, most, told: Sniffed::default() };
    look.encoding(encoding).await?;
    if !given.contains_key("lineEnds") && sniff::ends_with_returns(&look.begin.bytes) {
        look.learn("lineEnds", "cr".into()).await?;
    }
    let is_spread = |start: &Sample| {
        sniff::json_is_spread(&config.framing.sample(&TextFormat::Ndjson, &start.bytes, start.complete))
    };
    match file.format(&look.own)? {
        FileFormat::Text(TextFormat::Ndjson, _)
            if !given.contains_key("multiline") && is_spread(&look.begin) =>
        {
            look.learn("multiline", true.into()).await?;
        }
        FileFormat::Text(TextFormat::Csv(csv), _) => {
            let (text, complete) = head(&look.begin);
            let text = config.framing.sample(&TextFormat::Csv(csv.clone()), text, complete);
            let found = sniff::csv(&csv, |name| given.contains_key(name), columns, (&text, complete))?;
            let before = std::mem::replace(&mut look.told, found);
            look.told.settings.extend(before.settings);
        }
        _ => {}
    }
    Ok((merge_settings(file, config, &look.own, look.told)?, look.begin))
}

/// Whether a file is plain text despite a compressed name: browsers decompress downloads and keep the name.
async fn is_unpacked(file: &Arc<SourceFile>, config: &SourceConfig) -> Result<bool> {
    match file.format(config)? {
        FileFormat::Text(_, compression) if compression.packed() != Packing::None => {
            let begin = chunks::get(file, 0..file.size.min(512), true).await?;
            Ok(sniff::kind_of(&begin).is_some_and(|(what, _)| what == "text"))
        }
        _ => Ok(false),
    }
}

/// Detects compression that the file's name does not indicate.
fn unexpected(start: &[u8]) -> Option<Packing> {
    match sniff::packed(start)? {
        "gzip" => Some(Packing::Gzip),
        _ => Some(Packing::Zstd),
    }
}

/// Merges explicit settings, this file's detected settings, and those detected across all files.
fn merge_settings(
    file: &Arc<SourceFile>,
    config: &SourceConfig,
    own: &SourceConfig,
    mut told: Sniffed,
) -> Result<Dialect> {
    let mut text: BTreeMap<String, Value> = config.given();
    let of_all = config.found().into_iter().filter(|(name, _)| match name.as_str() {
        "decimal" | "thousands" => !told.own.contains(&"decimal"),
        "dateOrder" => !told.own.contains(&"dateOrder"),
        _ => false,
    });
    let mut of_all: BTreeMap<String, Value> = of_all.collect();
    if let Some(decimal) = of_all.get("decimal") {
        if *decimal == "," && !told.unclear.is_empty() {
            of_all.entry("thousands".to_owned()).or_insert(".".into());
        }
        told.unclear.clear();
    }
    text.extend(of_all);
    text.extend(told.settings.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
    let FileFormat::Text(mut format, compression) = file.format(&own.written(text.clone())?)? else {
        return Err(Error::runtime(codes::SHAPE_OF_NO_TEXT, "a binary file was treated as text"));
    };
    if let TextFormat::Csv(csv) = &mut format {
        csv.unclear.clone_from(&told.unclear);
        csv.quotes_all = told.quotes_all;
    }
    Ok(Dialect { format, compression, text, own: own.clone(), told })
}

impl Dialect {
    /// A byte order mark and a line with this file's settings, if its CSV dialect differs from the plan's.
    fn preface(&self, planned: &FileFormat) -> Vec<u8> {
        let (TextFormat::Csv(csv), FileFormat::Text(TextFormat::Csv(of_plan), _)) = (&self.format, planned)
        else {
            return Vec::new();
        };
        if (CsvOptions { skip_lines: 0, ..csv.clone() }) == (CsvOptions { skip_lines: 0, ..of_plan.clone() })
        {
            return Vec::new();
        }
        let mut text = self.text.clone();
        ["encoding", "lineEnds", "multiline", "skipLines"].iter().for_each(|name| drop(text.remove(*name)));
        if !csv.unclear.is_empty() {
            text.insert(UNCLEAR.to_owned(), csv.unclear.clone().into());
        }
        if csv.quotes_all {
            text.insert(QUOTES_ALL.to_owned(), true.into());
        }
        let line = serde_json::to_string(&text).unwrap_or_default();
        ["\u{feff}", &line, "\n"].concat().into_bytes()
    }

    /// Resolves the dialect again with settings detected from other files.
    /// Fails if the settings conflict.
    pub(crate) fn beside(self, file: &Arc<SourceFile>, config: &SourceConfig) -> Result<Self> {
        merge_settings(file, config, &self.own, self.told)
    }
}

/// The fixed-size prefix used for sniffing, however much was read, so that the result is deterministic.
fn head(start: &Sample) -> (&[u8], bool) {
    let mut most = SHAPE;
    while most < start.bytes.len() && (most as u64) < LONGEST && !holds_record(&start.bytes[..most]) {
        most *= 2;
    }
    match most < start.bytes.len() {
        true => (&start.bytes[..most], false),
        false => (&start.bytes, start.complete),
    }
}

/// Whether the sample has a complete line after the first, which may be a header.
pub(crate) fn holds_record(sample: &[u8]) -> bool {
    let text = sample.trim_ascii_start();
    memchr::memchr_iter(b'\n', text).nth(usize::from(!text.starts_with(b"{"))).is_some()
}

/// Appends a piece to the sample. Returns whether it has a line break and a record is complete.
fn append(start: &mut Vec<u8>, piece: &[u8], longest: u64) -> bool {
    make_room(start, piece.len(), usize::try_from(longest).unwrap_or(usize::MAX));
    start.extend_from_slice(piece);
    memchr::memchr(b'\n', piece).is_some() && holds_record(start)
}

/// The first bytes of a file's text.
pub(super) async fn start(file: &Arc<SourceFile>, config: &SourceConfig, most: u64) -> Result<Sample> {
    let FileFormat::Text(_, compression) = file.format(config)? else {
        return Ok(Sample { bytes: Vec::new(), complete: true });
    };
    // Always sample one whole record of the first file, however long.
    let longest = if most < LONGEST { LONGEST } else { most.max(config.max_record_bytes.saturating_add(1)) };
    if compression == Compression::None {
        let (mut most, mut bytes) = (most, Vec::new());
        loop {
            let piece = chunks::get(file, bytes.len() as u64..file.size.min(most), true).await?;
            if append(&mut bytes, &piece, longest.min(file.size)) || file.size <= most || most >= longest {
                return Ok(Sample { bytes, complete: file.size <= most });
            }
            most = (most + most.min(LONGEST)).min(longest);
        }
    }
    let mut stream = decompress(file, compression, config.limits());
    let (mut bytes, mut has_record) = (Vec::new(), false);
    while let Some(piece) = stream.next().await {
        match piece {
            Ok(piece) => has_record |= append(&mut bytes, &piece, longest),
            // Bytes before the corruption are still a sample; reading the file reports the error.
            Err(_) if !bytes.is_empty() => return Ok(Sample { bytes, complete: false }),
            Err(e) => return Err(e),
        }
        let length = bytes.len() as u64;
        if length >= longest || length >= most && has_record {
            return Ok(Sample { bytes, complete: false });
        }
    }
    Ok(Sample { bytes, complete: true })
}

/// Improves a columnar file's error by detecting what the file really is.
pub(crate) async fn not_columnar(file: &Arc<SourceFile>, config: &SourceConfig, error: Error) -> Error {
    let mark: &[u8] = match file.format(config) {
        Ok(FileFormat::Parquet) => b"PAR1",
        Ok(FileFormat::Ipc) => b"ARROW1",
        Ok(FileFormat::Avro) => b"Obj\x01",
        _ => return error,
    };
    if !super::quarantine::is_content_error(&error) {
        return error;
    }
    let Ok(begin) = chunks::get(file, 0..file.size.min(512), true).await else { return error };
    match sniff::kind_of(&begin).filter(|_| !begin.starts_with(mark) && !mark.starts_with(&begin)) {
        Some((what, help)) => Error::bad_input(
            codes::FILE_FORMAT,
            format!("the file is not in the format that its name suggests: it is {what}"),
        )
        .in_split(&file.url)
        .help(help),
        None => error,
    }
}
