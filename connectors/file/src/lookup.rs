//! Files as lookup tables: the same readers as the source's, and no tolerance for rows that do not parse.

use std::sync::{Arc, LazyLock};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_formats::RejectedRecord;
use conveyor_formats::read::ReadRequest;
use conveyor_model::connector::ConnectorSpec;
use conveyor_model::lookup::{LookupConnector, LookupRequest};
use conveyor_model::plan::Mode;
use conveyor_model::predicate::Predicate;
use conveyor_model::secret::Secrets;
use conveyor_model::{Error, Result};
use conveyor_objects::EnvSecrets;

use crate::base::fields::{format_fields, store_fields};
use crate::read::discover::{self, Found};
use crate::read::quarantine::Known;
use crate::read::split::Split;
use crate::read::{self, Next};
use crate::watch::source::project;

/// Rows of one batch of a table.
const BATCH_ROWS: usize = 8192;

static SPEC: LazyLock<ConnectorSpec> = LazyLock::new(|| ConnectorSpec {
    name: "file",
    doc: "A table in files: CSV, NDJSON, Parquet, Arrow IPC or Avro, local or in an object store.",
    fields: [format_fields(), store_fields()].into_iter().flatten().collect::<Vec<_>>().leak(),
});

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
    async fn table(&self, request: &LookupRequest) -> Result<Found> {
        discover::look(&request.config, &*self.secrets, &request.declared, Mode::Job, &Known::default()).await
    }

    async fn read(&self, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        let Found { config, files, schema: full_schema, .. } = self.table(request).await?;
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
            }
        }
        Ok(table)
    }
}

fn bad_row(url: &str, bad: &RejectedRecord) -> Error {
    let column = bad.error.column.as_ref().map_or_else(String::new, |c| format!(", column `{c}`"));
    Error::bad_input("lookup-row", "a row of the lookup table cannot be read")
        .because(format!("{} [{}]{column}", bad.error.message, bad.error.code))
        .in_split(url)
        .at_position(bad.offset)
        .help("correct the row, or declare another type for its column: a table with holes would enrich wrongly")
}

#[async_trait]
impl LookupConnector for FileLookup {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn newer(&self, config: &serde_json::Value) -> Vec<String> {
        crate::settings::newer("lookup file", config)
    }

    async fn discover(&self, request: &LookupRequest) -> Result<SchemaRef> {
        let table = self.table(request).await;
        table.map(|found| found.schema).map_err(|e| e.at(&request.name))
    }

    async fn load(&self, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        self.read(request).await.map_err(|e| e.at(&request.name))
    }
}
