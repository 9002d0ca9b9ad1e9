//! Pipelines with the same name in several logs: ownership of their objects and dead letters.

use conveyor_model::dead_letter::{DeadLetterContext, DeadLetterQueue, DeadRows, Rejected, RowError};
use conveyor_model::life::Holder;
use conveyor_model::{Life, RowRef};

use super::faults::Crashing;
use super::*;
use crate::dlq::{DeadLetterStore, Era, LetterId};

const OURS: &str = "0123456789abcdef0123456789abcdef";
const THEIRS: &str = "fedcba9876543210fedcba9876543210";

fn start(life: &str, incarnation: u64, start: &str) -> Holder {
    Holder { life: life.into(), incarnation: Incarnation(incarnation), start: start.into() }
}

#[tokio::test]
async fn the_first_life_keeps_the_objects_and_its_newest_start_has_them() {
    let objects = memory();
    let store = Store::new(objects.clone());
    assert_eq!(store.holder(&pipeline()).await.expect("read"), None);
    for holder in [start(OURS, 2, "a"), start(OURS, 2, "a"), start(OURS, 5, "b")] {
        assert_eq!(store.hold(&pipeline(), &holder).await.expect("held"), holder);
        assert_eq!(store.holder(&pipeline()).await.expect("read"), Some(holder));
    }
    let newest = start(OURS, 5, "b");
    for late in [start(THEIRS, 1, "x"), start(THEIRS, 9, "x"), start(OURS, 5, "copy"), start(OURS, 4, "copy")]
    {
        assert_eq!(store.hold(&pipeline(), &late).await.expect("answered"), newest, "{late:?}");
        assert_eq!(store.holder(&pipeline()).await.expect("read"), Some(newest.clone()));
    }
    assert_eq!(
        store.hold(&PipelineId::new("default", "late"), &start(THEIRS, 1, "x")).await.expect("held").life,
        THEIRS
    );
}

/// What a start leaves in the store: stores that exist must stay readable.
#[tokio::test]
async fn the_forms_of_holders_are_stable() {
    let objects = memory();
    Store::new(objects.clone()).hold(&pipeline(), &start(OURS, 2, THEIRS)).await.expect("held");
    let mut seen = String::new();
    for (key, _) in objects.list("pipelines/").await.expect("listed") {
        let bytes = objects.get(&key).await.expect("read").expect("there");
        seen += &format!("{key}\n{}\n", String::from_utf8_lossy(&bytes));
    }
    expect_test::expect_file!["../../testdata/holder-v1.txt"].assert_eq(&seen);
}

#[tokio::test]
async fn taking_the_objects_survives_a_death_at_any_operation() {
    for (at, after) in (0..10).flat_map(|at| [(at, false), (at, true)]) {
        let inner = memory();
        let first = start(OURS, 1, "a");
        let dying = Store::new(Crashing::new(inner.clone(), at, after)).hold(&pipeline(), &first).await;
        assert!(dying.is_ok() || at < 8);
        let store = Store::new(inner);
        // Another life loses if ours got as far as writing the owner record.
        let taken = store.holder(&pipeline()).await.expect("read").is_some();
        let other = store.hold(&pipeline(), &start(THEIRS, 1, "x")).await.expect("answered");
        assert_eq!(other.life == OURS, taken, "{at} {after}");
        if taken {
            let next = start(OURS, 2, "b");
            assert_eq!(store.hold(&pipeline(), &next).await.expect("held"), next);
        }
    }
}

fn context(life: &str, incarnation: u64) -> DeadLetterContext {
    let life = life.to_owned();
    DeadLetterContext {
        pipeline: pipeline(),
        plan_version: 1,
        incarnation: Incarnation(incarnation),
        task: task(0),
        life,
    }
}

async fn fail_row(store: &DeadLetterStore, context: DeadLetterContext, epoch: u64) {
    let row = RowRef { source: "s".into(), split: "a.csv".into(), position: 7, sub: 0 };
    let rejected = Rejected { row, error: RowError::new("late", "late"), bytes: b"x".to_vec() };
    let mut writer = store.writer(context);
    writer.write("s", "s", DeadRows::Raw(vec![rejected]), None).await.expect("taken");
    let staged = writer.stage(Epoch(epoch)).await.expect("staged");
    store.publish(Epoch(epoch), &staged).await.expect("published");
}

