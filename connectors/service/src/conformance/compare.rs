//! Checks that the result for a row does not depend on the call that has it.

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use conveyor_model::types::type_name;
use futures::future::try_join_all;

use super::{Seen, Suite, fail, skip};

/// Calls that are made at the same time, as a pipeline does by default.
const AT_ONCE: usize = 8;

/// For each input row, its output rows as text, sorted.
pub(super) type Results = Vec<Vec<String>>;

/// Each row as text: `(1, a, null)`.
pub(super) fn lines(rows: &RecordBatch) -> Seen<Vec<String>> {
    let options = FormatOptions::new().with_null("null").with_display_error(true);
    let columns = rows.columns().iter().map(|column| ArrayFormatter::try_new(column, &options));
    let columns = columns.collect::<Result<Vec<_>, _>>()?;
    let line =
        |row| columns.iter().map(|column| column.value(row).to_string()).collect::<Vec<_>>().join(", ");
    Ok((0..rows.num_rows()).map(|row| format!("({})", line(row))).collect())
}

/// `id int64, name string`.
pub(super) fn columns(schema: &Schema) -> String {
    let all =
        schema.fields().iter().map(|field| format!("{} {}", field.name(), type_name(field.data_type())));
    all.collect::<Vec<_>>().join(", ")
}

/// Rows for a message, cut to a readable length.
pub(super) fn shown(rows: &[String]) -> String {
    let text = if rows.is_empty() { "no row".to_owned() } else { rows.join(" ") };
    let end = text.floor_char_boundary(200);
    format!("{}{}", &text[..end], if end < text.len() { " …" } else { "" })
}

/// Sends the rows again, then one by one, then in concurrent calls, and compares with `expected`. `None` unless all agree.
pub(super) async fn check<F: Future<Output = Seen<Results>>>(
    suite: &Suite,
    rows: &RecordBatch,
    expected: &Results,
    call: impl Fn(RecordBatch) -> F,
) -> Option<()> {
    let alone = async {
        if call(rows.clone()).await? != *expected {
            return skip("the same call gave another result the second time, so results cannot be compared");
        }
        for (row, expected) in expected.iter().enumerate() {
            let found = call(rows.slice(row, 1)).await?.concat();
            if found != *expected {
                return fail(format!(
                    "row {row} gives {} alone, but {} with the others. Batches are cut anywhere, so the result for a row must \
                     not depend on other rows",
                    shown(&found),
                    shown(expected)
                ));
            }
        }
        Ok("each row gives the same result alone".to_owned())
    };
    suite.record("single-rows", alone.await)?;
    let concurrent = async {
        let count = rows.num_rows();
        let starts = (0..AT_ONCE).map(|index| index % count);
        let answers =
            try_join_all(starts.clone().map(|start| call(rows.slice(start, count - start)))).await?;
        if starts.zip(answers).any(|(start, answer)| answer != expected[start..]) {
            return fail(
                "concurrent calls give other results than the same calls in turn. Keep no rows in shared variables",
            );
        }
        Ok(format!("{AT_ONCE} calls at once give the same results"))
    };
    suite.record("concurrent-calls", concurrent.await)
}
