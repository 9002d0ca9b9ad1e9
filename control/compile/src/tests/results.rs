//! The targets of results that follow changes.

use serde_json::json;

use super::case::*;
use super::connectors::DOWN;
use super::world::Expected::{Allowed, Refused};
use super::world::{STARTS, admit, check, row};
use crate::codes;

fn replaceable(case: &mut Case) {
    case.target.can_replace_result = true;
}

fn other_key(case: &mut Case) {
    case.new["sink"]["target"]["key"] = json!(["id", "amount"]);
}

fn input_not_kept(case: &mut Case) {
    case.edit_plan = |plan| {
        for node in plan.nodes.iter_mut().filter(|node| node.name == "rows") {
            node.steps.clear();
        }
    };
}

fn filter_before_table(case: &mut Case) {
    case.new["steps"].as_array_mut().unwrap().insert(0, json!({"filter": "amount > 1"}));
}

fn renamed_table(case: &mut Case) {
    case.new["steps"][0]["name"] = json!("other");
}

#[tokio::test(start_paused = true)]
async fn a_reset_leaves_no_outdated_rows() {
    let used = Refused(codes::RESULT_TARGET_USED, "a reset would not replace them");
    let rows = [
        row(&[empty], STARTS),
        row(&[], used),
        row(&[accept_loss], used),
        row(&[replaceable], used),
        row(&[down], Refused(DOWN, "connection refused")),
        row(&[server, slow], Refused(codes::NO_ANSWER, "the target of the result does not answer")),
    ];
    check(admit, &[result, reset], &rows).await;
}

#[tokio::test(start_paused = true)]
async fn a_target_is_filled_again_or_refused() {
    let rows = [
        row(&[], STARTS),
        row(&[down], STARTS),
        row(&[empty], Allowed("refills")),
        row(&[replaceable, older_copy], Allowed("refills")),
        row(&[other_key, accept_loss], Refused(codes::RESULT_TARGET_USED, "they have another key")),
        row(&[other_key, accept_loss, replaceable], Allowed("refills")),
        row(&[other_target, accept_loss, down], Refused(DOWN, "connection refused")),
        row(&[input_not_kept], STARTS),
        row(&[input_not_kept, empty], Refused(codes::OUTPUT_GONE, "no `table` step has kept their input")),
        row(&[input_not_kept, empty, unpublished], STARTS),
        row(&[input_not_kept, empty, reset], STARTS),
    ];
    check(admit, &[result], &rows).await;
}

#[tokio::test(start_paused = true)]
async fn a_loss_that_would_leave_a_result_wrong_cannot_be_accepted() {
    let wrong = Refused(codes::RESET_REQUIRED, "results that follow changes would stay wrong");
    let rows = [
        row(&[], Allowed("refills")),
        row(&[filter_before_table], wrong),
        row(&[renamed_table], wrong),
        row(&[renamed_source], Refused(codes::RESET_REQUIRED, "its source is renamed")),
        row(&[filter_before_table, reset], STARTS),
    ];
    check(admit, &[result, other_target, empty, accept_loss], &rows).await;
}
