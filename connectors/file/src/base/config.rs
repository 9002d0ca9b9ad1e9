//! Settings of the file source and lookup, and format detection from file names.

mod values;

use std::collections::BTreeMap;

use conveyor_connector_sdk::settings::{ConnectorSettings as _, Setting, Settings};
use conveyor_formats::sniff::help_for_extension;
use conveyor_formats::{CsvOptions, DateOrder, Multiline, TextFormat};
use conveyor_model::connector::FieldKind;
use conveyor_model::secret::Secrets;
use conveyor_model::{Error, Result};
use serde::Serialize;
use serde_json::Value;

use self::values::encoding;
pub(crate) use self::values::one_byte;
use super::decompress::{Compression, Limits, Packing};
use super::dialect::DialectCache;
use super::file_columns::FileColumns;
use super::framing::Framing;
use super::store::{Location, StoreOptions, locate};
use super::transcode::Transcoding;
use crate::codes;

/// A file's format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub(crate) enum Format {
    /// Separated values.
    Csv,
    /// One JSON object a line.
    Ndjson,
    /// One text column.
    Lines,
    /// Apache Parquet.
    Parquet,
    /// Arrow IPC file.
    Ipc,
    /// Avro object container file.
    Avro,
}

impl Format {
    /// Whether this is a line-based text format.
    pub(crate) fn is_text(self) -> bool {
        matches!(self, Format::Csv | Format::Ndjson | Format::Lines)
    }

    /// Extension of files that a sink writes.
    pub(crate) fn extension(self) -> &'static str {
        match self {
            Format::Csv => "csv",
            Format::Ndjson => "ndjson",
            Format::Lines => "txt",
            Format::Parquet => "parquet",
            Format::Ipc => "arrow",
            Format::Avro => "avro",
        }
    }
}

/// Extensions of compressed files.
pub(crate) const PACKED: [&str; 6] = [".gz", ".gzip", ".zst", ".zstd", ".xz", ".bz2"];

/// Detects format and compression from a name's extensions: `x.csv.gz`.
pub(crate) fn by_name(name: &str) -> (Option<Format>, Compression) {
    let lower = name.to_ascii_lowercase();
    let (stem, compression) = match lower.rsplit_once('.') {
        Some((stem, "gz" | "gzip")) => (stem, Compression::Gzip),
        Some((stem, "zst" | "zstd")) => (stem, Compression::Zstd),
        Some((stem, "xz")) => (stem, Compression::Xz),
        Some((stem, "bz2")) => (stem, Compression::Bzip2),
        _ => (lower.as_str(), Compression::None),
    };
    let format = match stem.rsplit_once('.').map(|(_, extension)| extension) {
        Some("csv" | "tsv") => Some(Format::Csv),
        Some("ndjson" | "jsonl" | "json") => Some(Format::Ndjson),
        Some("txt" | "log") => Some(Format::Lines),
        Some("parquet" | "pq") => Some(Format::Parquet),
        Some("arrow" | "arrows" | "ipc" | "feather") => Some(Format::Ipc),
        Some("avro") => Some(Format::Avro),
        _ => None,
    };
    (format, compression)
}

/// Like [`by_name`], for the path of a sink.
pub(crate) fn by_output_name(name: &str) -> (Option<Format>, Compression) {
    match by_name(name) {
        (_, Compression::Xz | Compression::Bzip2) => (None, Compression::None),
        found => found,
    }
}

/// Strips log rotation suffixes: `app.log.1`, `app.log-20261218` and `app.log.2.gz` become `app.log`.
fn unrotated(name: &str) -> &str {
    let packed = PACKED.iter().find_map(|end| name.strip_suffix(end));
    packed.unwrap_or(name).trim_end_matches(|c: char| c.is_ascii_digit() || matches!(c, '.' | '-' | '_'))
}

/// Whether the name indicates tab-separated values.
pub(crate) fn is_tsv(name: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    lower.ends_with(".tsv") || lower.ends_with(".tsv.gz") || lower.ends_with(".tsv.zst")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
enum CompressionSetting {
    Auto,
    None,
    Gzip,
    Zstd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Settings)]
