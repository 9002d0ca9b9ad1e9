//! Plans compiled from valid manifests.

use conveyor_model::plan::{Edge, NodeInput, Partition, Plan};
use conveyor_model::source::Pushdown;
use conveyor_planner::{GraphFormat, explain, graph, summarize};
use expect_test::{expect, expect_file};

use crate::support::*;

const FULL: &str = include_str!("manifests/late-flights.yaml");

#[test]
fn the_full_form() {
    let compiled = compiled_with(FULL, Pushdown::Exact, 1);
    expect_file!["snapshots/the-full-form.txt"].assert_eq(&explain(&compiled));
}

#[test]
fn the_short_form() {
    let text = "\
apiVersion: etl.router/v1
kind: EtlPipeline
metadata: {name: user-analytics, namespace: team}
spec:
  source: events
  steps: [filter-active, enrich-geo]
  sink: shown
  dlq: {enabled: false}
---
{apiVersion: etl.router/v1, kind: EtlSource, metadata: {name: events, namespace: team}, spec: {file: {path: e.ndjson}}}
---
apiVersion: etl.router/v1
kind: EtlTransform
metadata: {name: filter-active, namespace: team}
spec: {steps: [{filter: id > 0}]}
---
apiVersion: etl.router/v1
kind: Transform
metadata: {name: enrich-geo, namespace: team}
spec:
  steps:
    - flatten: {columns: geo, separator: .}
    - {name: tidy, select: [id, {lat: geo.lat}]}
    - filter-active
---
{apiVersion: etl.router/v1, kind: Sink, metadata: {name: shown, namespace: team}, spec: {console: }}
";
    expect_file!["snapshots/the-short-form.txt"].assert_eq(&explain(&compiled_with(
        text,
        Pushdown::Prune,
        3,
    )));
}

#[test]
fn no_row_overtakes_another_of_its_key_on_the_way_to_a_sink_that_updates_by_it() {
    let ways = |steps: &str, settings: &str| -> Vec<_> {
        let text = pipeline(steps).replace("in.csv}}", "in.csv}, parallelism: 3}");
        let text = text.replace("path: out.csv", &format!("path: out{settings}"));
        let plan = compiled_with(&text, Pushdown::No, 2).plan;
        let way = |e: &Edge| (plan.node(e.to).name.clone(), plan.node(e.to).parallelism, e.partition.clone());
        plan.edges.iter().map(way).collect()
    };
    let by = |column: &str| Partition::Hash(vec![column.to_owned()]);
    let filter = "    - {name: far, filter: distance > 100}";
    assert_eq!(
        ways(filter, ""),
        [("far".into(), 2, Partition::RoundRobin), ("out".into(), 2, Partition::Forward)]
    );
    assert_eq!(ways(filter, ", options: {key: flight}"), [("out".into(), 2, by("flight"))]);
    assert_eq!(ways(filter, ", options: {order: all}"), [("out".into(), 1, Partition::RoundRobin)]);
    let once = "    - {name: once, dedupe: {key: tailnum, within: 1h, eventTime: time_hour}}";
    assert_eq!(
        ways(once, ", options: {key: flight}"),
        [("once".into(), 1, by("tailnum")), ("out".into(), 2, by("flight"))]
    );
}

fn source(plan: &Plan) -> (String, String, Vec<String>) {
    let NodeInput::Source(source) = &plan.nodes[0].input else { panic!("the first node is the source") };
    let steps = plan.nodes[0].steps.iter().map(|s| s.op.keyword().to_owned()).collect();
    (source.projection.join(","), source.predicate.to_string(), steps)
}

#[test]
fn wishes_for_sidecars_come_into_the_plan_and_show_in_the_diff() {
    let steps = "    - filter: distance > 100";
    let text = format!("{}\n  placement: {{labels: {{zone: a}}, spread: true}}\n", pipeline(steps));
    let (before, after) = (plan(&pipeline(steps)), plan(&text));
    assert!(before.placement.are_none() && after.placement.spread);
    assert_eq!(after.placement.labels["zone"], "a");
    let diff = conveyor_planner::diff(Some(&before), &after, &registry());
    assert_eq!(diff.counts(), (0, 1, 0), "{diff}");
    let json = serde_json::to_string(&before).expect("JSON");
    assert!(!json.contains("placement"), "plans without wishes keep their hash");
}

