//! Discovery for files, before anything runs: their dialect, their schema, and the evidence for both.
//!
//! Each text file is sniffed separately; the first file's dialect is added to the settings. The schema is
//! merged from many files, using the first bytes or the footer of each.

mod later;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use conveyor_connector_sdk::settings::ConnectorSettings as _;
use conveyor_formats::infer::JsonTypes;
use conveyor_formats::sniff::Sniffed;
use conveyor_formats::{TextFormat, columnar, infer};
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::facts::message::TextColumn;
use conveyor_model::plan::Mode;
use conveyor_model::secret::Secrets;
use conveyor_model::{Error, Kind, Result};
use futures::StreamExt;
use serde_json::Value;

use self::later::sample_later_parts;
use super::merge_schemas::MergedSchema;
use super::quarantine::Known;
use super::sniff::{self, Sample};
use super::{avro, conflicts, hive, ipc, parquet, quarantine};
use crate::base::config::{FileFormat, SourceConfig};
use crate::base::decompress::Compression;
use crate::base::dialect::Dialect;
use crate::base::listing::{self, SourceFile};
use crate::base::store::locate;
use crate::codes;

/// Bytes sampled from the start of the first file.
const SAMPLE: u64 = 2 << 20;
/// Bytes sampled from each later part of it, and from each other file.
const LATER: u64 = 128 << 10;
/// Number of later parts of the first file that are sampled, including the last.
const PARTS: u64 = 4;
/// Number of other files sampled, evenly spaced and including the last.
const FILES: usize = 256;
/// Files sampled concurrently.
const AT_ONCE: usize = 8;
/// Errors that make a text file unreadable regardless of its records.
const REFUSED: [&str; 3] = [codes::CSV_TITLE, codes::ENCODING_UNKNOWN, codes::FILE_FORMAT];
/// Errors after which a streaming source takes its columns from the next file.
const UNREADABLE: [&str; 5] = [
    codes::FILE_NOT_ACCESSIBLE,
    codes::FILE_CORRUPT,
    codes::FILE_FORMAT,
    codes::FILE_CHANGED,
    codes::FILE_VANISHED,
];

/// What was found.
pub(crate) struct Found {
    /// The settings, with the sniffed values added.
    pub(crate) settings: Value,
    /// The same settings, parsed.
    pub(crate) config: SourceConfig,
    /// All files, in order.
    pub(crate) files: Vec<Arc<SourceFile>>,
    /// All columns.
    pub(crate) schema: SchemaRef,
    /// How the schema was inferred.
    pub(crate) notes: Vec<String>,
    /// Findings that the user probably did not intend.
    pub(crate) warnings: Vec<String>,
    /// The columns that have no value in any sample.
    pub(crate) empty: Vec<String>,
}

/// All files that the settings match, without duplicates.
pub(crate) async fn files(
    config: &SourceConfig,
    secrets: &dyn Secrets,
    mode: Mode,
) -> Result<Vec<Arc<SourceFile>>> {
    let mut files: Vec<SourceFile> = Vec::new();
    for pattern in config.patterns()? {
        let location = locate(&pattern, &config.store, secrets)?;
        let listed = match location.store.local && mode == Mode::Streaming {
            // The source reports what cannot be listed.
            true => listing::list_local(&location).await?.0,
            false => listing::list(&location).await?,
        };
        if listed.is_empty() && config.require_each_path && mode == Mode::Job {
            return Err(Error::bad_input(codes::FILE_NOT_FOUND, format!("no file matches {pattern}"))
                .help("check this path, or remove it from the list"));
        }
        files.extend(listed);
    }
    files.cold_sort_by(|a, b| a.url.cmp(&b.url));
    files.dedup_by(|a, b| a.url == b.url);
    Ok(files.into_iter().map(Arc::new).collect())
}

