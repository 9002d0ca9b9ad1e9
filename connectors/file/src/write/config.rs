//! Settings of the file sink.

use std::sync::Arc;

use arrow::datatypes::{Schema, SchemaRef};
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::tables::{self, PLACEHOLDER};
pub(crate) use conveyor_data_files::encode::Codec;
use conveyor_formats::{CsvOptions, TextFormat};
use conveyor_model::plan::Mode;
use conveyor_model::{Error, Result};

use crate::base::config::{Format, by_output_name, is_tsv, one_byte};
use crate::base::decompress::Compression;
use crate::base::store::StoreOptions;
use crate::codes;

/// What a sink does with output that exists before the first run, or before a reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub(crate) enum Existing {
    /// The pipeline does not start.
    Error,
    /// Rows are appended to it.
    Append,
    /// It is replaced when the job finishes.
    Replace,
    /// A rebuild replaces the data files of the partitions that get rows.
    #[setting(name = "replacePartitions")]
    ReplacePartitions,
    /// The same for the files of rebuilds and of DuckDB's `COPY`, which is all that DuckDB's option of this name overwrites.
    #[setting(name = "overwriteOrIgnore")]
    OverwriteOrIgnore,
    /// A rebuild replaces all files of a folder, whatever they are.
    #[setting(name = "replaceAll")]
    ReplaceAll,
}

impl Existing {
    /// Whether the partitions that get no rows stay.
    pub(crate) fn is_by_partition(self) -> bool {
        matches!(self, Self::ReplacePartitions | Self::OverwriteOrIgnore)
    }
}

/// When the files of a stream become visible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub(crate) enum Publish {
    /// At each checkpoint.
    Checkpoint,
    /// At the first checkpoint after `rollSize` or `rollTime`.
    Roll,
}

/// What ends a CSV record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
pub(crate) enum LineEnds {
    /// A line feed.
    Lf,
    /// A carriage return and a line feed.
    Crlf,
}

/// Writes CSV, NDJSON, Parquet, Arrow IPC, Avro or plain text files exactly once, locally or to an object store.
#[derive(Debug, Clone, Settings)]
#[setting(connector = "file", since = 1)]
pub struct SinkConfig {
    /// Folder or URL prefix. In job mode a file name (out/x.parquet) writes a single file. `out/{_table}` writes a folder for each table.
    #[setting(kind = Path, operational)]
    pub(crate) path: String,
    /// File format. By default it follows from the extension of `path`, if there is one.
    #[setting(shown_default = "ndjson")]
    pub(crate) format: Option<Format>,
    /// Text: `none`, `gzip` or `zstd`. Parquet and Avro: `zstd` (default), `snappy` or `none`. Arrow IPC: `none` (default), `lz4` or `zstd`.
    compression: Option<Codec>,
    /// Closes a file when it reaches this size.
    #[setting(kind = Size, default = "128MiB", operational)]
    pub(crate) roll_size: u64,
    /// Closes a file when it has been open this long. With `publish: roll`, the default is 15m.
    ///
    /// In milliseconds.
    #[setting(kind = Duration, operational)]
    pub(crate) roll_time: Option<u64>,
    /// `checkpoint` closes and publishes all files at each checkpoint. With `roll`, a stream keeps them open until one has `rollSize` or
    /// `rollTime`. That is the default in a stream if `rollTime` is set.
    #[setting(default = "checkpoint", operational)]
    #[setting(edition2(default = "roll", when = streams_with_roll_time))]
    pub(crate) publish: Publish,
    /// Columns that become Hive partitions: folders named `column=value`. Each subtask writes one file for each value whenever it publishes.
    #[setting(default)]
    pub(crate) partition_by: Vec<String>,
    /// Maximum number of rows in a Parquet row group.
    #[setting(default = 1_048_576, min = 1, max = 1 << 40, operational)]
    pub(crate) max_row_group_rows: usize,
    /// Closes a Parquet row group when it uses this much memory. Each subtask holds one for each open file. Larger row groups compress
    /// better.
    #[setting(kind = Size, default = "16MiB", operational)]
    pub(crate) max_row_group_bytes: u64,
    /// CSV: the text that is written for null.
    #[setting(default = "")]
    null_value: String,
    /// CSV: whether the first line has the column names.
    #[setting(default = true)]
    header: bool,
    /// CSV: the character between fields; a tab for .tsv files.
    #[setting(shown_default = ",")]
    delimiter: Option<String>,
    /// CSV: the character around fields that need quoting.
    #[setting(default = "\"")]
    quote: String,
    /// CSV: what ends a record; `crlf` is usual on Windows. Line breaks within values are not changed.
    #[setting(default = "lf")]
    pub(crate) line_ends: LineEnds,
    /// CSV: writes files for spreadsheet programs. Each begins with a byte order mark, and text that would be taken for a formula gets
    /// a `'` in front.
    #[setting(default = false)]
    pub(crate) spreadsheet: bool,
    /// What to do with existing output. In a rebuild, `replace` also replaces the data files of others in a folder, and `replacePartitions`
    /// only the partitions that get rows; `replaceAll` and `overwriteOrIgnore` are the options of `COPY`. In an incremental job, a single
    /// file is refused, appended to or replaced at the first run, and `replace` also replaces a report, and the job's files after `--reset`.
    #[setting(default = "error", operational)]
    pub(crate) existing: Existing,
    /// Rate limit for each subtask.
    #[setting(kind = Size, operational)]
    pub(crate) bytes_per_second: Option<u64>,
    #[setting(flatten)]
    pub(crate) store: StoreOptions,
}

