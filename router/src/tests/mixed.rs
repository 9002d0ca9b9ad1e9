//! Sidecars of an earlier release beside those of this one.

use std::time::Duration;

use conveyor_model::Kind;
use conveyor_model::level::{FIRST, NEWEST};
use conveyor_model::plan::Mode;
use conveyor_model::stored::{ObjectKey, StoredObjects};

use super::world::{World, plan};
use crate::control::Accept;
use crate::testing::{Fake, until};

#[tokio::test(flavor = "multi_thread")]
async fn nothing_new_is_written_before_the_last_sidecar_can_read_it_and_then_older_ones_are_refused() {
    let mut world = World::start_told(FIRST).await;
    let old = Fake::start_of(FIRST, "old", world.endpoints());
    let plain = plan("plain", Mode::Streaming);
    world.put(&plain, 0).await;
    world.commits(&plain.pipeline).await;

    world.tell(NEWEST);
    world.close(1).await;
    world.open(1).await;
    assert_eq!(world.commits(&plain.pipeline).await.0.0, 1, "the old sidecar goes on");
    let new = Fake::start("new", world.endpoints());
    new.attached().await;
    let mut newer = plan("newer", Mode::Streaming);
    newer.dlq.store = Some(serde_json::json!({"region": "here"}));
    newer.format = conveyor_model::plan::NEW_SETTINGS;
    let refused = world.any().control().put(newer.clone(), 0, Accept::default(), false).await;
    let refused = refused.expect_err("the old sidecar would pass it over");
    assert_eq!((refused.kind(), refused.code()), (Kind::Unavailable, "upgrade-under-way"));
    assert!(refused.to_string().contains("`dlq.store` of the pipeline newer"), "{refused}");
    let store = |stored: &StoredObjects| {
        Ok((vec![stored.next(ObjectKey::new("Source", "default", "in"), String::new(), 1, 0)], ()))
    };
    let refused = world.any().control().change_stored(store).await.expect_err("the log is at level 1");
    assert_eq!(refused.code(), "upgrade-under-way");

    old.go_away();
    until("the next version", || (world.any().log().level() == NEWEST).then_some(())).await;
    world.any().control().put(newer.clone(), 0, Accept::default(), false).await.expect("all can read it");
    new.runs(&newer.pipeline).await;
    old.state.lock().away = false;
    let why = until("a refusal", || old.state.lock().refusal.clone()).await;
    assert!(why.contains("earlier release"), "{why}");
    tokio::time::timeout(Duration::from_secs(20), world.commits(&plain.pipeline))
        .await
        .expect("it has moved");
}
