//! Turns an SQL script into the document of a job: a source for each path, and a step and a sink for each result.
//!
//! Connectors are chosen by their abilities, and write their own settings.

pub(crate) mod references;

use std::collections::BTreeSet;

use conveyor_model::connector::Registry;
use conveyor_model::plan::{self, Plan};
use conveyor_query::read_options::{IGNORE_ERRORS, TYPES};
use conveyor_query::{Outline, Output, TableName};
use serde_json::{Value as Json, json};

use super::{Entry, Node, Value};
use crate::codes;
use crate::diagnostic::{At, Diagnostics, Document, Path};
use crate::names::{name_of_path, source_name};

/// The source of a query that reads no files.
const ONE_ROW: &str = "one-row";
/// The key of the text in the spec of a script whose parameters have no values yet.
pub(crate) const TEXT: &str = "script";

/// Whether a node reads files of a script with `ignore_errors = true`.
pub fn ignores_errors(plan: &Plan, node: &plan::Node) -> bool {
    let facts = &plan.facts;
    let reads_files = node.source().is_some_and(|source| source.name != ONE_ROW);
    facts.is_script && reads_files && !facts.strict_sources.contains(&node.id)
}

/// A script as a YAML document, in which it is sent to a cluster. Its first line comes before that of the script.
pub(crate) fn wrapped(Document { name, text }: &Document) -> String {
    format!("script: |2\n  {}\nname: '{}'\n", text.replace('\n', "\n  "), name_of_path(name))
}

/// The job of a [`wrapped`] script, and any other document as it is.
pub(super) fn unwrapped(root: Node, registry: &Registry, diags: &mut Diagnostics) -> Option<Node> {
    match (root.get("name").and_then(Node::scalar), root.get("script").and_then(Node::text), root.entries()) {
        (Some(name), Some(text), [first, _]) => {
            job(root.at.file, first.at.line + 1, 3, name, text, registry, diags)
        }
        _ => Some(root),
    }
}