#[serde(rename_all = "lowercase")]
enum LineEnds {
    Lf,
    Cr,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Settings)]
#[serde(rename_all = "lowercase")]
enum DateOrderSetting {
    Dmy,
    Mdy,
}

/// What happens when a file that was read has other content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub(crate) enum OnReplace {
    /// The pipeline stops.
    Error,
    /// It is a new file.
    Read,
}

/// Settings that sniffing can detect. Each is `None` unless it was given or detected.
#[derive(Debug, Clone, Serialize, Settings)]
#[serde(rename_all = "camelCase")]
struct TextSettings {
    /// CSV: values that mean null, in addition to the empty field.
    #[setting(shown_default = r"['\N']", inferred)]
    null_values: Option<Vec<String>>,
    /// CSV: whether the first line has the column names.
    #[setting(shown_default = true)]
    header: Option<bool>,
    /// CSV: the character between fields; a tab for .tsv files. Semicolons, tabs and a `sep=` line are detected automatically.
    #[setting(shown_default = ",", inferred)]
    delimiter: Option<String>,
    /// CSV: the character around quoted fields. `''` turns quoting off.
    #[setting(shown_default = "\"", inferred)]
    quote: Option<String>,
    /// CSV: the character that escapes a quote in a quoted field, in addition to doubling it: a backslash in MySQL and Hive exports.
    #[setting(inferred)]
    escape: Option<String>,
    /// CSV: number of lines to skip before the header, such as a title. Detected automatically when unambiguous.
    #[setting(shown_default = 0, max = 1_000_000, inferred)]
    skip_lines: Option<usize>,
    /// CSV: the decimal separator. `,` is detected automatically when unambiguous.
    #[setting(shown_default = ".", inferred)]
    decimal: Option<String>,
    /// CSV: the thousands separator: `,` `.` `'` or a space. Detected automatically when unambiguous.
    #[setting(inferred)]
    thousands: Option<String>,
    /// CSV: removes spaces around values. Detected automatically when a space follows each delimiter.
    #[setting(shown_default = false, inferred)]
    trim: Option<bool>,
    /// CSV: whether the day or the month comes first in dates such as 01/02/2024. Detected automatically when unambiguous.
    #[setting(inferred)]
    date_order: Option<DateOrderSetting>,
    /// Encoding of text files: `windows-1252`, `utf-16le` and others. UTF-16 is detected automatically.
    #[setting(shown_default = "utf-8", inferred)]
    encoding: Option<String>,
    /// Line breaks: `lf` accepts \n and \r\n, `cr` the \r of classic Mac OS. Detected automatically.
    #[setting(shown_default = "lf", inferred)]
    line_ends: Option<LineEnds>,
    /// JSON: `true` reads an array of objects, or objects that span lines. CSV: whether quoted fields may contain line breaks; `true`
    /// reads each file in one piece, `false` takes each line as a record. Detected automatically.
    #[setting(inferred)]
    multiline: Option<bool>,
}

/// One path, or a list of them.
#[derive(Debug, Clone, Default)]
struct Paths(Vec<String>);

impl Setting for Paths {
    const KIND: FieldKind = FieldKind::Path;

    fn parse(value: &Value) -> Result<Self, String> {
        value.as_str().map_or_else(|| Vec::parse(value), |path| Ok(vec![path.to_owned()])).map(Self)
    }
}

