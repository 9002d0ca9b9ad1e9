//! What sinks need to know about rebuilds: jobs whose every run reads all input and replaces the output (ADR 46).
//!
//! The writers of a rebuild stage rows as usual. Its committer gets one [`commit`](crate::sink::Committer::commit), with the staged
//! objects of the whole run, and only if the run has succeeded. A later start never repeats that call, so the sink needs no ledger.

use std::collections::BTreeSet;

use arrow_array::RecordBatch;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::connector::Registry;
use crate::facts::PlanKind;
pub use crate::facts::{Rebuild, Receipt};
use crate::hash::fnv1a;
use crate::input_files::InputFiles;
use crate::life::Holder;
use crate::plan::{Mode, Plan, SinkPlan};
use crate::relational::is_script;
use crate::runs::WriteMode;
use crate::source::SourceConnector;
use crate::trash::{Record, Retention};
use crate::{Epoch, PipelineId, Result, RowRef};

/// Whether a plan is a rebuild.
pub fn is_rebuild(plan: &Plan) -> bool {
    plan.facts.kind == PlanKind::Rebuild
}

/// How a sink with given settings takes part in a rebuild.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Support {
    /// It cannot replace rows, so a rebuild is refused.
    #[default]
    Never,
    /// It keeps no rows, as standard output does.
    KeepsNothing,
    /// In a rebuild, it replaces what this pipeline has written.
    OwnOutput,
    /// Its settings order it to replace its target. They also have a meaning in an incremental job.
    Target,
    /// Its settings order it to replace its target, which it can do only in a rebuild.
    TargetInRebuild,
    /// The same for the partitions that get rows.
    Partitions,
}

impl Support {
    /// That of a planned sink.
    pub fn of(sink: &SinkPlan, registry: &Registry) -> Self {
        registry.sinks.get(sink.connector.as_str()).map_or(Self::Never, |of| of.rebuilds(&sink.config))
    }

    /// Whether the sink can replace stored rows.
    pub fn can_replace(self) -> bool {
        !matches!(self, Self::Never | Self::KeepsNothing)
    }
}

impl Rebuild {
    /// Why the input of this run may lack rows of the earlier result.
    pub fn input_gap(&self) -> Option<InputGap> {
        if self.reads_deliveries {
            Some(InputGap::Deliveries)
        } else {
            self.has_lost_files.then_some(InputGap::LostFiles)
        }
    }
}

/// Why the result of a rebuild supersedes no earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum InputGap {
    /// See [`Rebuild::reads_deliveries`].
    Deliveries,
    /// See [`Rebuild::has_lost_files`].
    LostFiles,
    /// The target does not match the [`Receipt`] of the last run, or there is none.
    OtherResult,
}

impl InputGap {
    /// The end of the line that announces the entry of the trash.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Deliveries => {
                ". With `onReplace: read`, each run replaces the earlier deliveries: \
                 `laterRuns: incremental` collects them, and a rebuild without `onReplace` needs no trash"
            }
            Self::LostFiles => {
                ". Input files of the earlier result are gone, much smaller or overwritten with other rows, or a large one has changed for the first time. \
                 An incremental job (`laterRuns: incremental`) with a new target keeps the rows of such files, and `trash: {keep: 0s}` deletes them at once"
            }
            Self::OtherResult => {
                ". The file was edited, or this data directory does not know it as the result of the same pipeline, sources and parameter values. \
                 Give each result its own path to keep it, or set `trash: {keep: 0s}` to overwrite it"
            }
        }
    }
}

/// Whether a plan has a sink whose earlier rows a reset replaces only with `onReset: replace`.
pub fn depends_on_reset_setting(plan: &Plan, registry: &Registry) -> bool {
    let appends = |sink: &SinkPlan| {
        registry.sinks[sink.connector.as_str()].write_mode(&sink.config, sink.delivery) == WriteMode::Append
    };
    plan.mode == Mode::Job
        && plan.sinks().any(|(_, sink)| Support::of(sink, registry).can_replace() && appends(sink))
}

/// Whether the sinks of a plan store rows, and a rollback removes or overwrites them in each.
pub fn can_take_back(plan: &Plan, registry: &Registry) -> bool {
    let mut storing =
        plan.sinks().filter(|(_, sink)| Support::of(sink, registry) != Support::KeepsNothing).peekable();
    storing.peek().is_some()
        && storing.all(|(_, sink)| {
            registry.sinks.get(sink.connector.as_str()).is_some_and(|connector| {
                connector.can_roll_back(&sink.config)
                    || connector.write_mode(&sink.config, sink.delivery) == WriteMode::Upsert
            })
        })
}