#[test]
fn whole_rows_are_read_and_kept_as_far_as_the_steps_hand_them_on() {
    let steps = "    - filter: distance > 100\n    - cast: {day: int64}\n    - select: [dest]";
    let whole = |text: &str| format!("{text}\n  dlq: {{wholeRows: true}}\n");
    let (narrow, wide) = (plan(&pipeline(steps)), plan(&whole(&pipeline(steps))));
    let columns = |plan: &Plan, step: usize| plan.nodes[0].steps[step].input.fields().len();
    let NodeInput::Source(source) = &wide.nodes[0].input else { panic!("the first node is the source") };
    assert_eq!(source.projection.len(), source.full_schema.fields().len());
    let kinds: Vec<_> = wide.nodes[0].steps.iter().map(|s| s.op.keyword()).collect();
    assert_eq!(kinds, ["cast", "select"], "the source filters");
    assert_eq!(
        columns(&wide, 0),
        source.full_schema.fields().len(),
        "a value that does not fit is kept with its row"
    );
    assert!(columns(&narrow, 0) < columns(&wide, 0));
    assert_sound(&wide);
}

#[test]
fn dead_letters_have_the_settings_of_object_stores() {
    let with = |dlq: &str| format!("{}\n  dlq: {{{dlq}}}\n", pipeline("    - filter: distance > 100"));
    let settings =
        "path: 's3://b/dlq', endpoint: 'https://s', retryTimeout: 5m, accessKeyId: {secret: {env: KEY}}";
    let store = plan(&with(settings)).dlq.store;
    let expected = serde_json::json!({
        "endpoint": "https://s", "retryTimeout": 300_000, "accessKeyId": {"secret": {"env": "KEY"}},
    });
    assert_eq!(store, Some(expected));
    let plain = serde_json::to_value(plan(&with("path: 's3://b/dlq'"))).expect("JSON");
    assert!(plain["dlq"].get("store").is_none(), "plans without settings keep their hash: {}", plain["dlq"]);
    let codes = |dlq: &str| parse(&with(dlq)).diagnostics.iter().map(|d| d.code).collect::<Vec<_>>();
    assert_eq!(codes("path: 's3://b', accessKeyId: AKIA1"), ["bad-secret"]);
    assert_eq!(codes("endpoint: 'https://s'"), ["missing-key"]);
}