/// Samples the files that the settings match.
/// Fails with `BadInput` if there are none, one is not in its format, or the declared columns do not fit.
pub(crate) async fn look(
    settings: &Value,
    config: SourceConfig,
    secrets: &dyn Secrets,
    declared: &[FieldRef],
    mode: Mode,
    needs_no_column: bool,
    aside: &Known,
) -> Result<Found> {
    config.framing.check(config.follow)?;
    let files = match files(&config, secrets, mode).await {
        Err(e) if e.code() == codes::FILE_NOT_FOUND && mode == Mode::Streaming => Vec::new(),
        other => other?,
    };
    let mut files = super::quarantine::tables(aside.without(files), &config, mode)?;
    let mut error = None;
    let (mut found, first) = loop {
        let Some(first) = files.iter().find(|f| f.size > 0).or(files.first()).cloned() else {
            return nothing_yet(settings, config, declared, mode, needs_no_column)
                .map_err(|e| error.unwrap_or(e));
        };
        let (settings, config, schema) = (settings.clone(), config.clone(), Arc::new(Schema::empty()));
        let mut found = Found {
            settings,
            config,
            files,
            schema,
            notes: Vec::new(),
            warnings: Vec::new(),
            empty: Vec::new(),
        };
        match found.columns(&first, declared, mode).await {
            Ok(()) => break (found, first),
            Err(e)
                if mode == Mode::Streaming
                    && (UNREADABLE.contains(&e.code()) || e.kind() == Kind::Runtime) =>
            {
                error = error.or(Some(e))
            }
            Err(e) => return Err(e),
        }
        files = found.files;
        files.retain(|file| file.url != first.url);
    };
    found.notes.insert(
        0,
        match found.files.len() {
            1 => format!("1 file, {} bytes", first.size),
            n => format!("{n} files, {} bytes", found.files.iter().map(|f| f.size).sum::<u64>()),
        },
    );
    Ok(found)
}

fn nothing_yet(
    settings: &Value,
    config: SourceConfig,
    declared: &[FieldRef],
    mode: Mode,
    needs_no_column: bool,
) -> Result<Found> {
    let patterns = config.patterns()?.join(", ");
    if mode == Mode::Streaming && (needs_no_column || !declared.is_empty()) {
        let mut added = config.file_columns.fields(&Schema::empty())?;
        added.retain(|field| declared.iter().all(|other| other.name() != field.name()));
        let fields: Vec<_> = declared.iter().cloned().chain(added.into_iter().map(Arc::new)).collect();
        return Ok(Found {
            settings: settings.clone(),
            config,
            files: Vec::new(),
            schema: Arc::new(Schema::new(fields)),
            notes: vec![format!("no file matches {patterns} yet; only the declared columns are read")],
            warnings: Vec::new(),
            empty: Vec::new(),
        });
    }
    Err(Error::bad_input(codes::NO_FILES, format!("no file matches {patterns}"))
        .help("check `path`; a streaming source may start without files if `schema` declares its columns"))
}

impl Found {
    /// The columns that come from the names of files and folders; `None` unless all files are JSON.
    pub(crate) fn outside_of_messages(&self) -> Result<Option<Vec<String>>> {
        let is_json =
            |url: &str| matches!(self.config.format_of(url), Ok(FileFormat::Text(TextFormat::Ndjson, _)));
        if !self.files.iter().all(|file| is_json(&file.url)) {
            return Ok(None);
        }
        let patterns = self.config.patterns()?;
        let of_folders = self
            .files
            .iter()
            .filter(|_| self.config.folder_columns)
            .flat_map(|file| hive::held(&patterns, &file.url));
        let of_files =
            self.config.file_columns.fields(&Schema::empty())?.into_iter().map(|field| field.name().clone());
        let names = BTreeSet::from_iter(of_folders.map(|(name, _)| name).chain(of_files));
        Ok(Some(names.into_iter().collect()))
    }

    /// Adds the first file's dialect to the settings, with number and date formats from the other files.
    fn take(&mut self, first: &Sniffed, looks: &[Look]) -> Result<()> {
        let given = self.config.given();
        let told = looks.iter().filter_map(|look| Some(&look.shaped.as_ref()?.told));
        let mut settings = first.settings.clone();
        for (name, value) in agreed(told, given.contains_key("decimal")) {
            match value {
                Some(value) => settings.insert(name, value),
                None => settings.remove(name),
            };
        }
        let mut found = Vec::new();
        for (name, value) in settings.into_iter().filter(|(name, _)| !given.contains_key(*name)) {
            self.notes.push(format!("detected in the file: `{name}: {value}`"));
            self.settings[name] = value;
            found.push(name);
        }
        if !found.is_empty() {
            self.settings["found"] = found.into();
        }
        self.config = SourceConfig::from_config(&self.settings)?;
        Ok(())
    }

    /// The columns of all files.
    async fn columns(&mut self, first: &Arc<SourceFile>, declared: &[FieldRef], mode: Mode) -> Result<()> {
        let names: Vec<String> = declared.iter().map(|field| field.name().clone()).collect();
        let mut looks = vec![Look::at(first.clone(), &self.config, &names, SAMPLE).await?];
        let by_place =
            matches!(&looks[0].shaped, Some(Dialect { format: TextFormat::Csv(csv), .. }) if !csv.header);
        let others = sampled_files(&self.files, first);
        if !by_place && !others.is_empty() {
            let known = looks[0].names();
            looks.extend(self.others(others, &known, mode).await?);
            let all = self.files.len();
            self.notes.push(match looks.len() {
                n if n == all => format!("columns of all {all} files"),
                n => format!("columns of {n} of {all} files"),
            });
        }
        if let Some(shaped) = &looks[0].shaped {
            let told = shaped.told.clone();
            self.take(&told, &looks)?;
        }
        self.merge_schemas_of(looks, declared).await
    }

