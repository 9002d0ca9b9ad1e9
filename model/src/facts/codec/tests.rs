//! Facts survive being stored, in exactly the forms that releases have written.

use std::collections::{BTreeMap, BTreeSet};

use arrow_schema::{DataType, Field, Schema};
use proptest::collection::{btree_map, btree_set};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use crate::credit::Capacity;
use crate::dropped::Omitted;
use crate::facts::*;
use crate::manifest::Manifest;
use crate::plan::{Plan, Retry};
use crate::predicate::OptionalConditions;
use crate::state::StateRef;
use crate::statistics::Statistics;
use crate::{Epoch, NodeId, PipelineId, Position, TaskId};

const NAME: &str = "[a-z][a-z0-9_-]{0,8}";

/// A plan with an edge into a sink, a named schema, a discarded step, and a marker of a later release.
fn plan() -> Plan {
    let schema = Schema::empty();
    let node = |id: u32, name: &str, output: Value| {
        json!({
            "id": id, "name": name, "parallelism": 1, "input": "edges", "steps": [],
            "output": output, "schema": schema,
        })
    };
    let sink = json!({
        "name": "out", "connector": "any", "config": {}, "delivery": "exactly_once",
        "retry": Retry::default(),
    });
    let plan = json!({
        "format": 5, "pipeline": PipelineId::new("default", "orders"), "mode": "job",
        "delivery": "exactly_once", "checkpointIntervalMs": 1000, "lookups": {},
        "nodes": [node(0, "in", json!("edges")), node(1, "out", json!({"sink": sink}))],
        "edges": [{
            "name": "in->out", "from": 0, "to": 1, "partition": "forward", "schema": schema,
            "windowBytes": 1,
        }],
        "dlq": {"enabled": true, "maxRetries": 1, "maxRatio": 0.5},
        "forget": {"steps": ["totals"]},
        "schemas": {"order": [2], "#unknown": []},
    });
    serde_json::from_value(plan).unwrap()
}

/// A checkpoint whose one task, of the node `out`, has these keys in its state.
fn checkpoint(keys: impl IntoIterator<Item = String>, totals: Value) -> Manifest {
    let object = StateRef { key: String::new(), sha256: String::new(), bytes: 0 };
    let state: BTreeMap<_, _> = keys.into_iter().map(|key| (key, &object)).collect();
    let task = TaskId { node: NodeId(1), subtask: 0 };
    let manifest = json!({
        "format": 1, "pipeline": plan().pipeline, "planVersion": 1, "incarnation": 1, "epoch": 9,
        "tasks": [{"node": "out", "task": task, "state": state, "counters": {}}],
        "finished": false, "totals": totals, "writtenUs": 0,
    });
    serde_json::from_value(manifest).unwrap()
}

