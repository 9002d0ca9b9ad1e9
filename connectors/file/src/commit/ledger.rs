//! The file sink's ledger: what each epoch added to the target, for which pipeline and output file.

mod compaction;

use conveyor_formats::TextFormat;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::SinkContext;
use conveyor_model::{Epoch, Error, Incarnation, PipelineId, Result, nested};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::base::decompress::Compression;
use crate::codes;
use crate::write::config::{Encoding, Existing, LineEnds, SinkPlan};
use crate::write::layout::Layout;
use crate::write::target::Target;

/// Format version of entries and of the owner file.
const FORMAT: u32 = 1;

/// A ledger entry: what one epoch added. Plain JSON, for readers of the folder too.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry {
    format: u32,
    pipeline: String,
    /// The life of the pipeline. Earlier versions wrote none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    life: Option<String>,
    sink: String,
    pub(crate) epoch: Epoch,
    pub(crate) incarnation: Incarnation,
    /// The pipeline finished with this epoch.
    pub(crate) last: bool,
    pub(crate) rows: u64,
    bytes: u64,
    pub(crate) files: Vec<Published>,
    /// The file that the parts will be merged into. Earlier versions did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) makes: Option<Whole>,
    /// The file that all parts were merged into.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) joined: Option<String>,
    /// Its size afterwards. Earlier versions did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) joined_bytes: Option<u64>,
    /// See [`Joined::has_other_rows`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_other_rows: bool,
    /// The output of incarnations before this one was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replaced_before: Option<Incarnation>,
    /// A rollback has removed the output between this epoch and that of the entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) removed_after: Option<Epoch>,
}

/// The single file after the last epoch of a run.
pub(crate) struct Joined {
    pub(crate) name: String,
    /// Someone else has written some of its rows, so a reset does not write them again.
    pub(crate) has_other_rows: bool,
}

/// A file that an epoch has added.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Published {
    pub(crate) path: String,
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
}

/// The single file that parts are merged into when a job ends. Parts made for another file are excluded.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Whole {
    /// Its name.
    file: String,
    /// Its format settings.
    format: Value,
    /// Its columns, if the format has them at file level: names, and types if it stores them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    columns: Vec<Value>,
}

impl Whole {
    /// The file that a sink merges its parts into; `None` if it does not merge.
    pub(crate) fn of(plan: &SinkPlan) -> Option<Self> {
        let file = plan.single.clone()?;
        let names = || plan.file_schema.fields().iter().map(|field| json!(field.name())).collect();
        let (format, columns) = match &plan.encoding {
            Encoding::Text(text, compression) => {
                let packed = match compression {
                    Compression::Gzip => "gzip",
                    Compression::Zstd => "zstd",
                    _ => "none",
                };
                match text {
                    TextFormat::Csv(csv) => {
                        let quote = csv.quote.map(char::from);
                        let mut csv = json!({"delimiter": char::from(csv.delimiter), "quote": quote, "header": csv.header, "null": csv.null_text});
                        if plan.config.spreadsheet {
                            csv["spreadsheet"] = true.into();
                        }
                        if plan.config.line_ends == LineEnds::Crlf {
                            csv["lineEnds"] = "crlf".into();
                        }
                        (json!({"name": "csv", "compression": packed, "csv": csv}), names())
                    }
                    TextFormat::Lines => (json!({"name": "lines", "compression": packed}), Vec::new()),
                    TextFormat::Ndjson => (json!({"name": "ndjson", "compression": packed}), Vec::new()),
                }
            }
            columnar => {
                let name = match columnar {
                    Encoding::Parquet(_) => "parquet",
                    Encoding::Ipc(_) => "ipc",
                    _ => "avro",
                };
                let mut columns: Vec<_> = plan.file_schema.fields().iter().collect();
                // Parts are merged by column name.
                columns.cold_sort_by_key(|field| field.name());
                let columns = columns.iter().map(|field| json!([field.name(), field.data_type()])).collect();
                (json!({"name": name}), columns)
            }
        };
        Some(Self { file, format, columns })
    }
}

