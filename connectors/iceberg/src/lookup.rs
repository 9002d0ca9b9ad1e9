//! The lookup: a table's current rows, in memory.

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::TypedLookup;
use conveyor_model::Result;
use conveyor_model::lookup::LookupRequest;

use crate::catalog::{Catalog, Connection};
use crate::source::snapshot::{read_all, schema};
use crate::table::Table;

/// Loads the current rows of an Iceberg table, and again after each `refresh`.
#[derive(Settings)]
#[setting(connector = "iceberg", since = 4, validate = Self::validate)]
pub(crate) struct Config {
    /// The table, as `namespace.table`. Required unless `catalog.path` is a metadata file.
    #[setting(default)]
    table: String,
    #[setting(flatten)]
    connection: Connection,
}

impl Config {
    fn validate(&mut self, _: &serde_json::Value) -> Result<()> {
        self.connection.catalog.table(&self.table).map(drop)
    }

    async fn load(&self) -> Result<Table> {
        Catalog::new(&self.connection)?.load(&self.connection.catalog.table(&self.table)?).await
    }
}

pub(crate) struct Lookup;

#[async_trait]
impl TypedLookup for Lookup {
    type Settings = Config;

    async fn discover(&self, config: &Config, request: &LookupRequest) -> Result<SchemaRef> {
        schema(&config.load().await?, &request.declared)
    }

    async fn load(&self, config: Config, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        let (table, mut batches) = (config.load().await?, Vec::new());
        let names = match &request.projection[..] {
            [] => table.metadata.schema().fields.iter().map(|field| field.name.clone()).collect(),
            names => names.to_vec(),
        };
        let mut keep = |rows| {
            batches.push(rows);
            Ok(())
        };
        read_all(&table, &names, &request.declared, &mut keep).await?;
        Ok(batches)
    }
}
