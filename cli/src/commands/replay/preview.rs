//! The result of a replay's dry run as text.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use arrow::util::pretty::pretty_format_batches;
use conveyor_api::repair::Preview;
use conveyor_api::rows::Rows;
use conveyor_model::text::truncated;
use serde_json::Value;

pub(super) fn text(preview: &Preview) -> String {
    let mut lines = Vec::from_iter(
        table("before", &preview.before).into_iter().chain(table("after the correction", &preview.after)),
    );
    lines.extend(
        preview.outputs.iter().filter_map(|output| table(&format!("at {}", output.sink), &output.sample)),
    );
    lines.extend(
        preview
            .outputs
            .iter()
            .map(|output| format!("{} rows would pass and reach {}", output.rows, output.sink)),
    );
    lines.push(format!(
        "{} would fail again",
        preview.failures.iter().map(|failure| failure.rows).sum::<u64>()
    ));
    lines.extend(preview.failures.iter().map(|failure| {
        format!("  {} at {} [{}] {}", failure.rows, failure.step, failure.code, failure.message)
    }));
    lines.join("\n")
}

fn table(title: &str, Rows { columns, rows, .. }: &Rows) -> Option<String> {
    let cell = |value: &Value| {
        truncated(&value.as_str().map_or_else(|| value.to_string(), str::to_owned), 60)
            .replace(char::is_control, "·")
    };
    let column = |at: usize| {
        Arc::new(StringArray::from_iter_values(rows.iter().map(|row| cell(&row[at])))) as ArrayRef
    };
    let all =
        RecordBatch::try_from_iter(columns.iter().enumerate().map(|(at, named)| (&named.name, column(at))));
    Some(format!("{title}:\n{}", pretty_format_batches(&[all.ok().filter(|_| !rows.is_empty())?]).ok()?))
}
