//! `aggregate`, `top`, `join` and queries that group: their plans, diagnostics, lineage and edits.

use std::fmt::Write;
use std::sync::Arc;

use async_trait::async_trait;
use conveyor_model::Result;
use conveyor_model::connector::ConnectorSpec;
use conveyor_model::plan::{NodeInput, Plan};
use conveyor_model::source::{
    DiscoverRequest, Discovered, Pushdown, SavedRecords, Source, SourceCapabilities, SourceConnector,
    SourceContext,
};
use conveyor_planner::lineage::Lineage;
use conveyor_planner::{GraphFormat, ObjectKind, Options, PlanDiff, StateVerdict};
use expect_test::expect_file;

use crate::support::*;

const HOURLY: &str =
    "{name: s, aggregate: {key: [origin], window: {size: 1h}, compute: {n: count(*), far: max(distance)}}}";
const TOTALS: &str = "{name: s, aggregate: {key: [origin], emit: updates, compute: {n: count(*)}}}";
const BEST: &str =
    "{name: s, top: {key: [origin], window: {size: 1h}, orderBy: [distance DESC], limit: 3}}; select: [dest]";
const NEXT: &str =
    "{name: s, join: {with: flights, on: [tailnum], within: 2h, select: {dest: next}}}; select: [dest, next]";

/// A job over flights with an event time. Semicolons separate the steps.
fn job(steps: &str) -> String {
    pipeline(&format!("    - {}", steps.replace("; ", "\n    - ")))
        .replace("in.csv}", "in.csv}, eventTime: {column: time_hour}")
}

fn stream(steps: &str) -> String {
    job(steps).replace("mode: job", "mode: streaming")
}

fn keyed(text: &str) -> String {
    text.replace("out.csv", "out.csv, options: {key: origin}")
}

#[test]
fn plans_have_ports_and_read_only_what_is_needed() {
    let transform = "---\napiVersion: etl.router/v1\nkind: Transform\nmetadata: {name: latest}\nspec:\n  steps:\n    \
        - join: {with: flights, match: {dest: origin}, asOf: true, type: left, result: prefix, as: r_}\n";
    let mut text = String::new();
    for manifest in [
        stream(&format!(
            "{HOURLY}; top: {{key: [window_end], orderBy: [n DESC, origin], limit: 3, as: place}}; drop: [far]"
        )),
        stream(&format!(
            "{HOURLY}; join: {{with: s, on: [window_start, window_end], select: {{n: m}}, where: m > n}}; select: [origin]"
        )),
        stream("latest; select: [flight, r_flight]") + transform,
        job("join: {with: flights, on: {dep_delay: arr_delay}, type: full, select: []}; select: [dep_delay]"),
        job(
            "sql: SELECT upper(dest) AS d, sum(distance) / count(*) AS mean FROM input WHERE day = 1 GROUP BY d HAVING mean > 9",
        ),
    ] {
        let compiled = compiled_with(&manifest, Pushdown::Exact, 2);
        let lineage = Lineage::of(&compiled.plan, &|_, _| Vec::new()).unwrap();
        let explained = conveyor_planner::explain(&compiled);
        let (_, edges) = explained.split_once("\nedges\n").unwrap();
        let (edges, _) = edges.split_once("  credits").unwrap();
        writeln!(text, "{}\n{edges}\n{lineage}", conveyor_planner::graph(&compiled.plan, GraphFormat::Ascii))
            .unwrap();
    }
    expect_file!["snapshots/window-plans.txt"].assert_eq(&text);
}

#[test]
fn event_time_is_followed_and_decides_when_windows_close() {
    let after = |step: &str| stream(&format!("{step}; {HOURLY}"));
    let strict = |text: String| text.replace("column: time_hour", "column: time_hour, late: dlq");
    let own = format!(
        "compute: {{t: time_hour + INTERVAL '1 day'}}; {}",
        HOURLY.replace("key:", "eventTime: t, key:")
    );
    for (manifest, column, by_watermark) in [
        (after("rename: {time_hour: t}"), "t", true),
        (after("select: [origin, distance, {t: time_hour}]"), "t", true),
        (after("sql: SELECT origin, distance, time_hour AS t FROM input"), "t", true),
        (after("compute: {t: time_hour, time_hour: time_hour + INTERVAL '1 day'}"), "t", true),
        (after("top: {window: {size: 1m}, orderBy: day, limit: 1}"), "window_end", true),
        (job(HOURLY), "time_hour", false),
        (strict(job(HOURLY)), "time_hour", true),
        (strict(job(&own)), "t", false),
        (strict(job(&format!("top: {{orderBy: day, limit: 9}}; {HOURLY}"))), "time_hour", false),
    ] {
        let plan = plan(&manifest);
        let grouping = plan.nodes.iter().find(|node| node.name == "s").unwrap().steps[0].grouping().unwrap();
        let (_, time) = grouping.window.unwrap();
        assert_eq!(
            (time.column.as_str(), grouping.retention.by_watermark),
            (column, by_watermark),
            "{manifest}"
        );
    }
}

