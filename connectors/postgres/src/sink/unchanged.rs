//! Completes updates that lack their [unchanged values](conveyor_model::replica::unchanged_columns).
//!
//! Dry runs skip them, because the values may be in rows that are not published yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{Array, AsArray, RecordBatch, StringViewArray};
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;

use super::merge::{self, BATCH};
use super::target::Target;
use crate::codes;
use crate::connection::Connection;
use crate::rows::broken;
use crate::sql::{joined, list, names, quoted};

/// The columns that a row lists as unchanged.
fn listed(lists: Option<&StringViewArray>, row: usize) -> Option<Vec<String>> {
    serde_json::from_str(lists.filter(|lists| lists.is_valid(row))?.value(row)).ok()
}

/// Like [`merge::load`], and takes each unchanged value from an earlier row or from the table.
pub(super) async fn load(connection: &Connection, target: &Target, rows: &RecordBatch) -> Result<Refused> {
    let text = |field: Option<usize>| rows.column(field?).as_string_view_opt();
    let lists = text(target.missing).filter(|lists| lists.null_count() < lists.len());
    let (Some(field), Some(lists), Some(changes)) = (target.missing, lists, text(target.change)) else {
        return merge::load(connection, target, rows).await;
    };
    let (mut lacking, mut others) = (BTreeMap::<String, Vec<usize>>::new(), Vec::from_iter(lists));
    for row in (0..rows.num_rows()).filter(|row| changes.value(*row) == "update") {
        for column in listed(Some(lists), row).unwrap_or_default() {
            lacking.entry(column).or_default().push(row);
            others[row] = None;
        }
    }
    lacking.retain(|name, _| target.columns.iter().any(|(_, column)| column.name == *name));
    let mut columns = rows.columns().to_vec();
    columns[field] = Arc::new(StringViewArray::from(others));
    let mut refused =
        merge::load(connection, target, &RecordBatch::try_new(rows.schema(), columns).map_err(broken)?)
            .await?;
    for (column, rows) in lacking {
        let why = format!(
            "the update has no value for `{column}`, and the table lacks its row, which must be inserted from the source"
        );
        let error = RowError::new(codes::POSTGRES_CHANGE, why).column(&column);
        let unknown = connection.rows(&fill(target, &column, &rows)).await?;
        refused.extend(
            unknown.iter().filter_map(|row| Some((row.get(0)?.parse::<usize>().ok()?, error.clone()))),
        );
    }
    Ok(refused)
}

/// Fills a column in these rows of [`BATCH`]. Removes and returns those for which no value is known.
fn fill(target: &Target, column: &str, rows: &[usize]) -> String {
    let (column, key, rows, table) = (quoted(column), names(&target.key), list(rows), target.table.only());
    let same = joined(target.key.iter().map(|name| format!("stored.{0} = b.{0}", quoted(name))), " AND ");
    format!(
        "WITH conveyor_found AS (
            SELECT b.conveyor_row AS at, CASE WHEN conveyor_known IS NULL THEN stored.{column} ELSE earlier.{column} END AS value,
                coalesce(earlier.conveyor_action = 'w', stored.ctid IS NOT NULL) AS known
            FROM (SELECT conveyor_row, {key}, max(conveyor_row) FILTER (WHERE conveyor_row <> ALL ('{{{rows}}}'))
                    OVER (PARTITION BY {key} ORDER BY conveyor_row) AS conveyor_known FROM {BATCH}) b
                LEFT JOIN {BATCH} earlier ON earlier.conveyor_row = conveyor_known LEFT JOIN {table} stored ON {same}
            WHERE conveyor_known IS DISTINCT FROM b.conveyor_row),
        conveyor_filled AS (UPDATE {BATCH} SET {column} = f.value FROM conveyor_found f WHERE conveyor_row = f.at AND f.known)
        DELETE FROM {BATCH} USING conveyor_found f WHERE conveyor_row = f.at AND NOT f.known RETURNING conveyor_row"
    )
}