    /// Samples the other files.
    async fn others(&self, others: Vec<Arc<SourceFile>>, known: &[String], mode: Mode) -> Result<Vec<Look>> {
        let shared = Arc::new((self.config.clone(), known.to_vec()));
        let looks = others.into_iter().map(|file| {
            let shared = shared.clone();
            async move { (file.clone(), Look::at(file, &shared.0, &shared.1, LATER).await) }
        });
        let mut looks = futures::stream::iter(looks).buffered(AT_ONCE);
        let mut found = Vec::new();
        while let Some((file, look)) = looks.next().await {
            match look {
                Ok(look) => found.push(look),
                // A job would fail on it. Other problems are reported on reading, per row if possible.
                Err(e) if mode == Mode::Job && REFUSED.contains(&e.code()) => {
                    let all = self.files.iter().map(|file| &*file.url);
                    return Err(quarantine::leave_out(e, &file.url, &self.config.patterns()?, all));
                }
                Err(_) => {}
            }
        }
        Ok(found)
    }

    /// Merges the columns of all files.
    async fn merge_schemas_of(&mut self, looks: Vec<Look>, declared: &[FieldRef]) -> Result<()> {
        let first = looks[0].file.clone();
        let format = self.config.format_of(&first.url)?;
        let mut union = MergedSchema::default();
        union.near = matches!(format, FileFormat::Text(TextFormat::Csv(_), _));
        let (mut seen, mut warnings, mut blank, mut long) = (Vec::new(), Vec::new(), false, false);
        for (number, look) in looks.into_iter().enumerate() {
            let name = look.file.url.rsplit('/').next().unwrap_or_default().to_owned();
            let mut columns = match look.columns(&self.config, number == 0).await {
                Ok(columns) => columns,
                Err(e) if number == 0 => return Err(e),
                Err(_) => continue,
            };
            union.add(&columns.schema, &columns.empty);
            union.add_json(std::mem::take(&mut columns.json));
            if number == 0 {
                (blank, long) = (columns.blank, columns.long);
                self.notes.extend(columns.notes.iter().cloned());
            }
            let wanted =
                columns.warnings.iter().filter(|(name, _)| !declared.iter().any(|d| d.name() == name));
            let of = |warning: &String| {
                if self.files.len() > 1 { format!("{name}: {warning}") } else { warning.clone() }
            };
            warnings.extend(wanted.map(|(column, warning)| (column.clone(), of(warning))));
            seen.push(columns);
        }
        let mut declared = declared.to_vec();
        if self.config.all_varchar && union.near {
            declared = union.others_as_text(declared);
            warnings.retain(|(column, _)| column.is_empty());
        }
        let declared = &declared[..];
        let of_file = self.config.file_columns.fields(&union.schema())?;
        let adds = matches!(format, FileFormat::Text(TextFormat::Ndjson, _));
        if let (true, true, FileFormat::Text(format, _)) = (blank, union.schema().fields().is_empty(), format)
        {
            // All files are blank: the format decides whether the declared columns suffice.
            let found = format.infer(&[], true, declared);
            let found = found.map_err(|e| if long { self.too_long() } else { e }.in_split(&first.url))?;
            union.add(&found.schema, &[]);
        }
        self.note_added_columns(&union, seen[0].schema.fields().len());
        self.folder_columns(&mut union)?;
        of_file.into_iter().for_each(|field| union.put(field));
        self.schema = union.declared(declared, adds).map_err(|e| e.in_split(&first.url))?;
        // Other files may resolve what is ambiguous in one.
        let decided = |column: &str, why: &str| {
            let kind = self.schema.field_with_name(column).map(|field| field.data_type().clone());
            TextColumn::new(column).is_in(why) && kind.is_ok_and(|kind| kind != DataType::Utf8View)
        };
        // One warning is enough for a column.
        let mut told = HashSet::new();
        warnings.retain(|(column, why)| {
            !decided(column, why) && (column.is_empty() || told.insert(column.clone()))
        });
        self.warnings.extend(warnings.into_iter().map(|(_, why)| why));
        self.empty = conflicts::empty_everywhere(&seen);
        self.warnings.extend(conflicts::texts(&self.schema, declared, &seen));
        self.warnings.extend(union.warnings().chain(conflicts::json_texts(union.resolved(), &seen)));
        if adds && self.config.given().contains_key("nullValues") {
            self.warnings
                .push("`nullValues` applies only to CSV, and has no effect on JSON: remove it".to_owned());
        }
        Ok(())
    }

