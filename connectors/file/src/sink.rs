//! The file sink as a connector.

use std::sync::{Arc, LazyLock};

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::Result;
use conveyor_model::connector::{ConnectorSpec, Probe};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::secret::Secrets;
use conveyor_model::sink::{Committer, Held, Product, Sink, SinkConnector, SinkContext, SinkRequest};
use conveyor_objects::EnvSecrets;

use super::{edit, overlap, probe};
use crate::base::config::Format;
use crate::commit::FileCommitter;
use crate::commit::ledger::Whole;
use crate::write::FileSink;
use crate::write::config::{self, SinkConfig, SinkPlan};

/// Points in the file sink at which a test can stop the process, with the cargo feature `failpoints`: before and after
/// every step that outlives it.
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

/// Such points that only come where a ledger has become long.
pub const LEDGER_FAILPOINTS: [&str; 2] = ["ledger-join-before", "ledger-join-after"];

/// Such a point that only comes where a name is given by copying: in object stores.
pub const REMOTE_FAILPOINTS: [&str; 1] = ["file-publish-after-copy"];

static SPEC: LazyLock<ConnectorSpec> = LazyLock::new(|| ConnectorSpec {
    name: "file",
    doc: "Files: CSV, NDJSON, Parquet, Arrow IPC, Avro and plain lines, local or in an object store, exactly once.",
    fields: config::fields().leak(),
});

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
impl SinkConnector for FileSinkConnector {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn newer(&self, config: &serde_json::Value) -> Vec<String> {
        crate::settings::newer("sink file", config)
    }

    fn destination(&self, config: &serde_json::Value) -> Option<String> {
        // A query may hold a token.
        config["path"].as_str()?.split('?').next().map(str::to_owned)
    }

    fn target(&self, config: &serde_json::Value) -> serde_json::Value {
        edit::target(config)
    }

    fn alters_rows(&self, setting: &str) -> bool {
        edit::alters_rows(setting)
    }

    fn for_replay(&self, mut config: serde_json::Value) -> serde_json::Value {
        // A sink that makes one file has made it.
        config["existing"] = "append".into();
        config
    }

    fn unfinished_place(&self, config: &serde_json::Value, mode: Mode) -> Option<&'static str> {
        let one = mode == Mode::Job && edit::is_one_file(config["path"].as_str().unwrap_or_default());
        one.then_some("as parts below its `_conveyor/` unless the job has ended")
    }

    fn writes_types(&self, config: &serde_json::Value, schema: &SchemaRef, mode: Mode) -> bool {
        let plan = SinkPlan::new(config, schema, mode);
        plan.is_ok_and(|plan| !matches!(plan.encoding, config::Encoding::Text(..)))
    }

    fn holds(&self, config: &serde_json::Value) -> Held {
        match (edit::written_format(config), crate::settings::parse::<SinkConfig>("file", config)) {
            (Some(Format::Parquet), Ok(config)) => {
                Held { bytes: config.max_row_group_bytes, setting: Some("maxRowGroupBytes") }
            }
            _ => Held::default(),
        }
    }

    async fn probe(&self, request: &SinkRequest) -> Result<Probe> {
        let tried = async {
            let plan = SinkPlan::new(&request.config, &request.schema, request.mode)?;
            probe::writable(&plan.folder, &plan.config.store, &*self.secrets).await
        };
        tried.await.map_err(|e| e.at(&request.name))
    }

    fn delivery(&self) -> Delivery {
        Delivery::ExactlyOnce
    }

    fn check(&self, config: &serde_json::Value, schema: &SchemaRef, mode: Mode) -> Result<()> {
        SinkPlan::new(config, schema, mode)?.check_name()
    }

    fn product(&self, config: &serde_json::Value, schema: &SchemaRef, mode: Mode) -> Option<Product> {
        let plan = SinkPlan::new(config, schema, mode).ok()?;
        let folders = plan.config.partition_by.iter().map(|column| format!("{column}=x/"));
        let some = || format!("{}part-000001-1-0-0-00000000.{}", folders.collect::<String>(), plan.extension);
        let name = plan.single.clone().unwrap_or_else(some);
        let name = overlap::name(config, &format!("{}/{name}", plan.folder.trim_end_matches('/')))?;
        Some(Product { name, only: plan.single.is_some() })
    }

    fn unfinished(
        &self,
        config: &serde_json::Value,
        schema: &SchemaRef,
        mode: Mode,
    ) -> Option<serde_json::Value> {
        let plan = SinkPlan::new(config, schema, mode).ok()?;
        serde_json::to_value(Whole::of(&plan)?).ok()
    }

    async fn open(&self, context: SinkContext) -> Result<Box<dyn Sink>> {
        let name = context.name.clone();
        match FileSink::open(context, &*self.secrets) {
            Ok(sink) => Ok(Box::new(sink)),
            Err(e) => Err(e.at(name)),
        }
    }

    async fn committer(&self, context: SinkContext) -> Result<Box<dyn Committer>> {
        let name = context.name.clone();
        match FileCommitter::open(context, &*self.secrets) {
            Ok(committer) => Ok(Box::new(committer)),
            Err(e) => Err(e.at(name)),
        }
    }
}
