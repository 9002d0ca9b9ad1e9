//! The source's side of `verify`.

use async_trait::async_trait;
use conveyor_model::plan::SourcePlan;
use conveyor_model::replica::{ReplicaSource, Table, TableReader};
use conveyor_model::settings::ConnectorSettings as _;
use conveyor_model::{PipelineId, Result};
use serde_json::Value;

use super::{Config, PostgresSource};
use crate::checksums::{self, Reader};
use crate::connection::Connection;
use crate::server::{READER, Server};
use crate::sql::TableName;

#[async_trait]
impl ReplicaSource for PostgresSource {
    fn has_one_log(&self) -> bool {
        true
    }

    fn marks_rejected(&self, config: &Value) -> bool {
        self.reads_changes(config)
    }

    fn reads_changes(&self, config: &Value) -> bool {
        config["query"].is_null()
    }

    async fn tables(&self, config: &Value) -> Result<Option<Vec<Box<dyn TableReader>>>> {
        let Config { changes: Some(changes), server, .. } = Config::from_config(config)? else {
            return Ok(None);
        };
        let (connection, mut all) = (checksums::connect(&Server::new(&server, READER)?).await?, Vec::new());
        for table in changes.selected(&connection).await? {
            all.push(Reader::open(&connection, table, false).await?);
        }
        Ok(Some(all))
    }

    async fn copy_again(&self, pipeline: &PipelineId, source: &SourcePlan, table: &Table) -> Result<bool> {
        let Config { changes: Some(changes), server, .. } = Config::from_config(&source.config)? else {
            return Ok(false);
        };
        let connection = Connection::open(&Server::new(&server, READER)?).await?;
        let table = TableName { schema: table.schema.clone(), name: table.name.clone() };
        changes.request_copy(&connection, pipeline, &source.name, &table).await.map(|()| true)
    }
}