/// The owner of a ledger.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Owner {
    format: u32,
    pipeline: String,
    life: String,
    /// The output file for entries that record none, from the plan of the first run that had a life id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    makes: Option<Whole>,
}

/// Reads and writes the ledger of one sink.
pub(crate) struct Ledger {
    target: Target,
    layout: Layout,
    context: SinkContext,
    makes: Option<Whole>,
    life: Option<String>,
    /// The output file for parts written by earlier versions.
    before: Option<Option<Whole>>,
    /// Number of ledger files, once counted.
    files: Option<usize>,
    /// It appends to a single file that may have rows of others.
    shares_file: bool,
}

impl Ledger {
    /// The ledger of a sink. The target is not touched yet.
    pub(crate) fn new(context: &SinkContext, plan: &SinkPlan, layout: &Layout, target: &Target) -> Self {
        Self {
            target: target.clone(),
            layout: layout.clone(),
            context: context.clone(),
            makes: Whole::of(plan),
            life: None,
            before: None,
            files: None,
            shares_file: plan.single.is_some() && plan.config.existing == Existing::Append,
        }
    }

    /// The ledger of another sink in the same folder.
    pub(crate) fn of(&self, pipeline: PipelineId, sink: &str, plan: &SinkPlan) -> Self {
        let context = SinkContext { pipeline, name: sink.into(), ..self.context.clone() };
        Self::new(&context, plan, &Layout::new(&context, plan), &self.target)
    }

    /// The single file that the sink has assembled last.
    pub(crate) async fn last_file(&self) -> Result<Option<String>> {
        for epoch in self.epochs().await?.into_iter().rev() {
            let entry = self.entry(epoch).await?;
            if entry.last || entry.files.iter().any(|file| self.layout.left(&file.path).is_none()) {
                return Ok(entry.joined);
            }
        }
        Ok(None)
    }

    /// Its folders. That of the owner's file is last.
    pub(crate) fn folders(&self) -> [String; 5] {
        let of = &self.layout;
        [of.parts(), of.joined_manifests(), of.manifests(), of.starts(), of.home().to_owned()]
    }

    /// Its files, in the order of [`Self::folders`].
    pub(crate) async fn paths(&self) -> Result<Vec<String>> {
        let mut paths = Vec::new();
        for folder in self.folders() {
            paths.extend(self.target.names(&folder).await?.iter().map(|name| format!("{folder}/{name}")));
        }
        Ok(paths)
    }

    /// The ledger's location, for messages.
    pub(crate) fn place(&self) -> String {
        self.target.display(&self.layout.manifests())
    }

    /// See [`Committer::start_over`](conveyor_model::sink::Committer::start_over).
    pub(crate) fn start_over(&self) -> String {
        if !self.shares_file {
            return "add `--reset --accept-state-loss`, which removes the earlier output, even rows that the \
                    input no longer has. It stays in the trash for `trash.keep`, 30 days by default. \
                    To keep those rows in place, give the sink a new path"
                .to_owned();
        }
        format!(
            "give the sink a path in another folder, or move away what is left of the old output and delete the folder {}",
            self.target.display(self.layout.home())
        )
    }

    fn taken(&self, message: String) -> Error {
        Error::fenced(codes::TARGET_TAKEN, message).help(format!(
            "run the pipeline with the data directory that wrote there. To write all rows again, {}",
            self.start_over()
        ))
    }

    /// Epochs that have an entry, ascending.
    pub(crate) async fn epochs(&self) -> Result<Vec<Epoch>> {
        let names = self.target.names(&self.layout.manifests()).await?;
        let numbers = names.iter().filter_map(|n| n.strip_suffix(".json")?.parse().ok());
        let mut epochs: Vec<Epoch> = numbers.map(Epoch).collect();
        epochs.sort_unstable();
        Ok(epochs)
    }

    /// The entry of an epoch.
    /// Fails with `Corrupt` if it cannot be read.
    pub(crate) async fn entry(&self, epoch: Epoch) -> Result<Entry> {
        self.entry_at(&self.layout.manifest(epoch)).await
    }

