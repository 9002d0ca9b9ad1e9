//! Names in a file sink's folder. Only this file spells them.
//!
//! ```text
//! out/part-000007-2-0-3-9f86d081.ndjson                     published
//! out/origin=JFK/part-….ndjson                              published, with partitionBy
//! out/_conveyor/staging/9f86d081-2-0-3.staged               staged: hash, incarnation, subtask, number
//! out/_conveyor/default.flights.late/manifests/7.json       ledger: epoch
//! out/_conveyor/default.flights.late/owner.json             whose it is
//! out/_conveyor/default.flights.late/starts/3.json          who has started it: incarnation
//! out/_conveyor/default.flights.late/made-86d0819f3ac2d01e  a replay of its dead letters has made the file; hash of the file's name
//! out/_conveyor/default.flights.late/parts/….part           committed parts of one file
//! out/_conveyor/default.flights.late/parts/base-0.part      what was in it before; the epoch of the last reset
//! out/_conveyor/default.flights.late/earlier-7.json          files of before the reset behind epoch 7 that the run after it replaces
//! out/_conveyor/default.flights.late/replaced-7              they are gone
//! out/_conveyor/default.flights.late/left/….part            parts for a file that the plan no longer made when the job ended
//! out/_conveyor/turn-86d0819f3ac2d01e                       while a sink adds its rows to the one file: which sink; hash of the file's name
//! ```

use conveyor_model::dead_letter::REPLAY;
use conveyor_model::hash::fnv1a;
use conveyor_model::sink::SinkContext;
use conveyor_model::{Epoch, Incarnation};

use super::config::SinkPlan;
use super::partition::escape;
use crate::base::listing::RESERVED;

/// Folder of staged objects, of all pipelines that write here.
pub(crate) const STAGING: &str = "_conveyor/staging";

/// Names of one sink.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    /// Folder for the ledger of this sink.
    home: String,
    /// The same of the pipeline whose dead letters this one replays.
    replayed: Option<String>,
    /// What stands before and behind the hash in the names of ledgers of replays of this pipeline's dead letters.
    replay: (String, String),
    /// Tells apart sinks that share a folder.
    tag: String,
    extension: String,
    single: bool,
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
        let tag = fnv1a(format!("{}/{}", context.pipeline, context.name)) >> 32;
        Self {
            home: home(&context.pipeline.name),
            replayed: context.pipeline.name.split_once(REPLAY).map(|(of, _)| home(of)),
            replay: (start, end),
            tag: format!("{tag:08x}"),
            extension: plan.extension.clone(),
            single: plan.single.is_some(),
        }
    }

    /// Name of a staged object.
    pub(crate) fn staged(&self, incarnation: Incarnation, subtask: u32, number: u64) -> String {
        format!("{STAGING}/{}-{incarnation}-{subtask}-{number}.staged", self.tag)
    }

    /// The incarnation that staged an object of this sink; `None` for objects of others.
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
            "{folder}{slash}part-{epoch:06}-{incarnation}-{subtask}-{number}-{}.{}",
            self.tag, self.extension
        )
    }

    /// Folder of the ledger.
    pub(crate) fn manifests(&self) -> String {
        format!("{}/manifests", self.home)
    }

    /// The ledger's entry of an epoch.
    pub(crate) fn manifest(&self, epoch: Epoch) -> String {
        format!("{}/manifests/{epoch}.json", self.home)
    }

    /// Folder of the ledger's old entries, many in one file.
    pub(crate) fn joined_manifests(&self) -> String {
        format!("{}/joined", self.home)
    }

    /// What says whose the ledger is.
    pub(crate) fn owned(&self) -> String {
        format!("{}/owner.json", self.home)
    }

    /// Folder of notes of who has started the pipeline last.
    pub(crate) fn starts(&self) -> String {
        format!("{}/starts", self.home)
    }

    /// What says that a replay was the first to make the one file of this name, for the pipeline whose dead letters it has replayed.
    pub(crate) fn made(&self, name: &str) -> String {
        format!("{}/made-{:016x}", self.replayed.as_ref().unwrap_or(&self.home), fnv1a(name))
    }

    /// Whether this is a replay.
    pub(crate) fn replays(&self) -> bool {
        self.replayed.is_some()
    }

    /// Folder of the entries of a replay of this pipeline's dead letters, if `folder` below [`RESERVED`] is the ledger of one.
    pub(crate) fn manifests_of_replay(&self, folder: &str) -> Option<String> {
        let (start, end) = &self.replay;
        let hash = folder.strip_prefix(&**start)?.strip_suffix(&**end)?;
        hash.chars().all(|c| c.is_ascii_hexdigit()).then(|| format!("{RESERVED}/{folder}/manifests"))
    }

    /// Files of before the reset behind this epoch, whose place the run after it takes.
    pub(crate) fn earlier(&self, forgotten: Epoch) -> String {
        format!("{}/earlier-{forgotten}.json", self.home)
    }

    /// What says that they are gone.
    pub(crate) fn replaced(&self, forgotten: Epoch) -> String {
        format!("{}/replaced-{forgotten}", self.home)
    }

    /// Folder of the committed parts of one file.
    pub(crate) fn parts(&self) -> String {
        format!("{}/parts", self.home)
    }

    /// Where a part is left that was made for another file; `None` if it is no part.
    pub(crate) fn left(&self, part: &str) -> Option<String> {
        let name = part.strip_prefix(&*self.parts())?.strip_prefix('/')?;
        Some(format!("{}/left/{name}", self.home))
    }

    /// What was in the one file before the run, where the run's rows are added to it; empty if there was no file. A reset
    /// starts another one, so that nothing of before is taken for this run's.
    pub(crate) fn base(&self, forgotten: Option<Epoch>) -> String {
        format!("{}/parts/base-{}.part", self.home, forgotten.unwrap_or(Epoch(0)))
    }

    /// What a sink holds while it adds its rows to the one file of this name.
    pub(crate) fn turn(name: &str) -> String {
        format!("{RESERVED}/turn-{:016x}", fnv1a(name))
    }

    /// Who this sink is, among all that write here.
    pub(crate) fn owner(&self) -> &str {
        self.home.rsplit('/').next().unwrap_or_default()
    }

    /// Where one file is put together before it appears.
    pub(crate) fn scratch(&self) -> String {
        format!("{}/joined.tmp", self.home)
    }
}
