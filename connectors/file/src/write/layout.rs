//! The layout of a file sink's folder. A rebuild has [further names](super::rebuild_names), and so has the trash.
//!
//! ```text
//! out/part-000007-2-0-3-9f86d081.ndjson                     published
//! out/origin=JFK/part-….ndjson                              published, with partitionBy
//! out/_conveyor/staging/9f86d081-2-0-3.staged               staged: hash, incarnation, subtask, number
//! out/_conveyor/default.flights.late/manifests/7.json       ledger: epoch
//! out/_conveyor/default.flights.late/owner.json             the ledger's owner
//! out/_conveyor/default.flights.late/starts/3.json          who started it: incarnation
//! out/_conveyor/default.flights.late/made-86d0819f3ac2d01e  a replay created the file: hash of its name
//! out/_conveyor/default.flights.late/parts/….part           committed parts of a single file
//! out/_conveyor/default.flights.late/parts/base-0.part      its previous content: epoch of the last reset
//! out/_conveyor/default.flights.late/earlier-7.json         files to replace, from before a reset at epoch 7
//! out/_conveyor/default.flights.late/replaced-7             those files have been deleted
//! out/_conveyor/default.flights.late/left/….part            parts of a file that was edited out of the plan
//! out/_conveyor/turn-86d0819f3ac2d01e                       append lock, naming the sink: hash of file name
//! ```

use conveyor_model::dead_letter::REPLAY;
use conveyor_model::hash::fnv1a;
use conveyor_model::sink::SinkContext;
use conveyor_model::{Epoch, Incarnation, PipelineId};

use super::config::SinkPlan;
use super::rebuild_names::RebuildNames;
use crate::base::listing::RESERVED;
use conveyor_data_files::partition::escape;

/// Folder of staged objects, of all pipelines that write here.
pub(crate) const STAGING: &str = "_conveyor/staging";

/// The path of a name in a folder, which may be the sink's own.
pub(crate) fn within(folder: &str, name: &str) -> String {
    if folder.is_empty() { name.to_owned() } else { format!("{folder}/{name}") }
}

/// Names of one sink.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    /// Folder for the ledger of this sink.
    home: String,
    /// The ledger folder of the pipeline whose dead letters this one replays.
    replayed: Option<String>,
    /// Prefix and suffix around the hash in the ledger names of this pipeline's dead-letter replays.
    replay: (String, String),
    /// Distinguishes sinks that share a folder.
    tag: String,
    extension: String,
    single: bool,
    /// The names that differ in a rebuild.
    rebuild: Option<RebuildNames>,
}

impl Layout {
    /// The names of a sink.
    pub(crate) fn new(context: &SinkContext, plan: &SinkPlan) -> Self {
        let home = |pipeline: &str| {
            let mut home = format!("{RESERVED}/");
            for (index, part) in [&*context.pipeline.namespace, pipeline, &*context.name].iter().enumerate() {
                if index > 0 {
                    home.push('.');
                }
                escape(part, &mut home);
            }
            home
        };
        let replay = home(&format!("{}{REPLAY}", context.pipeline.name));
        let mut end = ".".to_owned();
        escape(&context.name, &mut end);
        let start = replay.strip_suffix(&*end).unwrap_or(&replay);
        let start = start.strip_prefix(RESERVED).unwrap_or(start).trim_start_matches('/').to_owned();
        Self {
            home: home(&context.pipeline.name),
            replayed: context.pipeline.is_replay().then(|| home(&context.pipeline.original().name)),
            replay: (start, end),
            tag: Self::tag(&context.pipeline, &context.name),
            extension: plan.extension.clone(),
            single: plan.single.is_some(),
            rebuild: context.rebuild.as_ref().map(|of| RebuildNames::new(context, plan, &of.by)),
        }
    }

    /// The pipeline and sink whose ledger is this folder under the reserved one; `None` for replays and anything else.
    pub(crate) fn writer(folder: &str) -> Option<(PipelineId, String)> {
        Self::writer_or_replay(folder).filter(|(pipeline, _)| !pipeline.is_replay())
    }

    /// The same, also for the ledger of a replay.
    pub(crate) fn writer_or_replay(folder: &str) -> Option<(PipelineId, String)> {
        let (namespace, rest) = folder.split_once('.')?;
        let (name, sink) = rest.split_once('.')?;
        Some((PipelineId::new(namespace, name), sink.to_owned()))
    }

    /// What the names of a sink's files have before their extension.
    pub(crate) fn tag(pipeline: &PipelineId, sink: &str) -> String {
        format!("{:08x}", fnv1a(format!("{pipeline}/{sink}")) >> 32)
    }

    /// The [`Layout::tag`] and the epoch in the name of a published file.
    pub(crate) fn origin(file_name: &str) -> Option<(&str, Epoch)> {
        let mut fields = file_name.strip_prefix("part-")?.split('.').next()?.split('-');
        let epoch = Epoch(fields.next()?.parse().ok()?);
        Some((fields.nth(3)?, epoch))
    }

