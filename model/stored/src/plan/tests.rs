//! Plans are stored in exactly the forms that releases have written, and the newest form has no marker.

use arrow_schema::{DataType, Field, Schema};
use conveyor_model::credit::Capacity;
use conveyor_model::facts::{PlanFacts, PlanKind, SqlDialect};
use conveyor_model::level::NEWEST;
use conveyor_model::plan::{NodeInput, Refill, Retry};
use conveyor_model::predicate::Predicate;
use conveyor_model::{Epoch, NodeId, PipelineId};
use proptest::collection::btree_set;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;

use super::*;

/// A plan of format 6 with an edge from a source into a sink, a named schema and a discarded step.
fn plan() -> Plan {
    let schema = Schema::empty();
    let node = |id: u32, name: &str, input: Value, output: Value| {
        json!({
            "id": id, "name": name, "parallelism": 1, "input": input, "steps": [],
            "output": output, "schema": schema,
        })
    };
    let source = json!({
        "name": "in", "connector": "any", "config": {}, "fullSchema": schema, "projection": [],
        "predicate": Predicate::default(), "retry": Retry::default(),
    });
    let sink = json!({
        "name": "out", "connector": "any", "config": {}, "delivery": "exactly_once",
        "retry": Retry::default(),
    });
    let plan = json!({
        "format": 6, "pipeline": PipelineId::new("default", "orders"), "mode": "job",
        "delivery": "exactly_once", "checkpointIntervalMs": 1000, "lookups": {},
        "nodes": [
            node(0, "in", json!({"source": source}), json!("edges")),
            node(1, "out", json!("edges"), json!({"sink": sink})),
        ],
        "edges": [{
            "name": "in->out", "from": 0, "to": 1, "partition": "forward", "schema": schema,
            "windowBytes": 1,
        }],
        "dlq": {"enabled": true, "maxRetries": 1, "maxRatio": 0.5},
        "forget": {"steps": ["totals"]},
        "schemas": {"order": [2]},
    });
    from_json(plan).unwrap()
}

/// That plan with all the facts that are no part of [`PlanFacts`].
fn plan_with_other_facts() -> Plan {
    let mut plan = plan();
    plan.forget.refills.insert(Refill { sink: "out".to_owned(), after: Epoch(7) });
    plan.forget.abandoned_sinks.insert("old".to_owned());
    plan.edges[0].capacity = Some(Capacity::Rows(9));
    let NodeInput::Source(source) = &mut plan.nodes[0].input else { unreachable!() };
    source.omitted.is_complete = true;
    plan
}

prop_compose! {
    fn plan_facts()(
        kind in select(vec![PlanKind::Incremental, PlanKind::Rebuild]),
        dialect in select(vec![SqlDialect::DataFusion, SqlDialect::DuckDb, SqlDialect::Postgres]),
        zone in proptest::option::of("[A-Za-z/_+0-9]{1,20}"),
        flags in any::<[bool; 6]>(),
        strict_sources in btree_set(any::<u32>().prop_map(NodeId), 0..3),
        trash_keep_ms in any::<Option<u32>>(),
        parameters in any::<Option<u64>>(),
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
            trash_keep_ms: trash_keep_ms.map(u64::from),
            parameters,
        }
    }
}

proptest! {
    #[test]
    fn a_plan_survives_each_format(facts in plan_facts(), format in 1..=NEWEST) {
        let plan = Plan { format, facts, ..plan_with_other_facts() };
        let bytes = to_bytes(&plan).unwrap();
        prop_assert_eq!(bytes.contains(&b'#'), format < NEWEST);
        prop_assert_eq!(from_bytes(&bytes).unwrap(), plan);
    }
}

