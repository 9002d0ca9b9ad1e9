//! Checks of a sink. What it stores cannot be seen from outside, so they judge its answers and its ledger.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{NoStaging, SinkContext, SinkRequest};
use conveyor_model::{Epoch, Incarnation};

use super::{STAGE, Seen, Suite, fail, sample, wire};
use crate::contract::{Call, Ledger, Stage, action};
use crate::failure::Failure;

pub(super) async fn check(suite: &Suite) -> Option<()> {
    let rows = suite.rows();
    let has_ledger = suite.keep("schema", suite.with_input_hint(describe(suite, &rows).await))?;
    if !has_ledger {
        return suite.record("write", suite.with_input_hint(write(suite, &rows).await));
    }
    suite.record("empty-ledger", empty_ledger(suite).await)?;
    let rows = suite.keep("check", suite.with_input_hint(accepted(suite, &rows).await))?;
    suite.record("commit", commit_epochs(suite, &rows).await)?;
    suite.record("separate-ledgers", separate_ledgers(suite).await);
    suite.record("repeated-commit", repeated_commit(suite, &rows).await)?;
    suite.record("partial-commit", partial_commit(suite, &rows).await)
}

pub(super) fn request(suite: &Suite, rows: &RecordBatch) -> SinkRequest {
    SinkRequest {
        pipeline: suite.pipeline.clone(),
        name: STAGE.into(),
        config: suite.settings.clone(),
        schema: rows.schema(),
        mode: Mode::Job,
        delivery: Delivery::ExactlyOnce,
    }
}

/// Whether it keeps a ledger.
async fn describe(suite: &Suite, rows: &RecordBatch) -> Seen<(bool, String)> {
    let has_ledger =
        suite.adapter().describe_sink(&suite.service, &request(suite, rows)).await?["ledger"] == true;
    let guarantee = if has_ledger { "exactly once" } else { "at least once" };
    Ok((has_ledger, format!("takes {}, {guarantee}", super::compare::columns(&rows.schema()))))
}

async fn write(suite: &Suite, rows: &RecordBatch) -> Seen {
    let sent = rows.num_rows();
    suite.about_to(&format!("write {sent} rows to the sink"))?;
    let context = SinkContext {
        pipeline: suite.pipeline.clone(),
        name: STAGE.into(),
        config: suite.settings.clone(),
        schema: rows.schema(),
        incarnation: Incarnation(1),
        mode: Mode::Job,
        delivery: Delivery::AtLeastOnce,
        subtask: 0,
        parallelism: 1,
        forgotten: None,
        clock: suite.clock.clone(),
        rebuild: None,
        earlier_output: Default::default(),
    };
    let mut sink = suite.adapter().open_sink(suite.service.clone(), context, Arc::new(NoStaging)).await?;
    let writing = async {
        let refused = sink.write(sample::batch(rows)).await?;
        sink.prepare(Epoch(1)).await.map(|_| refused)
    };
    // A sink's client would wait and call again without end.
    let timeout = suite.service.settings.calls.timeout;
    let Ok(refused) = tokio::time::timeout(timeout, writing).await else {
        return fail(format!("it has not written the rows within {timeout:?}"));
    };
    let refused = refused?;
    match refused.first() {
        Some((_, error)) if refused.len() == sent => {
            fail(format!("all rows failed; the first error is: {}", error.message))
        }
        _ => Ok(format!("{sent} rows sent, {} failed", refused.len())),
    }
}

async fn ledger(suite: &Suite, stage: &Stage) -> Seen<Ledger> {
    Ok(wire::query(&suite.lease, action::LEDGER, stage).await?)
}

fn entry(epoch: u64, owner: &str) -> Ledger {
    Ledger { epoch, owner: owner.to_owned() }
}

