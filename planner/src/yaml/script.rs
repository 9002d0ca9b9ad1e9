//! Turns an SQL script into the document of a job: a source for each path, and a step and a sink for each result.

mod copy;

use std::collections::BTreeSet;

use conveyor_query::{IGNORE_ERRORS, Outline, Output, TableName, UNION_BY_NAME};
use serde_json::json;

use super::{Entry, Node, Value};
use crate::codes;
use crate::diagnostic::{At, Diagnostics, Document, Path};
use crate::names::{name_of_path, source_name};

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
    let (start, files) =
        (At { file, line, column, length: 1, path: Path::of_script(line, column) }, diags.files().clone());
    let at = |offset: Option<usize>| files.within(&start, text, offset.unwrap_or(0));
    let outline = Outline::of(text)
        .map_err(|error| diags.error_help(error.code, &at(error.offset), error.message, error.help))
        .ok()?;
    let (mut sources, mut steps, mut sinks, mut names) =
        (Vec::new(), Vec::new(), Vec::new(), BTreeSet::new());
    let mut strict = Vec::new();
    for (table, offset) in &outline.tables {
        let TableName::Files(paths, given) = table else { continue };
        let name = source_name(paths, given);
        strict.extend(given[IGNORE_ERRORS].is_null().then(|| name.clone()));
        sources.push(Node::of(&json!({"name": name, "file": source_settings(paths, given)}), &at(*offset)));
    }
    if sources.is_empty()
        || outline.outputs.is_empty()
        || outline.outputs.iter().filter(|output| output.path.is_none()).count() > 1
    {
        let message = "a script must read files and have a result, and can print only one";
        diags.error_help(
            codes::MISSING_KEY,
            &start,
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
        steps.push(Node::of(&json!({"name": name, "sql": only(output, &outline, text)}), &statement));
        sinks.push(match &output.path {
            None => Node::of(&json!({"name": name, "from": name, "stdout": {"format": "csv"}}), &statement),
            Some((path, offset)) => Node::of(
                &json!({"name": name, "from": name, "file": copy::settings(path, output, &outline, &at, diags)}),
                &at(*offset),
            ),
        });
    }
    let mut spec =
        Node::of(&json!({"mode": "job", "laterRuns": "rebuild", "dlq": {"strictSources": strict}}), &start);
    for (key, items) in [("sources", sources), ("steps", steps), ("sinks", sinks)] {
        spec = with(spec, key, Value::List(items));
    }
    let head =
        json!({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": name_of_path(name)}});
    Some(with(Node::of(&head, &start), "spec", spec.value))
}

fn source_settings(paths: &[String], given: &serde_json::Value) -> serde_json::Value {
    let mut settings = given.clone();
    (settings["path"], settings["paths"]) = (json!(paths[0]), json!(paths.get(1).map(|_| &paths[1..])));
    settings["requireEachPath"] = json!((paths.len() > 1).then_some(true));
    settings["requireColumns"] = settings[UNION_BY_NAME].take().is_null().into();
    settings[IGNORE_ERRORS].take();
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
