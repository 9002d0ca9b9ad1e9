//! Which output a reset may delete, and what the advice says about the rest.

use conveyor_model::log::PlanVersion;
use conveyor_model::manifest::Manifests as _;
use conveyor_model::state::StateStore as _;
use conveyor_model::{Incarnation, Result, RowCounters};
use serde_json::json;

use super::case::*;
use super::world::Expected::{Allowed, Refused};
use super::world::{Expected, STARTS, World, admit, check, row};
use crate::codes;

const DELETES: Expected = Allowed("deletes");
const USES_TRASH: Expected = Allowed("trash");

/// What the start that follows does with the output that it replaces.
async fn disposal(world: &World) -> Result<String> {
    admit(world).await?;
    let next = Incarnation(world.case.state.incarnation.0 + 1);
    let Some(superseded) = world.store.superseded(&world.new.pipeline).await? else {
        return Ok("trash".to_owned());
    };
    assert!(superseded.covers(LAST, next, "out"));
    assert!(!superseded.covers(LAST, Incarnation(next.0 + 1), "out"), "input may be gone after a crash");
    Ok("deletes".to_owned())
}

fn cannot_tell(case: &mut Case) {
    case.source.cannot_tell = true;
}

fn corrected(case: &mut Case) {
    case.source.is_corrected = true;
}

#[tokio::test(start_paused = true)]
async fn a_reset_deletes_only_what_is_proven_to_be_written_again() {
    let rows = [
        row(&[], DELETES),
        row(&[new_column], DELETES),
        row(&[cannot_tell], USES_TRASH),
        row(&[corrected], USES_TRASH),
        row(&[renamed_source], USES_TRASH),
        row(&[earlier_rows], USES_TRASH),
        row(&[accept_loss], USES_TRASH),
        row(&[input_gone, accept_loss], USES_TRASH),
        row(&[was_rebuild], USES_TRASH),
        row(&[down], USES_TRASH),
        row(&[server, slow], USES_TRASH),
    ];
    check(disposal, &[sink_replaces, reset], &rows).await;
}

#[tokio::test(start_paused = true)]
async fn the_proof_of_an_earlier_command_does_not_hold_for_the_next() {
    let mut world = World::new(&[sink_replaces, reset]).await;
    assert_eq!(disposal(&world).await.unwrap(), "deletes");
    accept_loss(&mut world.case);
    assert_eq!(disposal(&world).await.unwrap(), "trash");
}

fn keeps_no_trash(case: &mut Case) {
    case.new["trash"] = json!({"keep": "0s"});
}

#[tokio::test(start_paused = true)]
async fn the_advice_says_what_the_flag_removes() {
    let says = |phrase| Refused(codes::RESET_LOSES_ROWS, phrase);
    let rows = [
        row(&[], says("--accept-state-loss moves them to the trash")),
        row(&[keeps_no_trash], says("--accept-state-loss deletes them permanently")),
        row(&[table], says("--accept-state-loss deletes them permanently")),
    ];
    check(admit, &[reset_replaces, input_gone, reset], &rows).await;
}

/// The first version also had the source `backfill`, which has read this many rows from this path.
async fn after_backfill(path: &str, rows: u64, changes: &[fn(&mut Case)]) -> World {
    let mut world = World::new(&[&[sink_replaces as fn(&mut Case), reset], changes].concat()).await;
    let mut spec = world.case.old.clone();
    let source = spec.as_object_mut().unwrap().remove("source").unwrap();
    spec["sources"] = json!([source, {"name": "backfill", "origin": {"path": path}}]);
    let first = world.store.put_plan(&world.compile(&spec).await).await.unwrap();
    let mut last = world.checkpoint(conveyor_model::Epoch(LAST.0 + 1), 10);
    last.totals.insert("backfill".to_owned(), RowCounters { rows_in: rows, ..RowCounters::default() });
    let manifest = world.store.write(&last).await.unwrap();
    world.case.state.plans.push(PlanVersion { version: 0, plan: first, at_us: 0 });
    world.case.state.committed.as_mut().unwrap().manifest = manifest;
    world
}

#[tokio::test(start_paused = true)]
async fn the_rows_of_a_removed_source_count_as_missing_input() {
    let refused = Refused(codes::RESET_LOSES_ROWS, "the source backfill was removed");
    refused.assert(admit(&after_backfill("old", 4, &[]).await).await);
    STARTS.assert(admit(&after_backfill("old", 4, &[accept_loss]).await).await);
    assert_eq!(disposal(&after_backfill("old", 0, &[]).await).await.unwrap(), "deletes");
    // The remaining source reads the same input.
    assert_eq!(disposal(&after_backfill("inbox", 4, &[]).await).await.unwrap(), "trash");
}

async fn announced(world: &World) -> Result<String> {
    let case = &world.case;
    let removals = world.checks().removals(&case.state, Some(&world.old), &world.new, case.accept).await?;
    Ok(Vec::from_iter(removals.iter().map(|one| format!("{:?} {:?}", one.order, one.scope))).join(", "))
}

#[tokio::test(start_paused = true)]
async fn only_an_order_announces_a_removal() {
    let rows = [
        row(&[], Allowed("")),
        row(&[sink_replaces], Allowed("")),
        row(&[reset], Allowed("")),
        row(&[reset, sink_replaces], Allowed("Reset OwnOutput")),
        row(&[reset, reset_replaces, table], Allowed("Reset OwnOutput")),
        row(&[rebuild], Allowed("Rebuild OwnOutput")),
        row(&[rebuild, sink_replaces], Allowed("Rebuild AllRows")),
    ];
    check(announced, &[], &rows).await;
}
