//! The sinks that have a ledger in a folder, and the files that are there.

use conveyor_model::{PipelineId, Result};

use super::ledger::Ledger;
use super::published::ledgers;
use crate::base::listing::RESERVED;
use crate::write::config::{SinkPlan, split_file};
use crate::write::layout::Layout;
use crate::write::target::Target;

/// A sink of an incremental job, a stream or a replay.
pub(super) struct Writer {
    pub(super) pipeline: PipelineId,
    pub(super) ledger: Ledger,
    /// See [`Layout::tag`].
    pub(super) tag: String,
    /// See [`Ledger::last_file`].
    file: Option<String>,
}

impl Writer {
    /// All in the folder of the ledger `own`, which need not exist.
    pub(super) async fn all(target: &Target, own: &Ledger, plan: &SinkPlan) -> Result<Vec<Self>> {
        let mut all = Vec::new();
        for folder in ledgers(target).await? {
            let Some((pipeline, sink)) = Layout::writer_or_replay(&folder) else { continue };
            let ledger = own.of(pipeline.clone(), &sink, plan);
            all.push(Self {
                tag: Layout::tag(&pipeline, &sink),
                file: ledger.last_file().await?,
                pipeline,
                ledger,
            });
        }
        Ok(all)
    }

    pub(super) fn has_written(&self, path: &str) -> bool {
        tag_of(path) == Some(&self.tag) || self.file.as_deref() == Some(path)
    }
}

/// The [`Layout::tag`] of the sink that has published a file in a folder.
pub(super) fn tag_of(path: &str) -> Option<&str> {
    Some(Layout::origin(split_file(path).1)?.0)
}

/// The files of a folder at any depth, without hidden ones.
pub(super) async fn visible_files(target: &Target) -> Result<Vec<String>> {
    target.walk(|name| name == RESERVED || name.starts_with('.')).await
}
