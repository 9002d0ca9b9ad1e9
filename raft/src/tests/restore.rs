//! Pipelines that come from a backup.

use conveyor_model::log::{Outcome, PipelineState, RESTORED_AHEAD, Refusal, What};

use super::*;
use crate::ClusterState;

#[test]
fn a_restored_pipeline_counts_far_above_what_the_backup_knows() {
    let p = pipeline(0);
    let mut old = ClusterState::default();
    for command in good_life(1) {
        old.apply(&command);
    }
    let saved = old.pipelines()[&p].clone();
    let restore = |backup: &str, at_us| Command::RestorePipeline {
        pipeline: p.clone(),
        state: Box::new(saved.clone()),
        backup: backup.to_owned(),
        over_deleted: None,
        at_us,
    };
    let mut new = ClusterState::default();
    assert_eq!(new.apply(&restore("a", 5)), Outcome::Done);
    let restored = new.pipelines()[&p].clone();
    assert_eq!(restored.committed, saved.committed);
    assert_eq!((restored.pending, restored.assignment.as_str(), restored.phase), (None, "", Phase::Pending));
    assert_eq!(restored.next_epoch, saved.next_epoch + RESTORED_AHEAD);
    assert_eq!(restored.incarnation.0, saved.incarnation.0 + RESTORED_AHEAD);
    let last = restored.history.last().expect("a change");
    assert_eq!((last.what, last.reason.as_str(), last.at_us), (What::Restore, "a", 5));
    // Said again after it has gone on: the same answer, and no step back. Another backup does not get in.
    let start = Command::NewIncarnation {
        pipeline: p.clone(),
        expect: restored.incarnation,
        assignment: String::new(),
        reason: String::new(),
        life: String::new(),
        at_us: 6,
    };
    assert!(matches!(new.apply(&start), Outcome::Incarnation(_)));
    let started = new.clone();
    assert_eq!(new.apply(&restore("a", 7)), Outcome::Done);
    let got = new.apply(&restore("b", 8));
    assert_eq!(got, Outcome::Refused(Refusal::StalePlan { got: 0, current: saved.version }));
    assert_eq!(new, started);
}

#[test]
fn what_was_left_out_of_a_restore_comes_later_unless_its_name_is_taken() {
    let p = pipeline(0);
    let mut old = ClusterState::default();
    for command in good_life(1) {
        old.apply(&command);
    }
    let whole = old.pipelines()[&p].clone();
    let numbers = PipelineState { plan: None, committed: None, ..whole.clone() };
    let restore = |state: &PipelineState| Command::RestorePipeline {
        pipeline: p.clone(),
        state: Box::new(state.clone()),
        backup: "a".to_owned(),
        over_deleted: None,
        at_us: 5,
    };
    let mut new = ClusterState::default();
    for _ in 0..2 {
        assert_eq!(new.apply(&restore(&numbers)), Outcome::Done, "again after its answer was lost");
    }
    let mut taken = new.clone();
    assert_eq!(new.apply(&restore(&whole)), Outcome::Done);
    let restored = new.pipelines()[&p].clone();
    assert_eq!((&restored.plan, &restored.committed), (&whole.plan, &whole.committed));
    assert_eq!(new.apply(&restore(&numbers)), Outcome::Done);
    assert_eq!(new.pipelines()[&p], restored, "what is there is not taken away");

    let put = Command::PutPlan {
        pipeline: p.clone(),
        plan: object(9),
        expect_version: 0,
        expect_epoch: None,
        reset: false,
        at_us: 6,
    };
    assert!(matches!(taken.apply(&put), Outcome::PlanVersion(_)));
    let before = taken.clone();
    assert_eq!(taken.apply(&restore(&whole)), Outcome::Done);
    assert_eq!(taken, before, "another pipeline has its name");
}

#[test]
fn what_was_to_stop_stays_stopped_in_a_restored_cluster() {
    for (before, after) in [
        (Phase::Running, Phase::Pending),
        (Phase::Degraded, Phase::Pending),
        (Phase::Draining, Phase::Paused),
        (Phase::Paused, Phase::Paused),
        (Phase::Failed, Phase::Failed),
        (Phase::Finished, Phase::Finished),
    ] {
        let saved = PipelineState { phase: before, plan: Some(object(1)), ..PipelineState::default() };
        let command = Command::RestorePipeline {
            pipeline: pipeline(1),
            state: Box::new(saved),
            backup: "a".to_owned(),
            over_deleted: None,
            at_us: 0,
        };
        let mut state = ClusterState::default();
        assert_eq!(state.apply(&command), Outcome::Done);
        assert_eq!(state.pipelines()[&pipeline(1)].phase, after);
    }
}

#[test]
fn a_name_that_was_used_and_deleted_comes_back_above_the_numbers_of_both() {
    let p = pipeline(0);
    let mut old = ClusterState::default();
    for command in good_life(3) {
        old.apply(&command);
    }
    let whole = old.pipelines()[&p].clone();
    let numbers = PipelineState { plan: None, committed: None, forgotten: Some(Epoch(3)), ..whole.clone() };
    // Another life under this name in the new log, which has come far.
    let mut used = ClusterState::default();
    for command in good_life(5) {
        used.apply(&command);
    }
    let delete = Command::DeletePipeline { pipeline: p.clone(), expect_version: 1, published: false };
    assert_eq!(used.apply(&delete), Outcome::Done);
    let mut far = used.pipelines()[&p].clone();
    (far.incarnation, far.next_epoch) = (Incarnation(RESTORED_AHEAD * 2), RESTORED_AHEAD * 3);
    let far = ClusterState::new([(p.clone(), far)].into());
    let restore = |state: &PipelineState, over_deleted| Command::RestorePipeline {
        pipeline: p.clone(),
        state: Box::new(state.clone()),
        backup: "a".to_owned(),
        over_deleted,
        at_us: 5,
    };
    for saved in [&whole, &numbers] {
        let refusal = Refusal::StalePlan { got: 0, current: 2 };
        for unseen in [None, Some(Incarnation(7))] {
            let got = used.clone().apply(&restore(saved, unseen));
            assert_eq!(got, Outcome::Refused(refusal.clone()), "{unseen:?}");
        }
        let mut new = used.clone();
        for _ in 0..2 {
            assert_eq!(
                new.apply(&restore(saved, Some(Incarnation(2)))),
                Outcome::Done,
                "again after its answer was lost"
            );
        }
        let state = &new.pipelines()[&p];
        assert_eq!((&state.plan, &state.committed), (&saved.plan, &saved.committed));
        assert_eq!(state.incarnation.0, whole.incarnation.0 + RESTORED_AHEAD);
        let mut new = far.clone();
        assert_eq!(new.apply(&restore(saved, Some(Incarnation(RESTORED_AHEAD * 2)))), Outcome::Done);
        let state = &new.pipelines()[&p];
        assert_eq!((state.incarnation.0, state.next_epoch), (RESTORED_AHEAD * 2, RESTORED_AHEAD * 3));
        // The deleted pipeline's output says nothing about the restored one's target.
        assert_eq!(state.forgotten, if saved.plan.is_some() { None } else { Some(Epoch(5)) });
    }
}
