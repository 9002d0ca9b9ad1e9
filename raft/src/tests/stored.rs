//! Stored objects change together with plans or not at all.

use conveyor_model::PipelineId;
use conveyor_model::log::{Command, Outcome, Refusal};
use conveyor_model::manifest::ManifestRef;
use conveyor_model::stored::{ObjectKey, ObjectWrite, StoredObjects};
use conveyor_proto::{decode_command, decode_outcome, encode_command, encode_outcome, v1};

use crate::ClusterState;

fn plan(name: &str, sha256: &str, expect_version: u64) -> Command {
    Command::PutPlan {
        pipeline: PipelineId::new("default", name),
        plan: ManifestRef { key: name.into(), sha256: sha256.into() },
        expect_version,
        expect_epoch: None,
        reset: false,
        at_us: 0,
    }
}

/// Applies a change as it arrives from the wire.
fn change(state: &mut ClusterState, expect_revision: u64, write: ObjectWrite, plans: &[Command]) -> Outcome {
    let command = Command::ChangeObjects { expect_revision, writes: vec![write], commands: plans.to_vec() };
    assert_eq!(decode_command(&encode_command(&command)).unwrap(), command);
    decode_outcome(&encode_outcome(&state.apply(&command))).unwrap()
}

#[test]
fn objects_and_plans_change_together_or_not_at_all() {
    let mut state = ClusterState::default();
    let key = ObjectKey::new("Source", "default", "in");
    let put = |state: &ClusterState, text: &str| state.objects().next(key.clone(), text.into(), 2, 7);
    let write = put(&state, "a");
    assert_eq!(
        change(&mut state, 0, write, &[plan("p", "1", 0), plan("q", "1", 0)]),
        Outcome::PlanVersion(1)
    );

    let (before, write) = (state.clone(), put(&state, "b"));
    let stale = change(&mut state, 0, write.clone(), &[plan("p", "2", 1)]);
    assert_eq!(stale, Outcome::Refused(Refusal::StaleObjects));
    let stale = change(&mut state, 1, write.clone(), &[plan("p", "2", 1), plan("q", "2", 5)]);
    assert_eq!(stale, Outcome::Refused(Refusal::StalePlan { got: 5, current: 1 }));
    assert_eq!(state, before);

    change(&mut state, 1, write, &[plan("p", "2", 1), plan("q", "2", 1)]);
    assert!(state.pipelines().values().all(|pipeline| pipeline.version == 2));
    let write = put(&state, "c");
    assert_eq!(change(&mut state, 2, write, &[]), Outcome::Done);
    let kept: Vec<_> = state.objects().versions(&key).iter().map(|v| (v.version, v.text.as_str())).collect();
    assert_eq!(kept, [(2, "b"), (3, "c")]);
    let wire = v1::StoredObjects::from(state.objects().as_ref());
    assert_eq!(StoredObjects::try_from(wire).unwrap(), **state.objects());

    change(&mut state, 3, ObjectWrite::Delete(key.clone()), &[]);
    assert_eq!((state.objects().revision, state.objects().newest(&key)), (4, None));
}

#[test]
fn the_encoding_of_a_change_is_fixed() {
    let write = StoredObjects::default().next(ObjectKey::new("K", "n", "x"), "t".into(), 2, 1);
    let command = Command::ChangeObjects { expect_revision: 3, writes: vec![write], commands: Vec::new() };
    let bytes = b"\x52\x1a\x08\x03\x12\x16\x0a\x09\x0a\x01K\x12\x01n\x1a\x01x\x12\x07\x08\x01\x12\x01t\x18\x02\x18\x02";
    assert_eq!(decode_command(bytes).unwrap(), command);
}