    /// Reads an entry by name, possibly from a replay's ledger.
    pub(crate) async fn entry_at(&self, name: &str) -> Result<Entry> {
        let entry: Entry = self.read(name).await?;
        match entry.format {
            FORMAT => Ok(entry),
            other => Err(self
                .unreadable(name)
                .because(format!("its format is {other}, but this version supports {FORMAT}"))),
        }
    }

    /// Reads a document stored next to the ledger.
    /// Fails with `Corrupt` if it cannot be read, `file-not-found` if there is none.
    pub(crate) async fn read<T: serde::de::DeserializeOwned + Send>(&self, name: &str) -> Result<T> {
        let bytes = self.target.read(name).await?;
        nested::from_json(&bytes).map_err(|e| self.unreadable(name).because(e))
    }

    fn unreadable(&self, name: &str) -> Error {
        Error::corrupt(codes::LEDGER_UNREADABLE, "an entry of the target's ledger cannot be read")
            .in_split(self.target.display(name))
    }

    /// Whether an entry's parts belong in the file that this sink produces.
    pub(crate) async fn is_part(&mut self, entry: &Entry) -> Result<bool> {
        if entry.makes.is_some() {
            return Ok(entry.makes == self.makes);
        }
        if self.before.is_none() {
            let owner = match self.read::<Owner>(&self.layout.owned()).await {
                Ok(owner) => owner.makes,
                Err(e) if e.code() == codes::FILE_NOT_FOUND => None,
                Err(e) => return Err(e),
            };
            self.before = Some(owner);
        }
        Ok(self.before.iter().flatten().all(|makes| Some(makes) == self.makes.as_ref()))
    }

    /// Claims the target for a start of the pipeline, or confirms an existing claim.
    /// Fails with `Fenced` if it belongs to another life, or a copy of this one has started since.
    pub(crate) async fn claim(&mut self, by: &Holder) -> Result<()> {
        let name = self.layout.owned();
        let (pipeline, makes) = (self.context.pipeline.to_string(), self.makes.clone());
        let owner = Owner { format: FORMAT, pipeline, life: by.life.clone(), makes };
        if !self.target.put_new(&name, pretty(&owner)?).await? {
            let owner: Owner = self.read(&name).await?;
            if owner.life != by.life {
                return Err(self
                    .taken("the output was written with a different data directory".to_owned())
                    .because(format!(
                        "there, {} has the life id {}, and here {}",
                        owner.pipeline, owner.life, by.life
                    ))
                    .in_split(self.target.display(&name)));
            }
        }
        self.start(by).await?;
        self.life = Some(by.life.clone());
        Ok(())
    }

    /// The life that has claimed the target.
    pub(crate) async fn owner(&self) -> Result<Option<String>> {
        let name = self.layout.owned();
        if !self.target.exists(&name).await? {
            return Ok(None);
        }
        Ok(Some(self.read::<Owner>(&name).await?.life))
    }

    /// Records a start. Copies of one log use the same numbers, and would stage objects under the same names.
    async fn start(&self, by: &Holder) -> Result<()> {
        let folder = self.layout.starts();
        let copied = |incarnation: Incarnation| {
            self.taken(format!(
                "incarnation {incarnation} of this pipeline was started with a copy of this data directory"
            ))
            .in_split(self.target.display(&folder))
        };
        let names = self.target.names(&folder).await?;
        let all = names.iter().filter_map(|name| name.strip_suffix(".json")?.parse().ok().map(Incarnation));
        let (before, later): (Vec<_>, Vec<_>) =
            all.filter(|other| *other != by.incarnation).partition(|other| *other < by.incarnation);
        if let Some(later) = later.first() {
            return Err(copied(*later));
        }
        let name = |incarnation: Incarnation| format!("{folder}/{incarnation}.json");
        if !self.target.put_new(&name(by.incarnation), pretty(by)?).await? {
            let there: Holder = self.read(&name(by.incarnation)).await?;
            if there.start != by.start {
                return Err(copied(by.incarnation));
            }
        }
        for old in before {
            self.target.delete(&name(old)).await?;
        }
        Ok(())
    }

