//! The file sink as a connector.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::typed::{OutputInfo, SinkCapabilities, TargetInfo, TypedSink};
use conveyor_model::connector::{Abilities, Probe};
use conveyor_model::message::MessageSink;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::rebuild::Support;
use conveyor_model::runs::WriteMode;
use conveyor_model::secret::Secrets;
use conveyor_model::settings::ConnectorSettings as _;
use conveyor_model::sink::{Committer, Held, Product, Sink, SinkContext, SinkRequest, Staging};
use conveyor_model::{PipelineId, Result};
use conveyor_objects::EnvSecrets;

use super::{edit, probe};
use crate::base::config::{Format, by_output_name};
use crate::base::overlap;
use crate::base::store::unescape;
use crate::commit::FileCommitter;
use crate::commit::ledger::Whole;
use crate::commit::rebuild::Replacer;
use crate::write::FileSink;
use crate::write::config::{Encoding, Existing, Publish, SinkConfig, SinkPlan, split_file, split_tables};
use crate::write::target::is_one_file;

/// Points at which a test can stop the process (cargo feature `failpoints`): before and after every durable
/// step of the file sink.
pub const FAILPOINTS: [&str; 14] = [
    "file-stage-before-sync",
    "file-stage-after-sync",
    "file-stage-after-folder-sync",
    "file-publish-before-rename",
    "file-publish-after-rename",
    "file-publish-after-folder-sync",
    "file-ledger-before-write",
    "file-ledger-after-write",
    "file-join-before",
    "file-join-before-rename",
    "file-join-after-rename",
    "file-join-after",
    "file-clean-before-delete",
    "file-clean-after-delete",
];

/// Failpoints reached only when a long ledger is compacted.
pub const LEDGER_FAILPOINTS: [&str; 2] = ["ledger-join-before", "ledger-join-after"];

/// Failpoints reached only in object stores, where a rename is a copy.
pub const REMOTE_FAILPOINTS: [&str; 1] = ["file-publish-after-copy"];

/// Writes files.
pub struct FileSinkConnector {
    secrets: Arc<dyn Secrets>,
}

impl Default for FileSinkConnector {
    fn default() -> Self {
        Self { secrets: Arc::new(EnvSecrets) }
    }
}

