//! Plan diffs.

use std::collections::BTreeMap;

use conveyor_model::RowCounters;
use conveyor_model::facts::SqlDialect;
use conveyor_model::plan::Plan;
use conveyor_model::step::Op;
use conveyor_planner::PlanDiff;
use expect_test::expect;

use crate::support::*;

const TEXT: &str = "\
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: p}
spec:
  source: {name: flights, file: {path: in.csv}, eventTime: {column: time_hour}}
  steps:
    - filter: distance > 100
    - dedupe: {key: [tailnum, flight], within: 1h}
    - select: [tailnum, distance]
  sink: {name: out, file: {path: out}}
";

fn diff(old: Option<&Plan>, new: &Plan) -> PlanDiff {
    conveyor_planner::diff(old, new, &registry())
}

fn changed(changes: &[(&str, &str)]) -> PlanDiff {
    let mut text = TEXT.to_owned();
    for (from, to) in changes {
        assert!(text.contains(from), "{from}");
        text = text.replace(from, to);
    }
    diff(Some(&plan(TEXT)), &plan(&text))
}

#[test]
fn a_plan_that_was_stored_without_the_postgres_dialect_is_unchanged() {
    let postgres = plan(&format!("{TEXT}  dialect: postgres\n"));
    assert_eq!(conveyor_expr::dialect::Dialect::of(&postgres).sql(), SqlDialect::Postgres);
    let mut released = postgres.clone();
    released.facts.dialect = SqlDialect::DuckDb;
    assert!(diff(Some(&released), &postgres).is_empty());
    assert!(!diff(Some(&postgres), &released).is_empty());
}

#[test]
fn nothing() {
    let diff = changed(&[]);
    assert!(diff.is_empty());
    assert_eq!(diff.loses_state(), Vec::<String>::new());
    assert!(diff.to_string().ends_with("0 to add, 0 to change, 0 to destroy"));
}

