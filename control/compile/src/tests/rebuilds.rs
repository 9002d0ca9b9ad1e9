//! What a rebuild may replace, and when it continues an interrupted run.

use conveyor_model::Result;
use conveyor_model::rebuild::Claim;

use super::case::*;
use super::connectors::DOWN;
use super::world::Expected::{Allowed, Refused, Retry};
use super::world::{STARTS, World, admit, check, resume, row};
use crate::codes;
use crate::rebuild::prepare_start;

fn own_claim(case: &mut Case) {
    case.target.claims = vec![Claim::new(pipeline("orders"), Some(LIFE.to_owned()))];
}

fn claim_of_other_log(case: &mut Case) {
    case.target.claims = vec![Claim::new(pipeline("orders"), Some("theirs".to_owned()))];
}

fn claim_of_other_job(case: &mut Case) {
    case.target.claims = vec![Claim::new(pipeline("collector"), None)];
}

fn scripts(case: &mut Case) {
    case.edit_plan = |plan| plan.facts.is_script = true;
}

fn unknown_connector(case: &mut Case) {
    case.edit_plan = |plan| {
        for node in &mut plan.nodes {
            if let conveyor_model::plan::NodeOutput::Sink(sink) = &mut node.output {
                sink.connector = "absent".to_owned();
            }
        }
    };
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_leaves_what_an_incremental_job_has_collected() {
    let name_taken = Refused(codes::NAME_OF_JOB, "an incremental pipeline that writes to archive");
    let only_copy = Refused(codes::RESET_LOSES_ROWS, "replacing archive would delete rows");
    let rows = [
        row(&[own_claim], STARTS),
        row(&[other_target], name_taken),
        row(&[other_target, reset], name_taken),
        row(&[other_target, accept_loss], Allowed("records missing input")),
        row(&[other_target, was_rebuild], STARTS),
        row(&[own_claim, input_gone], only_copy),
        row(&[own_claim, source_down], only_copy),
        row(&[own_claim, input_gone, accept_loss], Allowed("records missing input")),
        row(&[table, input_gone], only_copy),
        row(&[table, input_gone, empty], Allowed("records missing input")),
        row(&[claim_of_other_job], Refused(codes::TARGET_EXISTS, "the job default/collector has collected")),
        row(&[claim_of_other_job, accept_loss], STARTS),
        row(&[claim_of_other_log], Refused(codes::TARGET_EXISTS, "the job default/orders has collected")),
        row(&[claim_of_other_log, scripts], STARTS),
    ];
    check(admit, &[rebuild], &rows).await;
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_needs_the_answers_that_its_task_does_not_get() {
    let unknown = Retry("the rebuild would replace the only copy of rows");
    let rows = [
        row(&[table, down], Refused(DOWN, "connection refused")),
        row(&[table, server, slow], STARTS),
        row(&[table, server, no_secret], STARTS),
        row(&[table, server, slow, input_gone], unknown),
        row(&[server, down], unknown),
        row(&[server, no_secret], STARTS),
        row(&[server, slow], STARTS),
        row(&[server, slow, claim_of_other_job], Refused(codes::TARGET_EXISTS, "has collected")),
        row(&[server, down, accept_loss], STARTS),
        row(&[server, down, was_rebuild], STARTS),
        row(&[server, down, was_rebuild, other_target], unknown),
    ];
    check(admit, &[rebuild], &rows).await;
}

#[tokio::test(start_paused = true)]
async fn each_run_of_a_rebuild_is_checked() {
    let rows = [
        row(&[], STARTS),
        row(&[claim_of_other_job], Refused(codes::TARGET_EXISTS, "has collected")),
        row(&[server, occupied], Refused(codes::TARGET_EXISTS, "it is occupied")),
        row(&[server, down], STARTS),
        row(&[unknown_connector], Refused(codes::UNKNOWN_CONNECTOR, "no sink connector absent")),
    ];
    check(resume, &[was_rebuild, rebuild], &rows).await;
}

async fn prepare(world: &World) -> Result<String> {
    world.store.put_input_version(&world.old.pipeline, Some("complete".to_owned())).await?;
    let starts_over = prepare_start(world, &world.store, world.targets(), &world.old, 1).await?;
    Ok(if starts_over { "starts over" } else { "continues" }.to_owned())
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_continues_only_with_the_same_input_and_its_staged_rows() {
    let rows = [
        row(&[], Allowed("starts over")),
        row(&[unpublished], Allowed("continues")),
        row(&[unpublished, input_gone], Allowed("starts over")),
        row(&[unpublished, empty], Allowed("starts over")),
        row(&[unpublished, down], Allowed("starts over")),
        row(&[log_refuses], Refused(codes::STALE_PLAN, "changed or started meanwhile")),
    ];
    check(prepare, &[was_rebuild], &rows).await;
}
