//! Turns an SQL script into the document of a job: a source for each path, and a step and a sink for each result.

mod copy;
pub(crate) mod references;

use std::collections::BTreeSet;

use conveyor_query::read_options::{IGNORE_ERRORS, NAMES, TYPES, UNION_BY_NAME};
use conveyor_query::{Outline, Output, TableName};
use serde_json::json;

use super::{Entry, Node, Value};
use crate::codes;
use crate::diagnostic::{At, Diagnostics, Document, Path};
use crate::names::{name_of_path, source_name};

/// The source of a query that reads no files.
const ONE_ROW: &str = "one-row";
/// The key of the text in the spec of a script whose parameters have no values yet.
pub(crate) const TEXT: &str = "script";

/// A script as a YAML document, in which it is sent to a cluster. Its first line comes before that of the script.
pub(crate) fn wrapped(Document { name, text }: &Document) -> String {
    format!("script: |2\n  {}\nname: '{}'\n", text.replace('\n', "\n  "), name_of_path(name))
}

/// The job of a [`wrapped`] script, and any other document as it is.
pub(super) fn unwrapped(root: Node, diags: &mut Diagnostics) -> Option<Node> {
    match (root.get("name").and_then(Node::scalar), root.get("script").and_then(Node::text), root.entries()) {
        (Some(name), Some(text), [first, _]) => job(root.at.file, first.at.line + 1, 3, name, text, diags),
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
    diags: &mut Diagnostics,
) -> Option<Node> {
    let start = At { file, line, column, length: 1, path: Path::of_script(line, column) };
    // Every run is a rebuild, so no value needs progress of its own.
    let params = serde_json::Map::from_iter(
        references::all(text).into_iter().map(|one| (one.name.to_owned(), json!({"identifies": false}))),
    );
    let spec = if params.is_empty() {
        spec(&start, text, diags)?
    } else {
        Node::of(&json!({"params": params, TEXT: text}), &start)
    };
    let head =
        json!({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": name_of_path(name)}});
    Some(with(Node::of(&head, &start), "spec", spec.value))
}

/// The spec of a script that has parameters at most in its paths.
pub(crate) fn spec(start: &At, text: &str, diags: &mut Diagnostics) -> Option<Node> {
    let files = diags.files().clone();
    let at = |offset: Option<usize>| files.within(start, text, offset.unwrap_or(0));
    let outline = Outline::of(text)
        .and_then(|outline| references::check_paths(text, &outline).map(|()| outline))
        .map_err(|error| diags.error_help(error.code, &at(error.offset), error.message, error.help))
        .ok()?;
    let (mut sources, mut steps, mut sinks, mut names) =
        (Vec::new(), Vec::new(), Vec::new(), BTreeSet::new());
    let mut strict = Vec::new();
    for (table, offset) in &outline.tables {
        let TableName::Files(paths, given) = table else { continue };
        let name = source_name(paths, given);
        strict.extend(given[IGNORE_ERRORS].is_null().then(|| name.clone()));
        sources.push(Node::of(
            &json!({"name": name, "file": source_settings(paths, given), "schema": given[TYPES]}),
            &at(*offset),
        ));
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
        sinks.push(match &output.path {
            None => Node::of(&json!({"name": name, "from": name, "stdout": {"format": "csv"}}), &statement),
            Some((path, offset)) => Node::of(
                &json!({"name": name, "from": name, "file": copy::settings(path, output, &outline, &at, diags)}),
                &at(*offset),
            ),
        });
    }
    if steps.iter().any(|step| step.get("from").is_some()) {
        sources.push(Node::of(&json!({"name": ONE_ROW, "generator": {"rows": 1}}), start));
    }
    let zone = outline.time_zone.map(|(zone, _)| zone);
    let mut spec = Node::of(
        &json!({"mode": "job", "laterRuns": "rebuild", "dialect": "duckdb", "timeZone": zone, "dlq": {"strictSources": strict}}),
        start,
    );
    for (key, items) in [("sources", sources), ("steps", steps), ("sinks", sinks)] {
        spec = with(spec, key, Value::List(items));
    }
    Some(spec)
}

fn source_settings(paths: &[String], given: &serde_json::Value) -> serde_json::Value {
    let mut settings = given.clone();
    (settings["path"], settings["paths"]) = (json!(paths[0]), json!(paths.get(1).map(|_| &paths[1..])));
    settings["requireEachPath"] = json!((paths.len() > 1).then_some(true));
    settings["requireColumns"] = settings[UNION_BY_NAME].take().is_null().into();
    [IGNORE_ERRORS, NAMES, TYPES].into_iter().for_each(|option| drop(settings[option].take()));
    settings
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