prop_compose! {
    fn plan_facts()(
        kind in select(vec![PlanKind::Incremental, PlanKind::Rebuild]),
        dialect in select(vec![SqlDialect::DataFusion, SqlDialect::DuckDb, SqlDialect::Postgres]),
        zone in any::<Option<String>>(),
        flags in any::<[bool; 6]>(),
        strict_sources in btree_set(any::<u32>().prop_map(NodeId), 0..3),
        trash_keep_ms in any::<Option<u32>>(),
        parameters in any::<Option<u64>>(),
        refills in btree_set(any::<(String, u64)>(), 0..3),
        abandoned_sinks in btree_set(any::<String>(), 0..3),
    ) -> PlanFacts {
        PlanFacts {
            kind,
            dialect,
            zone,
            is_script: flags[0],
            uses_run_start: flags[1],
            reset_replaces: flags[2],
            refuses_redelivery: flags[3],
            ratio_of_step: flags[4],
            reads_frames: flags[5],
            strict_sources,
            trash_keep: trash_keep_ms.map(|ms| std::time::Duration::from_millis(ms.into())),
            parameters,
            refills: refills.into_iter().map(|(sink, after)| Refill { sink, after: Epoch(after) }).collect(),
            abandoned_sinks,
        }
    }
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
    fn plan_facts_round_trip_and_leave_the_rest_alone(first in plan_facts(), second in plan_facts()) {
        let mut stored = plan();
        for wanted in [first, second, PlanFacts::default()] {
            stored.update_facts(|facts| *facts = wanted.clone());
            stored = serde_json::from_value(json!(stored)).unwrap();
            prop_assert_eq!(stored.facts(), wanted);
            prop_assert_eq!(stored.named_schemas().count(), 1);
        }
        prop_assert_eq!(stored, plan());
    }

    #[test]
    fn checkpoint_facts_round_trip(
        restored in proptest::option::of(epoch()),
        of_node in btree_set(node_fact(), 1..4),
        earlier in run_counts(),
        run in run_counts(),
    ) {
        let keys = of_node.iter().copied().map(StateKey::Fact).chain(restored.map(StateKey::Restored));
        let mut stored = checkpoint(keys.map(|key| key.to_string()), json!({"out": {"rowsIn": 3}}));
        let totals = stored.totals.clone();
        earlier.store(&mut stored.totals);
        run.store(&mut stored.totals);
        let nodes = BTreeMap::from([("out".to_owned(), of_node)]);
        let wanted = CheckpointFacts { restored, nodes, run: Some(run), ..CheckpointFacts::default() };
        prop_assert_eq!(stored.facts(), wanted);
        RunCounts::remove(&mut stored.totals);
        prop_assert_eq!(stored.totals, totals);
    }

    #[test]
    fn edge_names_round_trip(from in NAME, to in NAME, number in 1..12_usize, limit in 1..u64::MAX) {
        use EdgeRole::{DeadLetters, Main, Partial, Right, ScriptOutput};
        for role in [Main, Right, Partial, DeadLetters, ScriptOutput] {
            for capacity in [None, Some(Capacity::Rows(limit)), Some(Capacity::Bytes(limit))] {
                let name = EdgeName { number, capacity, role, ..EdgeName::new(&from, &to) };
                let stored = name.to_string();
                prop_assert_eq!(name.ends(), Some((from.as_str(), to.as_str())));
                prop_assert_eq!(EdgeName::parse(&stored), name);
            }
        }
    }
}

#[test]
fn each_option_of_a_plan_has_its_released_form() {
    fn check(key: &str, values: &[u64], change: fn(&mut PlanFacts)) {
        let mut released = plan();
        released.schemas.insert(key.to_owned(), values.iter().copied().collect());
        let mut written = plan();
        written.update_facts(change);
        assert_eq!(written, released);
        assert_eq!(released.facts().settings(), [&key[1..]]);
    }
    check("#laterRuns: rebuild", &[], |facts| facts.kind = PlanKind::Rebuild);
    check("#onReset: replace", &[], |facts| facts.reset_replaces = true);
    check("#onRedelivery: error", &[], |facts| facts.refuses_redelivery = true);
    check("#dlq.ratioOf: step", &[], |facts| facts.ratio_of_step = true);
    check("#dlq.strictSources", &[0, 2], |facts| facts.strict_sources = [NodeId(0), NodeId(2)].into());
    check("#dialect: duckdb", &[], |facts| facts.dialect = SqlDialect::DuckDb);
    check("#now()", &[], |facts| facts.uses_run_start = true);
    check("#trash.keep: 7d", &[], |facts| facts.trash_keep = crate::units::duration("7d"));
    check("#timeZone: Asia/Tokyo", &[], |facts| facts.zone = Some("Asia/Tokyo".to_owned()));
}

#[test]
fn the_hash_of_parameters_is_stored_but_is_no_setting() {
    let mut plan = plan();
    plan.update_facts(|facts| facts.parameters = Some(255));
    assert!(plan.schemas.contains_key("#params: 00000000000000ff"));
    assert!(plan.facts().settings().is_empty());
}

#[test]
fn the_other_facts_of_a_plan_have_their_released_forms() {
    let mut plan = plan();
    plan.update_facts(|facts| {
        facts.is_script = true;
        facts.refills.insert(Refill { sink: "out".to_owned(), after: Epoch(7) });
        facts.abandoned_sinks.insert("old".to_owned());
    });
    assert_eq!(plan.edges[0].name, "in->out#script");
    assert_eq!(json!(plan.forget.steps), json!(["#abandoned:old", "#refill 7 out", "totals"]));

    let mut omitted = Omitted::default();
    omitted.set_complete();
    assert_eq!(json!(omitted.members_of), json!(["#complete"]));
}

