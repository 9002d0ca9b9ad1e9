//! Compaction never loses or duplicates a dead letter, despite crashes and concurrent readers.

use std::collections::BTreeSet;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::Int64Type;
use conveyor_model::dead_letter::{DeadLetterContext, DeadLetterQueue, DeadRows, Rejected, RowError};
use conveyor_model::manifest::StagedRef;
use conveyor_model::{Incarnation, Life, RowRef};
use futures::TryStreamExt;

use super::faults::Crashing;
use super::*;
use crate::dlq::{DeadLetterReader, DeadLetterStore, schema};

pub(super) const ONE: &str = "0123456789abcdef0123456789abcdef";

pub(super) fn context(incarnation: u64) -> DeadLetterContext {
    DeadLetterContext {
        pipeline: pipeline(),
        plan_version: 1,
        incarnation: Incarnation(incarnation),
        task: task(0),
        life: ONE.into(),
    }
}

/// Each epoch fails the row whose position is its number.
pub(super) async fn publish(
    store: &DeadLetterStore,
    epochs: std::ops::RangeInclusive<u64>,
) -> Vec<Vec<StagedRef>> {
    let mut writer = store.writer(context(1));
    let mut all = Vec::new();
    for epoch in epochs {
        let row = RowRef { source: "s".into(), split: "a".into(), position: epoch, sub: 0 };
        let letter = Rejected { row, error: RowError::new("late", "late"), bytes: b"raw".to_vec() };
        writer.write("s", "s", DeadRows::Raw(vec![letter]), None).await.expect("taken");
        let staged = writer.stage(Epoch(epoch)).await.expect("staged");
        store.publish(Epoch(epoch), &staged).await.expect("published");
        all.push(staged);
    }
    all
}

/// Position and epoch of each dead letter, in order.
fn numbers(batches: &[RecordBatch]) -> Vec<(i64, i64)> {
    let column = |batch: &RecordBatch, name: &str| batch[name].as_primitive::<Int64Type>().values().to_vec();
    let pairs =
        |b: &RecordBatch| column(b, schema::POSITION).into_iter().zip(column(b, schema::EPOCH)).collect();
    let mut all: Vec<(i64, i64)> = batches.iter().flat_map(|b| -> Vec<_> { pairs(b) }).collect();
    all.sort_unstable();
    all
}

pub(super) async fn letters(reader: &DeadLetterReader) -> Vec<(i64, i64)> {
    let files = reader.files(None).await.expect("listed");
    numbers(&reader.stream(files).try_collect::<Vec<_>>().await.expect("read"))
}

pub(super) fn expected(epochs: std::ops::RangeInclusive<i64>) -> Vec<(i64, i64)> {
    epochs.map(|n| (n, n)).collect()
}

#[tokio::test]
async fn files_grow_with_their_letters_and_not_with_the_epochs() {
    let store = DeadLetterStore::with_objects(memory(), clock());
    let reader = store.reader();
    let mut most = 0;
    for epoch in 1..=1200 {
        let staged = publish(&store, epoch..=epoch).await.remove(0);
        store.join(&pipeline(), Epoch(0), Epoch(epoch), &staged).await.expect("joined");
        most = reader.files(None).await.expect("listed").len().max(most);
    }
    assert!(most <= 3 * 33, "{most} files");
    assert_eq!(letters(&reader).await, expected(1..=1200));
    assert_eq!(reader.summary(None).await.expect("counted")[0].rows, 1200);
}

#[tokio::test]
async fn what_lies_before_a_new_beginning_stays_apart() {
    let store = DeadLetterStore::with_objects(memory(), clock());
    let staged = publish(&store, 1..=80).await;
    store.join(&pipeline(), Epoch(40), Epoch(80), &staged[79]).await.expect("joined");
    let files = store.reader().files(None).await.expect("listed");
    assert!(files.len() < 20, "{} files", files.len());
    for file in &files {
        let of = numbers(&store.reader().read(file).await.expect("read"));
        assert!(of.iter().all(|(_, epoch)| (*epoch > 40) == (file.epoch > Epoch(40))), "{file:?}: {of:?}");
    }
    assert_eq!(letters(&store.reader()).await, expected(1..=80));
}

