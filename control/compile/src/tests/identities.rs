//! Rows that were written under another name, with other values, or by another data directory.

use conveyor_model::Result;
use serde_json::json;

use super::case::*;
use super::world::Expected::{Allowed, Refused, Retry};
use super::world::{STARTS, World, check, row};
use crate::{codes, instances};

async fn register(world: &World) -> Result<String> {
    let World { store, objects, new, .. } = world;
    let targets = world.targets();
    let warnings = if world.case.accept.state_loss {
        crate::renamed::warnings(&targets, Some((world, store)), objects, new).await
    } else {
        crate::renamed::check(&targets, (world, store), objects, new).await?
    };
    Ok(warnings.iter().map(|warning| warning.code).collect())
}

fn other_input(case: &mut Case) {
    case.new["source"]["origin"]["path"] = json!("elsewhere");
}

fn ledger_of_other_sink(case: &mut Case) {
    case.target.other_sinks = vec!["earlier".to_owned()];
}

#[tokio::test(start_paused = true)]
async fn a_new_pipeline_does_not_repeat_the_rows_of_another() {
    let repeats = Refused(codes::ROWS_AGAIN, "if you renamed it, keep the name default/orders");
    let warns = Allowed(codes::ROWS_AGAIN);
    let rows = [
        row(&[], repeats),
        row(&[down], repeats),
        row(&[slow], repeats),
        row(&[rebuild], Refused(codes::ROWS_AGAIN, "set `existing: replace` on the sink")),
        row(&[accept_loss], warns),
        row(&[upserts], warns),
        row(&[one_time_source], warns),
        row(&[empty], STARTS),
        row(&[table, empty], STARTS),
        row(&[other_input], STARTS),
        row(&[other_target], STARTS),
        row(&[other_target, slow], STARTS),
        row(&[other_target, ledger_of_other_sink], Refused(codes::ROWS_AGAIN, "through the sink earlier")),
    ];
    check(register, &[renamed], &rows).await;
}

async fn record(world: &World) -> Result<String> {
    let World { store, registry, objects, new, case, .. } = world;
    instances::record((world, store), registry, (objects, new), case.accept.state_loss).await?;
    Ok(store.instance_values(&new.pipeline).await?.unwrap_or_default().into_values().collect())
}

fn parameter(case: &mut Case) {
    case.both(|spec| {
        spec["params"] = json!({"least": {"type": "int64", "default": 17}});
        spec["steps"] = json!([{"filter": "amount > ${params.least}"}]);
    });
}

fn other_default(case: &mut Case) {
    case.new["params"]["least"]["default"] = json!(28);
}

#[tokio::test(start_paused = true)]
async fn an_instance_without_a_record_keeps_its_default() {
    let rows = [
        row(&[], Allowed("17")),
        row(&[other_default], Refused(codes::DEFAULT_CHANGED, "another value of `least`")),
        row(&[other_default, accept_loss], Allowed("28")),
        row(&[other_default, was_reset], Allowed("28")),
        row(&[other_default, rebuild], Allowed("28")),
    ];
    check(record, &[parameter], &rows).await;
}

async fn replay(world: &World) -> Result<String> {
    world.targets().take_replay(&world.new, &world.case.state).await?;
    Ok(String::new())
}

fn other_owner(case: &mut Case) {
    case.target.owner = Some("theirs".to_owned());
}

fn at_least_once(case: &mut Case) {
    case.both(|spec| spec["delivery"] = json!("at_least_once"));
}

#[tokio::test(start_paused = true)]
async fn dead_letters_are_not_replayed_into_the_target_of_another_log() {
    let taken = Refused(codes::TARGET_TAKEN, "nothing was replayed");
    let rows = [
        row(&[], STARTS),
        row(&[other_owner], taken),
        row(&[ledger_ahead], taken),
        row(&[down], Retry("another data directory has written these rows")),
        row(&[down, at_least_once], STARTS),
        row(&[occupied], STARTS),
    ];
    check(replay, &[], &rows).await;
}