    /// Records the columns that follow the `first` ones, which are those of the first file.
    fn note_added_columns(&mut self, union: &MergedSchema, first: usize) {
        let added =
            Vec::from_iter(union.schema().fields().iter().skip(first).map(|field| field.name().clone()));
        if self.config.require_columns && union.near && first > 0 && !added.is_empty() {
            self.settings["addedColumns"] = added.into();
        }
    }

    fn too_long(&self) -> Error {
        let most = self.config.max_record_bytes;
        let why = format!("the first record is longer than the limit of {most} bytes");
        Error::bad_input(codes::RECORD_TOO_LONG, why)
            .help("raise `maxRecordBytes`, or check whether `format` is right")
    }

    /// Columns from partition folders, with types inferred from all their values.
    fn folder_columns(&self, union: &mut MergedSchema) -> Result<()> {
        let patterns = self.config.patterns()?;
        if !self.config.folder_columns {
            return Ok(());
        }
        let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
        let mut order: Vec<String> = Vec::new();
        for (name, value) in self.files.iter().flat_map(|file| hive::held(&patterns, &file.url)) {
            if !values.contains_key(&name) {
                order.push(name.clone());
            }
            values.entry(name).or_default().extend(value);
        }
        for name in order {
            let kind = infer::type_of(values[&name].iter().map(String::as_bytes));
            let field = Field::new(&name, kind, true);
            self.config.file_columns.fields(&Schema::new(vec![field.clone()]))?;
            union.put(field);
        }
        Ok(())
    }
}

/// The files to sample besides the first.
fn sampled_files(files: &[Arc<SourceFile>], first: &Arc<SourceFile>) -> Vec<Arc<SourceFile>> {
    let others: Vec<_> = files.iter().filter(|f| f.url != first.url && f.size > 0).cloned().collect();
    if others.len() <= FILES {
        return others;
    }
    (0..FILES).map(|n| others[n * (others.len() - 1) / (FILES - 1)].clone()).collect()
}

/// The number and date formats that all files agree on, used where a file is ambiguous.
fn agreed<'a>(
    told: impl Iterator<Item = &'a Sniffed> + Clone,
    decimal_given: bool,
) -> Vec<(&'static str, Option<Value>)> {
    let values = |name: &'static str, usual: Option<&str>| {
        let of = move |shape: &'a Sniffed| match shape.settings.get(name) {
            Some(value) => Some(value.clone()),
            None => usual.filter(|_| shape.own.contains(&name)).map(Value::from),
        };
        let mut values: Vec<Value> = told.clone().filter_map(of).collect();
        values.cold_sort_by_key(Value::to_string);
        values.dedup();
        values
    };
    let one = |mut values: Vec<Value>| if values.len() == 1 { values.pop() } else { None };
    let mut agreed = vec![("dateOrder", one(values("dateOrder", None)))];
    if !decimal_given {
        // A decimal point is the default, so it is only recorded to resolve an ambiguity.
        let open =
            told.clone().any(|shape| !shape.unclear.is_empty() || shape.settings.contains_key("decimal"));
        let decimal = one(values("decimal", Some(".")));
        let thousands =
            one(values("thousands", None)).filter(|mark| decimal.as_ref().is_some_and(|d| d != mark));
        let decimal = decimal.filter(|_| open);
        agreed.extend([("decimal", decimal), ("thousands", thousands)]);
    }
    agreed
}

/// A sampled file.
struct Look {
    file: Arc<SourceFile>,
    /// Its dialect and first bytes, if it is text.
    shaped: Option<Dialect>,
    start: Sample,
}

/// Columns of one file.
pub(crate) struct Columns {
    /// The file, with its first bytes and dialect if it is text.
    pub(crate) file: Arc<SourceFile>,
    pub(crate) text: Option<(TextFormat, Sample)>,
    /// The sample has no complete record, as in an empty compressed file.
    blank: bool,
    /// The first record is longer than the sample.
    long: bool,
    pub(crate) schema: Schema,
    /// Columns with no value in the sample.
    pub(crate) empty: Vec<String>,
    json: JsonTypes,
    notes: Vec<String>,
    /// Each with the name of the column it concerns.
    pub(crate) warnings: Vec<(String, String)>,
}