    /// Writes an epoch's entry. Returns the incarnation that wrote it, which may be another one.
    /// Fails if the target cannot be written; `Fenced` if a different epoch with this number was committed.
    pub(crate) async fn write(
        &self,
        epoch: Epoch,
        staged: &[StagedRef],
        last: bool,
        joined: Option<Joined>,
        replaced_before: Option<Incarnation>,
    ) -> Result<Incarnation> {
        let has_other_rows = joined.as_ref().is_some_and(|file| file.has_other_rows);
        let joined = joined.map(|file| file.name);
        let joined_bytes = match &joined {
            Some(name) if self.target.exists(name).await? => Some(self.target.size(name).await?),
            _ => None,
        };
        let entry = Entry {
            last,
            joined,
            joined_bytes,
            has_other_rows,
            replaced_before,
            ..self.entry_of(epoch, staged)
        };
        fail::fail_point!("file-ledger-before-write");
        let created = self.target.put_new(&self.layout.manifest(epoch), pretty(&entry)?).await?;
        fail::fail_point!("file-ledger-after-write");
        if created {
            return Ok(self.context.incarnation);
        }
        // Already written, by a newer incarnation or by this one before a timeout.
        self.check_same(epoch, staged).await
    }

    /// Records that the files between two epochs were removed.
    pub(crate) async fn write_rollback(&self, after: Epoch, epoch: Epoch) -> Result<()> {
        let entry = Entry { removed_after: Some(after), ..self.entry_of(epoch, &[]) };
        self.target.put_new(&self.layout.manifest(epoch), pretty(&entry)?).await.map(drop)
    }

    fn entry_of(&self, epoch: Epoch, staged: &[StagedRef]) -> Entry {
        let files =
            staged.iter().map(|s| Published { path: s.publish.clone(), rows: s.rows, bytes: s.bytes });
        Entry {
            format: FORMAT,
            pipeline: self.context.pipeline.to_string(),
            life: self.life.clone(),
            sink: self.context.name.to_string(),
            epoch,
            incarnation: self.context.incarnation,
            last: false,
            rows: staged.iter().map(|s| s.rows).sum(),
            bytes: staged.iter().map(|s| s.bytes).sum(),
            files: files.collect(),
            makes: self.makes.clone().filter(|_| !staged.is_empty()),
            joined: None,
            joined_bytes: None,
            has_other_rows: false,
            replaced_before: None,
            removed_after: None,
        }
    }

    /// Checks that this epoch's entry is ours (copies of a data directory reuse numbers). Returns its writer.
    /// Fails with `Fenced` if it names other files.
    pub(crate) async fn check_same(&self, epoch: Epoch, staged: &[StagedRef]) -> Result<Incarnation> {
        let there = self.entry(epoch).await?;
        let files = |names: &mut dyn Iterator<Item = &String>| {
            let mut names: Vec<String> = names.cloned().collect();
            names.sort_unstable();
            names
        };
        let (theirs, ours) =
            (files(&mut there.files.iter().map(|f| &f.path)), files(&mut staged.iter().map(|s| &s.publish)));
        if theirs == ours || there.incarnation > self.context.incarnation {
            return Ok(there.incarnation);
        }
        Err(self
            .taken(format!(
                "another process, with a copy of this data directory, has written epoch {epoch} to the target"
            ))
            .in_split(self.target.display(&self.layout.manifest(epoch))))
    }
}

pub(crate) fn pretty(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec_pretty(value)
        .map_err(|e| Error::runtime(codes::LEDGER_UNWRITABLE, "a ledger entry cannot be written").because(e))
}

/// Serializes without pretty-printing.
fn compact(value: &impl Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(value)
        .map_err(|e| Error::runtime(codes::LEDGER_UNWRITABLE, "ledger entries cannot be written").because(e))
}