    /// The folder of staged objects.
    pub(crate) fn staging(&self) -> &'static str {
        if self.single && self.rebuild.is_some() { "" } else { STAGING }
    }

    /// Name of a staged object.
    pub(crate) fn staged(&self, incarnation: Incarnation, subtask: u32, number: u64) -> String {
        if let Some(names) = &self.rebuild {
            return within(self.staging(), &names.staged(&format!("{subtask}-{number}")));
        }
        format!("{STAGING}/{}-{incarnation}-{subtask}-{number}.staged", self.tag)
    }

    /// The incarnation that staged an object of this sink; `None` for other sinks' objects.
    pub(crate) fn incarnation_of(&self, file_name: &str) -> Option<Incarnation> {
        let rest = file_name.strip_prefix(&*self.tag)?.strip_prefix('-')?.strip_suffix(".staged")?;
        rest.split('-').next()?.parse().ok().map(Incarnation)
    }

    /// Final name of an object. Sorts by epoch, subtask and number.
    pub(crate) fn publish(
        &self,
        folder: &str,
        epoch: Epoch,
        incarnation: Incarnation,
        subtask: u32,
        number: u64,
    ) -> String {
        let Epoch(epoch) = epoch;
        let Incarnation(incarnation) = incarnation;
        if self.single {
            return format!("{}/parts/{epoch:012}-{subtask:06}-{number:09}-{incarnation}.part", self.home);
        }
        let slash = if folder.is_empty() { "" } else { "/" };
        format!(
            "{folder}{slash}part-{epoch:06}-{incarnation}-{subtask}-{number}-{}{}.{}",
            self.tag,
            self.rebuild.as_ref().map(RebuildNames::suffix).unwrap_or_default(),
            self.extension
        )
    }

    /// The incarnation in a name that [`Layout::publish`] has made.
    pub(crate) fn stager(path: &str) -> Option<Incarnation> {
        let name = path.rsplit('/').next()?;
        let number = match name.strip_suffix(".part") {
            Some(part) => part.rsplit('-').next(),
            None => name.split('-').nth(2),
        };
        number?.parse().ok().map(Incarnation)
    }

    /// Folder of everything that this sink records.
    pub(crate) fn home(&self) -> &str {
        &self.home
    }

    /// Folder of the ledger.
    pub(crate) fn manifests(&self) -> String {
        format!("{}/manifests", self.home)
    }

    /// The ledger's entry of an epoch.
    pub(crate) fn manifest(&self, epoch: Epoch) -> String {
        format!("{}/manifests/{epoch}.json", self.home)
    }

    /// Folder of compacted ledger entries.
    pub(crate) fn joined_manifests(&self) -> String {
        format!("{}/joined", self.home)
    }

    /// The file that records the ledger's owner.
    pub(crate) fn owned(&self) -> String {
        format!("{}/owner.json", self.home)
    }

    /// Folder of the records of who last started the pipeline.
    pub(crate) fn starts(&self) -> String {
        format!("{}/starts", self.home)
    }

    /// Marker that a replay created this single output file on behalf of the pipeline it replays.
    pub(crate) fn made(&self, name: &str) -> String {
        format!("{}/made-{:016x}", self.replayed.as_ref().unwrap_or(&self.home), fnv1a(name))
    }

    /// Whether this is a replay.
    pub(crate) fn replays(&self) -> bool {
        self.replayed.is_some()
    }

    /// The entries folder, if `folder` under the reserved folder is the ledger of a replay of this pipeline.
    pub(crate) fn manifests_of_replay(&self, folder: &str) -> Option<String> {
        let (start, end) = &self.replay;
        let hash = folder.strip_prefix(&**start)?.strip_suffix(&**end)?;
        hash.chars().all(|c| c.is_ascii_hexdigit()).then(|| format!("{RESERVED}/{folder}/manifests"))
    }

    /// The list of files from before the reset after this epoch, which the next run replaces.
    pub(crate) fn earlier(&self, forgotten: Epoch) -> String {
        format!("{}/earlier-{forgotten}.json", self.home)
    }

    /// Marker that the replaced files have been deleted.
    pub(crate) fn replaced(&self, forgotten: Epoch) -> String {
        format!("{}/replaced-{forgotten}", self.home)
    }

    /// Folder of the committed parts of one file.
    pub(crate) fn parts(&self) -> String {
        format!("{}/parts", self.home)
    }

    /// Where to keep a part that was made for a different file; `None` if it is not a part.
    pub(crate) fn left(&self, part: &str) -> Option<String> {
        let name = part.strip_prefix(&*self.parts())?.strip_prefix('/')?;
        Some(format!("{}/left/{name}", self.home))
    }

    /// The single output file's content before this run appended to it; empty if there was no file. Each
    /// reset uses a new name, so that older content is not mistaken for this run's.
    pub(crate) fn base(&self, forgotten: Option<Epoch>) -> String {
        format!("{}/parts/base-{}.part", self.home, forgotten.unwrap_or(Epoch(0)))
    }

    /// The lock that a sink holds while appending to the single output file of this name.
    pub(crate) fn turn(name: &str) -> String {
        format!("{RESERVED}/turn-{:016x}", fnv1a(name))
    }

    /// This sink's identity among all that write here.
    pub(crate) fn owner(&self) -> &str {
        self.home.rsplit('/').next().unwrap_or_default()
    }

    /// Where a single output file is assembled before it is published.
    pub(crate) fn scratch(&self) -> String {
        format!("{}/joined.tmp", self.home)
    }
}