#[test]
fn only_the_steps_after_an_aggregate_keep_order_for_a_sink() {
    let subtasks = |text: &str| -> Vec<u32> {
        compiled_with(text, Pushdown::No, 4).plan.nodes.iter().map(|node| node.parallelism).collect()
    };
    let steps = format!(
        "dedupe: {{key: flight}}; {}; compute: {{m: n}}",
        TOTALS.replace("name: s", "parallelism: 3")
    );
    assert_eq!(subtasks(&keyed(&stream(&steps))), [4, 4, 3, 4]);
    assert_eq!(subtasks(&job("sql: SELECT count(*) FROM input"))[1], 1);
}

/// A source that is read like a folder, and describes itself like a database.
struct Demanding;

#[async_trait]
impl SourceConnector for Demanding {
    fn spec(&self) -> &'static ConnectorSpec {
        registry().sources["file"].spec()
    }
    fn capabilities(&self) -> SourceCapabilities {
        SourceCapabilities { spreads_keys: true, schema_from_catalog: true, ..SourceCapabilities::default() }
    }

    async fn discover(&self, _: &DiscoverRequest) -> Result<Discovered> {
        not_here()
    }
    async fn open(&self, _: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        not_here()
    }
}

#[test]
fn a_watched_folder_gets_one_subtask_and_changes_get_a_warning() {
    let mut catalog = catalog(Pushdown::No);
    catalog.registry.sources.insert("file", Arc::new(Demanding));
    catalog.sources.get_mut("flights").unwrap().schema = schema(&format!("{FLIGHTS}, _lsn: string"));
    let options = Options { default_parallelism: 4, ..Options::default() };
    for (manifest, readers) in
        [(stream(HOURLY), 1), (stream(NEXT), 1), (keyed(&stream(TOTALS)), 4), (job(HOURLY), 4)]
    {
        let objects = parse(&manifest).objects;
        let compiled =
            conveyor_planner::compile(&objects, &objects.pipelines()[0], &catalog, &options).unwrap();
        assert_eq!(compiled.plan.nodes[0].parallelism, readers, "{manifest}");
        assert!(show(&compiled.warnings).starts_with("warning[changes-as-rows]"));
    }
}

#[test]
fn mistakes_say_what_to_write() {
    let edited = |steps: &str, old: &str, new: &str| stream(&steps.replace(old, new));
    let windows = [
        "",
        "size: 0s",
        "size: 1h, every: 25m",
        "size: 1d, every: 1s",
        "gap: 1h, size: 1h",
        "size: 1h, zone: UTC",
        "size: 1d, zone: Mars",
        "size: 9999999d",
    ];
    let queries = [
        "dest, count(*) FROM input",
        "dest FROM input GROUP BY 2",
        "sum(distanse) FROM input",
        "DISTINCT day FROM input ORDER BY dest",
    ];
    let others = [
        stream(&format!("compute: {{time_hour: time_hour + INTERVAL '1 day'}}; {HOURLY}")),
        stream(&format!("drop: [time_hour]; {NEXT}")),
        pipeline(&format!("    - {HOURLY}")),
        job(HOURLY).replace("column: time_hour", "column: time_hour, maxLag: 1m"),
        edited(HOURLY, "key:", "eventTime: day, key:"),
        edited(HOURLY, "max(distance)", "distance, origin: count(*)"),
        edited(TOTALS, "updates", "final"),
        edited(TOTALS, "emit", "window: {gap: 1h}, emit"),
        stream(&format!("{TOTALS}; filter: n < 5; dedupe: {{key: origin}}")),
        edited(BEST, "size", "gap"),
        edited(BEST, "DESC]", "DESC NULLS FIRST], as: dest, emit: updates, ties: true"),
        edited(NEXT, "within: 2h, ", ""),
        edited(NEXT, "within: 2h", "asOf: true, type: full, where: next <> dest"),
        edited(NEXT, "dest: next", "dest: origin"),
        edited(NEXT, "[tailnum]", "{tailnum: flight}"),
        edited(NEXT, "with: flights", "with: flihgts"),
        edited(NEXT, "with: flights", "with: s"),
        stream("sql: SELECT DISTINCT dest FROM input"),
        edited(HOURLY, "max(distance)", "max(distance) / n"),
        stream("compute: {o: \"named_struct('x', day)\"}; aggregate: {key: [o.x], window: {size: 1h}}"),
    ];
    let windows = windows.map(|window| edited(HOURLY, "size: 1h", window));
    let all =
        windows.into_iter().chain(queries.map(|query| job(&format!("sql: SELECT {query}")))).chain(others);
    let found: Vec<_> = all.map(|manifest| findings(&manifest)).collect();
    assert!(found.iter().all(|text| !text.is_empty()));
    expect_file!["snapshots/window-mistakes.txt"].assert_eq(&found.join("\n"));
}