#[tokio::test]
async fn whoever_has_the_old_names_still_finds_the_letters() {
    let store = DeadLetterStore::with_objects(memory(), clock());
    let staged = publish(&store, 1..=70).await;
    let reader = store.reader();
    let before = reader.files(None).await.expect("listed");
    store.join(&pipeline(), Epoch(0), Epoch(70), &staged[69]).await.expect("joined");
    assert!(reader.files(None).await.expect("listed").len() < before.len());
    for file in &before {
        let epoch = file.epoch.0 as i64;
        assert_eq!(numbers(&reader.read(file).await.expect("read")), [(epoch, epoch)]);
    }
    assert_eq!(reader.summary_of(before).await.expect("counted")[0].rows, 70);
    // A restored log may publish an old epoch again.
    store.publish(Epoch(3), &staged[2]).await.expect("nothing is missed");
    assert_eq!(letters(&reader).await, expected(1..=70));
}

/// A delayed process may delete the next compaction's intent or republish after it. Both leave compacted
/// inputs.
#[tokio::test]
async fn what_a_late_process_leaves_of_a_join_is_no_letter() {
    let objects = memory();
    let store = DeadLetterStore::with_objects(objects.clone(), clock());
    let staged = publish(&store, 1..=34).await;
    let old = [&staged[2][0].publish, &staged[30][0].publish];
    let mut left = Vec::new();
    for key in old {
        left.push((key, objects.get(key).await.expect("read").expect("published")));
    }
    store.join(&pipeline(), Epoch(0), Epoch(34), &staged[33]).await.expect("joined");
    for (key, bytes) in left {
        objects.create(key, bytes).await.expect("left behind");
        assert_eq!(letters(&store.reader()).await, expected(1..=34));
        assert_eq!(objects.size(key).await.expect("looked at"), None);
    }
}

#[tokio::test]
async fn purged_letters_stay_away_when_their_epoch_is_published_again() {
    let store = DeadLetterStore::with_objects(memory(), clock());
    let staged = publish(&store, 1..=33).await;
    store.join(&pipeline(), Epoch(0), Epoch(33), &staged[32]).await.expect("joined");
    let reader = store.reader();
    let joined = reader.files(None).await.expect("listed").remove(0);
    let all = reader.read(&joined).await.expect("read").remove(0);
    assert_eq!(all.num_rows(), 32);
    reader.purge_except(&joined, &[all.slice(0, 2)]).await.expect("purged in part");
    store.publish(Epoch(9), &staged[8]).await.expect("nothing is missed");
    assert_eq!(letters(&reader).await, [(1, 1), (2, 2), (33, 33)]);
    let rest = reader.files(None).await.expect("listed").into_iter().find(|f| f.epoch != Epoch(33));
    reader.purge(&rest.expect("what was kept")).await.expect("purged");
    store.publish(Epoch(1), &staged[0]).await.expect("nothing is missed");
    assert_eq!(letters(&reader).await, [(33, 33)]);
}

#[tokio::test]
async fn a_join_that_dies_before_any_request_loses_and_doubles_nothing() {
    join_dies_at_each_request(false).await;
}

#[tokio::test]
async fn a_join_that_dies_after_any_request_loses_and_doubles_nothing() {
    join_dies_at_each_request(true).await;
}