/// The ledger after [`commit_epochs`].
fn last() -> Ledger {
    entry(5, r#"{"start": 2}"#)
}

fn shown(ledger: &Ledger) -> String {
    format!("epoch {} of the owner `{}`", ledger.epoch, ledger.owner)
}

async fn empty_ledger(suite: &Suite) -> Seen {
    match ledger(suite, &suite.stage).await? {
        found if found == Ledger::default() => Ok("a new pipeline has an empty ledger".to_owned()),
        found => fail(format!(
            "a new pipeline has {}. Keep one ledger for each pipeline and sink name",
            shown(&found)
        )),
    }
}

/// The rows that pass `check`.
async fn accepted(suite: &Suite, rows: &RecordBatch) -> Seen<(RecordBatch, String)> {
    let sent = rows.num_rows();
    suite.about_to(&format!("write {sent} rows to the sink twice, and an entry to its ledger"))?;
    let errors = wire::exchange(suite, wire::call(suite, "check"), &wire::halves(rows)).await?.errors;
    if let Some(error) = errors.iter().find(|error| error.row as usize >= sent) {
        return fail(format!(
            "an error names row {} of {sent} rows. Rows count from 0, across all batches of a call",
            error.row
        ));
    }
    let keep: BooleanArray =
        (0..sent).map(|row| Some(errors.iter().all(|error| error.row as usize != row))).collect();
    match errors.first() {
        Some(error) if keep.true_count() == 0 => {
            fail(format!("all rows failed; the first error is: {}", error.message))
        }
        _ => Ok((filter_record_batch(rows, &keep)?, format!("{sent} rows sent, {} failed", errors.len()))),
    }
}

/// Sends the rows, and announces `missing` more.
async fn commit(suite: &Suite, rows: &RecordBatch, ledger: Ledger, missing: u64) -> Result<(), Failure> {
    let call =
        Call { ledger: Some(ledger), rows: rows.num_rows() as u64 + missing, ..wire::call(suite, "commit") };
    if wire::exchange(suite, call, &wire::halves(rows)).await?.errors.is_empty() {
        return Ok(());
    }
    Err(Failure::invalid("`commit` reports failed rows, which only `check` may do"))
}

/// Epoch numbers have gaps, and the owner changes with each start.
async fn commit_epochs(suite: &Suite, rows: &RecordBatch) -> Seen {
    for sent in [entry(2, r#"{"start": 1}"#), last()] {
        commit(suite, rows, sent.clone(), 0).await?;
        let found = ledger(suite, &suite.stage).await?;
        if found != sent {
            return fail(format!(
                "after a commit of {} the ledger has {}. Store both unchanged, in the transaction that writes the rows",
                shown(&sent),
                shown(&found)
            ));
        }
    }
    Ok("the ledger has each commit".to_owned())
}

async fn separate_ledgers(suite: &Suite) -> Seen {
    let other_pipeline = Stage { pipeline: format!("{}-other", suite.stage.pipeline), ..suite.stage.clone() };
    let other_sink = Stage { name: "other".to_owned(), ..suite.stage.clone() };
    for (what, stage) in [("pipeline", other_pipeline), ("sink name", other_sink)] {
        if ledger(suite, &stage).await? != Ledger::default() {
            return fail(format!(
                "another {what} has the same ledger. Keep one ledger for each pipeline and sink name"
            ));
        }
    }
    Ok("other pipelines and sink names have their own".to_owned())
}

async fn repeated_commit(suite: &Suite, rows: &RecordBatch) -> Seen {
    for epoch in [last().epoch, 2] {
        commit(suite, rows, entry(epoch, "repeated"), 0).await?;
        if ledger(suite, &suite.stage).await? != last() {
            return fail(format!(
                "epoch {epoch} was committed a second time, which writes its rows twice. If the ledger's epoch is not below that \
                 of the call, write nothing and report success"
            ));
        }
    }
    Ok("an epoch that the ledger covers is skipped".to_owned())
}

async fn partial_commit(suite: &Suite, rows: &RecordBatch) -> Seen {
    let result = commit(suite, rows, entry(last().epoch + 1, "partial"), 1).await;
    if ledger(suite, &suite.stage).await? != last() || result.is_ok() {
        return fail(
            "a commit with fewer rows than its `rows` says was accepted, which loses rows when a call is cancelled. Count the \
             rows, and fail if some are missing",
        );
    }
    Ok("a commit with missing rows is refused".to_owned())
}