/// Reads CSV, JSON, NDJSON, Parquet, Arrow IPC, Avro or plain text files, local or in an object store.
///
/// The lookup has the same settings, except those that are marked for the source.
#[derive(Debug, Clone, Settings)]
#[setting(connector = "file", since = 1)]
pub struct SourceConfig {
    /// Local path or URL (file, s3, gs, az, https). It may be a glob with `*`, `?`, `[..]` and `**`; a name such as `data [1].csv` also
    /// matches itself. A folder means all files in it and its subfolders.
    #[setting(default, operational)]
    path: Paths,
    /// More paths, in addition to `path`.
    #[setting(default, kind = List(&Path), operational)]
    paths: Paths,
    /// File format. By default it follows from the file extension.
    format: Option<Format>,
    /// Compression of text files. `auto` detects it from the first bytes.
    #[setting(default = "auto")]
    compression: CompressionSetting,
    /// Reads Hive partitions: a subfolder `column=value` adds that column, and overrides a column of the same name in its files.
    #[setting(default = true)]
    pub(crate) folder_columns: bool,
    /// CSV: reads each column as a string, unless `schema` declares another type for it.
    #[setting(default = false)]
    pub(crate) all_varchar: bool,
    #[setting(flatten)]
    pub(crate) file_columns: FileColumns,
    #[setting(flatten)]
    text: TextSettings,
    #[setting(flatten)]
    pub(crate) framing: Framing,
    /// The text settings that were sniffed from the first file. Each other file is sniffed for its own.
    #[setting(default, hidden, inferred)]
    found: Vec<String>,
    /// The dialects of recently opened files.
    #[setting(skip)]
    pub(crate) shapes: DialectCache,
    /// Maximum decompressed size of one file.
    #[setting(kind = Size, default = "1TiB")]
    decompressed_limit: u64,
    /// Maximum ratio of decompressed to compressed size. It applies after the first 64 MiB.
    #[setting(default = 500, min = 1)]
    max_ratio: u64,
    /// Maximum size of a text record. A longer one becomes a dead letter with its first 64 KiB.
    #[setting(kind = Size, default = "8MiB", only = Source)]
    pub(crate) max_record_bytes: u64,
    /// Size of the ranges into which large files are split for parallel reading.
    #[setting(kind = Size, default = "16MiB", only = Source, operational)]
    pub(crate) range_bytes: u64,
    /// Streaming: how often to check for new files and appended text.
    ///
    /// In milliseconds.
    #[setting(kind = Duration, default = "1s", only = Source, operational)]
    pub(crate) poll_interval: u64,
    /// Streaming from S3: learns of new objects from the bucket's event notifications, instead of listing it all the time.
    #[setting(only = Source, operational)]
    pub(crate) notifications: Option<super::notifications::Notifications>,
    /// Reads text that is appended to files, like `tail -F`. Each run of a job reads the complete lines that they have gained.
    #[setting(default = false, only = Source, purpose = Incremental)]
    pub(crate) follow: bool,
    /// What happens when a file that was read is overwritten with other content. `error` stops the pipeline; `read` reads all of it as
    /// a new file, as an inbox needs that gets the same name every day. If it is omitted, a job that only upserts one file reads it again.
    #[setting(default = "error", only = Source, operational)]
    pub(crate) on_replace: OnReplace,
    /// Drops the values of keys and columns that the inferred schema lacks, instead of stopping or making dead letters.
    #[setting(default = false, only = Source, operational)]
    pub(crate) drop_unknown: bool,
    /// In a job, fails unless `path` and each of `paths` match a file. Scripts set it.
    #[setting(default = false, only = Source, operational)]
    pub(crate) require_each_path: bool,
    /// Stops at a CSV file that lacks a column which the pipeline uses, instead of reading nulls.
    #[setting(default = false, shown_default = "true", edition2(default = true), only = Source, operational)]
    pub(crate) require_columns: bool,
    /// With `requireColumns`: the columns that a file may lack.
    #[setting(default, only = Source, operational)]
    pub(crate) optional_columns: Vec<String>,
    /// With `requireColumns`: the columns that the first file lacks.
    #[setting(default, hidden, inferred, operational)]
    pub(crate) added_columns: Vec<String>,
    /// How long a deleted file is remembered. If it returns later, it is read again.
    ///
    /// In milliseconds.
    #[setting(kind = Duration, default = "30d", only = Source, operational)]
    pub(crate) forget_after: u64,
    /// The answer to `files-unclear` after an upgrade from 0.2.0: doubtful files that were modified before this time were read. It has
    /// no effect after that run.
    #[setting(only = Source, operational)]
    pub(crate) read_before: Option<String>,
    #[setting(flatten)]
    pub(crate) store: StoreOptions,
}

/// A file's format, resolved from its name and the settings.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FileFormat {
    /// Lines of text.
    Text(TextFormat, Compression),
    /// Parquet.
    Parquet,
    /// Arrow IPC file.
    Ipc,
    /// Avro object container file.
    Avro,
}

