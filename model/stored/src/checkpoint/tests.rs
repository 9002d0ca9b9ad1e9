//! The fields of a checkpoint are stored in exactly the forms that releases have written.

use conveyor_model::NodeId;
use conveyor_model::facts::{Failures, NodeFact, StateKey};
use proptest::collection::{btree_map, btree_set};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::*;

const NAME: &str = "[a-z][a-z0-9_-]{0,8}";

/// A stored checkpoint whose one task, of the node `out`, has these keys in its state.
fn stored(keys: &[&str], totals: Value) -> Vec<u8> {
    let state: BTreeMap<_, _> = keys.iter().map(|key| (key, empty_object())).collect();
    let task = TaskId { node: NodeId(1), subtask: 0 };
    let manifest = json!({
        "format": 1, "pipeline": PipelineId::new("default", "orders"), "planVersion": 1, "incarnation": 1, "epoch": 9,
        "tasks": [{"node": "out", "task": task, "state": state, "counters": {}}],
        "finished": false, "totals": totals, "writtenUs": 0,
    });
    manifest.to_string().into_bytes()
}

#[test]
fn markers_become_fields_and_are_written_back() {
    let keys = ["#full-result", "#restored:18446744073709551615", "#undone-replay:p--replay-00ff", "totals"];
    let totals = json!({
        "#missing top": {"filtered": 2},
        "#node in": {"rowsIn": 10, "filtered": 1},
        "#run": {"rowsIn": 6},
        "#step check": {"rowsIn": 9, "filtered": 4},
        "out": {"rowsIn": 3},
    });
    let manifest = from_bytes(&stored(&keys, totals.clone())).unwrap();

    let mut run = RunCounts::new(Epoch(6));
    run.add(Stage::Node("in".to_owned()), 10, 1);
    run.add(Stage::Step("check".to_owned()), 9, 4);
    assert_eq!(manifest.run, Some(run));
    assert_eq!(manifest.missing_rows, BTreeMap::from([("top".to_owned(), 2)]));
    assert_eq!(manifest.totals.keys().collect::<Vec<_>>(), ["out"]);
    assert_eq!(manifest.restored, Some(Epoch(u64::MAX)));
    assert_eq!(manifest.undone_replays, BTreeSet::from(["p--replay-00ff".to_owned()]));
    assert_eq!(manifest.tasks[0].ack.state.len(), 2);
    assert!(manifest.has_fact("out", NodeFact::FullResult));

    let written: StoredManifest<'_> = serde_json::from_slice(&to_bytes(&manifest).unwrap()).unwrap();
    assert_eq!(written.tasks[0].ack.state.keys().collect::<Vec<_>>(), keys);
    assert_eq!(written.totals, serde_json::from_value::<Totals>(totals).unwrap());
}

fn epoch() -> impl Strategy<Value = Epoch> {
    any::<u64>().prop_map(Epoch)
}

fn node_fact() -> impl Strategy<Value = NodeFact> {
    let plain = vec![NodeFact::KeptLeft, NodeFact::KeptRight, NodeFact::LaterRun, NodeFact::FullResult];
    prop_oneof![select(plain), epoch().prop_map(NodeFact::WholeAfter)]
}

fn run_counts() -> impl Strategy<Value = RunCounts> {
    let stage = prop_oneof![NAME.prop_map(Stage::Node), NAME.prop_map(Stage::Step)];
    let failures = any::<(u64, u64)>().prop_map(|(reached, failed)| Failures { reached, failed });
    (epoch(), btree_map(stage, failures, 0..4)).prop_map(|(after, stages)| RunCounts { after, stages })
}

proptest! {
    #[test]
    fn a_checkpoint_survives_being_stored(
        restored in option::of(epoch()),
        undone_replays in btree_set(NAME, 0..3),
        facts in btree_set(node_fact(), 0..4),
        run in option::of(run_counts()),
        missing_rows in btree_map(NAME, 1..u64::MAX, 0..3),
    ) {
        let plain = from_bytes(&stored(&["totals"], json!({"out": {"rowsIn": 3}}))).unwrap();
        let mut manifest = Manifest { restored, undone_replays, run, missing_rows, ..plain };
        let ack = &mut manifest.tasks[0].ack;
        ack.state.extend(facts.into_iter().map(|fact| (StateKey::Fact(fact), empty_object())));
        prop_assert_eq!(&ack_from_bytes(&ack_to_bytes(ack).unwrap()).unwrap(), &*ack);
        prop_assert_eq!(from_bytes(&to_bytes(&manifest).unwrap()).unwrap(), manifest);
    }
}
