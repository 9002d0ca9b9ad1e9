//! Finds the grants that a sink's user lacks, for the connection test.

use conveyor_model::{Error, Result};

use super::attempts;
use super::config::{Config, WriteMode};
use crate::client::Client;
use crate::codes;
use crate::sql::{TableName, quoted};
use crate::table::Table;

/// Servers before 24.11 refuse the statement.
async fn is_missing(client: &Client, grant: &str) -> bool {
    client
        .text(client.post(&[]).body(format!("CHECK GRANT {grant}")))
        .await
        .is_ok_and(|has| has.trim() == "0")
}

/// Those of these grants that the user lacks for the tables of attempts.
async fn missing_beside(client: &Client, config: &Config, grants: &[&str]) -> Result<Vec<String>> {
    let (name, mut missing) = (config.name()?, Vec::new());
    let database: String = client.value(&format!("SELECT {}", name.database_value())).await?;
    let attempt = TableName { name: format!("{}0", attempts::PREFIX), ..name };
    for grant in grants {
        if is_missing(client, &format!("{grant} ON {attempt}")).await {
            missing.push(format!("{grant} ON {}.*", quoted(&database)));
        }
    }
    Ok(missing)
}

/// Whether the user may replace the table of a result.
pub(super) async fn can_exchange(client: &Client, config: &Config) -> Result<bool> {
    let grants = ["SELECT", "INSERT", "CREATE TABLE", "DROP TABLE", "ALTER COLUMN"];
    Ok(missing_beside(client, config, &grants).await?.is_empty())
}

/// A rebuild fills another table of the same database, and exchanges the two.
pub(super) async fn check(client: &Client, config: &Config, is_rebuild: bool) -> Result<()> {
    let mut missing = Vec::new();
    for name in [config.ledger()?].into_iter().chain((!config.has_many()).then_some(config.name()?)) {
        let (table, is_ledger) = (Table::describe(client, &name).await?, name == config.ledger()?);
        let is_counted = table.as_ref().is_none_or(Table::marks_inserts) && config.existing.is_none();
        let needed = [
            ("INSERT", true),
            ("SELECT", is_ledger || is_counted || config.mode != WriteMode::Append),
            ("CREATE TABLE", table.is_none() && (is_ledger || config.create)),
        ];
        for (grant, _) in needed.into_iter().filter(|(_, is_needed)| *is_needed) {
            let grant = format!("{grant} ON {name}");
            missing.extend(is_missing(client, &grant).await.then_some(grant));
        }
    }
    if is_rebuild {
        missing.extend(
            missing_beside(client, config, &["SELECT", "INSERT", "CREATE TABLE", "DROP TABLE"]).await?,
        );
    }
    if missing.is_empty() {
        return Ok(());
    }
    let (user, grants) = (quoted(client.value::<String>("SELECT currentUser()").await?), missing.join(", "));
    Err(Error::bad_input(codes::CLICKHOUSE_REFUSED, format!("the user {user} lacks the grants {grants}"))
        .help(format!("run: GRANT {grants} TO {user}")))
}
