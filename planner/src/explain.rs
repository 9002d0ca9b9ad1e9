//! Renders a plan as text: [`summarize`] shows each step's column changes, [`explain`] whole schemas.

use std::fmt::Write;

use arrow_schema::Schema;

use conveyor_model::Columns;
use conveyor_model::facts::PlanKind;
use conveyor_model::plan::{Delivery, Edge, Mode, Node, NodeInput, NodeOutput, Partition, Plan, Port};
use conveyor_model::step::Op;
use conveyor_model::units::{show_duration, show_size};

use crate::Compiled;
use crate::steps::operation;
use crate::text::{list, lowercase, short};
use crate::types::{schema_names, type_name};

/// Width of the lines that list columns.
const WIDTH: usize = 80;

/// How much schema detail to show.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Schemas {
    /// Those of the sources, and what each step adds, removes and changes.
    Changes,
    /// All, on one line each.
    Whole,
}

/// Describes a plan: nodes and steps, the schema of every edge, pushdown into sources, the memory that
/// channel credits may use, sinks with a weaker guarantee than requested, and notes.
pub fn explain(compiled: &Compiled) -> String {
    render(compiled, Schemas::Whole)
}

/// Like [`explain`], but shows each source's columns and then only what each step changes: `+ total float64`,
/// `- note`, `price int64 → float64`.
pub fn summarize(compiled: &Compiled) -> String {
    render(compiled, Schemas::Changes)
}

fn render(compiled: &Compiled, schemas: Schemas) -> String {
    let plan = &compiled.plan;
    let mut out = String::new();
    // Writing to a string cannot fail.
    let _ = write_plan(&mut out, plan, schemas);
    if !compiled.notes.is_empty() {
        out.push_str("\nnotes\n");
        for note in &compiled.notes {
            let _ = writeln!(out, "  {note}");
        }
    }
    out
}

fn write_plan(out: &mut String, plan: &Plan, schemas: Schemas) -> std::fmt::Result {
    let mode = match plan.mode {
        Mode::Job => "job",
        Mode::Streaming => "streaming",
    };
    writeln!(
        out,
        "pipeline {}: {mode}, {}, an epoch every {}",
        plan.pipeline,
        delivery(plan.delivery),
        show_duration(plan.checkpoint_interval_ms)
    )?;
    for (name, versions) in &plan.schemas {
        writeln!(out, "  schema {name}: version {}", list(versions.iter().map(u64::to_string)))?;
    }
    for node in &plan.nodes {
        writeln!(out)?;
        write_node(out, plan, node, schemas)?;
    }
    if !plan.lookups.is_empty() {
        writeln!(out, "\nlookups")?;
    }
    for (name, lookup) in &plan.lookups {
        let refresh = match lookup.refresh_ms {
            Some(ms) => format!("reloaded every {}", show_duration(ms)),
            None => "loaded once".to_owned(),
        };
        let all = lookup.schema.fields().len();
        let used = lookup.projection.join(", ");
        writeln!(
            out,
            "  {name} ({}): {} of {all} columns ({used}), {refresh}",
            lookup.connector,
            lookup.projection.len()
        )?;
    }
    writeln!(out, "\nedges")?;
    let mut total = 0;
    for edge in &plan.edges {
        let channels = channels(plan, edge);
        total += channels * edge.window_bytes;
        match schemas {
            _ if edge.port() == Port::Partial => {
                writeln!(out, "  {}: rows that the sender has aggregated", edge.name)?
            }
            Schemas::Whole => writeln!(out, "  {}: {}", edge.name, schema_names(&edge.schema))?,
            Schemas::Changes => writeln!(out, "  {}: {} columns", edge.name, edge.schema.fields().len())?,
        }
        let mut how = format!(
            "{channels} channel(s) of {}, {}",
            edge.capacity.map_or_else(|| show_size(edge.window_bytes), |capacity| capacity.to_string()),
            partition(&edge.partition)
        );
        if let Some(when) = &edge.when {
            let _ = write!(how, ", when {}", short(when));
        }
        writeln!(out, "    {how}")?;
    }
    writeln!(out, "  credits may use {} in total", show_size(total))?;
    writeln!(out, "\n{}", dead_letters(plan))
}