#[test]
fn predicates_and_columns_move_into_the_source() {
    let text = pipeline(
        "    - filter: distance > 100 AND carrier || 'x' = 'AAx'\n    - filter: day = 1\n    - select: [dest]",
    );
    let of = |how| source(&compiled_with(&text, how, 1).plan);
    expect![[r#"
        [
            (
                "day,carrier,dest,distance",
                "",
                [
                    "filter",
                    "select",
                    "filter",
                    "select",
                ],
            ),
            (
                "day,carrier,dest,distance",
                "distance > 100",
                [
                    "filter",
                    "select",
                    "filter",
                    "select",
                ],
            ),
            (
                "day,carrier,dest",
                "distance > 100",
                [
                    "filter",
                    "select",
                    "filter",
                    "select",
                ],
            ),
        ]
    "#]]
    .assert_debug_eq(&[of(Pushdown::No), of(Pushdown::Prune), of(Pushdown::Exact)]);
    let whole = pipeline("    - filter: distance > 100\n    - filter: day = 1\n    - select: [dest]");
    let of = |how| source(&compiled_with(&whole, how, 1).plan);
    expect![[r#"
        [
            (
                "day,dest,distance",
                "distance > 100 AND day = 1",
                [
                    "filter",
                    "select",
                    "filter",
                    "select",
                ],
            ),
            (
                "dest",
                "distance > 100 AND day = 1",
                [
                    "select",
                ],
            ),
        ]
    "#]]
    .assert_debug_eq(&[of(Pushdown::Prune), of(Pushdown::Exact)]);
}

/// What runs are the same texts, over the columns that were handed on: `assert_sound` compiles them.
#[test]
fn a_column_that_stands_in_a_constant_part_alone_is_handed_on() {
    for step in [
        "filter: day = NULL",
        "filter: day = 1 OR true",
        "filter: carrier LIKE NULL",
        "compute: {v: 'COALESCE(1, day)'}",
        "validate: {rules: {r: day = 1 OR true}}",
        "sql: SELECT dest FROM input WHERE day = NULL",
        "split: {some: day = 1 OR true}\n      name: parts\n    - from: some\n      filter: distance > 0",
    ] {
        for pushdown in [Pushdown::No, Pushdown::Exact] {
            let plan =
                compiled_with(&pipeline(&format!("    - {step}\n    - select: [dest]")), pushdown, 1).plan;
            assert!(source(&plan).0.contains("day") || step.contains("carrier"), "{step}");
        }
    }
}

#[test]
fn nothing_is_pushed_into_a_source_with_an_event_time() {
    let whole = pipeline("    - filter: distance > 100\n    - filter: day = 1\n    - select: [dest]");
    let timed = whole.replace("file: {path: in.csv}", "file: {path: in.csv}, eventTime: {column: time_hour}");
    expect![[r#"
        (
            "day,dest,distance,time_hour",
            "",
            [
                "filter",
                "select",
                "filter",
                "select",
            ],
        )
    "#]]
    .assert_debug_eq(&source(&plan(&timed)));
}

#[test]
fn a_common_prefix_runs_once_and_branches_join_again() {
    let text = "\
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: p}
spec:
  parallelism: 2
  dialect: datafusion
  source: {name: flights, file: {path: in.csv}}
  steps:
    - {name: a, from: flights, filter: distance > 100}
    - {name: a-km, compute: {km: distance * 1.6}}
    - {name: b, from: flights, filter: distance > 100}
    - {name: b-short, select: [carrier, {km: distance}]}
    - {name: all, from: [a-km, b-short], validate: {rules: {positive: km > 0}}}
    - {name: half, rate_limit: {rowsPerSecond: 10}}
  sinks:
    - {name: all, file: {path: all}}
    - {name: raw, from: b, when: distance > 500, file: {path: raw}}
";
    expect_file!["snapshots/a-common-prefix-runs-once-and-branches-join-again.txt"]
        .assert_eq(&explain(&compiled_with(text, Pushdown::Exact, 2)));
}

const SPLIT: &str = "\
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: p}
spec:
  sources:
    - {name: flights, file: {path: in.csv}, eventTime: {column: time_hour}, parallelism: 3}
    - {name: more, file: {path: in.csv}, eventTime: {column: time_hour}}
  merge: {strategy: event_time}
  steps:
    - dedupe: {key: [carrier], within: 1h}
    - split: {near: distance < 500, far: distance >= 500}
    - {name: marked, from: near, compute: {kind: \"'near'\"}}
  sinks:
    - {name: near, from: marked, file: {path: near}}
    - {name: far, from: far, when: carrier = 'AA', console: {limit: 3}}
";

#[test]
fn merged_in_order_split_and_deduplicated() {
    expect_file!["snapshots/merged-in-order-split-and-deduplicated.txt"].assert_eq(&explain(&compiled_with(
        SPLIT,
        Pushdown::Exact,
        2,
    )));
}

#[test]
fn pictures() {
    let plan = compiled_with(FULL, Pushdown::Exact, 1).plan;
    expect_file!["snapshots/pictures.txt"].assert_eq(&graph(&plan, GraphFormat::Ascii));
    expect_file!["snapshots/pictures-2.txt"].assert_eq(&graph(&plan, GraphFormat::Dot));
    expect_file!["snapshots/pictures-3.txt"].assert_eq(&graph(&plan, GraphFormat::Mermaid));
}

#[test]
fn every_step() {
    let text = "\
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: p}
spec:
  source: {name: events, file: {path: e.ndjson}}
  steps:
    - parse: {column: body, format: json, fields: {user: string, score: float64}, keep: false}
    - flatten: {explode: tags}
    - flatten: {}
    - cast: {score: 'decimal(10, 2)'}
    - rename: {user: who}
    - mask: {who: {method: redact, with: '-'}, tags: {method: partial, keep: 2}}
    - lookup: {file: {path: airlines.csv}, on: {tags: carrier}, result: nest, as: airline, onMiss: drop}
    - sql: SELECT id, who, score, airline, geo_lat FROM input WHERE score > 1
    - drop: geo_lat
    - rate_limit: {rowsPerSecond: 100.5}
  sink: {name: out, file: {path: out}}
";
    let objects = parse(text).objects;
    let id = objects.pipelines().remove(0);
    let mut catalog = catalog(Pushdown::No);
    let wanted = objects.discoveries(&id);
    let name = wanted.lookups[0].1.name.to_string();
    catalog.lookups.insert(name, schema("carrier: string, name: string"));
    let compiled = conveyor_planner::compile(&objects, &id, &catalog, &Default::default());
    let compiled = compiled.unwrap_or_else(|found| panic!("{}", show(&found)));
    expect_file!["snapshots/every-step.txt"].assert_eq(&explain(&compiled));
    let summary = summarize(&compiled);
    assert!(
        summary.lines().all(|line| !line.starts_with("    ") || line.chars().count() <= 110),
        "{summary}"
    );
    expect_file!["snapshots/changes-of-every-step.txt"].assert_eq(&summary);
}

#[test]
fn names_stay_under_edits_elsewhere() {
    let ids = |steps: &str| -> Vec<String> {
        let plan = plan(&pipeline(steps));
        plan.nodes.iter().flat_map(|n| n.steps.iter().map(|s| s.id.clone())).collect()
    };
    let before = ids("    - compute: {a: distance + 1}\n    - validate: {rules: [a > 1]}");
    let after = ids(
        "    - drop: [year]\n    - compute: {b: distance + 2}\n    - compute: {a: distance + 1}\n    - validate: {rules: [a > 1]}",
    );
    assert!(before.iter().all(|id| after.contains(id)), "{before:?} {after:?}");
}

/// State and dead letters are found by these ids, and plans by the hash of these bytes. The file is from a plan that 0.2.0 stored.
#[test]
fn steps_are_stored_as_they_were_released() {
    let objects = parse(include_str!("manifests/every-step.yaml")).objects;
    let (pipeline, mut catalog) = (&objects.pipelines()[0], catalog(Pushdown::No));
    let (events, airlines) = (catalog.sources["events"].clone(), catalog.lookups["airlines"].clone());
    catalog.sources.extend(["left", "right"].map(|name| (name.to_owned(), events.clone())));
    catalog.lookups.insert("lookup-7eb6".to_owned(), airlines);
    let plan = conveyor_planner::compile(&objects, pipeline, &catalog, &Default::default()).unwrap().plan;
    let mut text = String::new();
    for node in &plan.nodes {
        text += &format!("{} x{}\n", node.name, node.parallelism);
        for step in &node.steps {
            let columns: Vec<&str> = step.output.fields().iter().map(|f| f.name().as_str()).collect();
            let op = serde_json::to_string(&step.op).unwrap();
            text += &format!("  {} {op} -> {}\n", step.id, columns.join(" "));
        }
    }
    for edge in &plan.edges {
        text += &format!("{} {}\n", edge.name, serde_json::json!(edge.partition));
    }
    assert_eq!(text, include_str!("snapshots/stored-by-0.2.0.txt"));
}

#[test]
fn a_query_may_name_columns_that_it_does_not_read() {
    for (items, columns) in [
        ("* EXCLUDE (dest)", "carrier origin"),
        ("* EXCEPT (carrier, dest)", "origin"),
        ("input.* EXCLUDE origin", "carrier dest"),
        ("* REPLACE ('x' AS origin)", "carrier origin dest"),
    ] {
        let steps = format!("    - select: [carrier, origin, dest]\n    - sql: SELECT {items} FROM input");
        let plan = plan(&pipeline(&steps));
        let written = plan.nodes.last().expect("a sink").schema.fields().iter().map(|f| f.name().as_str());
        assert_eq!(written.collect::<Vec<_>>().join(" "), columns, "{items}");
    }
}
