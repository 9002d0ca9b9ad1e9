//! Reads a copy for `verify`.

use async_trait::async_trait;
use conveyor_connector_sdk::checksums::{self, Copy, Visit};
use conveyor_model::Result;
use conveyor_model::replica::{Table, TableReader};

use crate::client::Client;
use crate::relation::Relation;
use crate::result::Batches;
use crate::sql::TableName;
use crate::types::Type;
use crate::{codes, table};

pub(crate) async fn reader(
    client: &Client,
    name: TableName,
    original: &Table,
) -> Result<Option<Box<dyn TableReader>>> {
    let relation = match Relation::of_table(client.clone(), &name).await {
        Err(error) if error.code() == codes::CLICKHOUSE_NO_TABLE => return Ok(None),
        other => other?,
    };
    let columns = relation.columns.iter().filter(|(name, _)| name != table::VERSION);
    let columns = columns.map(|(name, kind)| (name.clone(), Type::parse(kind).readable().1, kind.clone()));
    let mut definition = checksums::definition(original, columns);
    (definition.schema, definition.name) = (name.database.unwrap_or_else(|| "default".to_owned()), name.name);
    definition.key.clone_from(&relation.order);
    Ok(Some(checksums::reader(definition, relation)))
}

#[async_trait]
impl Copy for Relation {
    async fn scan(&self, columns: &[String], visit: Visit<'_>) -> Result<()> {
        let mut batches = Batches::of(&self.client, self.select(columns.iter())?).await?;
        while let Some(rows) = batches.next().await? {
            visit(rows)?;
        }
        Ok(())
    }
}
