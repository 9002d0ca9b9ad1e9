//! Starts that continue from a checkpoint, with or without an edit.

use conveyor_model::Result;
use serde_json::json;

use super::case::*;
use super::connectors::DOWN;
use super::world::Expected::{Allowed, Refused, Retry};
use super::world::{STARTS, World, admit, check, resume, row};
use crate::codes;

fn refuses_redelivery(case: &mut Case) {
    case.edit_plan = |plan| plan.facts.refuses_redelivery = true;
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_plan_is_checked_whether_it_is_applied_or_resumed() {
    let stale = Refused(codes::OUTPUT_GONE, "epoch 5 was published there. At least 10 rows are missing");
    let unknown = Retry("it still has the rows that were published there (pipeline default/orders, at out)");
    let rows = [
        row(&[], STARTS),
        row(&[restoring], Refused(codes::RESTORE_UNFINISHED, "--savepoint orders/good")),
        row(&[older_copy], stale),
        row(&[older_copy, slow], stale),
        row(&[older_copy, unpublished], STARTS),
        row(&[older_copy, running], STARTS),
        row(&[down], unknown),
        row(&[server, down], unknown),
        row(&[server, slow], STARTS),
        row(&[server, slow, older_copy], stale),
        row(&[down, unpublished], STARTS),
        row(&[server, no_secret], STARTS),
        row(&[table, down], STARTS),
        row(&[table, server, slow], STARTS),
        row(&[refuses_redelivery, sink_replaces], STARTS),
        row(
            &[refuses_redelivery, sink_replaces, input_gone],
            Refused(codes::INPUT_MAY_REPEAT, "a.csv is gone"),
        ),
        row(&[refuses_redelivery, sink_replaces, source_down], Refused(DOWN, "connection refused")),
        row(&[refuses_redelivery, input_gone], STARTS),
        row(&[sink_replaces, input_gone], STARTS),
    ];
    check(admit, &[], &rows).await;
    check(resume, &[], &rows).await;
}

#[tokio::test(start_paused = true)]
async fn flags_override_what_the_user_can_decide() {
    let rows = [
        row(&[restoring, reset], STARTS),
        row(&[older_copy, reset], STARTS),
        row(&[older_copy, accept_loss], Allowed("lacks rows")),
        row(&[older_copy, other_target, accept_loss], STARTS),
        row(&[down, accept_loss], STARTS),
        row(&[other_log, reset, accept_loss], Refused("store-taken", "orders")),
    ];
    check(admit, &[], &rows).await;
}

fn other_address(case: &mut Case) {
    case.new["sink"]["target"]["url"] = json!("standby");
}

fn proxy_removed(case: &mut Case) {
    case.old["sink"]["target"]["proxy"] = json!("retired");
}

fn own_ledger(case: &mut Case) {
    case.target.owner = Some(LIFE.to_owned());
}

fn other_sink(case: &mut Case) {
    other_target(case);
    case.new["sink"]["name"] = json!("other");
}

#[tokio::test(start_paused = true)]
async fn an_edit_loses_nothing_without_consent() {
    let other_ledger = Refused(codes::STATE_WOULD_BE_LOST, "ledger of the sink out");
    let rows = [
        row(&[new_column], STARTS),
        row(&[proxy_removed], STARTS),
        row(&[proxy_removed, older_copy], Refused(codes::OUTPUT_GONE, "is an older copy")),
        row(&[renamed_source], Refused(codes::STATE_WOULD_BE_LOST, "ran here before")),
        row(&[renamed_source, accept_loss], STARTS),
        row(&[renamed_source, reset], STARTS),
        row(&[other_target], other_ledger),
        row(&[other_address], other_ledger),
        row(&[other_address, own_ledger], STARTS),
        row(&[other_address, own_ledger, older_copy], other_ledger),
        row(&[other_address, own_ledger, down], other_ledger),
        row(&[open_files], STARTS),
        row(&[open_files, new_column], STARTS),
        row(&[open_files, new_column, accept_loss], STARTS),
        row(&[open_files, new_column, running], STARTS),
        row(&[other_sink, unpublished, accept_loss], STARTS),
        row(&[other_sink, unpublished, accept_loss, no_secret], STARTS),
        row(&[other_sink, unpublished, accept_loss, down], Allowed("abandons a sink")),
    ];
    check(admit, &[], &rows).await;
}

async fn closes_files(world: &World) -> Result<String> {
    let (checks, case) = (world.checks(), &world.case);
    let admitted = checks.admit(&case.state, Some(&world.old), world.new.clone(), case.accept).await?;
    Ok(checks.must_close_files(&case.state, &world.old, &admitted).await?.to_string())
}

#[tokio::test(start_paused = true)]
async fn open_files_are_published_before_a_change_that_would_lose_them() {
    let rows = [
        row(&[new_column], Allowed("false")),
        row(&[open_files], Allowed("false")),
        row(&[open_files, new_column], Allowed("true")),
        row(&[open_files, new_column, accept_loss], Allowed("true")),
        row(&[open_files, reset], Allowed("false")),
        row(&[open_files, reset, input_gone], Allowed("true")),
    ];
    check(closes_files, &[], &rows).await;
}

async fn requests(world: &World) -> Result<String> {
    admit(world).await?;
    Ok(world.case.target.requests.lock().unwrap().join(" "))
}

#[tokio::test(start_paused = true)]
async fn a_target_is_asked_only_what_a_decision_needs() {
    let rows = [
        row(&[], Allowed("ledger")),
        row(&[running], Allowed("")),
        row(&[reset], Allowed("ledger owner ledger holdings")),
        row(&[reset, reset_replaces, table], Allowed("ledger owner clearable clear")),
        row(&[was_rebuild, rebuild], Allowed("ledger claims")),
    ];
    check(requests, &[], &rows).await;
}
