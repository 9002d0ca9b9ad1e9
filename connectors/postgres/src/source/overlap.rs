//! Finds out whether a source reads the table that a sink replaces.

use conveyor_model::Result;
use conveyor_model::settings::ConnectorSettings as _;
use serde_json::Value;

use super::Config;
use crate::connection::Connection;
use crate::server::{READER, Server};
use crate::sql::{TableName, subquery};

/// Whether a source with these settings reads a table of the database `of`, also through a view. The settings of a lookup give false.
pub(crate) async fn reads_table(config: &Value, of: &Server, table: &TableName) -> Result<bool> {
    let Ok(config) = Config::from_config(config) else { return Ok(false) };
    let server = Server::new(&config.server, READER)?;
    if server.identity != of.identity {
        return Ok(false);
    }
    let Some(query) = &config.query else {
        return Ok(config.changes.is_some_and(|changes| changes.reads(&table.to_string())));
    };
    // The server locks each table of a query while it plans it.
    let probe = format!(
        "SELECT FROM {} LIMIT 0; SELECT EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND relation = (SELECT oid {}))",
        subquery(&query.query),
        table.in_catalog()
    );
    let connection = Connection::open_with(&server, &[("default_transaction_read_only", "on")]).await?;
    Ok(connection.value(&probe).await?.as_deref() == Some("t"))
}