/// Takes the place where the text starts. `None` after a mistake.
pub(super) fn job(
    file: usize,
    line: usize,
    column: usize,
    name: &str,
    text: &str,
    registry: &Registry,
    diags: &mut Diagnostics,
) -> Option<Node> {
    let start = At { file, line, column, length: 1, path: Path::of_script(line, column) };
    // Every run is a rebuild, so no value needs progress of its own.
    let params = serde_json::Map::from_iter(
        references::all(text).into_iter().map(|one| (one.name.to_owned(), json!({"identifies": false}))),
    );
    let spec = if params.is_empty() {
        spec(&start, text, registry, diags)?
    } else {
        Node::of(&json!({"params": params, TEXT: text}), &start)
    };
    let head =
        json!({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": name_of_path(name)}});
    Some(with(Node::of(&head, &start), "spec", spec.value))
}

/// The spec of a script that has parameters at most in its paths.
pub(crate) fn spec(start: &At, text: &str, registry: &Registry, diags: &mut Diagnostics) -> Option<Node> {
    let files = diags.files().clone();
    let at = |offset: Option<usize>| files.within(start, text, offset.unwrap_or(0));
    let outline = Outline::of(text)
        .and_then(|outline| references::check_paths(text, &outline).map(|()| outline))
        .map_err(|error| diags.error_help(error.code, &at(error.offset), error.message, error.help))
        .ok()?;
    let mut sources = Vec::new();
    let mut strict = Vec::new();
    for (table, offset) in &outline.tables {
        let TableName::Files(paths, given) = table else { continue };
        let name = source_name(paths, given);
        strict.extend(given[IGNORE_ERRORS].is_null().then(|| name.clone()));
        let reader = registry.file_source().map(|(connector, files)| (connector, files.read(paths, given)));
        let mut source = with_connector(json!({"name": name}), reader);
        source["schema"] = given[TYPES].clone();
        sources.push(Node::of(&source, &at(*offset)));
    }
    if outline.outputs.is_empty() || outline.outputs.iter().filter(|output| output.path.is_none()).count() > 1
    {
        let message = "a script must have a result, and can print only one";
        diags.error_help(
            codes::MISSING_KEY,
            start,
            message,
            "write COPY (SELECT … FROM 'in.csv') TO 'out.parquet'".to_owned(),
        );
        return None;
    }
    // The limit on failed rows protects earlier output from a broken input. A printed result replaces nothing.
    let has_no_limit = !sources.is_empty()
        && strict.is_empty()
        && outline.outputs.iter().all(|output| output.path.is_none());
    let mut steps = Vec::new();
    let mut sinks = Vec::new();
    let mut names = BTreeSet::new();
    for output in &outline.outputs {
        let stem = output.path.as_ref().map_or("result".to_owned(), |(path, _)| name_of_path(path));
        let name = [stem.clone()]
            .into_iter()
            .chain((2..).map(|n| format!("{stem}-{n}")))
            .find(|name| names.insert(name.clone()))?;
        let statement = at(Some(output.statement.start));
        let sql = only(output, &outline, text);
        let from = Outline::of(&sql).is_ok_and(|own| own.files.is_empty()).then_some(ONE_ROW);
        steps.push(Node::of(&json!({"name": name, "from": from, "sql": sql}), &statement));
        let sink = json!({"name": name, "from": name});
        sinks.push(match &output.path {
            None => {
                let printer = registry.sink_with(|abilities| abilities.prints);
                Node::of(&with_connector(sink, printer), &statement)
            }
            Some((path, offset)) => {
                let writer = writer(path, output, &outline, &at, registry, diags);
                Node::of(&with_connector(sink, writer), &at(*offset))
            }
        });
    }
    if steps.iter().any(|step| step.get("from").is_some()) {
        let one_row = registry.source_with(|abilities| abilities.one_row);
        sources.push(Node::of(&with_connector(json!({"name": ONE_ROW}), one_row), start));
    }
    let zone = outline.time_zone.map(|(zone, _)| zone);
    let mut settings = json!({
        "mode": "job",
        "laterRuns": "rebuild",
        "dialect": "duckdb",
        "timeZone": zone,
        "dlq": {"strictSources": strict},
    });
    if has_no_limit {
        settings["dlq"]["maxRatio"] = 1.into();
    }
    let mut spec = Node::of(&settings, start);
    for (key, items) in [("sources", sources), ("steps", steps), ("sinks", sinks)] {
        spec = with(spec, key, Value::List(items));
    }
    Some(spec)
}

/// A connector's name and settings.
type Connector = (&'static str, Json);

/// Completes a source or sink. If the program has no suitable connector, the check of the document reports that.
fn with_connector(mut part: Json, connector: Option<Connector>) -> Json {
    if let Some((name, settings)) = connector {
        part[name] = settings;
    }
    part
}

/// The sink of a `COPY`. Reports the options that it refuses.
fn writer(
    path: &str,
    output: &Output,
    outline: &Outline,
    at: &impl Fn(Option<usize>) -> At,
    registry: &Registry,
    diags: &mut Diagnostics,
) -> Option<Connector> {
    let (connector, files) = registry.file_sink()?;
    let options: Vec<_> =
        output.options.iter().map(|(name, values, _)| (name.as_str(), values.as_slice())).collect();
    let mut refused = Vec::new();
    let settings = files.copy_to(path, &options, &other_paths(output, outline), &mut refused);
    for refusal in refused {
        let offset = output.options.get(refusal.index).and_then(|(_, _, offset)| *offset);
        diags.error_help(codes::UNKNOWN_KEY, &at(offset), refusal.message, refusal.help);
    }
    Some((connector, settings))
}

/// The paths that the script reads, and those that other statements than `output` write.
fn other_paths<'a>(output: &Output, outline: &'a Outline) -> Vec<&'a str> {
    let read = outline.tables.iter().flat_map(|(table, _)| match table {
        TableName::Files(paths, _) => paths.as_slice(),
        TableName::Name(_) => &[],
    });
    let others = outline.outputs.iter().filter(|other| other.statement != output.statement);
    let written = others.filter_map(|other| other.path.as_ref()).map(|(path, _)| path);
    read.chain(written).map(String::as_str).collect()
}

fn with(mut map: Node, key: &str, value: Value) -> Node {
    if let Value::Map(entries) = &mut map.value {
        entries.push(Entry {
            key: key.to_owned(),
            at: map.at.clone(),
            node: Node { at: map.at.clone(), value },
        });
    }
    map
}

/// The script up to this result, with spaces for the earlier ones, so that all places stay.
fn only(output: &Output, outline: &Outline, text: &str) -> String {
    let mut kept = text[..output.statement.end].to_owned();
    for earlier in outline.outputs.iter().rev().filter(|other| other.statement.start < output.statement.start)
    {
        kept.replace_range(
            earlier.statement.clone(),
            &text[earlier.statement.clone()].replace(|c| c != '\n', " "),
        );
    }
    kept
}
