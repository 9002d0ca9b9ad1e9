//! The page of functions. `functions.txt` has the names, a sentence and an example of each, and the results come from evaluating the examples.

use std::fmt::Write as _;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use arrow::array::{ArrayRef, RecordBatch, UnionBuilder};
use arrow::datatypes::Int64Type;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use conveyor_expr::Expr;
use conveyor_expr::dialect::{Dialect, Translator};
use conveyor_model::facts::SqlDialect;

const START: &str = "# Functions\n\nEvery step, condition, query and correction can call these functions. The results are those of the default dialect.\n\
    See also the [aggregate functions](steps/aggregate.md), and [`now()` and `current_date`](../sql.md#days-and-times).\n";

pub(super) fn page() -> Result<String> {
    let (mut text, mut left) = (START.to_owned(), conveyor_expr::function_list());
    let name_of = |syntax: &str| syntax.split(['(', ' ']).next().unwrap_or_default().to_owned();
    for line in include_str!("functions.txt").lines() {
        if line.starts_with('#') {
            writeln!(text, "\n#{line}\n\n| function | meaning | example | result |\n|---|---|---|---|")?;
            continue;
        }
        let [names, sentence, example] = line.split(" | ").collect::<Vec<_>>()[..] else {
            bail!("write `NAMES | SENTENCE | EXAMPLE`, not `{line}`")
        };
        let mut all = Vec::new();
        for name in names.split(' ') {
            let (.., aliases) = left
                .extract_if(.., |(_, syntax, _)| name_of(syntax) == name)
                .last()
                .with_context(|| format!("there is no function `{name}`"))?;
            all.extend([name.to_owned()].into_iter().chain(aliases));
        }
        writeln!(
            text,
            "| `{}` | {sentence} | `{example}` | `{}` |",
            all.join("`, `"),
            result(example).context(example)?
        )?;
    }
    ensure!(left.is_empty(), "functions.txt lacks {left:?}");
    Ok(text)
}

fn result(example: &str) -> Result<String> {
    let mut union = UnionBuilder::new_dense();
    union.append::<Int64Type>("long", 7)?;
    let row = RecordBatch::try_from_iter([("u", Arc::new(union.build()?) as ArrayRef)])?;
    let dialect = Dialect::from(SqlDialect::DuckDb);
    let compile = |sql: &str| {
        Expr::compile(&Translator::new(&dialect, row.schema_ref()).expression(sql)?, row.schema_ref())
    };
    let value = compile(example)?;
    let value = if value.data_type().is_temporal() {
        compile(&format!("CAST({example} AS VARCHAR)"))?
    } else {
        value
    }
    .evaluate(&row);
    ensure!(value.failures.is_empty(), "{:?}", value.failures);
    Ok(ArrayFormatter::try_new(&value.values, &FormatOptions::new().with_null("NULL"))?.value(0).to_string())
}
