//! Compares rows and dead letters with those that a test expects, in any order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::datatypes::{Schema, SchemaRef};
use arrow::util::display::array_value_to_string;
use conveyor_model::plan::{Node, NodeOutput, Plan};
use conveyor_model::step::{Op, Step};
use conveyor_model::windows::{Aggregate, Emit, Top};
use conveyor_model::{NodeId, floats};
use conveyor_planner::Diagnostic;
use conveyor_planner::pipeline_tests::{Row, Test, Written};
use serde_json::{Value as Json, json};

use super::Variant;
use super::given::{decode, names, unreadable};
use crate::{Capture, Letter, codes};

/// How an output differs from what is expected. Each row is the text of a JSON object.
#[derive(Debug)]
pub struct Difference {
    /// The sink or step; `None` for the dead letters.
    pub output: Option<String>,
    /// Expected, but not there.
    pub missing: Vec<String>,
    /// There, but not expected.
    pub surplus: Vec<String>,
}

/// What a test expects, checked against its plan.
pub(super) struct Expected {
    outputs: Vec<Output>,
    /// Step and code, those with a step first.
    letters: Vec<(Option<String>, String)>,
    /// The places of dead letters that get updates.
    updated: BTreeSet<String>,
}

struct Output {
    name: String,
    columns: Vec<String>,
    rows: Vec<String>,
    /// It gets updates, so more epochs give more rows.
    is_updated: bool,
}

impl Expected {
    pub(super) fn new(test: &Test, plan: &Plan) -> Result<Self, Vec<Diagnostic>> {
        let (updated, mut errors, mut outputs) = (updated_nodes(plan), Vec::new(), Vec::new());
        for (name, rows) in &test.expect {
            let is_it =
                |node: &&Node| matches!(&node.output, NodeOutput::Sink(sink) if sink.name == name.text);
            let node = plan.nodes.iter().find(is_it).expect("the planner adds a sink for each name");
            let schema = named_columns(name, rows, &node.schema, &mut errors);
            let known =
                rows.iter().filter(|row| row.columns.iter().all(|c| schema.index_of(&c.text).is_ok()));
            let rows = known.filter_map(|row| typed(row, &schema, &mut errors)).collect();
            let is_updated = updated.contains(&node.id);
            outputs.push(Output { name: name.text.clone(), columns: names(&schema), rows, is_updated });
        }
        let all: BTreeSet<String> = plan.nodes.iter().flat_map(|node| places(plan, node)).collect();
        let known: Vec<&str> = all.iter().map(String::as_str).collect();
        let steps = test.dead_letters.iter().filter_map(|letter| letter.step.as_ref());
        let unknown = steps.filter(|step| !all.contains(&step.text));
        errors.extend(
            unknown.map(|step| step.unknown(codes::TEST_STEP, "the plan has no step or source", &known)),
        );
        let letters =
            test.dead_letters.iter().map(|one| (one.step.clone().map(|step| step.text), one.code.clone()));
        let mut letters: Vec<_> = letters.collect();
        letters.sort_by_key(|(step, _)| step.is_none());
        let updated = updated.iter().flat_map(|id| places(plan, plan.node(*id))).collect();
        if errors.is_empty() { Ok(Self { outputs, letters, updated }) } else { Err(errors) }
    }

    /// Row by row, each row causes an update. The expected ones must then be there, and earlier ones may be.
    pub(super) fn compare(&self, actual: &Capture, variant: Variant) -> Vec<Difference> {
        let many_epochs = variant == Variant::RowByRow;
        let rows = self.outputs.iter().map(|output| output.compare(actual, many_epochs));
        let all = rows.chain([self.compare_letters(actual.dead_letters(), many_epochs)]);
        all.filter(|one| !one.missing.is_empty() || !one.surplus.is_empty()).collect()
    }

    fn compare_letters(&self, mut actual: Vec<Letter>, many_epochs: bool) -> Difference {
        actual.sort_by(|a, b| (&a.step, &a.origin).cmp(&(&b.step, &b.origin)));
        let mut missing = Vec::new();
        for (step, code) in &self.letters {
            let fits = |letter: &Letter| {
                letter.error.code == *code
                    && step.as_ref().is_none_or(|step| [&letter.step, &letter.name].contains(&step))
            };
            match actual.iter().position(fits) {
                Some(index) => drop(actual.remove(index)),
                None => missing.push(json!({"step": step, "code": code}).to_string()),
            }
        }
        actual.retain(|letter| !(many_epochs && self.updated.contains(&letter.step)));
        Difference { output: None, missing, surplus: actual.iter().map(letter_text).collect() }
    }
}

impl Output {
    fn compare(&self, actual: &Capture, many_epochs: bool) -> Difference {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for row in actual.rows(&self.name).iter().flat_map(|(_, batch)| texts(batch.rows(), &self.columns)) {
            *counts.entry(row).or_default() += 1;
        }
        let mut missing = Vec::new();
        for row in &self.rows {
            match counts.get_mut(row).filter(|count| **count > 0) {
                Some(count) => *count -= 1,
                None => missing.push(row.clone()),
            }
        }
        if many_epochs && self.is_updated && missing.is_empty() {
            counts.clear();
        }
        let surplus = counts.into_iter().flat_map(|(row, count)| std::iter::repeat_n(row, count)).collect();
        Difference { output: Some(self.name.clone()), missing, surplus }
    }
}

