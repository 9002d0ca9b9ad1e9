//! Finds rows that were read and that a start without a position would not read again.

use conveyor_model::Result;
use conveyor_model::source::{EarlierInput, SourceContext};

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
    let position = context.restore.get(config.reading().split()).map(|state| &state.position);
    let (column, last) = (quoted(name), nullable(Stored::<Progress>::of(position)?.at.value.as_deref()));
    let server = Server::new(&config.server, READER)?;
    let connection = Connection::open_with(&server, &[("default_transaction_read_only", "on")]).await?;
    let count = format!(
        "SELECT count(*) FROM {} WHERE {column} IS NULL OR {column} <= {last}",
        subquery(&query.query)
    );
    let rows = connection.value(&count).await?.and_then(|rows| rows.parse().ok());
    Ok(earlier.missing_rows(rows.unwrap_or(0), name))
}
