//! What a reset may discard, replace and clear.

use conveyor_epoch::inbox;
use conveyor_model::log::PipelineState;
use conveyor_model::step_status::StepStatus;
use conveyor_model::{Epoch, Result};
use serde_json::json;

use super::case::*;
use super::connectors::{DOWN, Health};
use super::world::Expected::{Allowed, Refused, Retry};
use super::world::{STARTS, World, admit, check, row};
use crate::codes;

#[tokio::test(start_paused = true)]
async fn a_reset_does_not_replace_the_only_copy() {
    let refused = Refused(codes::RESET_LOSES_ROWS, "in the source in, a.csv is gone");
    let rows = [
        row(&[sink_replaces], STARTS),
        row(&[sink_replaces, input_gone], refused),
        row(&[sink_replaces, input_gone, accept_loss], STARTS),
        row(&[sink_replaces, input_gone, empty], Allowed("records missing input")),
        row(&[input_gone], Allowed("records missing input")),
        row(&[sink_replaces, source_down], Refused(codes::RESET_LOSES_ROWS, "sources cannot be checked")),
        row(&[sink_replaces, input_gone, down], refused),
        row(&[sink_replaces, down], STARTS),
        row(&[reset_replaces, input_gone], refused),
        row(&[reset_replaces, input_gone, server, slow], refused),
        row(&[reset_replaces, input_gone, holdings_down], Retry("the reset would delete rows")),
        row(&[reset_replaces, input_gone, server, slow, accept_loss], Allowed("records missing input")),
        row(&[reset_replaces, server, slow], STARTS),
    ];
    check(admit, &[reset], &rows).await;
}

async fn admit_after_deletion(world: &World) -> Result<String> {
    let deleted = PipelineState { plan: None, ..world.case.state.clone() };
    world.checks().admit(&deleted, None, world.new.clone(), world.case.accept).await?;
    Ok(String::new())
}

async fn admit_after_purge(world: &World) -> Result<String> {
    world.checks().purge(&world.old.pipeline, &world.case.state).await?;
    admit_after_deletion(world).await
}

#[tokio::test(start_paused = true)]
async fn a_pipeline_that_was_deleted_does_not_replace_the_only_copy() {
    let rows = [
        row(&[], STARTS),
        row(&[input_gone], Refused(codes::RESET_LOSES_ROWS, "a.csv is gone")),
        row(&[input_gone, accept_loss], STARTS),
    ];
    check(admit_after_deletion, &[was_reset, sink_replaces, earlier_rows], &rows).await;
    let rows = [row(&[], Refused(codes::RESET_LOSES_ROWS, "has been purged")), row(&[accept_loss], STARTS)];
    check(admit_after_purge, &[was_reset, sink_replaces, earlier_rows], &rows).await;
}

fn holdings_down(case: &mut Case) {
    case.target.holdings_health = Health::Down;
}

fn reset_long_ago(case: &mut Case) {
    case.state.forgotten = Some(Epoch(2));
}

fn replace_is_added(case: &mut Case) {
    case.new["sink"]["target"]["replaces"] = json!(true);
}

async fn admit_with_recorded_loss(world: &World) -> Result<String> {
    let record = [("out".to_owned(), "a.csv was gone".to_owned())];
    world.store.put_missing_input(&world.old.pipeline, record.into()).await?;
    admit(world).await
}

#[tokio::test(start_paused = true)]
async fn a_recorded_loss_protects_rows_from_later_starts() {
    let refused = Refused(codes::RESET_LOSES_ROWS, "a.csv was gone");
    let rows = [
        row(&[earlier_rows], Allowed("records missing input")),
        row(&[earlier_rows, replace_is_added], refused),
        row(&[earlier_rows, replace_is_added, reset], refused),
        row(&[earlier_rows, replace_is_added, accept_loss], STARTS),
        row(&[replace_is_added, reset], Allowed("records missing input")),
        // The sink returns to its folder, after a reset for another one.
        row(&[earlier_rows, sink_replaces, other_target], Refused(codes::STATE_WOULD_BE_LOST, "sink out")),
        row(&[earlier_rows, sink_replaces, other_target, reset], refused),
    ];
    check(admit_with_recorded_loss, &[reset_long_ago], &rows).await;
}

fn shared(case: &mut Case) {
    case.target.rows = 12;
}

fn no_ledger(case: &mut Case) {
    case.target.ledger = None;
}

fn ledger_down(case: &mut Case) {
    case.target.ledger_health = Health::Down;
}

#[tokio::test(start_paused = true)]
async fn a_table_is_cleared_only_if_all_its_rows_can_be_written_again() {
    let shared_table = Refused(codes::ROWS_AGAIN, "it has 12 rows, and the job has written 10");
    let rows = [
        row(&[], Allowed("clears")),
        row(&[empty], STARTS),
        row(&[shared], shared_table),
        row(&[shared, accept_loss], shared_table),
        row(&[running], Refused(codes::ROWS_AGAIN, "only if the job is stopped")),
        row(&[other_target], Refused(codes::ROWS_AGAIN, "does not count those rows")),
        row(&[other_target, no_ledger], STARTS),
        row(&[input_gone], Refused(codes::RESET_LOSES_ROWS, "replacing the table would delete rows")),
        row(&[input_gone, accept_loss], Allowed("clears")),
        row(&[source_down], Refused(codes::RESET_LOSES_ROWS, "the sources cannot be checked")),
        row(&[server, slow], Allowed("clears")),
        row(&[down], Refused(DOWN, "at out")),
        row(&[other_target, ledger_down], Refused(DOWN, "connection refused")),
    ];
    check(admit, &[table, reset_replaces, reset], &rows).await;
}

