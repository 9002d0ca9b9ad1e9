//! The file source as a connector: its settings, and the schema of the files that they name.

use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use conveyor_connector_sdk::reread;
use conveyor_model::connector::{ConnectorSpec, Probe};
use conveyor_model::plan::Mode;
use conveyor_model::secret::Secrets;
use conveyor_model::source::{
    DiscoverRequest, Discovered, Examined, Pushdown, Rereader, Source, SourceConnector, SourceContext,
    Survival,
};
use conveyor_model::{Positions, Result};
use conveyor_objects::EnvSecrets;

use super::{edit, overlap, probe};
use crate::base::config::SourceConfig;
use crate::base::fields::{format_fields, read_fields, store_fields};
use crate::read::quarantine::Known;
use crate::read::{discover, replay};
use crate::tail::LogSource;
use crate::watch::source::FileSource;

static SPEC: LazyLock<ConnectorSpec> = LazyLock::new(|| {
    let fields = [format_fields(), read_fields(), store_fields()];
    ConnectorSpec {
        name: "file",
        doc: "Files: CSV, NDJSON, Parquet, Arrow IPC, Avro and plain lines, local or in an object store.",
        fields: fields.into_iter().flatten().collect::<Vec<_>>().leak(),
    }
});

/// Reads files.
pub struct FileSourceConnector {
    secrets: Arc<dyn Secrets>,
}

impl Default for FileSourceConnector {
    fn default() -> Self {
        Self { secrets: Arc::new(EnvSecrets) }
    }
}

impl FileSourceConnector {
    /// Looks at all files but those that were set aside.
    async fn examine_without(&self, request: &DiscoverRequest, aside: &Known) -> Result<Examined> {
        let DiscoverRequest { config, declared, mode, .. } = request;
        let found = discover::look(config, &*self.secrets, declared, *mode, aside).await;
        let found = found.map_err(|e| e.at(&request.name))?;
        let discovered = Discovered {
            schema: found.schema,
            projection: true,
            predicate: Pushdown::Exact,
            notes: found.notes,
        };
        Ok(Examined { discovered, config: found.settings, warnings: found.warnings })
    }
}

#[async_trait]
impl SourceConnector for FileSourceConnector {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn newer(&self, config: &serde_json::Value) -> Vec<String> {
        crate::settings::newer("source file", config)
    }

    fn reads_by_name(&self, config: &serde_json::Value) -> bool {
        config["header"] != false
    }

    fn scatters_keys(&self) -> bool {
        true
    }

    fn finds(&self) -> &'static [&'static str] {
        &edit::FOUND
    }

    fn positions_after(&self, before: &serde_json::Value, after: &serde_json::Value) -> Survival {
        edit::positions_after(before, after)
    }

    fn alters_rows(&self, setting: &str) -> bool {
        edit::alters_rows(setting)
    }

    fn rereader(&self, context: &SourceContext, split: &str) -> Result<Box<dyn Rereader>> {
        replay::rereader(&context.config, split, reread::options(context))
    }

    async fn probe(&self, request: &DiscoverRequest) -> Result<Probe> {
        let config: SourceConfig = crate::settings::parse("file", &request.config)?;
        probe::watched(&config, &*self.secrets).await.map_err(|e| e.at(&request.name))?;
        let found = self.discover(request).await?;
        Ok(Probe::of(found.notes))
    }

    fn reads(&self, config: &serde_json::Value, product: &str) -> bool {
        let patterns = crate::settings::parse("file", config).and_then(|c: SourceConfig| c.patterns());
        let names = patterns.unwrap_or_default();
        names
            .iter()
            .filter_map(|p| overlap::name(config, p))
            .any(|pattern| overlap::covers(&pattern, product))
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        self.examine(request).await.map(|examined| examined.discovered)
    }

    async fn examine(&self, request: &DiscoverRequest) -> Result<Examined> {
        self.examine_without(request, &Known::default()).await
    }

    async fn examine_on(&self, request: &DiscoverRequest, restore: &Positions) -> Result<Examined> {
        let aside = Known::of(restore);
        match self.examine_without(request, &aside).await {
            // It may be declared for one of them.
            Err(e) if e.code() == "column-unknown" && !aside.is_empty() => self.examine(request).await,
            examined => examined,
        }
    }

    async fn open(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        let name = context.name.clone();
        let config: SourceConfig =
            crate::settings::parse("file", &context.config).map_err(|e| e.at(&name))?;
        let follows = config.follow && context.mode == Mode::Streaming;
        let opened: Result<Box<dyn Source>> = match follows {
            true => LogSource::open(context, &*self.secrets).await.map(|source| Box::new(source) as _),
            false => FileSource::open(context, &*self.secrets).await.map(|source| Box::new(source) as _),
        };
        opened.map_err(|e| e.at(name))
    }
}