fn streams_with_roll_time(config: &serde_json::Value, mode: Mode) -> bool {
    mode == Mode::Streaming && !config["rollTime"].is_null()
}

/// How rows become bytes.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Encoding {
    /// Lines of text, compressed as a whole.
    Text(TextFormat, Compression),
    /// Parquet with a codec inside.
    Parquet(Codec),
    /// Arrow IPC file with a codec inside.
    Ipc(Codec),
    /// Avro object container file with a codec inside.
    Avro(Codec),
}

/// Resolved and validated settings.
#[derive(Debug, Clone)]
pub(crate) struct SinkPlan {
    /// As written.
    pub(crate) config: SinkConfig,
    /// How rows become bytes.
    pub(crate) encoding: Encoding,
    /// Folder to write to: path or URL.
    pub(crate) folder: String,
    /// The one file to make in it, in single-file mode.
    pub(crate) single: Option<String>,
    /// The subfolder of each table, with the placeholder for its name.
    pub(crate) tables: Option<String>,
    /// Extension of published files.
    pub(crate) extension: String,
    /// Columns in the files.
    pub(crate) file_schema: SchemaRef,
    /// Indices of the columns in the files.
    pub(crate) file_columns: Vec<usize>,
    /// Indices of the columns in folder names.
    pub(crate) partition_columns: Vec<usize>,
}

impl SinkPlan {
    /// Rejects a path that implies an unsupported format, which would otherwise become a folder of NDJSON.
    ///
    /// # Errors
    /// `BadInput`, listing the supported formats.
    pub(crate) fn check_name(&self) -> Result<()> {
        let end =
            self.config.path.rsplit_once('.').map_or(String::new(), |(_, end)| end.to_ascii_lowercase());
        if self.config.format.is_some()
            || !["xlsx", "xls", "ods", "xml", "orc", "sqlite", "zip"].contains(&&*end)
        {
            return Ok(());
        }
        Err(Error::bad_input(codes::FILE_FORMAT, format!("`.{end}` files cannot be written"))
            .help("for a spreadsheet, end `path` with .csv and set `spreadsheet: true`; otherwise end it with .ndjson, .parquet, .arrow or .avro, or with `/` for a folder of this name"))
    }

