//! What the source offers to copies and results: its side of `verify`, and the clean-up after an edit.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::datatypes::Schema;
use async_trait::async_trait;
use conveyor_model::plan::{Plan, SourcePlan};
use conveyor_model::replica::{ReplicaSource, Table, TableReader};
use conveyor_model::results::SourceTable;
use conveyor_model::settings::ConnectorSettings as _;
use conveyor_model::{PipelineId, Result};
use serde_json::Value;

use super::{Config, PostgresSource};
use crate::checksums::{self, Reader};
use crate::connection::Connection;
use crate::server::{READER, Server};
use crate::sql::{TableName, list, quoted, subquery};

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

    fn offers_tables(&self, config: &Value) -> bool {
        self.reads_changes(config)
    }

    fn offer_all_tables(&self, config: &mut Value) {
        if config.get("tables").is_none() {
            config["tables"] = vec!["*.*"].into();
        }
    }

    async fn answer(
        &self,
        sources: &[(Option<String>, &SourcePlan)],
        query: &str,
        (table, result): (&Table, &Schema),
    ) -> Result<Option<Box<dyn TableReader>>> {
        let (mut servers, mut with, mut schemas) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (name, source) in sources {
            let Some((changes, server)) = of_changes(source) else { return Ok(None) };
            let tables =
                changes.tables.iter().map(|text| TableName::parse(text)).collect::<Result<Vec<_>>>()?;
            match (name, &tables[..]) {
                (None, _) => schemas.extend(tables.iter().map(|table| quoted(&table.schema))),
                (Some(name), [only]) => {
                    with.push(format!("{} AS (SELECT * FROM {})", quoted(name), only.sql()))
                }
                (Some(_), _) => return Ok(None),
            }
            servers.insert(server.identity.clone(), server);
        }
        let (Some((_, server)), true) = (servers.pop_first(), servers.is_empty()) else { return Ok(None) };
        let connection = Connection::open_with(
            &server,
            &[crate::session::ISO_DATES, ("default_transaction_read_only", "on")],
        )
        .await?;
        let path = list(connection.value("SHOW search_path").await?.into_iter().chain(schemas));
        connection.set(&[("search_path", &path)]).await?;
        let with = if with.is_empty() { String::new() } else { format!("WITH {} ", list(with)) };
        Ok(Some(
            Reader::of_result(
                connection,
                &format!("{with}SELECT * FROM {}", subquery(query)),
                result,
                table.clone(),
            )
            .await?,
        ))
    }

    async fn check_capacity(&self, config: &Value, all: &[(&str, &Value)]) -> Result<()> {
        let Config { changes: Some(_), server, .. } = Config::from_config(config)? else { return Ok(()) };
        let (server, mut sources) = (Server::new(&server, READER)?, Vec::new());
        for (name, config) in all {
            let other = Config::from_config(config)?;
            if Server::new(&other.server, READER)?.identity == server.identity {
                sources.extend(other.changes.zip(Some(*name)));
            }
        }
        let sources = Vec::from_iter(sources.iter().map(|(settings, name)| (settings, *name)));
        crate::changes::probe_free(&Connection::open(&server).await?, &sources).await.map(drop)
    }

    async fn release(&self, previous: &SourcePlan, plan: &Plan) -> Option<String> {
        let (changes, server) = of_changes(previous)?;
        let slot = changes.slot_of(&plan.pipeline, &previous.name, &server);
        let uses_it = |now: &SourcePlan| {
            of_changes(now).is_some_and(|(of, server)| of.slot_of(&plan.pipeline, &now.name, &server) == slot)
        };
        if plan.sources().any(|(_, now)| uses_it(now)) {
            return None;
        }
        changes.release(&server, &slot, !SourceTable::all(&previous.full_schema).is_empty()).await
    }

    async fn tables(&self, config: &Value) -> Result<Option<Vec<Box<dyn TableReader>>>> {
        let Config { changes: Some(changes), server, .. } = Config::from_config(config)? else {
            return Ok(None);
        };
        let (connection, mut all) = (checksums::connect(&Server::new(&server, READER)?).await?, Vec::new());
        for table in changes.selected(&connection).await? {
            all.push(Box::new(Reader::open(&connection, table, false).await?) as _);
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

/// The settings and the server of a source of changes from PostgreSQL.
fn of_changes(source: &SourcePlan) -> Option<(crate::changes::Settings, Arc<Server>)> {
    let config = Config::from_config(&source.config).ok().filter(|_| source.connector == Config::NAME)?;
    config.changes.zip(Server::new(&config.server, READER).ok())
}