/// What a sink is to do with the output of earlier runs.
#[derive(Debug, Clone, Copy, Default)]
pub struct EarlierOutput {
    /// The job has `onReset: replace`, and the sink can replace rows. False in a rebuild.
    pub reset_replaces: bool,
    /// The last reset was ordered for other targets, so the output from before it must stay. Only a committer learns this.
    pub must_stay: bool,
    /// The sources have all input of the output from before the last reset, so replacing it needs no [trash](crate::trash). This does
    /// not apply to [`clear`](crate::sink::Resettable::clear). Only a committer learns this.
    pub is_superseded: bool,
    /// How long removed output stays in the trash.
    pub trash_retention: Retention,
}

/// What a plan says about the earlier output of one of its sinks.
pub fn earlier_output(plan: &Plan, sink: &SinkPlan, registry: &Registry) -> EarlierOutput {
    let can_replace = Support::of(sink, registry).can_replace();
    EarlierOutput {
        reset_replaces: can_replace && !is_rebuild(plan) && plan.facts.reset_replaces,
        trash_retention: Retention::of(plan),
        ..EarlierOutput::default()
    }
}

/// What a sink learns about a rebuild. `None` if the plan is none, or the sink cannot replace rows.
pub fn for_sink(plan: &Plan, sink: &SinkPlan, registry: &Registry, by: Holder) -> Option<Rebuild> {
    (Support::of(sink, registry).can_replace() && is_rebuild(plan)).then(|| {
        let sources = plan.sources().map(|(_, source)| (&source.connector, &source.config));
        let all = sources.chain(plan.lookups.values().map(|lookup| (&lookup.connector, &lookup.config)));
        let inputs = all.filter(|(connector, _)| **connector == sink.connector).map(|(_, of)| of.clone());
        let siblings =
            plan.sinks().filter(|(_, other)| other.name != sink.name && other.connector == sink.connector);
        let siblings = siblings.map(|(_, other)| (other.name.clone(), other.config.clone())).collect();
        Rebuild {
            by,
            inputs: inputs.collect(),
            siblings,
            selection: selection(plan, registry),
            sources: fnv1a(json!(source_identities(plan, registry)).to_string()),
            is_script: is_script(plan),
            reads_frames: plan.facts.reads_frames,
            has_relative_input: any_source(plan, registry, has_relative_path),
            reads_deliveries: any_source(plan, registry, |connector, of| connector.may_repeat_rows(of)),
            has_lost_files: false,
            input_files: InputFiles::default(),
            receipt: None,
        }
    })
}

fn any_source(plan: &Plan, registry: &Registry, test: fn(&dyn SourceConnector, &Value) -> bool) -> bool {
    plan.sources().any(|(_, source)| {
        let connector = registry.sources.get(source.connector.as_str());
        connector.is_some_and(|connector| test(connector.as_ref(), &source.config))
    })
}

fn is_frame(connector: &dyn SourceConnector, config: &Value) -> bool {
    connector.descriptor().abilities.files.is_some_and(|files| files.is_frame(config))
}

fn has_relative_path(connector: &dyn SourceConnector, config: &Value) -> bool {
    let path = connector.descriptor().abilities.files.and_then(|files| files.path(config));
    path.is_some_and(|path| !path.starts_with('/') && !path.contains("://"))
}

/// A hash of what a run reads and where it writes. Only a run with the same one repeats the dead letters of another.
pub fn run_identity(plan: &Plan, registry: &Registry) -> u64 {
    let target =
        |sink: &SinkPlan| Some(registry.sinks.get(sink.connector.as_str())?.target(&sink.config).to_string());
    let targets = BTreeSet::from_iter(plan.sinks().filter_map(|(_, sink)| target(sink)));
    fnv1a(json!([selection(plan, registry), targets]).to_string())
}

/// See [`Rebuild::selection`].
fn selection(plan: &Plan, registry: &Registry) -> u64 {
    fnv1a(json!([source_identities(plan, registry), plan.facts.parameters]).to_string())
}

/// The names and the order of the sources do not count.
fn source_identities(plan: &Plan, registry: &Registry) -> BTreeSet<String> {
    let mut identities = BTreeSet::new();
    for (_, source) in plan.sources() {
        let place = match registry.sources.get(source.connector.as_str()) {
            Some(connector) if plan.facts.reads_frames && is_frame(connector.as_ref(), &source.config) => {
                json!(source.name)
            }
            Some(connector) => connector.place(&source.config),
            None => source.config.clone(),
        };
        identities.insert(format!("{} {place}", source.connector));
    }
    identities
}

/// Whether a result with this many rows is too small to supersede an earlier one. It more likely comes from
/// a truncated download or deleted input.
pub fn has_lost_many_rows(earlier: u64, rows: u64) -> bool {
    rows == 0 || has_shrunk(earlier, rows, 10)
}

/// The same for the size of a file whose rows are not recorded.
pub fn has_lost_many_bytes(earlier: u64, bytes: u64) -> bool {
    has_shrunk(earlier, bytes, 1024)
}

