//! Chooses the files that a rebuild replaces.

use std::collections::BTreeSet;

use arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use arrow::datatypes::DataType;
use conveyor_model::manifest::StagedRef;
use conveyor_model::settings::ConnectorSettings;
use conveyor_model::{Error, PipelineId, Result};

use super::Replacer;
use crate::base::config::{SourceConfig, by_name};
use crate::base::overlap;
use crate::base::store::unescape;
use crate::codes;
use crate::commit::FileCommitter;
use crate::commit::writers::{Writer, tag_of, visible_files};
use crate::write::config::{Existing, SinkConfig, split_file};
use crate::write::layout::Layout;
use crate::write::rebuild_names::{hash, publisher};

/// How the name of the file starts that DuckDB writes in each partition.
const DUCKDB_FILE: &str = "data_0.";

/// The existing files that a run may replace, and the sinks whose ledgers list them.
pub(super) struct Replaced {
    pub(super) files: Vec<String>,
    pub(super) writers: Vec<Writer>,
}

impl Replaced {
    /// Whether a replay of this pipeline's dead letters has written one of the files.
    pub(super) fn is_replayed(&self, path: &str, pipeline: &PipelineId) -> bool {
        let is_replay =
            |writer: &&Writer| writer.pipeline.is_replay() && writer.pipeline.original() == *pipeline;
        self.writers.iter().filter(is_replay).any(|writer| writer.has_written(path))
    }
}

/// The files that the pipeline reads, or writes through another sink.
pub(super) struct Protected {
    folder: String,
    patterns: Vec<String>,
    tags: Vec<String>,
}

impl Protected {
    /// `path` is relative to the sink's folder.
    pub(super) fn covers(&self, path: &str) -> bool {
        let name = format!("{}/{path}", self.folder.trim_end_matches('/'));
        self.patterns.iter().any(|pattern| overlap::covers(pattern, &name))
            || self.tags.iter().any(|tag| tag_of(path) == Some(tag))
    }
}

impl Replacer {
    /// The paths of the files that the pipeline reads, in their canonical form.
    pub(super) fn input_patterns(&self) -> Vec<String> {
        let mut patterns = Vec::new();
        for input in self.rebuild.inputs.iter().filter_map(|config| SourceConfig::from_config(config).ok()) {
            let paths = input.patterns().unwrap_or_default();
            patterns
                .extend(paths.iter().filter_map(|path| overlap::name(input.store.endpoint.as_deref(), path)));
        }
        patterns
    }

    pub(super) fn protected(&self) -> Protected {
        let FileCommitter { plan, context, .. } = &self.sink;
        let folder = overlap::name(plan.config.store.endpoint.as_deref(), &plan.folder).unwrap_or_default();
        let mut patterns = self.input_patterns();
        let mut tags = Vec::new();
        for (name, config) in self.rebuild.siblings.iter().filter(|_| plan.single.is_none()) {
            let path = SinkConfig::from_config(config)
                .ok()
                .and_then(|of| overlap::name(of.store.endpoint.as_deref(), &of.path));
            match path {
                Some(path) if path == folder => tags.push(Layout::tag(&context.pipeline, name)),
                path => patterns.extend(path.filter(|path| !overlap::covers(path, &folder))),
            }
        }
        Protected { folder, patterns, tags }
    }

