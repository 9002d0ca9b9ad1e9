//! Creating a savepoint, and continuing from one.

use conveyor_api::savepoints::RewindBody;
use conveyor_model::log::PlanVersion;
use conveyor_model::manifest::{Manifest, Manifests as _, StagedRef};
use conveyor_model::plan::Plan;
use conveyor_model::state::StateStore as _;
use conveyor_model::{Epoch, Incarnation, Kind, PipelineId, Result};
use serde_json::json;

use super::case::*;
use super::connectors::{DOWN, Health};
use super::resets::holds_messages;
use super::world::Expected::{self, Allowed, Refused};
use super::world::{STARTS, World, check, row};
use crate::codes;
use crate::start::savepoint;

fn refused(phrase: &'static str) -> Expected {
    Refused(codes::SAVEPOINT_REFUSED, phrase)
}

/// A checkpoint after four of the ten rows.
fn earlier(world: &World) -> Manifest {
    world.checkpoint(Epoch(3), 4)
}

async fn save(world: &World, checkpoint: Manifest) {
    let reference = world.store.write(&checkpoint).await.unwrap();
    assert!(world.store.save(&checkpoint.pipeline, "good", &reference).await.unwrap());
}

async fn continue_from(world: &World, name: &str, id: &PipelineId, plan: Option<Plan>) -> Result<String> {
    let mut request = RewindBody::default();
    request.savepoint = name.to_owned();
    request.accept_state_loss = world.case.accept.state_loss;
    request.accept_duplicates = world.case.accepts_duplicates;
    let checks = world.checks();
    let restore = checks.restore(world, id, plan, &request).await?;
    restore.apply(&checks, world).await?;
    Ok(restore.edit.map(|_| "edits afterwards".to_owned()).unwrap_or_default())
}

async fn restore(world: &World) -> Result<String> {
    save(world, earlier(world)).await;
    continue_from(world, "good", &world.new.pipeline, Some(world.new.clone())).await
}

fn accept_duplicates(case: &mut Case) {
    case.accepts_duplicates = true;
}

fn source_slow(case: &mut Case) {
    case.source.health = Health::Slow;
}

fn consumes_position(case: &mut Case) {
    case.source.consumes_position = true;
}

fn files_moved(case: &mut Case) {
    case.target.moved_rows = 2;
}

#[tokio::test(start_paused = true)]
async fn a_restore_neither_loses_nor_doubles_rows_without_consent() {
    let rows = [
        row(&[], STARTS),
        row(&[other_log], Refused("store-taken", "orders")),
        row(&[log_refuses], Refused(codes::LOG_REFUSED, "during the restore")),
        row(&[rebuild], refused("a rebuild keeps nothing")),
        row(&[was_rebuild], refused("a rebuild keeps nothing")),
        row(&[was_reset], refused("reset or deleted after this savepoint")),
        row(&[input_gone], refused("source in: a.csv is gone")),
        row(&[input_gone], refused("are moved to the trash when it starts; they may be the only copy")),
        row(&[input_gone, accept_loss], STARTS),
        row(&[source_down], refused("source in: it cannot be checked")),
        row(&[server, source_slow], refused("source in: it does not answer")),
        row(&[table], Refused(codes::ROWS_AGAIN, "the 6 rows written since the savepoint stay")),
        row(&[table, accept_duplicates], STARTS),
        row(&[upserts], STARTS),
        row(&[result], STARTS),
        row(&[files_moved], Refused(codes::ROWS_AGAIN, "the files with 2 rows")),
        row(&[down], Refused(DOWN, "connection refused")),
        row(&[renamed_source], Refused(codes::STATE_WOULD_BE_LOST, "ran here before")),
        row(&[renamed_source, accept_loss], STARTS),
        row(&[open_files, new_column], Allowed("edits afterwards")),
        row(&[renamed], Refused(codes::ROWS_AGAIN, "default/orders writes the same rows")),
        row(&[renamed, other_target], STARTS),
        row(&[renamed, other_target, consumes_position, accept_loss], refused("would take input")),
        row(&[consumes_position], STARTS),
        row(&[renamed, other_target, renamed_source], refused("cannot use the state of the savepoint")),
    ];
    check(restore, &[], &rows).await;
}

/// A rollback whose drain, if it needs one, publishes nothing.
async fn roll_back_without_publishing(world: &World) -> Result<String> {
    let mut request = RewindBody::default();
    request.savepoint = "orders/good".to_owned();
    request.accept_state_loss = true;
    let checks = world.checks();
    let plan = Some(world.new.clone());
    let restore = checks.restore(world, &world.new.pipeline, plan.clone(), &request).await?;
    let drains = restore.must_drain(&checks).await?;
    let restore = restore.after_drain(&checks, world, plan, &request, Ok(())).await?;
    let says = |phrase: &str| restore.report.effects.iter().any(|effect| effect.contains(phrase));
    let effects = [
        drains.then_some("drains"),
        says("could not be published").then_some("discards"),
        says("held back").then_some("loses state"),
    ];
    Ok(Vec::from_iter(effects.into_iter().flatten()).join(", "))
}

fn stages_dead_letters(case: &mut Case) {
    case.edit_task = |task| {
        let file = StagedRef { staged: "staged".to_owned(), publish: "part".to_owned(), rows: 1, bytes: 1 };
        task.dead_letters.push(file);
    };
}

fn keeps_no_trash(case: &mut Case) {
    case.new["trash"] = json!({"keep": "0s"});
}

