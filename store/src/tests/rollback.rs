//! A rollback moves dead letters to the trash, and loses none if it dies.

use std::time::Duration;

use conveyor_model::Life;
use conveyor_model::RowRef;
use conveyor_model::dead_letter::{DeadLetterContext, DeadLetterQueue, DeadRows, Rejected, RowError};
use conveyor_model::manifest::StagedRef;
use conveyor_model::trash::{FOLDER, Retention, SUFFIX};

use super::compact::{ONE, context, expected, letters, publish};
use super::faults::Crashing;
use super::*;
use crate::dlq::{DeadLetterReader, DeadLetterStore, open_trash};

fn life() -> Life {
    Life { id: ONE.into(), began: Incarnation(1) }
}

fn keep(time: Duration) -> Retention {
    let mut plan = plan();
    plan.facts.trash_keep_ms = Some(time.as_millis() as u64);
    Retention::of(&plan)
}

async fn copy(from: &dyn Objects) -> Arc<dyn Objects> {
    let objects = memory();
    for (key, _) in from.list("").await.expect("listed") {
        let bytes = from.get(&key).await.expect("read").expect("it was listed");
        objects.create(&key, bytes).await.expect("copied");
    }
    objects
}

/// The dead letters of all entries.
async fn trashed(objects: &dyn Objects) -> Vec<(i64, i64)> {
    let restored = memory();
    for (key, _) in objects.list(&format!("{FOLDER}/")).await.expect("listed") {
        let Some(name) = key.strip_suffix(SUFFIX) else { continue };
        let name = &name[name.find("pipeline=").expect("it has its earlier key")..];
        let bytes = objects.get(&key).await.expect("read").expect("it was listed");
        restored.create(name, bytes).await.expect("copied");
    }
    letters(&DeadLetterReader::with_objects(restored)).await
}

/// Stages one dead letter of a step whose id has to be escaped.
async fn stage(store: &DeadLetterStore, pipeline: PipelineId, epoch: Epoch) -> Vec<StagedRef> {
    let mut writer = store.writer(DeadLetterContext { pipeline, ..context(1) });
    let row = RowRef { source: "s".into(), split: "a".into(), position: epoch.0, sub: 0 };
    let letter = Rejected { row, error: RowError::new("late", "late"), bytes: b"raw".to_vec() };
    writer.write("a/b", "s", DeadRows::Raw(vec![letter]), None).await.expect("taken");
    writer.stage(epoch).await.expect("staged")
}

#[tokio::test]
async fn a_rollback_that_dies_at_any_request_leaves_each_dead_letter_in_one_place() {
    let published = memory();
    let store = DeadLetterStore::with_objects(published.clone(), clock());
    let staged = publish(&store, 1..=34).await;
    store.join(&pipeline(), Epoch(0), Epoch(34), &staged[33]).await.expect("joined");
    assert_eq!(store.reader().files(None).await.expect("listed").len(), 3, "the savepoint is within a file");
    for after in [false, true] {
        for at in 0.. {
            let objects = copy(published.as_ref()).await;
            let dying = DeadLetterStore::with_objects(Crashing::new(objects.clone(), at, after), clock());
            let done = dying.remove_between(&pipeline(), &life(), Epoch(20), Epoch(35)).await;
            let store = DeadLetterStore::with_objects(objects.clone(), clock());
            store.remove_between(&pipeline(), &life(), Epoch(20), Epoch(35)).await.expect("repeated");
            assert_eq!(letters(&store.reader()).await, expected(1..=20), "died at {at}, {after}");
            assert_eq!(trashed(objects.as_ref()).await, expected(21..=34), "died at {at}, {after}");
            if done.is_ok() {
                assert!(at > 30, "it died at {at} places only");
                break;
            }
        }
    }
}

