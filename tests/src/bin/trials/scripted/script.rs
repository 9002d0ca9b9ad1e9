//! Plays a series of runs over given rows in a [`Sandbox`], and reports all that they commit.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Float64Type, Int64Type, Schema, SchemaRef};
use arrow::json::ReaderBuilder;
use conveyor_engine::state::MemoryBudget;
use conveyor_model::facts::{EdgeName, EdgeRole};
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{NodeOutput, Plan};
use conveyor_sandbox::{Action, End, Run, Sandbox, Split};
use serde::Deserialize;
use serde_json::{Value, json};

/// A pipeline, its input, and runs of which each resumes from the one before.
#[derive(Deserialize)]
pub(crate) struct Script {
    manifest: String,
    sources: BTreeMap<String, Input>,
    runs: Vec<ScriptedRun>,
}

#[derive(Deserialize)]
struct Input {
    /// Names and Arrow types.
    columns: Vec<(String, String)>,
    /// The NDJSON of each split.
    splits: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ScriptedRun {
    parallelism: u32,
    batch_rows: usize,
    budget: u64,
    combine: bool,
    /// The fields of [`Action::Read`], or `None` for a checkpoint.
    actions: Vec<Option<(String, usize, usize)>>,
    end: String,
}

impl Script {
    /// Returns the output, the dead letters and figures of each epoch. Times are microseconds.
    pub(crate) async fn play(self, folder: &Path) -> Result<Value> {
        let mut sandbox = Sandbox::new(conveyor_connectors::registry())?;
        for (name, input) in &self.sources {
            sandbox.give(name, input.parse()?);
        }
        let mut plans = BTreeMap::new();
        for parallelism in self.runs.iter().map(|run| run.parallelism).collect::<BTreeSet<_>>() {
            let plan = sandbox.plan(&self.manifest, parallelism).await;
            plans.insert(parallelism, plan.map_err(|diagnostics| anyhow!("{diagnostics:?}"))?);
        }
        let (mut epochs, mut objects) = (Vec::new(), BTreeSet::new());
        let (mut read, mut combined, mut spilled) = (0, false, 0);
        for (number, run) in self.runs.into_iter().enumerate() {
            let (plan, run) = (&plans[&run.parallelism], run.into_run(folder)?);
            let outcome = sandbox.run(plan, &run).await.with_context(|| format!("run {number}"))?;
            epochs.extend(outcome.epochs.iter().map(|manifest| figures(plan, manifest, &mut objects)));
            let metrics = outcome.metrics.snapshot();
            spilled += run.budget.spilled_bytes();
            read += metrics.source_rows();
            combined |= metrics
                .edges
                .iter()
                .any(|edge| EdgeName::parse(&edge.name).role == EdgeRole::Partial && edge.rows > 0);
        }
        let mut batches = Vec::new();
        for (sink, _) in sinks(plans.values().next().context("the script has no run")?) {
            for (epoch, batch) in sandbox.rows(sink) {
                let names: Vec<_> =
                    batch.rows().schema_ref().fields().iter().map(|field| field.name()).collect();
                let columns: Result<Vec<_>> = batch.rows().columns().iter().map(values).collect();
                batches.push(json!({"sink": sink, "epoch": epoch.0, "names": names, "columns": columns?}));
            }
        }
        let letters = sandbox.dead_letters().into_iter().map(|letter| {
            json!([
                letter.name,
                letter.error.code,
                *letter.origin.source,
                *letter.origin.split,
                letter.origin.position
            ])
        });
        let letters = Value::from_iter(letters);
        Ok(json!({
            "batches": batches, "letters": letters, "epochs": epochs, "read": read, "combined": combined, "spilled": spilled,
        }))
    }
}

impl Input {
    fn parse(&self) -> Result<Vec<Split>> {
        let fields: Result<Vec<_>> =
            self.columns.iter().map(|(name, kind)| Ok(Field::new(name, kind.parse()?, true))).collect();
        let schema: SchemaRef = Arc::new(Schema::new(fields?));
        let parse = |text: &String| {
            let builder = ReaderBuilder::new(schema.clone()).with_batch_size(text.lines().count() + 1);
            let rows = builder.build(text.as_bytes())?.next().transpose()?;
            Ok(rows.unwrap_or_else(|| RecordBatch::new_empty(schema.clone())).into())
        };
        self.splits.iter().map(parse).collect()
    }
}

impl ScriptedRun {
    fn into_run(self, spill: &Path) -> Result<Run> {
        let end = match self.end.as_str() {
            "input" => End::Input,
            "drain" => End::Drain,
            "final" => End::Final,
            "kill" => End::Kill,
            other => bail!("a run cannot end with `{other}`"),
        };
        let read = |(source, split, upto)| Action::Read { source, split, upto };
        let script = self.actions.into_iter().map(|action| action.map_or(Action::Checkpoint, read)).collect();
        let budget = MemoryBudget::new(self.budget, spill.to_owned());
        Ok(Run { script, end, batch_rows: self.batch_rows, budget, combine: self.combine })
    }
}

/// The names of each sink and of its node.
fn sinks(plan: &Plan) -> impl Iterator<Item = (&str, &str)> {
    plan.nodes.iter().filter_map(|node| match &node.output {
        NodeOutput::Sink(sink) => Some((sink.name.as_str(), node.name.as_str())),
        _ => None,
    })
}

/// The sinks' watermarks, and the bytes of state that steps hold, that the epoch refers to, and that are not among `known` objects.
fn figures(plan: &Plan, manifest: &Manifest, known: &mut BTreeSet<String>) -> Value {
    let tasks = manifest.tasks.iter();
    let watermark = |node| {
        tasks.clone().filter(|task| task.node == node).map(|task| task.ack.watermark.map(|mark| mark.0)).min()
    };
    let watermarks: BTreeMap<_, _> = sinks(plan).map(|(sink, node)| (sink, watermark(node))).collect();
    let objects = tasks.clone().flat_map(|task| task.ack.state.values());
    let held: u64 = tasks.clone().filter_map(|task| task.ack.status).map(|status| status.bytes).sum();
    let stored: u64 = objects.clone().map(|object| object.bytes).sum();
    let written: u64 =
        objects.filter(|object| known.insert(object.key.clone())).map(|object| object.bytes).sum();
    json!({
        "epoch": manifest.epoch.0, "tasks": tasks.len(), "watermarks": watermarks, "held": held, "stored": stored, "written": written,
    })
}

fn values(column: &ArrayRef) -> Result<Value> {
    Ok(match column.data_type() {
        DataType::Boolean => column.as_boolean().iter().collect(),
        DataType::Utf8View => column.as_string_view().iter().collect(),
        DataType::Float64 | DataType::Decimal128(..) => {
            cast(column, &DataType::Float64)?.as_primitive::<Float64Type>().iter().collect()
        }
        DataType::Int32 | DataType::Int64 | DataType::Timestamp(..) => {
            cast(column, &DataType::Int64)?.as_primitive::<Int64Type>().iter().collect()
        }
        other => bail!("no column of the output should have the type {other}"),
    })
}