/// One row of one file, failed in the same epoch and incarnation of three logs, one of them of the first release.
#[tokio::test]
async fn letters_of_two_lives_lie_side_by_side() {
    let store = DeadLetterStore::with_objects(memory(), clock());
    for life in ["", OURS, THEIRS] {
        fail_row(&store, context(life, 1), 1).await;
    }
    let reader = store.reader();
    let files = reader.files(Some(&pipeline())).await.expect("listed");
    let lives: std::collections::BTreeSet<&str> = files.iter().map(|f| f.life.as_str()).collect();
    assert_eq!(Vec::from_iter(lives), ["", OURS, THEIRS]);
    assert_eq!(reader.summary(None).await.expect("counted").len(), 3);
    let eras = reader.eras(&pipeline()).await.expect("found");
    assert_eq!(eras, ["", OURS, THEIRS].map(|life| Era::new(life, Epoch(0))));
    // What was replayed of one is open in the others.
    let row = LetterId {
        operator_id: "s".into(),
        source: "s".into(),
        split: "a.csv".into(),
        position: 7,
        row_index: 0,
    };
    reader
        .record_replayed(&pipeline(), "r-1", &eras[1], [LetterId::rows(std::slice::from_ref(&row))])
        .await
        .expect("recorded");
    for era in &eras {
        let replayed = reader.replayed(&pipeline(), era).await.expect("read");
        assert_eq!(replayed.is_open(&row.key(), 1).expect("read"), era.life != OURS, "{era:?}");
        let about: Vec<_> = files.iter().filter(|f| replayed.is_about(f, &pipeline(), era)).collect();
        assert_eq!(about.len(), 1, "{era:?}");
        assert_eq!(about[0].life, era.life);
    }
}

#[test]
fn a_pipeline_older_than_its_life_has_letters_that_name_none() {
    let file = |life: &str, incarnation: u64, epoch: u64| crate::dlq::DeadLetterFile {
        key: String::new(),
        pipeline: pipeline(),
        operator: String::new(),
        date: String::new(),
        epoch: Epoch(epoch),
        incarnation: Incarnation(incarnation),
        life: life.into(),
        bytes: 0,
    };
    let holds = |life: &Life, file| Era::own(life, Epoch(2)).iter().any(|era| era.holds(&file));
    let older = Life { id: OURS.into(), began: Incarnation(4) };
    assert!(holds(&older, file(OURS, 4, 3)) && holds(&older, file("", 3, 3)));
    assert!(!holds(&older, file("", 4, 3)), "another log of the first release wrote it");
    assert!(!holds(&older, file("", 3, 2)), "it was before a reset");
    assert!(!holds(&older, file(THEIRS, 3, 3)));
    let new = Life { id: OURS.into(), began: Incarnation(1) };
    assert!(holds(&new, file(OURS, 1, 3)) && !holds(&new, file("", 1, 3)));
    assert!(holds(&Life::default(), file("", 9, 3)), "a log without lives");
}

#[tokio::test]
async fn a_sweep_leaves_what_other_logs_have_staged() {
    let objects = memory();
    let store = DeadLetterStore::with_objects(objects.clone(), clock());
    for (life, incarnation) in [("", 1), ("", 3), (OURS, 3), (OURS, 4), (THEIRS, 1)] {
        let row = RowRef { source: "s".into(), split: "a".into(), position: 7, sub: 0 };
        let rejected = Rejected { row, error: RowError::new("late", "late"), bytes: b"x".to_vec() };
        let mut writer = store.writer(context(life, incarnation));
        writer.write("s", "s", DeadRows::Raw(vec![rejected]), None).await.expect("taken");
        writer.stage(Epoch(1)).await.expect("staged");
    }
    let life = Life { id: OURS.into(), began: Incarnation(2) };
    store.sweep(&pipeline(), &life, Incarnation(4)).await.expect("swept");
    let left = objects.list("_conveyor/staging/").await.expect("listed");
    let left: Vec<_> = left.iter().filter_map(|(key, _)| crate::paths::parse_staged(key)).collect();
    assert_eq!(left, [(Incarnation(1), THEIRS), (Incarnation(3), ""), (Incarnation(4), OURS)]);
}