/// Whether more than a quarter is lost. Small results vary more than that in ordinary use, so there is a least loss too.
fn has_shrunk(earlier: u64, now: u64, least_loss: u64) -> bool {
    let lost = earlier.saturating_sub(now);
    lost > earlier / 4 && lost >= least_loss
}

/// The end of the line that announces an entry of the trash with replaced partitions.
pub const ADVICE_FOR_PARTITIONS: &str = ". A run replaces each partition that gets a row, and these had more rows, \
    or rows of other input. To keep late rows or several inputs in one partition, read them in one run, or use an incremental job with a new target";

/// What the commit of a rebuild has done to the earlier output of a sink.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Replacement {
    /// The new result supersedes it.
    #[default]
    Superseded,
    /// Some of it is in the trash.
    Trashed,
    /// Some partitions are replaced, and all others stay.
    Partitions {
        /// Those that are replaced.
        replaced: BTreeSet<String>,
        /// Some of their earlier rows are in the trash.
        uses_trash: bool,
    },
}

impl Replacement {
    /// Whether some of the earlier output is in the trash.
    pub fn uses_trash(&self) -> bool {
        matches!(self, Self::Trashed | Self::Partitions { uses_trash: true, .. })
    }
}

/// A run of a rebuild that has read all its input. It decides what becomes of the dead letters of earlier runs.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct EndedRun {
    /// The last epoch before the run, or 0.
    pub since: Epoch,
    /// Its last epoch.
    pub last: Epoch,
    /// The time of its end, in microseconds since 1970.
    pub at_us: i64,
    /// Rows have failed in the run.
    pub has_dead_letters: bool,
    /// Too many have failed, so the run has published nothing.
    pub has_failed: bool,
    /// The partitions that it has replaced in targets that keep their other partitions. Each is prefixed with its target.
    pub partitions: BTreeSet<String>,
    /// See [`run_identity`]. `None` supersedes the dead letters of any run.
    pub identity: Option<u64>,
    /// Earlier output has gone to a trash.
    pub uses_trash: bool,
    /// The entry of the trash for earlier dead letters that are not superseded. `None` if the pipeline keeps no trash.
    pub trash: Option<Record>,
    /// The pipeline's setting.
    pub retention: Retention,
}

/// An incremental job whose output a rebuild would replace.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Claim {
    /// The job.
    pub pipeline: PipelineId,
    /// Its life id, if its ledger has one.
    pub life: Option<String>,
}

impl Claim {
    /// A claim with these fields.
    pub fn new(pipeline: PipelineId, life: Option<String>) -> Self {
        Self { pipeline, life }
    }
}

/// The number of rows that [`Resettable::clear`](crate::sink::Resettable::clear) would delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Clearable {
    /// The sink's ledger lists them.
    Listed(u64),
    /// All rows of a table, whoever has written them.
    Table(u64),
}

/// The corrections of a rebuild's dead letters. Each run applies them to the rows that fail with the same content.
pub trait Corrections: Send + Sync {
    /// What replaces a record or row that has failed in the step with the id `operator`. Unless it `is_whole`, other input may have
    /// the same content, so its position must be unchanged too.
    ///
    /// # Errors
    /// If the stored correction is damaged.
    fn find(
        &self,
        operator: &str,
        place: &RowRef,
        failed: &Content,
        is_whole: bool,
    ) -> Result<Option<Content>>;

    /// Whether such a record or row was purged, so that it is dropped when it fails.
    ///
    /// # Errors
    /// If the row cannot be encoded for the comparison.
    fn is_purged(
        &self,
        _operator: &str,
        _place: &RowRef,
        _failed: &Content,
        _is_whole: bool,
    ) -> Result<bool> {
        Ok(false)
    }

    /// The columns of a source that [`Self::correct_rows`] may change.
    fn corrected_columns(&self, _source: &str) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// Corrects rows as their source has read them, with the corrections that were made until a time. They are whole if they have all its columns.
    ///
    /// # Errors
    /// If a stored correction is damaged.
    fn correct_rows(&self, rows: &crate::Batch, _are_whole: bool, _until_us: i64) -> Result<RecordBatch> {
        Ok(rows.rows().clone())
    }
}

/// The content of a dead letter.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Content {
    /// A record that is not parsed.
    Record(Vec<u8>),
    /// One row.
    Row(RecordBatch),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_loss_keeps_a_result_from_superseding() {
        for (earlier, rows) in [(0, 1), (5, 1), (10, 1), (1000, 750), (1000, 2000)] {
            assert!(!has_lost_many_rows(earlier, rows), "{earlier} to {rows}");
        }
        for (earlier, rows) in [(1, 0), (11, 1), (1000, 749)] {
            assert!(has_lost_many_rows(earlier, rows), "{earlier} to {rows}");
        }
    }
}