#[test]
fn the_postgres_dialect_keeps_the_marker_that_earlier_releases_read() {
    let mut plan = plan();
    plan.update_facts(|facts| facts.dialect = SqlDialect::Postgres);
    assert!(plan.schemas.contains_key("#dialect: duckdb"));
    assert_eq!(plan.facts().settings(), ["dialect: postgres"]);
}

#[test]
fn a_replay_has_the_zone_of_its_pipeline_and_no_other_setting() {
    let mut plan = plan();
    plan.update_facts(|facts| {
        facts.kind = PlanKind::Rebuild;
        facts.ratio_of_step = true;
        facts.zone = Some("Asia/Tokyo".to_owned());
    });
    plan.pipeline = PipelineId::new("default", "orders--replay-1");
    assert_eq!(plan.facts().settings(), ["timeZone: Asia/Tokyo"]);
}

#[test]
fn edge_names_have_their_released_forms() {
    for (stored, number, capacity, role) in [
        ("a->b", 1, None, EdgeRole::Main),
        ("a->b#2#100-rows#right", 2, Some(Capacity::Rows(100)), EdgeRole::Right),
        ("a->b#4096-bytes#partial", 1, Some(Capacity::Bytes(4096)), EdgeRole::Partial),
        ("a->b#dead-letters", 1, None, EdgeRole::DeadLetters),
        ("a->b#dead-letters#5-rows", 1, Some(Capacity::Rows(5)), EdgeRole::DeadLetters),
        ("a->b#3#script", 3, None, EdgeRole::ScriptOutput),
    ] {
        let name = EdgeName { number, capacity, role, ..EdgeName::new("a", "b") };
        assert_eq!(name.to_string(), stored);
        assert_eq!(EdgeName::parse(stored), name);
    }
    let partial = EdgeName::parse("a->b#2#partial");
    assert!(partial.accompanies(&EdgeName::parse("a->b#2")));
    assert!(!partial.accompanies(&EdgeName::parse("a->b")));
}

#[test]
fn operator_ids_have_their_released_forms() {
    for (stored, place) in [
        ("pairs", FailedAt::Stage("pairs")),
        ("pairs#right", FailedAt::RightInput("pairs")),
        ("pairs#either", FailedAt::EitherInput("pairs")),
        ("a->pairs#right.when", FailedAt::Condition("a->pairs#right")),
    ] {
        assert_eq!(place.to_string(), stored);
        assert_eq!(FailedAt::parse(stored), place);
    }
}

#[test]
fn state_keys_have_their_released_forms() {
    for (stored, key) in [
        ("totals", StateKey::Step("totals")),
        ("totals#000001.000002", StateKey::Part { head: "totals", age: 1, number: 2 }),
        ("source-records:", StateKey::SourceRecords),
        ("#written-00000000000000ff", StateKey::Written(255)),
        (
            "#written-00000000000000ff#000001.000000",
            StateKey::Part { head: "#written-00000000000000ff", age: 1, number: 0 },
        ),
        ("staged-rows:state/1.arrow", StateKey::StagedRows("state/1.arrow")),
        ("#held-rows:000003", StateKey::HeldRows(3)),
        ("#inbox:4:pairs#right", StateKey::Inbox { reset: Epoch(4), input: "pairs#right" }),
        ("#restored:18446744073709551615", StateKey::Restored(Epoch(u64::MAX))),
        ("#undone-replay:p~replay-00ff", StateKey::UndoneReplay("p~replay-00ff")),
        ("#kept-left", StateKey::Fact(NodeFact::KeptLeft)),
        ("#kept-right", StateKey::Fact(NodeFact::KeptRight)),
        ("#later-run", StateKey::Fact(NodeFact::LaterRun)),
        ("#full-result", StateKey::Fact(NodeFact::FullResult)),
        ("#whole-after-8", StateKey::Fact(NodeFact::WholeAfter(Epoch(8)))),
    ] {
        assert_eq!(key.to_string(), stored);
        assert_eq!(StateKey::parse(stored), key);
        assert_eq!(key.step(), stored.starts_with("totals").then_some("totals"));
    }
}