impl Look {
    async fn at(file: Arc<SourceFile>, config: &SourceConfig, known: &[String], most: u64) -> Result<Self> {
        if !matches!(config.format_of(&file.url)?, FileFormat::Text(..)) {
            return Ok(Self { file, shaped: None, start: Sample::default() });
        }
        let (shaped, mut start) = sniff::sniff(&file, config, known, most).await?;
        let least = start.bytes.len().min(usize::try_from(most).unwrap_or(usize::MAX));
        if most < SAMPLE
            && least < start.bytes.len()
            && sniff::holds_record(&start.bytes[..least])
            && let Some(end) = memchr::memrchr(b'\n', &start.bytes[..least])
        {
            // Many samples are held at once, and those of compressed files are large.
            start = Sample { bytes: start.bytes[..=end].to_vec(), complete: false };
        }
        let records = config.framing.sample(&shaped.format, &start.bytes, start.complete);
        if records.len() < start.bytes.len() {
            start.bytes = records.into_owned();
        }
        Ok(Self { file, shaped: Some(shaped), start })
    }

    /// Names of its columns, if it is CSV.
    fn names(&self) -> Vec<String> {
        let Some(Dialect { format: format @ TextFormat::Csv(_), .. }) = &self.shaped else {
            return Vec::new();
        };
        let found = format.infer(&self.start.bytes, self.start.complete, &[]);
        found.map_or(Vec::new(), |found| found.schema.fields().iter().map(|f| f.name().clone()).collect())
    }

    /// Infers its columns; `whole` asks for the most thorough sampling.
    async fn columns(self, config: &SourceConfig, whole: bool) -> Result<Columns> {
        let Self { file, shaped, start } = self;
        let Some(shaped) = shaped else { return columnar(file, config).await };
        let Dialect { format, compression, told, .. } = shaped.beside(&file, config)?;
        let text = start.bytes.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(&start.bytes);
        // Ignore a truncated last record.
        let lines = if start.complete { text.len() } else { memchr::memrchr(b'\n', text).unwrap_or(0) };
        let is_blank = |line: &[u8]| line.trim_ascii().is_empty() || config.framing.is_comment(line);
        let mut columns = Columns {
            blank: format != TextFormat::Lines && text[..lines].split(|byte| *byte == b'\n').all(is_blank),
            long: !start.complete,
            schema: Schema::empty(),
            empty: Vec::new(),
            json: JsonTypes::default(),
            notes: Vec::new(),
            warnings: Vec::new(),
            text: None,
            file,
        };
        if !columns.blank {
            let found =
                format.infer(&start.bytes, start.complete, &[]).map_err(|e| e.in_split(&columns.file.url))?;
            columns.schema = found.schema.as_ref().clone();
            (columns.empty, columns.notes, columns.json) = (found.empty, found.notes, found.json);
            let found_of_all = config.found();
            let is_unused = |setting: &str| config.all_varchar && ["dateOrder", "decimal"].contains(&setting);
            let doubts = told
                .warnings
                .into_iter()
                .filter(|(setting, _)| !found_of_all.contains_key(*setting) && !is_unused(setting));
            columns.warnings = doubts.map(|(_, why)| (String::new(), why)).chain(found.warnings).collect();
            if whole && !start.complete && compression == Compression::None {
                sample_later_parts(&format, config, start.bytes.len() as u64, &mut columns).await?;
            }
        }
        columns.text = Some((format, start));
        Ok(columns)
    }
}

/// The schema of a Parquet, Arrow or Avro file, with the types in which it is read.
pub(super) async fn declared_schema(file: &Arc<SourceFile>, config: &SourceConfig) -> Result<Schema> {
    let schema = match config.format_of(&file.url)? {
        FileFormat::Parquet => parquet::schema(file).await,
        FileFormat::Ipc => ipc::schema(file).await,
        _ => avro::schema(file, config.limits()).await,
    };
    match schema {
        Ok(schema) => columnar::canonical_schema(&schema).map_err(|e| e.in_split(&file.url)),
        Err(e) => Err(sniff::not_columnar(file, config, e).await),
    }
}

/// The columns that a columnar file declares.
async fn columnar(file: Arc<SourceFile>, config: &SourceConfig) -> Result<Columns> {
    let schema = declared_schema(&file, config).await?;
    let empty = schema.fields().iter().filter(|f| *f.data_type() == DataType::Null).map(|f| f.name().clone());
    Ok(Columns {
        blank: false,
        long: false,
        empty: empty.collect(),
        json: JsonTypes::default(),
        schema,
        notes: vec!["schema read from the file".to_owned()],
        warnings: Vec::new(),
        text: None,
        file,
    })
}
