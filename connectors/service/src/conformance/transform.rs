//! Checks of a transform.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::FieldRef;
use conveyor_model::facts::message::Remark;
use conveyor_model::transform::{Answer, CallError, Transform, TransformContext, TransformRequest};

use super::compare::{self, Results};
use super::{Miss, STAGE, Seen, Suite, fail, output_schema, sample, skip, wire};
use crate::flight::transform::indexed;

/// Stands for the output of a row that failed.
const FAILED: &str = "an error";
/// The most rows that are sent to get a large answer.
const MANY_ROWS: usize = 8192;

pub(super) async fn check(suite: &Suite) -> Option<()> {
    let (transform, rows) = suite.keep("schema", suite.with_input_hint(open(suite).await))?;
    let expected = suite.keep("answer", suite.with_input_hint(first_answer(&*transform, &rows).await))?;
    let repeatable = compare::check(suite, &rows, &expected, |rows| results(&*transform, rows)).await;
    if suite.is_flight() {
        if repeatable.is_some() {
            suite.record("split-request", split_request(suite, &rows, &expected).await);
        }
        suite.record("message-size", message_size(suite, &rows).await);
    }
    Some(())
}

/// The transform, and the columns of the sample that it reads.
async fn open(suite: &Suite) -> Seen<((Arc<dyn Transform>, RecordBatch), String)> {
    let rows = suite.rows();
    let declared = if suite.is_flight() { undeclared_columns(suite, &rows).await? } else { Vec::new() };
    let note =
        if declared.is_empty() { "" } else { "; it declares none, so manifests must list them in `schema`" };
    let request = TransformRequest {
        name: STAGE.into(),
        config: suite.settings.clone(),
        input: rows.schema(),
        declared,
    };
    let described = suite.adapter().describe_transform(&suite.service, &request).await?;
    let rows = select(&rows, &described.reads)?;
    let seen = format!("returns {}{note}", compare::columns(&described.output));
    let context = TransformContext {
        pipeline: suite.pipeline.clone(),
        name: STAGE.into(),
        config: described.config,
        input: rows.schema(),
        output: described.output,
        subtask: 0,
        clock: suite.clock.clone(),
    };
    Ok(((suite.adapter().open_transform(suite.service.clone(), context).await?, rows), seen))
}

/// The columns of an answer, if the description has none.
async fn undeclared_columns(suite: &Suite, rows: &RecordBatch) -> Seen<Vec<FieldRef>> {
    let description = suite.describe_stage(Some(rows.schema_ref())).await?;
    if output_schema(&description)?.is_some() {
        return Ok(Vec::new());
    }
    let rows = if description.input_columns.is_empty() {
        rows.clone()
    } else {
        select(rows, &description.input_columns)?
    };
    let answer = wire::exchange(suite, wire::call(suite, "transform"), &[indexed(&rows)]).await?;
    let Some(batch) = answer.batches.first() else {
        return fail("it declares no `outputSchema`, and its answer has no rows to take the columns from");
    };
    super::declared(&batch.schema())
}

fn select(rows: &RecordBatch, names: &[String]) -> Seen<RecordBatch> {
    let indices = names.iter().map(|name| rows.schema().index_of(name)).collect::<Result<Vec<_>, _>>()?;
    Ok(rows.project(&indices)?)
}

async fn answer(transform: &dyn Transform, rows: &RecordBatch) -> Seen<Answer> {
    transform.call(&sample::batch(rows)).await.map_err(|error| match error {
        CallError::Raised(error) | CallError::Lost(error) => {
            Miss::Failed(error.without_help(Remark::TestService).to_owned())
        }
        CallError::Failed(error) => error.into(),
    })
}

async fn results(transform: &dyn Transform, rows: RecordBatch) -> Seen<Results> {
    by_input_row(&answer(transform, &rows).await?, rows.num_rows())
}

fn by_input_row(answer: &Answer, rows: usize) -> Seen<Results> {
    let mut results = vec![Vec::new(); rows];
    for (batch, origins) in &answer.rows {
        for (line, origin) in compare::lines(batch)?.into_iter().zip(origins.values()) {
            results[*origin as usize].push(line);
        }
    }
    for (row, _) in &answer.failed {
        results[*row as usize].push(FAILED.to_owned());
    }
    results.iter_mut().for_each(|lines| lines.sort());
    Ok(results)
}

async fn first_answer(transform: &dyn Transform, rows: &RecordBatch) -> Seen<(Results, String)> {
    let (answer, sent) = (answer(transform, rows).await?, rows.num_rows());
    let returned: usize = answer.rows.iter().map(|(batch, _)| batch.num_rows()).sum();
    match answer.failed.first() {
        Some((_, error)) if returned == 0 => {
            fail(format!("no row came back; the first error is: {}", error.message))
        }
        None if returned == 0 => skip("all rows were filtered out; give some that are not with --input FILE"),
        _ => {
            let seen = format!("{sent} rows sent, {returned} returned, {} failed", answer.failed.len());
            Ok((by_input_row(&answer, sent)?, seen))
        }
    }
}

async fn split_request(suite: &Suite, rows: &RecordBatch, expected: &Results) -> Seen {
    let answer = wire::exchange(suite, wire::call(suite, "transform"), &wire::halves(&indexed(rows))).await?;
    let (found, expected) =
        (answer.rows() + answer.errors.len(), expected.iter().map(Vec::len).sum::<usize>());
    if found != expected {
        return fail(format!(
            "a request in two batches gives {found} rows and errors, but {expected} in one. Read all batches of a call"
        ));
    }
    Ok("a request in two batches gives the same rows".to_owned())
}

/// Repeats the rows until the answer exceeds a small limit.
async fn message_size(suite: &Suite, rows: &RecordBatch) -> Seen {
    let mut call = wire::call(suite, "transform");
    call.max_message_bytes = wire::SMALL_MESSAGE as u64;
    let mut count = 512;
    while count <= MANY_ROWS {
        let copies = count.div_ceil(rows.num_rows());
        let many = indexed(&concat_batches(&rows.schema(), std::iter::repeat_n(rows, copies))?);
        let answer = wire::exchange(suite, call.clone(), &[many]).await?;
        if answer.sizes.total > 2 * wire::SMALL_MESSAGE {
            return answer.sizes.check();
        }
        count *= 4;
    }
    skip("the answers are too small to need splitting")
}
