//! Decides whether a repeated insert puts each row in the same partition again.

use arrow::array::RecordBatch;
use conveyor_model::Result;

use crate::client::Client;
use crate::codes;
use crate::sql::{TableName, list};
use crate::table::{Column, Table};

/// With these, the server refuses a query that has a non-deterministic function.
const ONLY_DETERMINISTIC: [(&str, &str); 4] = [
    ("use_query_cache", "1"),
    ("enable_reads_from_query_cache", "0"),
    ("enable_writes_to_query_cache", "1"),
    ("query_cache_nondeterministic_function_handling", "throw"),
];

/// False if a default such as `now()` or `rand()` decides the partitions, and if the server does not say whether one does.
pub(super) async fn are_repeatable(
    client: &Client,
    name: &TableName,
    table: &Table,
    rows: &RecordBatch,
) -> Result<bool> {
    let defaults = deciding_defaults(&table.columns, rows);
    if defaults.is_empty() {
        return Ok(true);
    }
    let query =
        format!("SELECT tuple({}) FROM {name} LIMIT 0", list(defaults.into_iter().map(str::to_owned)));
    match client.run(&ONLY_DETERMINISTIC, query).await {
        Err(error) if error.code() == codes::CLICKHOUSE_REFUSED => Ok(false),
        answer => answer.map(|()| true),
    }
}

/// The defaults that the server computes for the partition key of these rows, and those of the columns that they may name.
fn deciding_defaults<'c>(columns: &'c [Column], rows: &RecordBatch) -> Vec<&'c str> {
    let is_sent =
        |column: &Column| rows.column_by_name(&column.name).is_some_and(|all| all.null_count() == 0);
    let mut computed = Vec::from_iter(columns.iter().filter(|column| column.has_default && !is_sent(column)));
    let mut deciding = Vec::<&str>::new();
    while let Some(at) = computed.iter().position(|column| {
        column.is_in_partition_key || deciding.iter().any(|default| may_name(default, &column.name))
    }) {
        deciding.push(&computed.remove(at).default);
    }
    deciding
}

/// Whether an expression has each word of a name, so that quotes and escapes cannot hide it.
fn may_name(expression: &str, column: &str) -> bool {
    let words = |text| str::split(text, |c: char| !c.is_ascii_alphanumeric() && c != '_');
    words(column).all(|word| word.is_empty() || words(expression).any(|other| other == word))
}