fn lacks_reset(case: &mut Case) {
    case.target.lacks_reset = true;
}

#[tokio::test(start_paused = true)]
async fn a_reset_fails_if_the_committer_cannot_remove_the_rows_that_it_has_counted() {
    let rows = [
        row(&[], Refused(conveyor_model::codes::SINK_NOT_OPENED, "lacks the ability `Resettable`")),
        row(&[empty], STARTS),
    ];
    check(admit, &[table, reset_replaces, reset, lacks_reset], &rows).await;
}

fn partial_commit(case: &mut Case) {
    case.target.has_partial_commit = true;
}

#[tokio::test(start_paused = true)]
async fn the_rows_of_an_interrupted_commit_are_the_jobs_own() {
    let rows = [
        row(&[partial_commit], Allowed("clears")),
        row(&[partial_commit, shared], Refused(codes::ROWS_AGAIN, "it has 12 rows")),
        // The commit has not begun, so some of the rows are another writer's.
        row(&[], Refused(codes::ROWS_AGAIN, "it has 10 rows")),
    ];
    check(admit, &[table, reset_replaces, reset, unpublished, no_ledger], &rows).await;
}

#[tokio::test(start_paused = true)]
async fn a_reset_leaves_the_pipeline_able_to_start() {
    let ahead = Refused(codes::LEDGER_AHEAD, "nothing was reset");
    let rows = [
        row(&[], STARTS),
        row(&[ledger_ahead], ahead),
        row(&[ledger_ahead, slow], ahead),
        row(&[ledger_ahead, empty], Allowed("clears")),
        row(&[ledger_ahead, accept_loss], Allowed("clears")),
        row(&[ledger_ahead, accept_loss, table], ahead),
        row(&[occupied], Refused(codes::TARGET_EXISTS, "nothing was reset")),
        // The task repeats these checks.
        row(&[ledger_ahead, server, slow], STARTS),
        row(&[down], STARTS),
    ];
    check(admit, &[reset], &rows).await;
}

pub(super) fn holds_messages(case: &mut Case) {
    case.edit_task = |task| {
        let split = json!({"position": {"holdsMessages": true}});
        task.positions.insert("queue".to_owned(), serde_json::from_value(split).unwrap());
    };
}

#[tokio::test(start_paused = true)]
async fn a_reset_keeps_the_rows_of_a_source_that_delivers_them_once() {
    let refused = |what| Refused(codes::RESET_LOSES_ROWS, what);
    let rows = [
        row(&[], STARTS),
        row(&[sink_replaces], refused("the 10 earlier rows in archive")),
        row(&[sink_replaces, accept_loss], refused("the 10 earlier rows in archive")),
        row(&[sink_replaces, empty], STARTS),
        row(&[sink_replaces, server, slow], STARTS),
        row(&[holds_state], refused("the state of")),
        row(&[holds_state, accept_loss], STARTS),
        row(&[holds_messages], refused("messages that wait in")),
        row(&[holds_messages, accept_loss], STARTS),
        row(&[unpublished], refused("rows that may not have reached out")),
        row(&[unpublished, accept_loss], STARTS),
        row(&[unpublished, running], STARTS),
        row(&[open_files], refused("rows that may not have reached")),
    ];
    check(admit, &[one_time_source, reset], &rows).await;
}

fn empty_state(case: &mut Case) {
    case.edit_task = |task| task.status = Some(StepStatus::default());
}

async fn admit_after_replay(world: &World) -> Result<String> {
    let record = [(inbox::key("out", None), Vec::new())];
    world.store.add_replay_state(&world.old.pipeline, record.into()).await?;
    admit(world).await
}

#[tokio::test(start_paused = true)]
async fn a_reset_keeps_replayed_rows_that_wait_for_a_step() {
    let rows = [
        row(&[], STARTS),
        row(&[one_time_source], Refused(codes::RESET_LOSES_ROWS, "replayed rows that wait for out")),
        row(&[one_time_source, accept_loss], STARTS),
    ];
    check(admit_after_replay, &[empty_state, reset], &rows).await;
}

#[tokio::test(start_paused = true)]
async fn all_input_is_not_added_to_a_target_that_keeps_its_rows() {
    let doubled = Refused(codes::ROWS_AGAIN, "the target has its earlier rows");
    let unknown = Retry("it has earlier rows of this pipeline");
    let rows = [
        row(&[other_target], STARTS),
        row(&[other_target, earlier_rows], doubled),
        row(&[other_target, table], doubled),
        row(&[other_target, earlier_rows, accept_loss], STARTS),
        row(&[other_target, earlier_rows, reset], STARTS),
        row(&[other_target, down], unknown),
        row(&[other_target, server, slow], STARTS),
        row(&[other_target, server, slow, earlier_rows], doubled),
        row(&[other_target, down, accept_loss], STARTS),
        row(&[other_target, down, reset], STARTS),
        row(&[other_target, down, upserts], STARTS),
        row(&[down], STARTS),
        row(&[was_rebuild], STARTS),
        row(&[was_rebuild, earlier_rows], doubled),
        row(&[was_rebuild, down, accept_loss], unknown),
        row(&[was_rebuild, down, other_target], unknown),
        row(&[was_rebuild, down, reset], unknown),
        row(
            &[was_rebuild, earlier_rows, sink_replaces, reset],
            Refused(codes::RESET_LOSES_ROWS, "has discarded the record"),
        ),
    ];
    check(admit, &[was_reset], &rows).await;
}