#[test]
fn positions_have_their_released_forms() {
    let plain = Position(json!({"read": 1}));
    let holding = plain.clone().with_held_messages(true);
    assert_eq!(holding.0, json!({"read": 1, "holdsMessages": true}));
    assert!(holding.holds_messages() && !plain.holds_messages());
    assert_eq!(holding.with_held_messages(false), plain);

    let split = "requires-a-newer-version-of-conveyor#2";
    assert_eq!(RecordsSplit::new(2).to_string(), split);
    assert_eq!(RecordsSplit::parse(split), Some(RecordsSplit::new(2)));
}

#[test]
fn counts_have_their_released_forms() {
    let totals = json!({
        "#run": {"rowsIn": 6},
        "#node in": {"rowsIn": 10, "filtered": 1},
        "#step check": {"rowsIn": 9, "filtered": 4},
    });
    let mut run = RunCounts::new(Epoch(6));
    run.add(Stage::Node("in".to_owned()), 10, 1);
    run.add(Stage::Step("check".to_owned()), 9, 4);
    assert_eq!(checkpoint([], totals).facts().run, Some(run));

    for (stored, count) in [
        ("late", TaskCount::Code("late")),
        ("#reached check", TaskCount::Reached("check")),
        ("#failed check", TaskCount::Failed("check")),
    ] {
        assert_eq!(count.to_string(), stored);
        assert_eq!(TaskCount::parse(stored), count);
    }
}

#[test]
fn schema_facts_have_their_released_forms() {
    fn check<T: PartialEq + std::fmt::Debug>(fact: SchemaFact<T>, value: T, key: &str, stored: &str) {
        let mut schema = Schema::empty();
        fact.set(&mut schema, &value);
        assert_eq!(schema.metadata[key], stored);
        assert_eq!(fact.take(&mut schema), Some(value));
        assert!(!fact.is_set(&schema));
    }
    let names = vec!["a".to_owned(), "b".to_owned()];
    let texts = BTreeMap::from([("id".to_owned(), TextOf::Uuid)]);
    check(SchemaFact::FEEDS_ONLY_TABLES, (), "conveyor.only-tables", "true");
    check(SchemaFact::KEEPS_REJECTED, (), "conveyor.marks-rejected", "true");
    check(SchemaFact::DATABASE_ZONE, "UTC".to_owned(), "conveyor.time-zone", "UTC");
    check(SchemaFact::CODE_HASH, "ff".to_owned(), "conveyor.code", "ff");
    check(SchemaFact::TEXT_COLUMNS, texts, "conveyor.as-text", r#"{"id":"uuid"}"#);
    check(SchemaFact::TABLE_KEYS, vec![names.clone(), vec![]], "conveyor.keys", r#"[["a","b"],[]]"#);
    check(SchemaFact::OUTSIDE_COLUMNS, names, "conveyor.elsewhere", "a\nb");

    let mut schema = Schema::empty();
    OptionalConditions::LocalTimes.declare(&mut schema);
    Statistics::default().attach(&mut schema);
    SourceTable::store(&[], &mut schema);
    assert_eq!(
        BTreeSet::from_iter(schema.metadata.keys().map(String::as_str)),
        BTreeSet::from(["conveyor.conditions.local-times", "conveyor.statistics", "conveyor.tables"])
    );

    for (kind, stored) in [(ResultKind::ByKey, "by-key"), (ResultKind::Log, "log")] {
        let mut change = Field::new("_change", DataType::Utf8View, true);
        kind.attach(&mut change);
        assert_eq!(change.metadata()["conveyor.result"], stored);
        assert_eq!(ResultKind::of(&Schema::new(vec![change])), Some(kind));
    }
}

#[test]
fn config_facts_have_their_released_forms() {
    let mut config = json!({"#otherFields": true, "a": 1, "b": 2});
    assert_eq!(ConfigFact::KEEPS_OTHER_FIELDS.take(&mut config), Some(true));
    assert_eq!(config.to_string(), r#"{"a":1,"b":2}"#);
}
