//! The summary printed at the end of a run.

use conveyor_api::windows::StepWindows;
use conveyor_engine::{COUNTED_EXACTLY, NodeSnapshot, NodeSummary, Summary};
use conveyor_epoch::{failed_results, rebuild};
use conveyor_model::connector::Registry;
use conveyor_model::plan::{Node, NodeOutput, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::relational::is_script;
use conveyor_model::runs::Queries;
use conveyor_model::source::SetAside;
use conveyor_model::{Error, PipelineId, RowCounters};
use serde_json::json;

use crate::args::NAMESPACE;
use crate::codes;

/// The human-readable summary, in several lines.
pub(crate) fn text(plan: &Plan, summary: &Summary) -> String {
    text_with(plan, summary, None)
}

/// [`text`] for a run that may have ended with the error of too many dead letters.
pub(crate) fn text_with(plan: &Plan, summary: &Summary, error: Option<&Error>) -> String {
    let pipeline = &plan.pipeline;
    let how = match (summary.finished, summary.drained) {
        _ if error.is_some() && is_rebuild(plan) => "failed",
        (true, _) => "finished",
        (false, true) => "drained",
        (false, false) => "stopped",
    };
    let read: u64 = of_kind(summary, "source").map(|n| n.counters.rows_in).sum();
    match Queries::of(plan, &conveyor_connectors::registry()) {
        _ if is_rebuild(plan) || !has_read_only_before(summary) => {}
        Some(Queries::AskedAgain) => {}
        Some(_) => return totals(format!("pipeline {pipeline} had finished before"), summary),
        None => {
            let first = format!("pipeline {pipeline} had finished before, and its sources hold nothing new");
            return totals(first, summary)
                + "\n  --reset runs it again on the input that its sources still have";
        }
    }
    let seconds = summary.elapsed.as_secs_f64();
    let (epochs, plural) = (summary.epochs, if summary.epochs == 1 { "" } else { "s" });
    let mut out = format!("pipeline {pipeline} {how} in {seconds:.2} s, {epochs} epoch{plural} committed\n");
    for kind in ["source", "stage", "sink"] {
        for node in of_kind(summary, kind) {
            let name = files_of(plan, &node.name).unwrap_or_else(|| node.name.clone());
            out.push_str(&node_line(node, &name, &node.counters));
        }
    }
    for node in summary.nodes.iter().filter(|node| node.counters.unmatched > 0) {
        out.push_str(&unmatched(plan, node));
    }
    for node in &summary.nodes {
        notices(&node.counters).for_each(|notice| out.push_str(&format!("  {}: {notice}\n", node.name)));
    }
    out.push_str(&format!("  {}", dead_letters(pipeline, summary)));
    let rate = if seconds > 0.0 { read as f64 / seconds } else { 0.0 };
    out.push_str(&format!("\n  {} rows/s read", human(rate)));
    out
}

/// The paths that a script has for a source or sink, whose name is generated.
pub(crate) fn files_of(plan: &Plan, name: &str) -> Option<String> {
    let node = plan.nodes.iter().find(|planned| planned.name == name).filter(|_| is_script(plan))?;
    let config = node.source().map(|source| &source.config).or(node.sink().map(|sink| &sink.config))?;
    let (_, files) = conveyor_connectors::registry().file_source()?;
    let path = files.path(config)?;
    // The query string of a URL may contain a token.
    Some(path.split('?').next().filter(|_| path.contains("://")).unwrap_or(path).to_owned())
}

/// The number of a run's dead letters, with their codes and the command that lists them.
pub(crate) fn dead_letters(pipeline: &PipelineId, summary: &Summary) -> String {
    match summary.dead_letters_by_code.values().sum::<u64>() {
        0 => "dead letters 0".to_owned(),
        _ => format!("{}: `{}` lists them", dead_letter_counts(summary), show_command(pipeline)),
    }
}

/// The number of a run's dead letters, with their codes.
pub(crate) fn dead_letter_counts(summary: &Summary) -> String {
    let by_code = &summary.dead_letters_by_code;
    let codes = Vec::from_iter(by_code.iter().map(|(code, count)| format!("{code} {count}")));
    format!("dead letters {} ({})", by_code.values().sum::<u64>(), codes.join(", "))
}

/// The command that lists a pipeline's dead letters. Those of a replay belong to the pipeline that it replays.
fn show_command(pipeline: &PipelineId) -> String {
    let PipelineId { namespace, name } = pipeline.original();
    let namespace = if namespace == NAMESPACE { String::new() } else { format!(" -n {namespace}") };
    format!("conveyorctl dlq show --pipeline {name}{namespace}")
}

/// Explains a node's unchecked rows, late rows and dropped values, if it has any.
pub(crate) fn notices(counters: &RowCounters) -> impl Iterator<Item = String> + use<> {
    let late = "rows came too late for `dedupe` to check them, and may be duplicates; remove its `within` to \
                compare by key alone, or raise `allowedLateness` in the source's `eventTime`";
    let dropped = "values were dropped because their keys or columns are not in the plan; the log \
                   names them. Add them to the `schema` of the source or step";
    let missed = "rows came too late for their results. In the source's `eventTime`, `allowedLateness` says how long to \
                  wait for them, and `maxAhead` recovers from a row dated in the future";
    let all = [(counters.unchecked, late), (counters.late, missed), (counters.dropped_values, dropped)];
    all.into_iter().filter(|(count, _)| *count > 0).map(|(count, text)| format!("{count} {text}"))
}

/// The line which says that a result lacks rows, if it does.
pub(crate) fn incomplete_result(pipeline: &PipelineId, steps: &[StepWindows]) -> Option<String> {
    let rows = match steps.iter().filter_map(|step| step.missing_rows).sum::<u64>() {
        0 => return None,
        1 => "1 row that has failed. Correct it".to_owned(),
        rows => format!("{rows} rows that have failed. Correct them"),
    };
    Some(format!(
        "the result is incomplete: it lacks {rows} in the source, or edit the query; `{}` gives the causes",
        show_command(pipeline)
    ))
}

/// Lines that say which windows are open and what closes them, ending with `last`. Empty if none is open.
pub(crate) fn open_windows(steps: &[StepWindows], last: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for step in steps.iter().filter(|step| step.open > 0) {
        lines.push(step.to_string());
        lines.extend(step.help.iter().map(|help| format!("  {help}")));
    }
    if !lines.is_empty() {
        lines.push(last.to_owned());
    }
    lines
}

/// Where the sinks write, as further lines of [`text`].
pub(crate) fn destinations(plan: &Plan, registry: &Registry) -> String {
    let line = |node: &Node| {
        let NodeOutput::Sink(sink) = &node.output else { return None };
        let place = registry.sinks.get(sink.connector.as_str())?.target_info(&sink.config).description?;
        Some(format!("\n  {} writes to {place}", node.name))
    };
    plan.nodes.iter().filter(|_| !is_script(plan)).filter_map(line).collect()
}

/// Describes the rows that no sink accepted, and the conditions involved.
fn unmatched(plan: &Plan, node: &NodeSummary) -> String {
    let from = plan.nodes.iter().find(|n| n.name == node.name).map(|n| n.id);
    let edges = plan.edges.iter().filter(|edge| Some(edge.from) == from);
    let taken =
        edges.filter_map(|edge| Some(format!("{} takes `{}`", plan.node(edge.to).name, edge.when.as_ref()?)));
    format!(
        "  {} rows from {} matched no sink: {}; one with `otherwise: true` takes what the others leave\n",
        node.counters.unmatched,
        node.name,
        taken.collect::<Vec<_>>().join(", ")
    )
}

/// The files that sources skipped as unreadable, one per line; `None` if there were none.
pub(crate) fn aside(nodes: &[NodeSnapshot]) -> Option<String> {
    let mut out = String::new();
    for node in nodes.iter().filter(|node| node.aside.count > 0) {
        let SetAside { count, newest } = &node.aside;
        out.push_str(&format!("warning: {} has set {count} files aside, and read all others:", node.name));
        newest.iter().for_each(|(file, reason)| out.push_str(&format!("\n  {file}: {reason}")));
    }
    (!out.is_empty()).then_some(out)
}

/// A line for each source that has refused requests.
pub(crate) fn refused(nodes: &[NodeSnapshot]) -> Vec<String> {
    let line = |node: &NodeSnapshot| {
        let counts: Vec<_> = node.refused.iter().map(|(code, count)| format!("{code} ({count})")).collect();
        format!("warning: {} has refused requests: {}", node.name, counts.join(", "))
    };
    nodes.iter().filter(|node| !node.refused.is_empty()).map(line).collect()
}

/// The error for a finished job whose share of dead letters exceeds the limit. While running, that is checked
/// per minute and above a minimum row count; here the whole run counts, however small.
pub(crate) fn too_many_failed(summary: &Summary, max_ratio: f64) -> Option<Error> {
    let read: u64 = of_kind(summary, "source").map(|n| n.counters.rows_in).sum();
    let read = summary.nodes.iter().map(|n| n.counters.produced).fold(read, u64::max);
    let failed = summary.failed_rows;
    if !summary.finished || failed as f64 <= max_ratio * read as f64 {
        return None;
    }
    let share = 100.0 * failed as f64 / read as f64;
    let (code, of) = summary.dead_letters_by_code.iter().max_by_key(|(_, n)| **n)?;
    let about = if failed > COUNTED_EXACTLY as u64 { "about " } else { "" };
    let message = format!(
        "{about}{failed} of {read} rows failed ({share:.1} %), and dlq.maxRatio allows {:.1} %; most often: {code} ({of})",
        100.0 * max_ratio
    );
    Some(Error::runtime(codes::DLQ_RATIO, message).help(
        "the other rows were written. Inspect the dead letters (`conveyorctl dlq show`), fix the manifest and \
         replay them, or raise dlq.maxRatio",
    ))
}

/// [`too_many_failed`], or the same for a rebuild or for the results of a step.
pub(crate) fn ratio_error(plan: &Plan, summary: &Summary) -> Option<Error> {
    if !summary.finished {
        return None;
    }
    let node = |name: &str| summary.nodes.iter().find(|n| n.name == name);
    if is_rebuild(plan) {
        return rebuild::failure(plan, |name| node(name).map(|n| n.totals).unwrap_or_default());
    }
    too_many_failed(summary, plan.dlq.max_ratio)
        .or_else(|| failed_results::check(plan, |name| node(name).map(|n| n.counters).unwrap_or_default()))
}

/// Whether a job has finished without reading a row, after earlier runs that have read some.
fn has_read_only_before(summary: &Summary) -> bool {
    let sum = |of: fn(&NodeSummary) -> u64| of_kind(summary, "source").map(of).sum::<u64>();
    summary.finished && sum(|n| n.counters.rows_in) == 0 && sum(|n| n.totals.rows_in) > 0
}

/// The warning for a later run of a job that has not asked its queries again.
pub(crate) fn unasked_queries(plan: &Plan) -> Option<String> {
    (Queries::of(plan, &conveyor_connectors::registry()) == Some(Queries::AskedOnce)).then(|| {
        format!(
            "warning: {} has not asked its query again, so the output may be outdated\n  = help: with `laterRuns: rebuild`, \
             each run replaces the output; with `incremental: COLUMN` in the source, it adds the new rows",
            plan.pipeline
        )
    })
}

/// A first line, and the counters of all runs.
fn totals(mut out: String, summary: &Summary) -> String {
    out.push_str(". In all:");
    for node in &summary.nodes {
        out.push('\n');
        out.push_str(node_line(node, &node.name, &node.totals).trim_end());
    }
    out
}

fn of_kind<'a>(summary: &'a Summary, kind: &'a str) -> impl Iterator<Item = &'a NodeSummary> {
    summary.nodes.iter().filter(move |n| n.kind == kind)
}

fn node_line(node: &NodeSummary, name: &str, c: &RowCounters) -> String {
    let mut line = format!("  {:<6} {:<24} in {:>10}  out {:>10}", node.kind, name, c.rows_in, c.rows_out);
    if c.expanded > 0 {
        line.push_str(&format!("  added {:>10}", c.expanded));
    }
    let filtered = c.filtered - c.unmatched;
    line.push_str(&format!("  filtered {filtered:>10}  dead {:>8}", c.dead_letters));
    if c.folded + c.produced > 0 {
        line.push_str(&format!("  folded {}  produced {}", c.folded, c.produced));
    }
    if c.bytes > 0 {
        line.push_str(&format!("  {}B", human(c.bytes as f64)));
    }
    line.push('\n');
    line
}

/// The closing summary as a stable JSON document.
pub(crate) fn json(pipeline: &PipelineId, summary: &Summary) -> serde_json::Value {
    let nodes: Vec<_> = summary
        .nodes
        .iter()
        .map(|n| json!({"name": n.name, "kind": n.kind, "thisRun": n.counters, "total": n.totals}))
        .collect();
    json!({
        "pipeline": pipeline.to_string(),
        "finished": summary.finished,
        "drained": summary.drained,
        "epochs": summary.epochs,
        "seconds": summary.elapsed.as_secs_f64(),
        "nodes": nodes,
        "deadLettersByCode": summary.dead_letters_by_code,
    })
}

/// `1.2 M`, `34.5 k`: three digits and a metric prefix.
pub(crate) fn human(value: f64) -> String {
    for (unit, word) in [(1e12, "T"), (1e9, "G"), (1e6, "M"), (1e3, "k")] {
        if value >= unit {
            return format!("{:.2} {word}", value / unit);
        }
    }
    format!("{value:.0} ")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use conveyor_compile::manifests::{self, Selection};
    use conveyor_planner::Document;

    use super::*;

    #[test]
    fn the_hint_names_the_pipeline() {
        let hint = |namespace, name| show_command(&PipelineId::new(namespace, name));
        assert_eq!(hint("default", "p"), "conveyorctl dlq show --pipeline p");
        assert_eq!(hint("shop", "p--replay-1f"), "conveyorctl dlq show --pipeline p -n shop");
    }

    #[test]
    fn numbers_are_short() {
        assert_eq!(human(12.0), "12 ");
        assert_eq!(human(27_004.0), "27.00 k");
        assert_eq!(human(1.5e9), "1.50 G");
    }

    fn summary(counters: RowCounters, totals: RowCounters) -> Summary {
        let node = |kind, name: &str| NodeSummary { name: name.into(), kind, counters, totals };
        Summary {
            finished: true,
            drained: false,
            epochs: 1,
            nodes: vec![node("source", "in"), node("sink", "out")],
            dead_letters_by_code: BTreeMap::new(),
            failed_rows: 0,
            elapsed: Duration::from_secs(1),
        }
    }

    #[test]
    fn a_small_job_fails_too_when_too_many_rows_do() {
        let rows = RowCounters { rows_in: 20, rows_out: 18, dead_letters: 2, ..RowCounters::default() };
        let mut ended = summary(rows, rows);
        assert!(too_many_failed(&ended, 0.05).is_none(), "no row failed");
        // One of the two has failed on two branches.
        ended.dead_letters_by_code.insert("cast-failed".into(), 3);
        ended.failed_rows = 2;
        let error = too_many_failed(&ended, 0.05).map(|e| e.to_string()).unwrap_or_default();
        assert!(
            error.contains("2 of 20 rows failed (10.0 %)") && error.contains("cast-failed (3)"),
            "{error}"
        );
        assert!(too_many_failed(&ended, 0.1).is_none());
    }

    /// A pipeline with two sinks, where some rows match neither.
    fn plan() -> Plan {
        let text = "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: p}\nspec:\n  mode: job\n  source: {name: in, generator: {rows: 8}}\n  \
                    sinks: [{name: out, when: id < 3, blackhole: {}}, {name: large, when: id > 6, blackhole: {}}]\n";
        let documents = [Document { name: "p.yaml".to_owned(), text: text.to_owned() }];
        let selection = Selection { look_outside: true, ..Selection::default() };
        let registry = conveyor_connectors::registry();
        let loaded = futures::executor::block_on(manifests::compile(&documents, &selection, &registry));
        loaded.expect("a right manifest").compiled.remove(0).plan
    }

    #[test]
    fn rows_that_a_step_has_added_are_shown_where_there_are_any() {
        let rows =
            |expanded| RowCounters { rows_in: 8, rows_out: 8 + expanded, expanded, ..RowCounters::default() };
        let text = text_of(rows(7));
        assert!(text.contains("in          8  out         15  added          7  filtered"), "{text}");
        assert!(!text_of(rows(0)).contains("added"));
    }

    #[test]
    fn rows_that_no_sink_takes_are_told_apart_from_those_that_a_filter_drops() {
        let rows =
            RowCounters { rows_in: 8, rows_out: 3, filtered: 5, unmatched: 4, ..RowCounters::default() };
        let mut ended = summary(rows, rows);
        ended.nodes.pop();
        let text = text(&plan(), &ended);
        assert!(text.contains("filtered          1 "), "{text}");
        let said = "  4 rows from in matched no sink: out takes `id < 3`, large takes `id > 6`; one with";
        assert!(text.contains(said), "{text}");
    }

    fn text_of(rows: RowCounters) -> String {
        text(&plan(), &summary(rows, rows))
    }

    #[test]
    fn a_job_that_finds_nothing_new_shows_what_it_has_done_in_all() {
        let before = RowCounters { rows_in: 8, rows_out: 8, ..RowCounters::default() };
        let text = text(&plan(), &summary(RowCounters::default(), before));
        assert!(text.contains("had finished before") && text.contains("in          8"), "{text}");
        let first = text_of(RowCounters::default());
        assert!(first.contains("finished in 1.00 s"), "no rows ever: {first}");
    }
}