#[test]
fn a_first_plan() {
    expect![[r#"
        + pipeline default/p
        + source flights
        + step dedupe-fed1
        + step filter-c0e1
        + step select-7354
        + sink out
        6 to add, 0 to change, 0 to destroy"#]]
    .assert_eq(&diff(None, &plan(TEXT)).to_string());
}

#[test]
fn changes_that_keep_state() {
    let diff = changed(&[("> 100", "> 200"), ("within: 1h", "within: 2h"), ("in.csv", "in-*.csv")]);
    assert_eq!(diff.loses_state(), Vec::<String>::new());
    expect![[r#"
        ~ source flights
            config.path: "in.csv" -> "in-*.csv"
        ~ step dedupe-fed1
            dedupe.withinMs: 3600000 -> 7200000
        + step filter-50cf
        - step filter-c0e1
          state migrated: positions of the source flights: splits that still exist are resumed, others are read from the start
          state migrated: keys of the step dedupe-fed1: keys older than 1h have already expired; 2h applies from now on
          state kept: ledger of the sink out
        1 to add, 2 to change, 1 to destroy"#]].assert_eq(&diff.to_string());
}

#[test]
fn changes_that_lose_state() {
    let diff = changed(&[
        ("[tailnum, flight]", "[tailnum]"),
        ("{name: out, file: {path: out}}", "{name: out, console: {}}"),
        ("name: flights", "name: source"),
    ]);
    expect![[r#"
        - source flights
        + source source
        + step dedupe-d53a
        - step dedupe-fed1
        ~ step filter-c0e1
            output.flight: "int64" -> (none)
        -/+ sink out
            connector: "file" -> "console"
            config.path: "out" -> (none)
            delivery: "exactly_once" -> "at_least_once"
            input[0].from: "dedupe-fed1" -> "dedupe-d53a"
          state dropped: positions of the source flights: the source was removed; if it is added back, it is read from the start
          state dropped: keys of the step dedupe-fed1: the keys seen so far would be forgotten, so their duplicates would pass
          state rebuilt: ledger of the sink out: rows committed so far stay in the old target; the new one gets only later rows
        3 to add, 1 to change, 3 to destroy

        positions of the source flights: the source was removed; if it is added back, it is read from the start
        keys of the step dedupe-fed1: the keys seen so far would be forgotten, so their duplicates would pass
        ledger of the sink out: rows committed so far stay in the old target; the new one gets only later rows"#]].assert_eq(&format!("{diff}\n\n{}", diff.loses_state().join("\n")));
}

#[test]
fn positions_are_not_kept_when_they_mean_something_else() {
    let diff =
        changed(&[("file: {path: in.csv}, eventTime", "file: {path: in.csv, format: ndjson}, eventTime")]);
    let lost = diff.loses_state().join("; ");
    assert!(lost.contains("positions of the source flights: positions do not carry over"), "{lost}");
}

#[test]
fn what_the_connector_says_of_positions_counts() {
    let shown = changed(&[("path: in.csv", "path: in.csv, multiline: true")]).to_string();
    assert!(shown.contains("state migrated: positions of the source flights: large files wait"), "{shown}");
}

fn counted(node: &str, rows_in: u64, rows_out: u64) -> BTreeMap<String, RowCounters> {
    BTreeMap::from([(node.to_owned(), RowCounters { rows_in, rows_out, ..RowCounters::default() })])
}

#[test]
fn a_source_with_another_name_says_how_many_rows_come_twice_and_how_to_go_on() {
    let (old, new) = (plan(TEXT), plan(&TEXT.replace("name: flights", "name: source")));
    let mut renamed = diff(Some(&old), &new);
    renamed.weigh(&old, &new, &counted("flights", 27_004, 27_004), &registry());
    expect!["positions of the source flights: it is called `source` here, which makes it a new source that is read from the start: the 27004 rows that it has read are written a second time; rename it back to `flights` to resume it"].assert_eq(&renamed.loses_state().join("\n"));
    let elsewhere =
        plan(&TEXT.replace("name: flights, file: {path: in.csv}", "name: source, file: {path: b.csv}"));
    let mut other = diff(Some(&old), &elsewhere);
    other.weigh(&old, &elsewhere, &counted("flights", 27_004, 27_004), &registry());
    assert!(!other.loses_state().join("\n").contains("27004"), "it reads something else");
}

#[test]
fn a_merge_that_holds_no_row_has_nothing_to_lose() {
    let two = "  sources:\n    - {name: flights, file: {path: in.csv}, eventTime: {column: time_hour}}\n    - {name: more, file: {path: more.csv}, \
               eventTime: {column: time_hour}}\n  merge: {strategy: event_time}\n";
    let one = TEXT.lines().find(|line| line.contains("source:")).expect("a source");
    let of =
        |columns: &str| plan(&TEXT.replace(&format!("{one}\n"), two).replace("[tailnum, distance]", columns));
    let (old, new) = (of("[tailnum, distance]"), of("[tailnum, distance, origin]"));
    let merge =
        old.nodes.iter().find(|node| node.steps.iter().any(|s| matches!(s.op, Op::MergeByTime { .. })));
    let merge = merge.expect("a merge").name.clone();
    let lost = |rows_out| {
        let mut edited = diff(Some(&old), &new);
        assert!(edited.loses_state().join("\n").contains("rows buffered"), "{edited}");
        edited.weigh(&old, &new, &counted(&merge, 10, rows_out), &registry());
        edited.loses_state().join("\n")
    };
    assert_eq!(lost(10), "");
    assert!(lost(7).contains(": 3 rows buffered"), "{}", lost(7));
}

#[test]
fn a_source_that_comes_back_is_read_from_the_start_once_more() {
    let two = TEXT.replace(
        "  source: {name: flights, file: {path: in.csv}, eventTime: {column: time_hour}}\n",
        "  sources:\n    - {name: flights, file: {path: in.csv}, eventTime: {column: time_hour}}\n    - {name: more, file: {path: in.csv}, \
         eventTime: {column: time_hour}}\n",
    );
    let (with, without) = (plan(&two), plan(TEXT));
    let mut back = diff(Some(&without), &with);
    assert!(back.adds_source() && back.loses_state().is_empty());
    // A plan without the source adds no loss, and one with it adds the loss once.
    back.returning(&without, &with);
    assert_eq!(back.loses_state(), Vec::<String>::new());
    back.returning(&with, &with);
    back.returning(&with, &with);
    expect![[r#"
        [
            "positions of the source more: an earlier version read it, and its positions were discarded when it was removed; it is read from the start, and its rows are written again",
        ]
    "#]]
    .assert_debug_eq(&back.loses_state());
    assert!(back.forgets().sources.contains("more"));
    assert!(!diff(Some(&with), &with).adds_source());
}

#[test]
fn one_file_that_is_half_made_keeps_its_columns() {
    let of = |columns: &str, path: &str| {
        let text =
            TEXT.replace("[tailnum, distance]", columns).replace("{path: out}", &format!("{{path: {path}}}"));
        plan(&text)
    };
    let lost = |before: (&str, &str), after: (&str, &str)| {
        let (before, after) = (of(before.0, before.1), of(after.0, after.1));
        let mut diff = diff(Some(&before), &after);
        diff.unfinished(&before, &after, &registry());
        diff.loses_state()
    };
    let (old, new) = ("[tailnum, distance]", "[distance, tailnum]");
    assert_eq!(
        lost((old, "out"), (new, "out")),
        Vec::<String>::new(),
        "files of a folder stand for themselves"
    );
    assert_eq!(lost((old, "out.csv"), (old, "out.csv")), Vec::<String>::new());
    let said = lost((old, "out.csv"), (new, "out.csv")).join("; ");
    assert!(
        said.contains("ledger of the sink out: the job has not finished")
            && said.contains("let the job finish"),
        "{said}"
    );
    let said = lost((old, "out.csv"), (old, "new.csv")).join("; ");
    assert!(said.contains("stay in the old target"), "{said}");
}