    /// Checks the settings against the rows' schema and the mode.
    ///
    /// # Errors
    /// `BadInput`, with a suggested fix.
    pub(crate) fn new(config: SinkConfig, schema: &SchemaRef, mode: Mode) -> Result<Self> {
        if config.path.is_empty() {
            return Err(Error::bad_input(codes::PATH_MISSING, "`path` does not say where to write"));
        }
        crate::base::store::no_secret(&config.path)?;
        let (named, named_compression) = by_output_name(&config.path);
        let single = named.is_some() && !config.path.ends_with('/');
        let format = config.format.or(named).unwrap_or(Format::Ndjson);
        if config.spreadsheet && format != Format::Csv {
            return Err(Error::bad_input(codes::SETTING_VALUE, "`spreadsheet` applies only to CSV")
                .help("set `format: csv`, or leave it out"));
        }
        if config.line_ends == LineEnds::Crlf && format != Format::Csv {
            return Err(Error::bad_input(codes::SETTING_VALUE, "`lineEnds` applies only to CSV")
                .help("set `format: csv`, or leave it out"));
        }
        if config.existing.is_by_partition() && config.partition_by.is_empty() {
            return Err(Error::bad_input(
                codes::SETTING_VALUE,
                "this value of `existing` requires `partitionBy`",
            )
            .help("add that, or set `existing: replace`"));
        }
        let encoding = encoding(&config, format, named_compression)?;
        let (root, tables) = split_tables(&config.path);
        if tables.is_some() {
            check_tables(&config, root, single || format == Format::Lines)?;
            tables::check(schema, "path")?;
        }
        let (folder, single) = match single {
            true => one_file(&config, mode)?,
            false => (root.to_owned(), None),
        };
        let (file_columns, partition_columns) = columns(&config, schema)?;
        let fields: Vec<_> = file_columns.iter().map(|&i| schema.fields()[i].clone()).collect();
        let suffix = match &encoding {
            Encoding::Text(_, Compression::Gzip) => ".gz",
            Encoding::Text(_, Compression::Zstd) => ".zst",
            _ => "",
        };
        let plan = Self {
            extension: format!("{}{suffix}", format.extension()),
            encoding,
            folder,
            single,
            tables: tables.map(str::to_owned),
            file_schema: Arc::new(Schema::new(fields)),
            file_columns,
            partition_columns,
            config,
        };
        super::encode::encoder(&plan, true)?;
        Ok(plan)
    }
}

fn encoding(config: &SinkConfig, format: Format, named: Compression) -> Result<Encoding> {
    let not_possible = |allowed: &str| {
        Error::bad_input(
            codes::COMPRESSION_NOT_POSSIBLE,
            format!("{} files support only {allowed}", format.extension()),
        )
        .help("change `compression` or `format`")
    };
    let codec = config.compression;
    if format.is_text() {
        let compression = match codec {
            None => named,
            Some(Codec::None) => Compression::None,
            Some(Codec::Gzip) => Compression::Gzip,
            Some(Codec::Zstd) => Compression::Zstd,
            Some(_) => return Err(not_possible("none, gzip and zstd")),
        };
        let text = match format {
            Format::Csv => TextFormat::Csv(csv(config)?),
            Format::Lines => TextFormat::Lines,
            _ => TextFormat::Ndjson,
        };
        return Ok(Encoding::Text(text, compression));
    }
    match (format, codec.unwrap_or(if format == Format::Ipc { Codec::None } else { Codec::Zstd })) {
        (Format::Parquet, codec @ (Codec::Zstd | Codec::Snappy | Codec::None)) => {
            Ok(Encoding::Parquet(codec))
        }
        (Format::Parquet, _) => Err(not_possible("zstd, snappy and none")),
        (Format::Ipc, codec @ (Codec::Zstd | Codec::Lz4 | Codec::None)) => Ok(Encoding::Ipc(codec)),
        (Format::Ipc, _) => Err(not_possible("none, lz4 and zstd")),
        (_, codec @ (Codec::Zstd | Codec::Snappy | Codec::None)) => Ok(Encoding::Avro(codec)),
        _ => Err(not_possible("zstd, snappy and none")),
    }
}

fn csv(config: &SinkConfig) -> Result<CsvOptions> {
    let mut csv = CsvOptions { null_text: config.null_value.clone(), ..CsvOptions::default() };
    csv.header = config.header;
    if is_tsv(&config.path) {
        csv.delimiter = b'\t';
    }
    if let Some(delimiter) = &config.delimiter {
        csv.delimiter = one_byte("delimiter", delimiter)?;
    }
    csv.quote = Some(one_byte("quote", &config.quote)?);
    Ok(csv)
}