fn edit(steps: &str, old: &str, new: &str) -> (Plan, Plan, PlanDiff) {
    assert!(steps.contains(old), "{old}");
    let (old, new) = (plan(&job(steps)), plan(&job(&steps.replace(old, new))));
    let diff = conveyor_planner::diff(Some(&old), &new, &registry());
    (old, new, diff)
}

#[test]
fn each_edit_keeps_migrates_or_drops_the_state() {
    use StateVerdict::{Drop, Keep, Migrate, Rebuild};
    let unnamed = &*HOURLY.replace("name: s, ", "");
    let query = "sql: SELECT upper(dest) AS d, count(*) AS n FROM input GROUP BY 1";
    for (steps, old, new, verdict) in [
        (HOURLY, "name: s", "name: s, parallelism: 3", Keep),
        (unnamed, "1h}", "60m, every: 1h}, onLate: drop", Keep),
        (unnamed, "n: count(*)", "twice: 2 * COUNT(*)", Keep),
        (HOURLY, ", far: max(distance)", "", Keep),
        (HOURLY, "max(", "min(", Rebuild),
        (HOURLY, "far:", "near: min(distance), far:", Migrate),
        (HOURLY, "count(*)", "count(1)", Keep),
        (HOURLY, "{name", "filter: day > 1; {name", Migrate),
        (BEST, "[dest]", "[day]", Rebuild),
        (HOURLY, "origin", "dest", Drop),
        (HOURLY, "1h", "2h", Drop),
        (unnamed, "1h", "2h", Drop),
        (HOURLY, "key:", "emit: updates, key:", Drop),
        (HOURLY, "name: s", "name: other", Drop),
        (HOURLY, "{name", "cast: {distance: float64}; {name", Drop),
        (HOURLY, "{name", "cast: {origin: int64}; {name", Drop),
        (TOTALS, "count(*)", "count(day)", Drop),
        (query, "AS d, count(*)", "AS e, 1 + count(*)", Keep),
        (BEST, "limit: 3", "limit: 2, as: place", Keep),
        (BEST, "limit: 3", "limit: 4", Migrate),
        (BEST, "[dest]", "[dest, day]", Migrate),
        (BEST, "DESC", "ASC", Drop),
        (NEXT, "2h", "1h, where: next <> dest", Keep),
        (NEXT, "2h", "{after: 3h}", Migrate),
        (NEXT, "dest: next", "origin: next", Rebuild),
        (NEXT, "2h", "2h, type: left", Drop),
        (NEXT, "2h", "2h, asOf: true", Drop),
        (NEXT, "tailnum", "carrier", Drop),
    ] {
        let state =
            edit(steps, old, new).2.states.into_iter().find(|state| state.of == ObjectKind::Step).unwrap();
        assert_eq!(state.verdict, verdict, "{old} -> {new}: {}", state.reason);
        assert_eq!(state.reason.contains("`drain --final`"), matches!(verdict, Drop | Rebuild));
    }
}

#[test]
fn another_input_does_not_keep_the_state() {
    let before = job(&format!("{{name: far, filter: distance > 9}}; {NEXT}"));
    let (old, other_step) = (plan(&before), plan(&before.replace("with: flights", "with: far")));
    let mut other_source = old.clone();
    let NodeInput::Source(source) = &mut other_source.nodes[0].input else { panic!("not a source") };
    source.name = "trips".into();
    for (new, verdict) in [(other_step, StateVerdict::Migrate), (other_source, StateVerdict::Drop)] {
        let diff = conveyor_planner::diff(Some(&old), &new, &registry());
        assert_eq!(diff.states.iter().find(|state| state.name == "s").unwrap().verdict, verdict);
    }
}

#[test]
fn a_step_that_holds_nothing_loses_nothing() {
    for is_empty in [false, true] {
        let (old, new, mut diff) = edit(HOURLY, "1h", "2h");
        diff.spare_empty_steps(&old, &new, |_| is_empty);
        assert_eq!((diff.loses_state().is_empty(), diff.forgets().is_empty()), (is_empty, is_empty));
    }
}

#[test]
fn queries_are_split_around_their_groups() {
    let mut text = String::new();
    for query in [
        "DISTINCT dest, day + 1 FROM input WHERE origin <> 'a''''b'",
        "DISTINCT count(*) FROM input GROUP BY dest",
        "f.dest, 7 AS c, day % 2 AS odd, max(- -distance) FROM input f GROUP BY ALL",
        "length(UPPER(\"dest\")) AS n FROM input GROUP BY (upper(dest)) HAVING min(day) > n",
        "day / 7 AS day, sum(distance) AS distance FROM input GROUP BY day HAVING distance > sum(distance) / 2",
    ] {
        let plan = plan(&pipeline(&format!("    - name: q\n      sql: SELECT {query}")));
        writeln!(text, "SELECT {query}\n{}", conveyor_planner::graph(&plan, GraphFormat::Ascii)).unwrap();
    }
    expect_file!["snapshots/grouped-queries.txt"].assert_eq(&text);
}
