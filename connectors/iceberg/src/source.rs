//! The source: a table's rows, and then those that are appended to it.

mod follow;
pub(crate) mod snapshot;

use async_trait::async_trait;
use conveyor_connector_sdk::plain::NoSplits;
use conveyor_connector_sdk::reread;
use conveyor_connector_sdk::typed::{InputInfo, SourceCapabilities, TypedSource};
use conveyor_formats::TextFormat;
use conveyor_model::plan::Mode;
use conveyor_model::source::{
    DiscoverRequest, Examined, Pushdown, Rereader, Source, SourceContext, Survival,
};
use conveyor_model::{Positions, Result};
use serde_json::{Value, json};

use self::follow::Config;
use crate::catalog::Catalog;
use crate::errors::broken;
use crate::rest::TableName;

pub(crate) struct TableSource;

#[async_trait]
impl TypedSource for TableSource {
    type Settings = Config;

    async fn discover(&self, config: &Config, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        let table =
            Catalog::new(&config.connection)?.load(&config.connection.catalog.table(&config.table)?).await?;
        let mut examined = Examined::new(request, snapshot::schema(&table, &request.declared)?, Vec::new());
        examined.discovered.predicate = Pushdown::Prune;
        Ok(examined)
    }

    fn capabilities(&self) -> SourceCapabilities {
        SourceCapabilities { schema_from_catalog: true, ..SourceCapabilities::default() }
    }

    fn input(&self, config: &Config) -> InputInfo {
        InputInfo {
            identity: Some(json!([config.connection.catalog.identity(), config.table])),
            ..InputInfo::default()
        }
    }

    fn reads_product(&self, config: &Config, product: &str) -> bool {
        TableName::parse(&config.table).is_ok_and(|name| config.connection.product(&name) == product)
    }

    fn positions_after_edit(&self, before: &Value, after: &Value) -> Survival {
        match before["table"] == after["table"] {
            true => Survival::Whole,
            false => Survival::Partly(
                "it continues if the table was renamed, and stops if this is another one".to_owned(),
            ),
        }
    }

    fn replay_decoder(&self, _: Config, context: &SourceContext, _: &str) -> Result<Box<dyn Rereader>> {
        Ok(Box::new(reread::Records(TextFormat::Ndjson.decoder(reread::options(context))?)))
    }

    async fn open_read_only(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        TypedSource::open(self, config, SourceContext { mode: Mode::Job, ..context }).await
    }

    /// One subtask reads, so that all rows are from one snapshot.
    async fn open(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        if context.subtask == 0 {
            return follow::open(config, &context).await;
        }
        let columns: Result<Vec<_>, _> =
            context.projection.iter().map(|name| context.full_schema.index_of(name)).collect();
        let schema = columns.and_then(|columns| context.full_schema.project(&columns)).map_err(broken)?;
        Ok(Box::new(NoSplits::new(schema.into(), context.mode)))
    }
}