/// The columns that any of the rows names. Without rows all of them, to show surplus rows whole.
fn named_columns(name: &Written, rows: &[Row], all: &Schema, errors: &mut Vec<Diagnostic>) -> SchemaRef {
    let known: Vec<&str> = all.fields().iter().map(|field| field.name().as_str()).collect();
    let mut named = BTreeSet::new();
    for column in rows.iter().flat_map(|row| &row.columns) {
        if named.insert(&column.text) && !known.contains(&column.text.as_str()) {
            errors.push(column.unknown(
                codes::UNKNOWN_COLUMN,
                &format!("`{}` has no column", name.text),
                &known,
            ));
        }
    }
    let fields = all.fields().iter().filter(|field| rows.is_empty() || named.contains(field.name()));
    Arc::new(Schema::new(fields.cloned().collect::<Vec<_>>()))
}

/// An expected row as [`texts`] would show it, so that `1.0` equals `1.00` and a time may have any offset.
fn typed(row: &Row, schema: &SchemaRef, errors: &mut Vec<Diagnostic>) -> Option<String> {
    let decoded =
        decode(std::slice::from_ref(row), schema).map_err(|e| errors.push(unreadable(&row.json, &e))).ok()?;
    let (place, why) = match decoded.rejected.first().map(|record| &record.error) {
        Some(error) => {
            let column =
                row.columns.iter().find(|column| error.column.as_deref() == Some(column.text.as_str()));
            (column.unwrap_or(&row.json), error.message.as_str())
        }
        None if decoded.unplanned.is_empty() => return texts(&decoded.rows, &names(schema)).pop(),
        None => (&row.json, "it names a member that its struct does not have"),
    };
    let help = format!("the columns are {}", conveyor_planner::types::schema_names(schema));
    errors.push(place.error(
        codes::TEST_VALUE,
        format!("the expected row does not fit the output: {why}"),
        Some(help),
    ));
    None
}

/// These columns of each row as a JSON object.
fn texts(rows: &RecordBatch, columns: &[String]) -> Vec<String> {
    let column =
        |name: &String| values(rows.column_by_name(name).expect("rows have the columns of their plan"));
    let columns: Vec<_> = columns.iter().map(|name| (json!(name), column(name))).collect();
    let row = |row: usize| {
        let members: Vec<_> =
            columns.iter().map(|(name, values)| format!("{name}:{}", values[row])).collect();
        format!("{{{}}}", members.join(","))
    };
    (0..rows.num_rows()).map(row).collect()
}

/// Each value as JSON; as a string if JSON has no form for it.
fn values(column: &ArrayRef) -> Vec<String> {
    let column = floats::canonical(column);
    let (encoded, nulls) = (conveyor_formats::ndjson::texts(&column).ok(), column.logical_nulls());
    let value = |row| match encoded.as_ref().filter(|texts| texts.is_valid(row) && texts.value(row) != "null")
    {
        Some(texts) => texts.value(row).to_owned(),
        None if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) => Json::Null.to_string(),
        None => json!(array_value_to_string(&column, row).unwrap_or_else(|e| e.to_string())).to_string(),
    };
    (0..column.len()).map(value).collect()
}

fn letter_text(letter: &Letter) -> String {
    let row = letter.row.as_ref().and_then(|row| texts(row, &names(&row.schema())).pop());
    let (step, code, why) = (json!(letter.step), json!(letter.error.code), json!(letter.error.message));
    format!(
        "{{\"step\":{step},\"code\":{code},\"error\":{why},\"row\":{}}}",
        row.as_deref().unwrap_or("null")
    )
}

/// The names under which a node's dead letters can appear.
fn places(plan: &Plan, node: &Node) -> Vec<String> {
    let steps = node.steps.iter().flat_map(|step| [step.id.clone(), step.name.clone()]);
    let branches = plan.outputs(node.id).filter(|edge| edge.when.is_some()).map(|edge| edge.branch());
    steps.chain(branches).chain([node.name.clone()]).collect()
}

/// The nodes with a step that has `emit: updates`, and all behind them.
fn updated_nodes(plan: &Plan) -> BTreeSet<NodeId> {
    let mut all = BTreeSet::new();
    for node in &plan.nodes {
        let emits = node.steps.iter().any(|step| emit(step) == Some(Emit::Updates));
        if emits || plan.inputs(node.id).any(|edge| all.contains(&edge.from)) {
            all.insert(node.id);
        }
    }
    all
}

fn emit(step: &Step) -> Option<Emit> {
    let Op::Extension(extension) = &step.op else { return None };
    match &*extension.keyword {
        Aggregate::KEYWORD => Some(extension.settings::<Aggregate>().ok()?.grouping.emit),
        Top::KEYWORD => Some(extension.settings::<Top>().ok()?.grouping.emit),
        _ => None,
    }
}