#[tokio::test(start_paused = true)]
async fn a_rollback_discards_unpublished_rows_only_if_they_are_read_again() {
    let rows = [
        row(&[input_gone], STARTS),
        row(&[running, input_gone], Allowed("drains")),
        row(&[unpublished, input_gone], STARTS),
        row(&[unpublished, older_copy], Allowed("drains, discards")),
        row(&[unpublished, older_copy, input_gone], refused("the last checkpoint of the sink out")),
        row(&[unpublished, upserts, down, input_gone], refused("the last checkpoint of the sink out")),
        row(&[open_files], Allowed("drains, discards")),
        row(&[open_files, input_gone], refused("the open files of the sink out")),
        row(&[open_files, input_gone, keeps_no_trash], Allowed("drains, discards")),
        row(&[open_files, input_gone, restoring], Allowed("discards")),
        row(&[open_files, input_gone, renamed, other_target], STARTS),
        row(&[unpublished, stages_dead_letters, input_gone], refused("the dead letters of the last")),
        row(&[unpublished, holds_messages, input_gone], refused("messages that wait in the source in")),
        row(&[holds_state], STARTS),
        row(&[holds_state, input_gone], Allowed("loses state")),
    ];
    let command = async |world: &World| {
        save(world, earlier(world)).await;
        roll_back_without_publishing(world).await
    };
    check(command, &[], &rows).await;

    let world = World::new(&[open_files, input_gone]).await;
    save(&world, world.checkpoint(LAST, 10)).await;
    assert_eq!(roll_back_without_publishing(&world).await.unwrap(), "", "the savepoint has those rows");
}

#[tokio::test(start_paused = true)]
async fn a_savepoint_needs_a_checkpoint_and_a_free_name() {
    let id = &pipeline("orders");
    let world = World::new(&[was_reset]).await;
    refused("has no checkpoint yet").assert(savepoint::create(&world, &world.store, id, None, false).await);

    let world = World::new(&[]).await;
    let create = |name| savepoint::create(&world, &world.store, id, Some(name), false);
    refused("is not a valid name").assert(create("Good!").await);
    create("good").await.unwrap();
    assert_eq!(create("good").await.unwrap_err().kind(), Kind::BadInput);
}

#[tokio::test(start_paused = true)]
async fn only_a_new_pipeline_starts_from_the_savepoint_of_one_other() {
    let mut world = World::new(&[renamed, other_target]).await;
    let id = &pipeline("sales");
    let not_new = refused("only a new pipeline");
    save(&world, earlier(&world)).await;
    Refused(codes::UNKNOWN_SAVEPOINT, "bad").assert(continue_from(&world, "bad", id, None).await);
    not_new.assert(continue_from(&world, "good", id, None).await);

    world.log.get_mut().unwrap().insert(id.clone(), world.case.state.clone());
    not_new.assert(continue_from(&world, "orders/good", id, Some(world.new.clone())).await);

    save(&world, Manifest { pipeline: id.clone(), ..earlier(&world) }).await;
    let found = savepoint::find(&world, &world.store, &pipeline("third"), "good").await;
    Refused(codes::UNKNOWN_SAVEPOINT, "2 pipelines have a savepoint").assert(found);
}

#[tokio::test(start_paused = true)]
async fn a_savepoint_needs_its_plan_and_its_state() {
    let id = &pipeline("orders");
    let world = World::new(&[]).await;
    save(&world, Manifest { plan: None, ..earlier(&world) }).await;
    refused("did not record its plan").assert(continue_from(&world, "good", id, None).await);

    let without_state = World::new(&[]).await;
    let mut checkpoint = earlier(&world);
    let task = &mut checkpoint.tasks.last_mut().unwrap().ack;
    let object = world.store.put_rows(id, Incarnation(1), task.task, "rows", vec![0; 1 << 20].into()).await;
    task.state.insert(conveyor_model::facts::StateKey::step("rows"), object.unwrap());
    save(&without_state, checkpoint).await;
    assert_eq!(continue_from(&without_state, "good", id, None).await.unwrap_err().kind(), Kind::Corrupt);
}

#[tokio::test(start_paused = true)]
async fn a_result_that_a_later_version_has_replaced_is_not_rolled_back() {
    let mut world = World::new(&[result, filter_after_table]).await;
    let id = &pipeline("orders");
    let later = PlanVersion { version: 2, plan: world.store.put_plan(&world.new).await.unwrap(), at_us: 0 };
    world.log.get_mut().unwrap().get_mut(id).unwrap().plans.push(later);
    save(&world, earlier(&world)).await;
    refused("use `rollback --to 1`").assert(continue_from(&world, "good", id, None).await);
}

fn filter_after_table(case: &mut Case) {
    case.new["steps"].as_array_mut().unwrap().push(json!({"filter": "amount > 1"}));
}

async fn restore_after_replay(world: &World) -> Result<String> {
    let id = &world.old.pipeline;
    let mut last = world.checkpoint(Epoch(4), 10);
    last.rejected.insert("in".to_owned(), [("bad-row".to_owned(), 1)].into());
    last.totals.get_mut("in").unwrap().dead_letters = 1;
    let reference = world.store.write(&last).await?;
    world.log.lock().unwrap().get_mut(id).unwrap().committed.as_mut().unwrap().manifest = reference;
    world
        .store
        .write(&Manifest { pipeline: pipeline("orders--replay-1"), written_us: 1, ..earlier(world) })
        .await?;
    restore(world).await
}

#[tokio::test(start_paused = true)]
async fn replayed_rows_are_not_written_again_without_consent() {
    let rows = [
        row(&[], Refused(codes::ROWS_AGAIN, "rows that were replayed since the savepoint")),
        row(&[accept_duplicates], STARTS),
    ];
    check(restore_after_replay, &[], &rows).await;
}