#[tokio::test]
async fn the_dead_letters_of_an_undone_replay_can_be_listed_restored_and_purged() {
    let dir = tempfile::tempdir().expect("a directory");
    let folder = |name: &str| dir.path().join(name).display().to_string();
    let store = DeadLetterStore::new(folder("dlq"), clock()).expect("opens");
    let replay = PipelineId::new("default", "late-flights--replay-1");
    let staged = stage(&store, replay.clone(), Epoch(1)).await;
    store.publish(Epoch(1), &staged).await.expect("published");
    store.undo_replays(&pipeline(), &[replay]).await.expect("undone");
    assert_eq!(letters(&store.reader()).await, []);

    let trash = open_trash(&folder("dlq").into()).expect("opens");
    let [entry] = &trash.list().await.expect("listed")[..] else { panic!("there is one entry") };
    assert_eq!((&entry.pipeline, entry.files), (&pipeline(), 1));
    trash.restore(entry, &folder("back")).await.expect("restored");
    assert_eq!(letters(&DeadLetterReader::open(folder("back")).expect("opens")).await, expected(1..=1));
    let again = trash.restore(entry, &folder("back")).await;
    assert_eq!(again.expect_err("it has files").code(), "target-exists");
    trash.purge(entry).await.expect("purged");
    assert_eq!(trash.list().await.expect("listed"), []);
}

#[tokio::test]
async fn an_object_store_has_the_names_that_the_trash_of_a_folder_has() {
    let objects = memory();
    let store = DeadLetterStore::with_objects(objects.clone(), clock());
    store.publish(Epoch(2), &stage(&store, pipeline(), Epoch(2)).await).await.expect("published");
    store.remove_between(&pipeline(), &life(), Epoch(1), Epoch(3)).await.expect("removed");
    let keys = objects.list(&format!("{FOLDER}/")).await.expect("listed");
    assert!(keys.iter().any(|(key, _)| key.contains("/operator=a%252Fb/")), "{keys:?}");
}

#[tokio::test]
async fn the_retention_decides_what_the_trash_gets_and_when_a_start_deletes_it() {
    const HOUR: Duration = Duration::from_secs(3600);
    for (retention, hours, left) in [(Duration::ZERO, 0, 0), (2 * HOUR, 1, 2), (2 * HOUR, 2, 0)] {
        let objects = memory();
        let at = |now_us| {
            DeadLetterStore::with_objects(objects.clone(), Arc::new(FixedClock(now_us)))
                .with_retention(keep(retention))
        };
        publish(&at(NOW), 1..=3).await;
        at(NOW).remove_between(&pipeline(), &life(), Epoch(1), Epoch(4)).await.expect("removed");
        assert_eq!(trashed(objects.as_ref()).await.is_empty(), retention.is_zero());
        at(NOW + hours * 3_600_000_000).sweep(&pipeline(), &life(), Incarnation(2)).await.expect("swept");
        assert_eq!(trashed(objects.as_ref()).await.len(), left, "{retention:?}, after {hours} hours");
        assert_eq!(letters(&at(NOW).reader()).await, expected(1..=1));
    }
}

#[tokio::test]
async fn the_store_tells_whether_staged_dead_letters_are_published() {
    let dir = tempfile::tempdir().expect("a directory");
    let place = crate::StoreLocation::from(dir.path().join("store").display().to_string());
    let store = Store::open(&place).expect("opens");
    for path in [None, Some(dir.path().join("own").display().to_string())] {
        let mut plan = plan();
        plan.dlq.path = path;
        let dlq = DeadLetterStore::of_plan(&place, &plan, clock()).expect("opens");
        let staged = stage(&dlq, pipeline(), Epoch(1)).await;
        assert!(!store.has_published_letters(&plan, &staged).await.expect("asked"));
        dlq.publish(Epoch(1), &staged).await.expect("published");
        assert!(store.has_published_letters(&plan, &staged).await.expect("asked"));
        dlq.reader().purge(&dlq.reader().files(None).await.expect("listed")[0]).await.expect("purged");
        assert!(store.has_published_letters(&plan, &staged).await.expect("asked"));
    }
}
