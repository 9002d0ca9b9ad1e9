//! The names of a rebuild's files. They say who wrote them, and differ between starts, so that no ledger or data directory is needed.
//!
//! ```text
//! out/part-000007-2-0-3-TAG-PIPELINE-START.csv                   published
//! out/_conveyor/staging/.conveyor-KEY-LIFE-2-START-0-3.staged    staged: incarnation, subtask, number
//! out/.conveyor-KEY-LIFE-2-START-0-3.staged                      staged for a single file
//! out/_conveyor/rebuilds/4.json                                  the renames and deletions of the folder's fourth rebuild
//! out/_conveyor/rebuilds/4.done                                  they are complete
//! out/_conveyor/rebuilds/PIPELINE.by-partition                   the pipeline has collected partitions over several runs
//! ```

use conveyor_model::hash::fnv1a;
use conveyor_model::life::Holder;
use conveyor_model::sink::SinkContext;
use conveyor_model::{Incarnation, PipelineId};

use super::config::SinkPlan;

/// The folder of the journal.
pub(crate) const JOURNAL: &str = "_conveyor/rebuilds";

/// The names of one sink in one start.
#[derive(Debug, Clone)]
pub(crate) struct RebuildNames {
    /// Begins the names of all that is staged for the same file, or by the same sink for a folder.
    prefix: String,
    pipeline: String,
    by: Holder,
}

impl RebuildNames {
    pub(crate) fn new(context: &SinkContext, plan: &SinkPlan, by: &Holder) -> Self {
        let key = plan.single.clone().unwrap_or_else(|| format!("{}/{}", context.pipeline, context.name));
        Self {
            prefix: format!(".conveyor-{:016x}-", fnv1a(key)),
            pipeline: hash(&context.pipeline),
            by: by.clone(),
        }
    }

    /// The name of a staged object. `id` is unique within this start.
    pub(crate) fn staged(&self, id: &str) -> String {
        format!(
            "{}{:.12}-{}-{:.12}-{id}.staged",
            self.prefix, self.by.life, self.by.incarnation, self.by.start
        )
    }

    /// Whether any run has staged this for the same output, except a later start from this data directory.
    pub(crate) fn is_superseded(&self, name: &str) -> bool {
        name.starts_with(&self.prefix) && self.incarnation_of(name) <= Some(self.by.incarnation)
    }

    /// Whether this start, or an earlier one from the same data directory, has staged this.
    pub(crate) fn is_own(&self, name: &str) -> bool {
        self.incarnation_of(name).is_some_and(|incarnation| incarnation <= self.by.incarnation)
    }

    /// The incarnation that has staged this, if it had the same data directory.
    pub(crate) fn incarnation_of(&self, name: &str) -> Option<Incarnation> {
        let rest = name.strip_prefix(&format!("{}{:.12}-", self.prefix, self.by.life))?;
        rest.split('-').next()?.parse().ok().map(Incarnation)
    }

    /// What follows the sink's tag in the name of a published file.
    pub(crate) fn suffix(&self) -> String {
        format!("-{}-{:.12}", self.pipeline, self.by.start)
    }
}

/// A pipeline in names.
pub(crate) fn hash(pipeline: &PipelineId) -> String {
    format!("{:016x}", fnv1a(pipeline.to_string()))
}

/// The [`hash`] of the rebuild that has published a file of this name.
pub(crate) fn publisher(file_name: &str) -> Option<&str> {
    file_name.strip_prefix("part-")?.split('-').nth(5).filter(|hash| hash.len() == 16)
}

/// Marks a pipeline whose files are from several runs.
pub(crate) fn by_partition(pipeline: &PipelineId) -> String {
    format!("{JOURNAL}/{}.by-partition", hash(pipeline))
}