impl SourceConfig {
    /// Whether a path names CSV files, or has no extension, like a folder.
    pub(crate) fn may_read_csv(&self) -> bool {
        let may_be_csv = |path: &String| {
            matches!(self.format_of(path), Err(_) | Ok(FileFormat::Text(TextFormat::Csv(_), _)))
        };
        self.patterns().unwrap_or_default().iter().any(may_be_csv)
    }

    /// The patterns to list.
    /// Fails with `BadInput` if there are none.
    pub(crate) fn patterns(&self) -> Result<Vec<String>> {
        let all = [&self.path.0[..], &self.paths.0].concat();
        if all.iter().all(String::is_empty) {
            return Err(Error::bad_input(codes::PATH_MISSING, "neither `path` nor `paths` names a file")
                .help("set `path: data/*.csv`"));
        }
        Ok(all)
    }

    /// The same settings for other paths.
    pub(crate) fn at(&self, paths: &[String]) -> Self {
        Self { path: Paths::default(), paths: Paths(paths.to_vec()), ..self.clone() }
    }

    /// The locations of the files.
    pub(crate) fn locations(&self, secrets: &dyn Secrets) -> Result<Vec<Location>> {
        self.patterns()?.iter().map(|pattern| locate(pattern, &self.store, secrets)).collect()
    }

    /// The text format settings that the user set explicitly.
    pub(crate) fn given(&self) -> BTreeMap<String, Value> {
        let Ok(Value::Object(all)) = serde_json::to_value(&self.text) else { return BTreeMap::new() };
        all.into_iter().filter(|(name, value)| !value.is_null() && !self.found.contains(name)).collect()
    }

    /// The settings sniffed from the first file.
    pub(crate) fn found(&self) -> BTreeMap<String, Value> {
        let Ok(Value::Object(all)) = serde_json::to_value(&self.text) else { return BTreeMap::new() };
        all.into_iter().filter(|(name, value)| !value.is_null() && self.found.contains(name)).collect()
    }

    /// A copy with these text format settings.
    /// Fails with `BadInput` if a setting has an invalid value.
    pub(crate) fn written(&self, text: BTreeMap<String, Value>) -> Result<Self> {
        let text = Self::from_config(&Value::Object(text.into_iter().collect()))?.text;
        Ok(Self { text, found: Vec::new(), ..self.clone() })
    }

    /// A copy with this compression, unless compression was set explicitly.
    pub(crate) fn packed(&self, packed: Packing) -> Option<Self> {
        let compression = match packed {
            Packing::None => CompressionSetting::None,
            Packing::Gzip => CompressionSetting::Gzip,
            Packing::Zstd => CompressionSetting::Zstd,
            Packing::Xz | Packing::Bzip2 => return None,
        };
        (self.compression == CompressionSetting::Auto && !self.follow)
            .then(|| Self { compression, ..self.clone() })
    }

    /// Whether the first line of a CSV file is read as data.
    pub(crate) fn is_headerless(&self) -> bool {
        self.text.header == Some(false)
    }

    /// Limits on decompression.
    pub(crate) fn limits(&self) -> Limits {
        Limits { bytes: self.decompressed_limit, ratio: self.max_ratio }
    }

    /// The format of the file with this name.
    /// Fails with `BadInput` if neither the settings nor the name determine the format, or they conflict.
    pub(crate) fn format_of(&self, name: &str) -> Result<FileFormat> {
        let format = self.format.or(by_name(name).0).or_else(|| by_name(unrotated(name)).0);
        let format = format.ok_or_else(|| {
            let cure = help_for_extension(name).map_or_else(
                || format!("set `format` to one of {}", Format::WORDS.join(", ")),
                str::to_owned,
            );
            Error::bad_input(codes::FORMAT_UNKNOWN, "no supported format can be detected from the file name")
                .in_split(name)
                .help(format!("{cure}; or exclude the file with a pattern, such as `path: in/*.csv`"))
        })?;
        let compression = self.compression_of(name);
        if !format.is_text() || format == Format::Ndjson && self.text.multiline == Some(true) {
            self.framing.check_format(None).map_err(|e| e.in_split(name))?;
        }
        let text = match format {
            Format::Csv => TextFormat::Csv(self.csv(name)?),
            Format::Ndjson => TextFormat::Ndjson,
            Format::Lines => TextFormat::Lines,
            _ if compression != Compression::None => {
                return Err(Error::bad_input(
                    codes::COMPRESSION_NOT_POSSIBLE,
                    "columnar files are compressed internally, not as a whole",
                )
                .in_split(name));
            }
            Format::Parquet => return Ok(FileFormat::Parquet),
            Format::Ipc => return Ok(FileFormat::Ipc),
            Format::Avro => return Ok(FileFormat::Avro),
        };
        self.framing.check_format(Some(&text)).map_err(|e| e.in_split(name))?;
        Ok(FileFormat::Text(text.clone(), self.recoded(&text, compression)?))
    }

