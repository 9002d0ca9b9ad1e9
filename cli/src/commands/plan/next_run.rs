//! The opening of `plan`: what the next run reads, writes and may remove.

use std::collections::BTreeSet;

use conveyor_api::removals::{Removal, Scope};
use conveyor_model::connector::Registry;
use conveyor_model::log::PipelineState;
use conveyor_model::plan::{Mode, Plan};
use conveyor_model::rebuild::is_rebuild;

use crate::summary;

/// The saved progress that a run finds.
#[derive(Clone, Copy)]
pub(super) enum Progress {
    /// There is none, or the run discards it.
    None,
    /// A checkpoint of the same pipeline.
    Saved,
    /// A checkpoint from before an edit, which may keep only a part of it.
    BeforeEdit,
}

impl Progress {
    /// That of a run without `--reset`. `old` is the stored plan.
    pub(super) fn of(state: &PipelineState, old: Option<&Plan>, is_edited: bool) -> Self {
        if state.committed.is_none() || old.is_some_and(is_rebuild) {
            Self::None
        } else if is_edited {
            Self::BeforeEdit
        } else {
            Self::Saved
        }
    }
}

/// A few lines, each of which ends with a line break.
pub(super) fn describe(plan: &Plan, progress: Progress, removals: &[Removal], registry: &Registry) -> String {
    let kind = match plan.mode {
        Mode::Job if is_rebuild(plan) => "a rebuild",
        Mode::Job => "an incremental job",
        Mode::Streaming => "a stream",
    };
    let mut lines = vec![format!("The next run of {} is {kind}.", plan.pipeline)];
    lines.extend(reads(plan, progress));
    lines.extend(writes(plan, registry));
    lines.extend(removals.iter().map(removes));
    if removals.is_empty() {
        lines.push("No removal of earlier output is planned.".to_owned());
    }
    lines.join("\n  ") + "\n"
}

fn reads(plan: &Plan, progress: Progress) -> Option<String> {
    // A source without edges is an effect, which reads no rows.
    let sources = plan.sources().filter(|(node, _)| plan.outputs(node.id).next().is_some());
    let sources = list(sources.map(|(node, source)| {
        summary::files_of(plan, &node.name).unwrap_or_else(|| named(&source.name, &source.connector))
    }))?;
    Some(match progress {
        _ if is_rebuild(plan) => format!("It reads all input of {sources}."),
        Progress::None => format!("It reads {sources}, without saved positions."),
        Progress::Saved => format!("It reads {sources}, and continues from the last checkpoint."),
        Progress::BeforeEdit => {
            format!("It reads {sources}. The pipeline has changed; see below for the effect on saved state.")
        }
    })
}

fn writes(plan: &Plan, registry: &Registry) -> Option<String> {
    let targets = plan.sinks().map(|(_, sink)| {
        let connector = registry.sinks.get(sink.connector.as_str());
        let destination = connector.and_then(|connector| connector.target_info(&sink.config).description);
        destination.unwrap_or_else(|| named(&sink.name, &sink.connector))
    });
    Some(format!("It writes to {}.", list(targets)?))
}

fn removes(removal: &Removal) -> String {
    let what = match removal.scope {
        Scope::OwnOutput => "this pipeline's earlier output in",
        Scope::Partitions => "the earlier rows of each partition that it writes in",
        Scope::AllRows => "all earlier rows in",
        Scope::SinceSavepoint => "the output since the savepoint in",
        _ => "output in",
    };
    format!("It may remove {what} {}.", removal.target)
}

fn named(name: &str, connector: &str) -> String {
    format!("`{name}` ({connector})")
}

/// `a, b and c`, without repetitions. `None` if there are no items.
fn list(items: impl Iterator<Item = String>) -> Option<String> {
    let mut seen = BTreeSet::new();
    let items = Vec::from_iter(items.filter(|item| seen.insert(item.clone())));
    let (last, others) = items.split_last()?;
    Some(if others.is_empty() { last.clone() } else { format!("{} and {last}", others.join(", ")) })
}