#[async_trait]
impl TypedSink for FileSinkConnector {
    type Settings = SinkConfig;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.files = Some(&crate::by_path::ByPath);
        abilities.needs_check_before_start = true;
        abilities.trash = Some(crate::commit::trash::open);
        abilities.writes_messages = |config| {
            let config = SinkConfig::from_config(config).ok()?;
            let format = config.format.or(by_output_name(&config.path).0).unwrap_or(Format::Ndjson);
            (format == Format::Ndjson && split_tables(&config.path).1.is_none())
                .then(|| MessageSink::new(config.partition_by.clone(), config.partition_by))
        };
    }

    fn routes_by(&self) -> Option<&'static str> {
        Some("partitionBy")
    }

    async fn open(
        &self,
        config: SinkConfig,
        context: SinkContext,
        _: Arc<dyn Staging>,
    ) -> Result<Box<dyn Sink>> {
        let name = context.name.clone();
        Ok(Box::new(FileSink::open(config, context, &*self.secrets).map_err(|e| e.at(name))?))
    }

    async fn committer(
        &self,
        config: SinkConfig,
        context: SinkContext,
        _: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        let name = context.name.clone();
        let rebuild = context.rebuild.clone();
        let committer = FileCommitter::open(config, context, &*self.secrets).map_err(|e| e.at(name))?;
        Ok(match rebuild {
            Some(rebuild) => Box::new(Replacer::new(committer, rebuild)),
            None => Box::new(committer),
        })
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { exactly_once: true, ..SinkCapabilities::default() }
    }

    fn check_schema(&self, config: SinkConfig, schema: &SchemaRef, mode: Mode) -> Result<()> {
        SinkPlan::new(config, schema, mode)?.check_name()
    }

    fn target_info(&self, config: SinkConfig) -> TargetInfo {
        let path = config.path.as_str();
        TargetInfo {
            identity: Some(edit::target(path)),
            // The query string may contain a token.
            description: path.split('?').next().map(str::to_owned),
            memory_estimate: match config.format.or(by_output_name(path).0) {
                Some(Format::Parquet) => {
                    Held { bytes: config.max_row_group_bytes, setting: Some("maxRowGroupBytes") }
                }
                _ => Held::default(),
            },
            // A single-file sink has already created its file.
            replay_overrides: vec![("existing", "append".into())],
            parts_location: crate::write::target::is_one_file(path)
                .then_some("as parts under its `_conveyor/` unless the job has finished"),
            ..TargetInfo::default()
        }
    }

    fn write_mode(&self, config: SinkConfig, delivery: Delivery) -> WriteMode {
        let has_ledger = delivery == Delivery::ExactlyOnce || is_one_file(&config.path);
        if config.existing == Existing::Replace && has_ledger {
            WriteMode::Replace
        } else {
            WriteMode::Append
        }
    }

    fn keeps_objects_open(&self, config: SinkConfig) -> bool {
        config.publish == Publish::Roll
    }

    fn can_roll_back(&self, config: SinkConfig) -> bool {
        !is_one_file(&config.path)
    }

    fn rebuilds(&self, config: SinkConfig) -> Support {
        match config.existing {
            _ if split_tables(&config.path).1.is_some() => Support::Never,
            Existing::Append => Support::Never,
            Existing::Error if !is_one_file(&config.path) => Support::OwnOutput,
            Existing::Error | Existing::Replace => Support::Target,
            Existing::ReplaceAll => Support::TargetInRebuild,
            Existing::ReplacePartitions | Existing::OverwriteOrIgnore => Support::Partitions,
        }
    }

    fn output_info(&self, config: SinkConfig, schema: &SchemaRef, mode: Mode) -> OutputInfo {
        let Ok(plan) = SinkPlan::new(config, schema, mode) else { return OutputInfo::default() };
        let folders = plan.config.partition_by.iter().map(|column| format!("{column}=x/"));
        let folders = folders.chain(plan.tables.iter().map(|folder| format!("{folder}/")));
        let some = || format!("{}part-000001-1-0-0-00000000.{}", folders.collect::<String>(), plan.extension);
        let path =
            format!("{}/{}", plan.folder.trim_end_matches('/'), plan.single.clone().unwrap_or_else(some));
        let name = overlap::name(plan.config.store.endpoint.as_deref(), &path);
        OutputInfo {
            product: name.map(|name| Product { name, only: plan.single.is_some() }),
            stores_types: !matches!(plan.encoding, Encoding::Text(..)),
            parts_layout: Whole::of(&plan).and_then(|whole| serde_json::to_value(whole).ok()),
        }
    }

    fn local_folder(&self, config: SinkConfig) -> Option<String> {
        let folder =
            if is_one_file(&config.path) { split_file(&config.path).0 } else { split_tables(&config.path).0 };
        match folder.split_once("://") {
            None => Some(folder.to_owned()),
            Some(("file", path)) => Some(unescape(path.strip_prefix("localhost").unwrap_or(path))),
            Some(_) => None,
        }
    }

    async fn writers(&self, config: SinkConfig) -> Vec<(PipelineId, String)> {
        crate::commit::published::writers(split_tables(&config.path).0).await
    }

    async fn test_connection(&self, config: SinkConfig, request: &SinkRequest) -> Result<Probe> {
        let tried = async {
            let plan = SinkPlan::new(config, &request.schema, request.mode)?;
            probe::writable(&plan.folder, &plan.config.store, &*self.secrets).await
        };
        tried.await.map_err(|e| e.at(&request.name))
    }
}