#[test]
fn each_option_has_its_released_form() {
    fn check(markers: Value, change: fn(&mut PlanFacts)) {
        let mut changed = plan();
        change(&mut changed.facts);
        let mut released = to_json(&plan()).unwrap();
        released["schemas"].as_object_mut().unwrap().extend(markers.as_object().unwrap().clone());
        assert_eq!(to_json(&changed).unwrap(), released);
        assert_eq!(from_json(released).unwrap(), changed);
    }
    check(json!({"#laterRuns: rebuild": []}), |facts| facts.kind = PlanKind::Rebuild);
    check(json!({"#onReset: replace": []}), |facts| facts.reset_replaces = true);
    check(json!({"#onRedelivery: error": []}), |facts| facts.refuses_redelivery = true);
    check(json!({"#dlq.ratioOf: step": []}), |facts| facts.ratio_of_step = true);
    check(json!({"#dlq.strictSources": [0, 2]}), |facts| {
        facts.strict_sources = [NodeId(0), NodeId(2)].into()
    });
    check(json!({"#dialect: duckdb": []}), |facts| facts.dialect = SqlDialect::DuckDb);
    check(json!({"#dialect: duckdb": [], "#dialect: postgres": []}), |facts| {
        facts.dialect = SqlDialect::Postgres
    });
    check(json!({"#now()": []}), |facts| facts.uses_run_start = true);
    check(json!({"#frames": []}), |facts| facts.reads_frames = true);
    check(json!({"#trash.keep: 7d": []}), |facts| facts.trash_keep_ms = Some(7 * 86_400_000));
    check(json!({"#timeZone: Asia/Tokyo": []}), |facts| facts.zone = Some("Asia/Tokyo".to_owned()));
    check(json!({"#params: 00000000000000ff": []}), |facts| facts.parameters = Some(255));
}

#[test]
fn the_other_facts_have_their_released_forms() {
    let mut plan = plan_with_other_facts();
    plan.facts.is_script = true;
    let stored = to_json(&plan).unwrap();
    assert_eq!(stored["edges"][0]["name"], "in->out#script#9-rows");
    assert_eq!(
        stored["forget"],
        json!({"sources": [], "steps": ["#abandoned:old", "#refill 7 out", "totals"]})
    );
    assert_eq!(
        stored["nodes"][0]["input"]["source"]["omitted"],
        json!({"columns": false, "membersOf": ["#complete"]})
    );
    assert!(stored.get("facts").is_none() && stored["edges"][0].get("capacity").is_none(), "{stored}");
}

#[test]
fn a_replay_has_the_zone_of_its_pipeline_and_no_other_setting() {
    let mut replay = Plan { pipeline: PipelineId::new("default", "orders--replay-1"), ..plan() };
    replay.facts.kind = PlanKind::Rebuild;
    replay.facts.ratio_of_step = true;
    replay.facts.zone = Some("Asia/Tokyo".to_owned());
    let read = from_json(to_json(&replay).unwrap()).unwrap();
    assert_eq!(read.facts, PlanFacts { zone: replay.facts.zone, ..PlanFacts::default() });
}

#[test]
fn a_plan_is_the_same_in_another_format_but_not_after_an_edit() {
    let released = plan_with_other_facts();
    let mut newest = Plan { format: NEWEST, ..released.clone() };
    assert!(are_same(&released, &newest).unwrap());
    newest.facts.reset_replaces = true;
    assert!(!are_same(&released, &newest).unwrap());
}

#[test]
fn a_plan_of_a_later_release_is_refused() {
    let mut later = to_json(&plan()).unwrap();
    later["format"] = (NEWEST + 1).into();
    assert!(from_json(later).unwrap_err().to_string().contains("format"));
}

#[test]
fn equal_schemas_give_equal_text_and_settings_keep_their_order() {
    let metadata = || ('a'..='z').map(|key| (key.to_string(), String::new())).collect();
    let text = || {
        let field = Field::new("n", DataType::Int64, true).with_metadata(metadata());
        let schema = Schema::new_with_metadata(vec![field], metadata());
        let mut document = json!({"config": {"metadata": {"b": 1, "a": 2}}, "nodes": [schema]});
        sort_metadata(&mut document);
        document.to_string()
    };
    assert_eq!(text(), text());
    assert!(text().starts_with(r#"{"config":{"metadata":{"b":1,"a":2}}"#));
}
