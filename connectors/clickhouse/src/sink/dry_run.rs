//! Has the server test the rules that only it knows, while rows can still become dead letters.

use arrow::array::RecordBatch;
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;

use super::layout::Layout;
use crate::client::{Client, exception};
use crate::codes;
use crate::sql::{list, quoted};
use crate::table::Table;

/// The table's constraints, and that the arrays of a `Nested` column are equally long.
fn conditions(layout: &Layout, table: &Table) -> Vec<String> {
    let arrays = layout.columns.iter().filter(|(_, kind)| kind.starts_with("Array("));
    let mut members: Vec<_> =
        arrays.filter_map(|(name, _)| Some((name.split_once('.')?.0, quoted(name)))).collect();
    members.sort();
    let pairs = members.windows(2).filter(|pair| pair[0].0 == pair[1].0);
    pairs.map(|pair| format!("length({}) = length({})", pair[0].1, pair[1].1)).chain(table.checks()).collect()
}

/// The rows that fail a condition, or whose JSON the server does not take. Without either, nothing is sent.
pub(super) async fn rejected(
    client: &Client,
    layout: &Layout,
    table: &Table,
    rows: &RecordBatch,
) -> Result<Refused> {
    let all = conditions(layout, table);
    if rows.num_rows() == 0 || all.is_empty() && !layout.columns.iter().any(|(_, kind)| kind.contains("JSON"))
    {
        return Ok(Refused::new());
    }
    let structure = list(layout.columns.iter().map(|(name, kind)| format!("{} {kind}", quoted(name))));
    // Returns a line with 0 or 1 for each row.
    let test = |conditions: &[String], rows: RecordBatch| {
        let query = format!(
            "SELECT ifNull(1 AND ({}), 0) = 1 FROM conveyor_rows SETTINGS max_threads = 1",
            conditions.join(") AND (")
        );
        let request = client.post_with(&query, &structure, &rows);
        async { client.text(request?).await.and_then(|text| exception(&text).map_or(Ok(text), Err)) }
    };
    let mut usable = vec!["1".to_owned()];
    test(&usable, rows.slice(0, 0)).await?;
    for condition in all {
        match test(std::slice::from_ref(&condition), rows.slice(0, 0)).await {
            // It uses a column that the server fills in.
            Err(error) if error.code() == codes::CLICKHOUSE_REFUSED => {}
            other => usable.push(other.map(|_| condition)?),
        }
    }
    let failed = RowError::new(
        codes::CLICKHOUSE_VALUE,
        format!("{} requires {:.300}", layout.table, usable[1..].join(", and ")),
    );
    let (mut refused, mut open) = (Refused::new(), vec![(0, rows.num_rows())]);
    while let Some((start, count)) = open.pop() {
        match test(&usable, rows.slice(start, count)).await {
            Ok(text) => refused.extend(
                text.lines()
                    .zip(start..start + count)
                    .filter(|(line, _)| *line == "0")
                    .map(|(_, row)| (row, failed.clone())),
            ),
            Err(error) if error.code() != codes::CLICKHOUSE_REFUSED => return Err(error),
            Err(error) if count == 1 => refused.push((
                start,
                RowError::new(codes::CLICKHOUSE_VALUE, error.cause_text().unwrap_or_default()),
            )),
            Err(_) => open.extend([(start, count / 2), (start + count / 2, count - count / 2)]),
        }
    }
    Ok(refused)
}
