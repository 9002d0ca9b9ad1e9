//! Finds rows that were read and that a start without a position would not read again.

use conveyor_model::Result;
use conveyor_model::source::{EarlierInput, SourceCheckpoint, SourceContext};

use super::Config;
use super::feed::Stored;
use crate::connection::Connection;
use crate::query::Progress;
use crate::server::{READER, Server};
use crate::sql::{nullable, quoted, subquery};

/// A query without `incremental` has none: its current result takes the place of the earlier one.
pub(super) async fn find(
    config: &Config,
    context: &SourceContext,
    earlier: &EarlierInput,
) -> Result<Option<String>> {
    let Some(query) = &config.query else {
        let why = "a new snapshot has the current rows, and not the changes that were read";
        return Ok((!earlier.is_single_run).then(|| why.to_owned()));
    };
    let Some(name) = &query.incremental else { return Ok(None) };
    let rows = rows_up_to(config, &query.query, name, context).await?;
    Ok(earlier.missing_rows(rows, name))
}

/// Like [`find`], for the rows since a savepoint. A query reads the current rows from the saved value on.
pub(super) async fn since(
    config: &Config,
    (then, saved): &SourceCheckpoint,
    (now, earlier): &SourceCheckpoint,
) -> Result<Option<String>> {
    let Some(query) = &config.query else {
        return Ok(Some("a replication slot does not keep the changes that were read".to_owned()));
    };
    let Some(name) = query.incremental.as_ref().filter(|_| earlier.is_output_removed) else {
        return Ok(None);
    };
    let before = match saved.rows {
        0 => 0,
        _ => rows_up_to(config, &query.query, name, then).await?,
    };
    let all = rows_up_to(config, &query.query, name, now).await?;
    Ok(earlier.missing_rows_since(saved, before, all, name))
}

/// The number of rows that the query has now, up to the saved value of the column `incremental`.
async fn rows_up_to(config: &Config, query: &str, incremental: &str, context: &SourceContext) -> Result<u64> {
    let position = context.restore.get(config.reading().split()).map(|state| &state.position);
    let column = quoted(incremental);
    let last = nullable(Stored::<Progress>::of(position)?.at.value.as_deref());
    let server = Server::new(&config.server, READER)?;
    let connection = Connection::open_with(&server, &[("default_transaction_read_only", "on")]).await?;
    let count =
        format!("SELECT count(*) FROM {} WHERE {column} IS NULL OR {column} <= {last}", subquery(query));
    let rows = connection.value(&count).await?.and_then(|rows| rows.parse().ok());
    Ok(rows.unwrap_or(0))
}