/// The folder and the name of a file.
pub(crate) fn split_file(path: &str) -> (&str, &str) {
    let (folder, name) = path.rsplit_once('/').unwrap_or((".", path));
    (if folder.is_empty() { "/" } else { folder }, name)
}

/// The folder above those of all tables, and the rest of a path, if it has the placeholder for a table.
pub(crate) fn split_tables(path: &str) -> (&str, Option<&str>) {
    let Some(at) = path.find(PLACEHOLDER) else { return (path, None) };
    let (root, prefix) = split_file(&path[..at]);
    (root, Some(path[at - prefix.len()..].trim_end_matches('/')))
}

fn check_tables(config: &SinkConfig, root: &str, unfit: bool) -> Result<()> {
    let rest = split_tables(&config.path).1.unwrap_or_default();
    let (why, help) = if unfit {
        ("needs a folder, and a format with columns", "set `path: 'out/{_table}'` and `format: parquet`")
    } else if !config.partition_by.is_empty() {
        ("cannot be combined with `partitionBy`", "remove `partitionBy`")
    } else if root.ends_with(":/") || rest.split('/').any(|part| matches!(part, "" | "." | "..")) {
        ("must name a folder inside one bucket or folder", "write it as in `s3://bucket/tables/{_table}`")
    } else {
        return Ok(());
    };
    Err(Error::bad_input(codes::SETTING_VALUE, format!("`{PLACEHOLDER}` in `path` {why}")).help(help))
}

fn one_file(config: &SinkConfig, mode: Mode) -> Result<(String, Option<String>)> {
    let (folder, name) = split_file(&config.path);
    let refuse = |code, why: &str| {
        Err(Error::bad_input(code, format!("`{}` names one file, but {why}", config.path)).help(format!(
            "name a folder: `path: {}/`",
            config.path.rsplit_once('.').map_or("out", |(stem, _)| stem)
        )))
    };
    if mode == Mode::Streaming {
        return refuse(codes::SINGLE_FILE_STREAMING, "a streaming pipeline never finishes a file");
    }
    if !config.partition_by.is_empty() {
        return refuse(codes::SINGLE_FILE_PARTITIONS, "`partitionBy` writes many");
    }
    Ok((folder.to_owned(), Some(name.to_owned())))
}

/// The advice for a name that is not in the schema.
fn column_help(name: &str, schema: &SchemaRef) -> String {
    let names = Vec::from_iter(schema.fields().iter().map(|field| field.name().as_str()));
    match names.iter().find(|own| own.trim() == name) {
        Some(own) => format!(
            "the name `{own}` has spaces: set `trim: true` on a CSV source, or `trim = true` in read_csv"
        ),
        None => format!("the columns are `{}`", names.join("`, `")),
    }
}

fn columns(config: &SinkConfig, schema: &SchemaRef) -> Result<(Vec<usize>, Vec<usize>)> {
    let mut partition = Vec::new();
    for name in &config.partition_by {
        let index = schema.index_of(name).map_err(|_| {
            Error::bad_input(
                codes::COLUMN_UNKNOWN,
                format!("`partitionBy` names the unknown column `{name}`"),
            )
            .help(column_help(name, schema))
        })?;
        if schema.field(index).data_type().is_nested() {
            return Err(Error::bad_input(
                codes::PARTITION_NESTED,
                format!("`partitionBy` cannot use the column `{name}`: it is not a scalar"),
            ));
        }
        if partition.contains(&index) {
            return Err(Error::bad_input(
                codes::PARTITION_TWICE,
                format!("`partitionBy` names `{name}` twice"),
            ));
        }
        partition.push(index);
    }
    let file: Vec<usize> = (0..schema.fields().len()).filter(|i| !partition.contains(i)).collect();
    if file.is_empty() {
        return Err(Error::bad_input(codes::NO_COLUMNS, "no column is left to write into the files")
            .help("leave a column out of `partitionBy`"));
    }
    Ok((file, partition))
}
