//! Restores into used clusters either succeed or are refused before anything changes.

use std::collections::BTreeSet;

use conveyor_model::log::{Command, Committed, Expected, Phase, RESTORED_AHEAD};
use conveyor_model::manifest::ManifestRef;
use conveyor_model::{Epoch, Incarnation};

use super::*;

fn id(name: &str) -> PipelineId {
    PipelineId::new("default", name)
}

fn object(key: &str) -> ManifestRef {
    ManifestRef { key: key.into(), sha256: key.into() }
}

/// Applies a plan under a name, as a new pipeline.
fn put(log: &mut ClusterState, name: &str, plan: &str) {
    let command = Command::PutPlan {
        pipeline: id(name),
        plan: object(plan),
        expect_version: log.pipelines().get(&id(name)).map_or(0, |p| p.version),
        expect_epoch: None,
        reset: false,
        at_us: 1,
    };
    assert!(matches!(log.apply(&command), Outcome::PlanVersion(_)));
}

fn delete(log: &mut ClusterState, name: &str) {
    let expect_version = log.pipelines()[&id(name)].version;
    let command = Command::DeletePipeline { pipeline: id(name), expect_version, published: false };
    assert_eq!(log.apply(&command), Outcome::Done);
}

/// A backup of `p1`, `p2` and `p3`, which have committed epoch 5, and of `gone`, which was deleted.
fn backup() -> Backup {
    let mut log = ClusterState::default();
    for name in ["p1", "p2", "p3", "gone"] {
        put(&mut log, name, &format!("plan of {name}"));
    }
    delete(&mut log, "gone");
    let saved = log.pipelines().iter().map(|(id, state)| {
        let mut state = state.clone();
        (state.incarnation, state.next_epoch) = (Incarnation(7), 6);
        state.committed = state.plan.is_some().then(|| Committed {
            epoch: Epoch(5),
            incarnation: Incarnation(7),
            manifest: object("epoch 5"),
        });
        (id.clone(), state)
    });
    Backup::write("here", 9, saved.collect(), &Default::default()).expect("written")
}

fn rehearse(log: &ClusterState, choice: &Choice) -> Result<DryRun> {
    let known = log.pipelines().iter().map(|(id, state)| (id.clone(), state.clone())).collect();
    DryRun::new(known, backup(), choice)
}

/// Restores as it was rehearsed, which the log takes as it has said.
fn restore(log: &mut ClusterState, choice: &Choice) -> Restored {
    let DryRun { entries, restored } = rehearse(log, choice).expect("it can be restored");
    for DryRunEntry { entry, after } in entries {
        assert_eq!(log.apply(&entry.command(&restored.backup, 0)), Outcome::Done, "{:?}", entry.id());
        assert_eq!(log.pipelines()[&entry.id()], after);
    }
    restored
}

fn names(log: &ClusterState) -> Vec<&str> {
    log.pipelines().iter().filter(|(_, s)| s.plan.is_some()).map(|(id, _)| id.name.as_str()).collect()
}

fn except(names: &[&str]) -> Choice {
    Choice { except: names.iter().map(|name| id(name)).collect(), ..Choice::default() }
}

fn only(name: &str) -> Choice {
    Choice { only: BTreeSet::from([id(name)]), ..Choice::default() }
}

#[test]
fn a_name_that_was_tried_and_deleted_in_the_new_cluster_comes_back() {
    let mut log = ClusterState::default();
    put(&mut log, "p2", "a try");
    delete(&mut log, "p2");
    let restored = restore(&mut log, &Choice::default());
    assert_eq!((restored.pipelines.len(), restored.left_out.len()), (3, 0));
    assert_eq!(names(&log), ["p1", "p2", "p3"]);
    assert!(log.pipelines().values().all(|p| p.incarnation.0 == 7 + RESTORED_AHEAD));
    assert_eq!(log.pipelines()[&id("p2")].plan, Some(object("plan of p2")));
    let before = log.clone();
    restore(&mut log, &Choice::default());
    assert_eq!(log, before, "the same again changes nothing");
}

#[test]
fn what_was_left_out_comes_later_whatever_was_deleted_or_applied_meanwhile() {
    let mut log = ClusterState::default();
    let restored = restore(&mut log, &except(&["p2"]));
    assert_eq!((restored.pipelines.len(), &restored.left_out[..]), (2, &["default/p2".to_owned()][..]));
    assert_eq!(names(&log), ["p1", "p3"]);
    assert_eq!(log.pipelines()[&id("p2")].incarnation.0, 7 + RESTORED_AHEAD, "its numbers are kept");
    delete(&mut log, "p1");
    put(&mut log, "new", "of this cluster");
    // The history forgets that it was restored.
    for n in 0..40 {
        let command = Command::SetPhase {
            pipeline: id("p3"),
            incarnation: log.pipelines()[&id("p3")].incarnation,
            phase: Phase::Paused,
            reason: format!("the {n}th time"),
            published: false,
            by_engine: false,
            expect: Expected::default(),
            at_us: 0,
        };
        assert_eq!(log.apply(&command), Outcome::Done);
    }
    restore(&mut log, &only("p2"));
    assert_eq!(names(&log), ["new", "p2", "p3"], "what was deleted on purpose stays so");
    restore(&mut log, &Choice::default());
    assert_eq!(names(&log), ["new", "p1", "p2", "p3"]);
}

#[test]
fn a_restore_that_was_broken_off_is_ended_by_doing_it_again() {
    let whole = {
        let mut log = ClusterState::default();
        restore(&mut log, &except(&["p3"]));
        log
    };
    let count = rehearse(&ClusterState::default(), &except(&["p3"])).expect("it can be").entries.len();
    assert_eq!(count, 4, "deleted ones and such that are left out have numbers, too");
    for entered in 0..count {
        let mut log = ClusterState::default();
        let DryRun { entries, restored } = rehearse(&log, &except(&["p3"])).expect("it can be");
        for DryRunEntry { entry, .. } in entries.into_iter().take(entered) {
            log.apply(&entry.command(&restored.backup, 0));
        }
        restore(&mut log, &except(&["p3"]));
        assert_eq!(log, whole, "after {entered} of {count}");
    }
}

#[test]
fn what_the_log_would_refuse_is_refused_before_anything_is_changed() {
    let code = |log: &ClusterState, choice: &Choice| rehearse(log, choice).expect_err("refused").code();
    let mut own = ClusterState::default();
    put(&mut own, "mine", "of this cluster");
    assert_eq!(code(&own, &Choice::default()), "cluster-not-empty");

    let mut taken = ClusterState::default();
    restore(&mut taken, &except(&["p2"]));
    put(&mut taken, "p2", "begun again");
    let error = rehearse(&taken, &Choice::default()).expect_err("another one has the name");
    assert_eq!(error.code(), "name-taken");
    assert!(error.help_text().is_some_and(|help| help.contains("--except default/p2")), "{error}");
    restore(&mut taken, &except(&["p2"]));
    assert_eq!(taken.pipelines()[&id("p2")].plan, Some(object("begun again")));
}