fn write_node(out: &mut String, plan: &Plan, node: &Node, schemas: Schemas) -> std::fmt::Result {
    writeln!(out, "{} ({} subtask(s))", node.name, node.parallelism)?;
    if let NodeInput::Source(source) = &node.input {
        if plan.outputs(node.id).next().is_none() {
            return writeln!(out, "  effect {}", source.connector);
        }
        if schemas == Schemas::Whole {
            writeln!(out, "  source {}: {}", source.connector, schema_names(&source.full_schema))?;
        } else {
            writeln!(out, "  source {}", source.connector)?;
            let columns = source.full_schema.fields().iter();
            let columns = columns.map(|field| format!("{} {}", field.name(), type_name(field.data_type())));
            out.push_str(&wrapped(columns));
        }
        let all = source.full_schema.fields().len();
        match source.projection.len() {
            read if read == all => writeln!(out, "    reads all {all} columns")?,
            read => writeln!(out, "    reads {read} of {all} columns: {}", source.projection.join(", "))?,
        }
        if !source.predicate.all.is_empty() {
            writeln!(out, "    reads only rows with {}", source.predicate)?;
        }
        if let Some(time) = &source.event_time {
            let lateness = show_duration(time.allowed_lateness_ms);
            writeln!(
                out,
                "    event time {}, allowed lateness {lateness}, late rows: {}",
                time.column,
                lowercase(&time.late)
            )?;
            if let Some(lag) = time.max_lag_ms.map(show_duration) {
                writeln!(out, "    with nothing to read, the watermark is {lag} behind the clock")?;
            }
            if let Some(ahead) = time.max_ahead_ms.map(show_duration) {
                writeln!(out, "    rows more than {ahead} ahead of the clock are dead letters")?;
            }
        }
    }
    for step in &node.steps {
        writeln!(out, "  {}", describe(&step.op))?;
        if step.input != step.output {
            match schemas {
                Schemas::Whole => writeln!(out, "    -> {}", schema_names(&step.output))?,
                Schemas::Changes => out.push_str(&wrapped(changes(&step.input, &step.output).into_iter())),
            }
        }
    }
    if let NodeOutput::Sink(sink) = &node.output {
        write!(out, "  sink {}: {}", sink.connector, delivery(sink.delivery))?;
        if sink.delivery < plan.delivery {
            write!(
                out,
                " ({} was requested, but this connector does not support it)",
                delivery(plan.delivery)
            )?;
        }
        writeln!(out)?;
    }
    Ok(())
}

/// What a step adds, changes and removes.
fn changes(before: &Schema, after: &Schema) -> Vec<String> {
    let mut all = Vec::new();
    let (had, has) = (Columns::of(before), Columns::of(after));
    for field in after.fields() {
        let (name, of) = (field.name(), type_name(field.data_type()));
        match had.get(name) {
            None => all.push(format!("+ {name} {of}")),
            Some(old) if old.data_type() != field.data_type() => {
                all.push(format!("{name} {} → {of}", type_name(old.data_type())));
            }
            Some(_) => {}
        }
    }
    let gone = before.fields().iter().filter(|field| !has.has(field.name()));
    all.extend(gone.map(|field| format!("- {}", field.name())));
    all
}

/// Wraps a list of columns without splitting any.
fn wrapped(columns: impl Iterator<Item = String>) -> String {
    const INDENT: &str = "    ";
    let (mut text, mut line) = (String::new(), String::new());
    for column in columns {
        if !line.is_empty() && line.chars().count() + 2 + column.chars().count() >= WIDTH {
            text.push_str(&line);
            text.push_str(",\n");
            line.clear();
        }
        line.push_str(if line.is_empty() { INDENT } else { ", " });
        line.push_str(&column);
    }
    if !line.is_empty() {
        text.push_str(&line);
        text.push('\n');
    }
    text
}

fn delivery(delivery: Delivery) -> &'static str {
    match delivery {
        Delivery::ExactlyOnce => "exactly once",
        Delivery::AtLeastOnce => "at least once",
    }
}

fn dead_letters(plan: &Plan) -> String {
    if !plan.dlq.enabled {
        return "dead letters: off; the first row that fails stops the pipeline".into();
    }
    let place =
        plan.dlq.path.as_ref().map_or("next to the state of the pipeline".into(), |p| format!("to {p}"));
    let sink = plan.edges.iter().find(|edge| edge.carries_dead_letters());
    let also = sink.map_or_else(String::new, |edge| format!(", and to the sink {}", plan.node(edge.to).name));
    let percent = plan.dlq.max_ratio * 100.0;
    if plan.facts.kind == PlanKind::Rebuild {
        return format!(
            "dead letters: {place}{also}; nothing is replaced if more than {percent} % of the rows fail"
        );
    }
    format!(
        "dead letters: {place}{also}; the pipeline stops if more than {percent} % of the rows fail within a minute"
    )
}

pub(crate) fn channels(plan: &Plan, edge: &Edge) -> u64 {
    let (from, to) = (plan.node(edge.from).parallelism, plan.node(edge.to).parallelism);
    match edge.partition {
        Partition::Forward => u64::from(from),
        _ => u64::from(from) * u64::from(to),
    }
}

fn partition(partition: &Partition) -> String {
    match partition {
        Partition::Forward => "straight on".into(),
        Partition::RoundRobin => "in turn".into(),
        Partition::Hash(columns) => format!("by {}", columns.join(", ")),
    }
}

pub(crate) fn describe(op: &Op) -> String {
    format!("{} {}", op.keyword(), operation(op).describe())
}
