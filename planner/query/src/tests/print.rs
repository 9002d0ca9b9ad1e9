//! The text of plans, outlines and errors in the files of cases.
//!
//! A plan has a line for each step, in the order in which rows pass them. The right input of a join and the inputs of a union are indented
//! below it. A step with several consumers ends with a label such as `=> $1`, and its later uses are `from $1`.

use conveyor_expr::ExprError;
use conveyor_model::plan::Port;
use serde_json::Value;

use super::pipeline::{Node, Origin, Pipeline};
use crate::{Outline, Step, TableName};

pub(super) fn plan(pipeline: &Pipeline, last: usize) -> String {
    let mut printer = Printer { nodes: &pipeline.nodes, labeled: Vec::new(), lines: Vec::new() };
    printer.node(last, "");
    printer.lines.join("\n")
}

pub(super) fn finding(severity: &str, error: &ExprError, sql: &str) -> String {
    let help = error.help.as_ref().map(|help| format!("\nhelp: {help}")).unwrap_or_default();
    format!("{severity}[{}]{}: {}{help}", error.code, place(error.offset, sql), error.message)
}

pub(super) fn tables(outline: &Outline, sql: &str) -> String {
    let mut text = String::new();
    for (table, offset) in &outline.tables {
        let name = match table {
            TableName::Name(name) => name.clone(),
            TableName::Files(paths, Value::Null) => format!("{paths:?}"),
            TableName::Files(paths, settings) => format!("{paths:?} {settings}"),
        };
        text += &format!("table{}: {name}\n", place(*offset, sql));
    }
    text
}

pub(super) fn outline(outline: &Outline, sql: &str) -> String {
    let mut text = tables(outline, sql);
    let outer = Outline::outer_tables(sql).expect("the text has an outline");
    text += &format!("outer tables: {:?}\n", Vec::from_iter(outer.iter().map(TableName::stem)));
    for (_, bytes) in &outline.files {
        text += &format!("files{}: {}\n", place(Some(bytes.start), sql), &sql[bytes.clone()]);
    }
    if let Some((zone, _)) = &outline.time_zone {
        text += &format!("time zone: {zone}\n");
    }
    for output in &outline.outputs {
        let target = output.path.as_ref().map_or("printed", |(path, _)| path);
        text += &format!("output{}: {target}\n", place(Some(output.statement.start), sql));
        for (name, values, offset) in &output.options {
            text += &format!("option{}: {name} {values:?}\n", place(*offset, sql));
        }
    }
    text + &format!("simple: {}, wildcard: {}", outline.is_simple, outline.has_wildcard)
}

fn place(offset: Option<usize>, sql: &str) -> String {
    let Some(offset) = offset else { return String::new() };
    let lines: Vec<_> = sql[..offset].split('\n').collect();
    format!(" at {}:{}", lines.len(), lines[lines.len() - 1].chars().count() + 1)
}

struct Printer<'a> {
    nodes: &'a [Node],
    /// The nodes that have a label, in the order of their labels.
    labeled: Vec<usize>,
    lines: Vec<String>,
}

impl Printer<'_> {
    fn node(&mut self, number: usize, indent: &str) {
        if let Some(label) = self.labeled.iter().position(|labeled| *labeled == number) {
            return self.lines.push(format!("{indent}from ${}", label + 1));
        }
        let node = &self.nodes[number];
        let step = match &node.origin {
            Origin::Source(name) => return self.lines.push(format!("{indent}from {name}")),
            Origin::Step(step) => step,
        };
        let mut keyword = step.keyword;
        let mut nested = step.right.as_slice();
        if let [only] = step.inputs[..] {
            self.node(only, indent);
        } else {
            keyword = "union";
            nested = &step.inputs;
        }
        let mut line = format!("{indent}{keyword} {}", settings(step));
        if let Some(port) = node.first_input {
            line += if port == Port::Right { " first(right)" } else { " first(left)" };
        }
        if let Some(scope) = &step.scope {
            line += &format!("  [in {scope}]");
        }
        if self.consumers(number) > 1 {
            self.labeled.push(number);
            line += &format!("  => ${}", self.labeled.len());
        }
        self.lines.push(line);
        for input in nested {
            self.node(*input, &format!("{indent}  "));
        }
    }

    fn consumers(&self, number: usize) -> usize {
        let uses = |node: &Node| match &node.origin {
            Origin::Source(_) => 0,
            Origin::Step(step) => {
                step.inputs.iter().chain(&step.right).filter(|input| **input == number).count()
            }
        };
        self.nodes.iter().map(uses).sum()
    }
}

/// Settings that are empty, false or always the same are left out.
fn settings(step: &Step) -> String {
    let Some(entries) = step.settings.as_object().filter(|_| step.keyword != "compute") else {
        return value(&step.settings);
    };
    let mut parts = Vec::new();
    for (key, setting) in entries {
        let text = value(setting);
        if key == "type" {
            parts.insert(0, text);
        } else if key != "with" && !text.is_empty() {
            parts.push(format!("{key}({text})"));
        }
    }
    parts.join(" ")
}

fn value(setting: &Value) -> String {
    // Most columns are named after their SQL, which is then printed once.
    let entry = |(key, setting): (&String, &Value)| {
        let text = value(setting);
        if *key == text.replace('"', "") { text } else { format!("{key}: {text}") }
    };
    match setting {
        Value::Null | Value::Bool(false) => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => Vec::from_iter(items.iter().map(value)).join(", "),
        Value::Object(entries) => Vec::from_iter(entries.iter().map(entry)).join(", "),
        other => other.to_string(),
    }
}
