//! Files as lookup tables. Uses the source's readers, but any row that does not parse is an error.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::TypedLookup;
use conveyor_formats::RejectedRecord;
use conveyor_formats::read::ReadRequest;
use conveyor_model::connector::Abilities;
use conveyor_model::lookup::LookupRequest;
use conveyor_model::plan::Mode;
use conveyor_model::predicate::Predicate;
use conveyor_model::secret::Secrets;
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;

use crate::base::config::SourceConfig;
use crate::codes;
use crate::read::discover::{self, Found};
use crate::read::quarantine::Known;
use crate::read::request::project;
use crate::read::split::Split;
use crate::read::{self, Next};

/// Rows of one batch of a table.
const BATCH_ROWS: usize = 8192;

/// A table in CSV, JSON, NDJSON, Parquet, Arrow IPC or Avro files, local or in an object store.
#[derive(Settings)]
#[setting(connector = "file", since = 1)]
pub struct LookupConfig {
    #[setting(flatten)]
    files: SourceConfig,
}

/// Loads tables from files.
pub struct FileLookup {
    secrets: Arc<dyn Secrets>,
}

impl Default for FileLookup {
    fn default() -> Self {
        Self { secrets: Arc::new(EnvSecrets) }
    }
}

impl FileLookup {
    async fn table(&self, config: SourceConfig, request: &LookupRequest) -> Result<Found> {
        let (settings, aside) = (&request.config, Known::default());
        let found =
            discover::look(settings, config, &*self.secrets, &request.declared, Mode::Job, false, &aside)
                .await?;
        let reading = read::tables::Reading { mode: Mode::Job, is_first_read: true, was_read: &|_| false };
        read::tables::check(&found.files, &found.config, reading).await?;
        Ok(found)
    }

    async fn read(&self, config: SourceConfig, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        let Found { config, files, schema: full_schema, .. } = self.table(config, request).await?;
        let projection = match request.projection.is_empty() {
            true => full_schema.fields().iter().map(|f| f.name().clone()).collect(),
            false => request.projection.clone(),
        };
        let schema = project(&full_schema, &projection)?;
        let wanted = Arc::new(ReadRequest {
            full_schema,
            projection,
            schema,
            predicate: Predicate::default(),
            batch_rows: BATCH_ROWS,
            grows: false,
        });
        let mut table = Vec::new();
        for file in &files {
            let mut reader = read::open(&Split::whole(file), &config, &wanted, None).await?;
            while let Next::Rows(piece) = reader.next(BATCH_ROWS).await? {
                if let Some(bad) = piece.rejected.first() {
                    return Err(bad_row(&file.url, bad));
                }
                if piece.rows.num_rows() > 0 {
                    table.push(piece.rows);
                }
                // A local file never makes it wait, and the caller watches the memory.
                tokio::task::yield_now().await;
            }
        }
        Ok(table)
    }
}

fn bad_row(url: &str, bad: &RejectedRecord) -> Error {
    let column = bad.error.column.as_ref().map_or_else(String::new, |c| format!(", column `{c}`"));
    Error::bad_input(codes::LOOKUP_ROW, "a row of the lookup table cannot be read")
        .because(format!("{} [{}]{column}", bad.error.message, bad.error.code))
        .in_split(url)
        .at_position(bad.offset)
        .help("correct the row, or declare another type for its column: an incomplete table would give wrong results")
}

#[async_trait]
impl TypedLookup for FileLookup {
    type Settings = LookupConfig;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.files = Some(&crate::by_path::ByPath);
    }

    async fn discover(&self, config: &LookupConfig, request: &LookupRequest) -> Result<SchemaRef> {
        let table = self.table(config.files.clone(), request).await;
        table.map(|found| found.schema).map_err(|e| e.at(&request.name))
    }

    async fn load(&self, config: LookupConfig, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        self.read(config.files, request).await.map_err(|e| e.at(&request.name))
    }
}