    /// The transcoding needed, if any, before the text can be split into lines.
    fn recoded(&self, text: &TextFormat, compression: Compression) -> Result<Compression> {
        let encoding = match &self.text.encoding {
            None => encoding_rs::UTF_8,
            Some(label) => encoding(label)?,
        };
        let json = *text == TextFormat::Ndjson && self.text.multiline == Some(true);
        let returns = self.text.line_ends == Some(LineEnds::Cr);
        let recode = Transcoding { packed: compression.packed(), encoding, returns, json };
        if recode.is_none() {
            return Ok(compression);
        }
        if self.follow {
            return Err(Error::bad_input(
                codes::SETTINGS_INVALID,
                "a growing file can only be followed in UTF-8, with one record per line",
            )
            .help("leave out `follow`, or `encoding`, `lineEnds` and `multiline`"));
        }
        Ok(Compression::Recoded(recode))
    }

    /// How a text file of this name is compressed.
    pub(crate) fn compression_of(&self, name: &str) -> Compression {
        match self.compression {
            CompressionSetting::Auto => by_name(name).1,
            CompressionSetting::None => Compression::None,
            CompressionSetting::Gzip => Compression::Gzip,
            CompressionSetting::Zstd => Compression::Zstd,
        }
    }

    fn csv(&self, name: &str) -> Result<CsvOptions> {
        let text = &self.text;
        let multiline = match text.multiline {
            Some(true) => Multiline::Always,
            Some(false) => Multiline::Never,
            None => Multiline::Auto,
        };
        let mut csv =
            CsvOptions { multiline, skip_lines: text.skip_lines.unwrap_or(0), ..CsvOptions::default() };
        csv.dates = text.date_order.map(|order| match order {
            DateOrderSetting::Dmy => DateOrder::DayFirst,
            DateOrderSetting::Mdy => DateOrder::MonthFirst,
        });
        if let Some(decimal) = &text.decimal {
            csv.decimal = one_byte("decimal", decimal)?;
        }
        csv.comment = self.framing.comment().map(|mark| one_byte("comment", mark)).transpose()?;
        csv.trim = text.trim.unwrap_or(false);
        if let Some(thousands) = text.thousands.as_ref().filter(|mark| !mark.is_empty()) {
            let mark = one_byte("thousands", thousands)?;
            if !matches!(mark, b',' | b'.' | b' ' | b'\'') || mark == csv.decimal {
                let message = format!("`thousands` cannot be `{thousands}`");
                return Err(Error::bad_input(codes::SETTING_VALUE, message)
                    .help("use a comma, a point, a space or an apostrophe, different from `decimal`"));
            }
            csv.thousands = Some(mark);
        }
        if let Some(escape) = text.escape.as_ref().filter(|escape| !escape.is_empty()) {
            csv.escape = Some(one_byte("escape", escape)?);
        }
        if let Some(header) = text.header {
            csv.header = header;
        }
        if is_tsv(name) {
            csv.delimiter = b'\t';
        }
        if let Some(delimiter) = &text.delimiter {
            csv.delimiter = one_byte("delimiter", delimiter)?;
        }
        if let Some(quote) = &text.quote {
            csv.quote = if quote.is_empty() { None } else { Some(one_byte("quote", quote)?) };
        }
        // Databases write this for null, and it is not used for anything else.
        csv.null_values = text.null_values.clone().unwrap_or_else(|| vec!["\\N".to_owned()]);
        Ok(csv)
    }
}