    /// With `replacePartitions`, it has the files of all partitions.
    pub(super) async fn replaced(&self) -> Result<Replaced> {
        let FileCommitter { target, plan, context, ledger, .. } = &self.sink;
        let mut writers = Writer::all(target, ledger, plan).await?;
        if let Some(name) = &plan.single {
            writers.retain(|writer| writer.has_written(name));
            return Ok(Replaced {
                files: Vec::from_iter(target.exists(name).await?.then(|| name.clone())),
                writers,
            });
        }
        let (mut files, protected, own_hash) =
            (visible_files(target).await?, self.protected(), hash(&context.pipeline));
        let own = writers.iter().filter(|writer| writer.pipeline.original() == context.pipeline);
        let own_tags = Vec::from_iter(
            own.map(|writer| writer.tag.clone()).chain([Layout::tag(&context.pipeline, &context.name)]),
        );
        let is_own = |name: &str| match publisher(name) {
            Some(pipeline) => pipeline == own_hash,
            None => own_tags.iter().any(|tag| tag_of(name) == Some(tag)),
        };
        files.retain(|path| self.may_replace(path, is_own(split_file(path).1)) && !protected.covers(path));
        writers.retain(|writer| {
            files.iter().any(|path| publisher(split_file(path).1).is_none() && writer.has_written(path))
        });
        Ok(Replaced { files, writers })
    }

    /// Without `existing`, refuses to add to a partition that DuckDB has written, because it may have the same rows.
    pub(super) async fn check_partitions(&self, staged: &[StagedRef]) -> Result<()> {
        let FileCommitter { target, plan, .. } = &self.sink;
        if plan.config.existing != Existing::Error || plan.partition_columns.is_empty() {
            return Ok(());
        }
        let partitions = self.partitions_of(staged);
        let is_taken = |path: &String| {
            // A deeper partition may have the same rows too.
            let mut partition = self.partition_of(path);
            partition.truncate(plan.partition_columns.len());
            split_file(path).1.starts_with(DUCKDB_FILE) && partitions.contains(&partition)
        };
        let Some(path) = visible_files(target).await?.into_iter().find(is_taken) else { return Ok(()) };
        Err(Error::bad_input(codes::TARGET_EXISTS, "a partition that gets rows already has a file from DuckDB")
            .because("the file may have the same rows")
            .in_split(target.display(&path))
            .help("to replace the partitions that get rows, add OVERWRITE_OR_IGNORE (`existing: replacePartitions`)"))
    }

    /// The partitions that get rows.
    pub(super) fn partitions_of(&self, staged: &[StagedRef]) -> BTreeSet<Vec<String>> {
        staged.iter().map(|object| self.partition_of(&object.publish)).collect()
    }

    fn may_replace(&self, path: &str, is_own: bool) -> bool {
        let (name, extension) = (split_file(path).1, &self.sink.plan.extension);
        let is_in_table = path.rsplit('/').skip(1).all(|folder| folder.contains('='));
        let has_our_format = by_name(name).0 == by_name(&format!(".{extension}")).0;
        let is_of_others = match self.sink.plan.config.existing {
            Existing::ReplaceAll => return true,
            Existing::Error | Existing::Append => false,
            Existing::Replace | Existing::ReplacePartitions => {
                has_our_format && !name.starts_with('_') || publisher(name).is_some()
            }
            // DuckDB writes `data_0` in each partition, so a `COPY` overwrites what any earlier `COPY` wrote there, and nothing else.
            Existing::OverwriteOrIgnore => {
                has_our_format && (name.starts_with(DUCKDB_FILE) || publisher(name).is_some())
            }
        };
        is_in_table && (is_own || is_of_others)
    }

    /// The folders of a file in a form that does not depend on the writer. DuckDB escapes more characters, and has no `T` in times.
    pub(super) fn partition_of(&self, path: &str) -> Vec<String> {
        let FileCommitter { plan, context, .. } = &self.sink;
        let is_time = |depth: usize| {
            let column = plan.partition_columns.get(depth);
            column.is_some_and(|column| {
                matches!(context.schema.field(*column).data_type(), DataType::Timestamp(..))
            })
        };
        let folders = split_file(path).0.split('/').map(unescape).enumerate();
        Vec::from_iter(folders.map(
            |(depth, folder)| match folder.split_once('=').filter(|_| is_time(depth)) {
                Some((name, time)) if let Ok(ns) = string_to_timestamp_nanos(time) => format!("{name}={ns}"),
                _ => folder,
            },
        ))
    }
}