async fn join_dies_at_each_request(after: bool) {
    let published = memory();
    let staged = publish(&DeadLetterStore::with_objects(published.clone(), clock()), 1..=34).await;
    let mut died = 0;
    for at in 0.. {
        let objects = memory();
        for (key, _) in published.list("").await.expect("listed") {
            let bytes = published.get(&key).await.expect("read").expect("it was listed");
            objects.create(&key, bytes).await.expect("copied");
        }
        let mortal = Crashing::new(objects.clone(), at, after);
        let dying = DeadLetterStore::with_objects(mortal, clock());
        let done = dying.join(&pipeline(), Epoch(0), Epoch(34), &staged[33]).await;
        let store = DeadLetterStore::with_objects(objects.clone(), clock());
        assert_eq!(letters(&store.reader()).await, expected(1..=34), "died at {at}, {after}");
        // The next start removes the leftovers and compacts.
        let life = Life { id: ONE.into(), began: Incarnation(1) };
        store.sweep(&pipeline(), &life, Incarnation(2)).await.expect("swept");
        assert_eq!(objects.list("_conveyor/staging/").await.expect("listed"), []);
        store.join(&pipeline(), Epoch(0), Epoch(34), &staged[33]).await.expect("joined");
        let files = store.reader().files(None).await.expect("listed");
        assert_eq!(files.len(), 3, "died at {at}, {after}: {files:?}");
        assert_eq!(letters(&store.reader()).await, expected(1..=34));
        if done.is_ok() {
            break;
        }
        died += 1;
    }
    assert!(died > 50, "it died at {died} places only");
}

#[tokio::test]
async fn several_joins_and_readers_at_once_agree() {
    let dir = tempfile::tempdir().expect("a directory");
    let objects = local(&dir);
    let store = DeadLetterStore::with_objects(objects.clone(), clock());
    let staged = publish(&store, 1..=200).await;
    let joins = (0..4).map(|_| {
        let (objects, staged) = (objects.clone(), staged[199].clone());
        tokio::spawn(async move {
            let other = DeadLetterStore::with_objects(objects, clock());
            other.join(&pipeline(), Epoch(0), Epoch(200), &staged).await
        })
    });
    let reads = (0..4).map(|_| {
        let reader = store.reader();
        tokio::spawn(async move {
            let mut seen = BTreeSet::new();
            for _ in 0..10 {
                seen.insert(letters(&reader).await);
            }
            seen
        })
    });
    let (joins, reads): (Vec<_>, Vec<_>) = (joins.collect(), reads.collect());
    for join in joins {
        join.await.expect("ran").expect("joined");
    }
    for read in reads {
        assert_eq!(Vec::from_iter(read.await.expect("ran")), [expected(1..=200)]);
    }
    assert_eq!(letters(&store.reader()).await, expected(1..=200));
}

async fn overwrite(store: &DeadLetterStore, key: &str, bytes: &[u8], flipped: usize) {
    let mut bytes = bytes.to_vec();
    bytes[flipped] ^= 1;
    store.objects.delete(key).await.expect("deleted");
    store.objects.create(key, bytes.into()).await.expect("written");
}

#[tokio::test]
async fn a_changed_byte_is_never_read_compacted_or_published() {
    let store = DeadLetterStore::with_objects(memory(), clock());
    let (staged, reader) = (publish(&store, 1..=34).await, store.reader());
    let file = reader.files(None).await.expect("listed").remove(0);
    let bytes = store.objects.get(&file.key).await.expect("read").expect("published");
    for at in (0..bytes.len()).rev() {
        overwrite(&store, &file.key, &bytes, at).await;
        assert_eq!(reader.read(&file).await.expect_err("damaged").code(), "dead-letters-damaged", "{at}");
    }
    store.join(&pipeline(), Epoch(0), Epoch(34), &staged[33]).await.expect("the others are compacted");
    assert_eq!(reader.files(None).await.expect("listed").len(), 4);
    assert_eq!(reader.summary(None).await.expect_err("still there").code(), "dead-letters-damaged");

    let first = &staged[0][0];
    store.objects.rename(&first.publish, &first.staged).await.expect("staged again");
    assert_eq!(
        store.publish(Epoch(1), &staged[0]).await.expect_err("damaged").code(),
        "dead-letters-damaged"
    );
    store.objects.rename(&first.staged, &first.publish).await.expect("moved as advised");
    store.publish(Epoch(1), &staged[0]).await.expect("the pipeline continues");
}
