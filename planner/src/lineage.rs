//! Column-level lineage: for each column of each sink, the columns of sources and lookups that it depends on.

mod open_lineage;
mod rows;
mod steps;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use arrow_schema::SchemaRef;
use conveyor_model::dataset::Dataset;
use conveyor_model::plan::{Late, NodeInput, NodeOutput, Plan, Port, SourcePlan};
use conveyor_model::step::{Op, Step};
use conveyor_model::types::type_name;
use conveyor_model::{PipelineId, Result};
use serde::Serialize;
use serde_json::Value;

use self::rows::{Origins, Rows};
use crate::compile::dlq_sink;

/// The lineage of one pipeline. It is displayed as text for people.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Lineage {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Its sources and lookups.
    pub inputs: Vec<Input>,
    /// Its sinks.
    pub outputs: Vec<Output>,
}

/// A source or lookup.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Input {
    /// `source:NAME` or `lookup:NAME`.
    pub id: String,
    /// What it reads; at least one.
    pub datasets: Vec<Dataset>,
}

/// A sink.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Output {
    /// `sink:NAME`.
    pub id: String,
    /// What it writes; at least one.
    pub datasets: Vec<Dataset>,
    /// The columns that it gets, in order.
    pub columns: Vec<Column>,
    /// What decides which rows it gets, or their order.
    pub row_origins: Vec<Origin>,
}

/// A column of a sink.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Its type, as in manifests.
    pub r#type: String,
    /// What its values depend on.
    pub origins: Vec<Origin>,
}

/// One way in which a column of an input has an effect. A column that arrives both masked and unmasked has two.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct Origin {
    /// What kind of effect.
    pub relation: Relation,
    /// An [`Input::id`].
    pub input: String,
    /// The input's column.
    pub column: String,
    /// It has passed a `mask` step.
    pub masked: bool,
    /// It was given to users' code, so the effect is possible but not known.
    pub opaque: bool,
    /// The steps and edges that changed or tested it.
    pub steps: Vec<String>,
}

/// How a result depends on a column. These are subtypes of OpenLineage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Relation {
    /// The value is copied.
    Identity,
    /// The value is computed from it.
    Transformation,
    /// The value is computed from it in many rows.
    Aggregation,
    /// It chooses a branch of a `CASE`.
    Conditional,
    /// It is a key of a lookup, or decides which rows a join pairs.
    Join,
    /// It decides whether a row is kept.
    Filter,
    /// It orders the rows.
    Sort,
    /// It groups the rows.
    GroupBy,
}

impl Relation {
    /// Whether the result holds the column's value or something computed from it.
    pub fn is_direct(self) -> bool {
        matches!(self, Self::Identity | Self::Transformation | Self::Aggregation)
    }

    fn name(self) -> String {
        if self == Self::GroupBy { "group_by".to_owned() } else { format!("{self:?}").to_lowercase() }
    }
}

impl Lineage {
    /// Follows the columns of a plan. `datasets` names what a connector reads or writes under its settings; where it
    /// names nothing, the dataset is named after the pipeline and the stage.
    ///
    /// # Errors
    /// `plan-mismatch` if an expression or a column of the plan is not understood.
    pub fn of(plan: &Plan, datasets: &dyn Fn(&str, &Value) -> Vec<Dataset>) -> Result<Self> {
        let named = |id: &str, connector: &str, config: &Value| {
            let mut all = datasets(connector, config);
            if all.is_empty() {
                let name = format!("{}.{}", plan.pipeline.name, id.replacen(':', ".", 1));
                all.push(Dataset { namespace: own_namespace(&plan.pipeline), name });
            }
            all
        };
        let input = |id: String, connector: &str, config: &Value| Input {
            datasets: named(&id, connector, config),
            id,
        };
        let mut inputs: Vec<_> =
            sources(plan).map(|s| input(source_id(s), &s.connector, &s.config)).collect();
        inputs.extend(plan.lookups.iter().map(|(name, l)| input(lookup_id(name), &l.connector, &l.config)));
        let mut outputs = Vec::new();
        for (node, rows) in plan.nodes.iter().zip(trace(plan, |_, _, _| {})?) {
            if let NodeOutput::Sink(sink) = &node.output {
                let id = format!("sink:{}", sink.name);
                let (datasets, columns) =
                    (named(&id, &sink.connector, &sink.config), columns(&rows, &node.schema)?);
                outputs.push(Output { id, datasets, columns, row_origins: rows.selection.list() });
            }
        }
        Ok(Self { pipeline: plan.pipeline.clone(), inputs, outputs })
    }
}

/// The rows that each node sends. `visit` gets each step with its main input and its output.
fn trace(plan: &Plan, mut visit: impl FnMut(&Step, &Rows, &mut Rows)) -> Result<Vec<Rows>> {
    let mut nodes = Vec::<Rows>::new();
    for node in &plan.nodes {
        let mut rows = match &node.input {
            NodeInput::Source(source) => read(source)?,
            NodeInput::Edges => Rows::default(),
        };
        let mut right = Rows::default();
        for edge in plan.inputs(node.id).filter(|edge| edge.port() != Port::Partial) {
            let side = if edge.port() == Port::Right { &mut right } else { &mut rows };
            side.union(if edge.carries_dead_letters() {
                dead_letters(plan, &edge.schema)?
            } else {
                let sent = &nodes[edge.from.0 as usize];
                steps::edge(edge, &plan.node(edge.from).schema, sent).map_err(|e| e.at(&edge.name))?
            });
        }
        for step in &node.steps {
            let mut after = steps::step(step, plan, &rows, &right).map_err(|e| e.at(&step.name))?;
            visit(step, &rows, &mut after);
            rows = after;
        }
        nodes.push(rows);
    }
    Ok(nodes)
}

/// By the id of a stateful step and a column of its input: the columns of sources and lookups that its values come from.
pub(crate) fn state_origins(plan: &Plan) -> Result<BTreeMap<(String, String), BTreeSet<String>>> {
    let mut all = BTreeMap::new();
    trace(plan, |step, input, _| {
        for name in rows::names(&step.input).filter(|_| step.folds_rows()) {
            let origins = input
                .of([name])
                .unwrap_or_default()
                .list()
                .into_iter()
                .filter(|origin| origin.relation.is_direct());
            all.insert(
                (step.id.clone(), name.to_owned()),
                origins.map(|origin| format!("{}.{}", origin.input, origin.column)).collect(),
            );
        }
    })?;
    Ok(all)
}

/// One of these output columns of a step that later steps filter, join, order or aggregate by, or whose null they turn into a value.
pub(crate) fn deciding_column(plan: &Plan, step: &str, columns: &[&String]) -> Result<Option<String>> {
    let mut uses = Vec::new();
    let nodes = trace(plan, |visited, _, output| {
        if let Op::Compute { columns } = &visited.op {
            let names = columns
                .iter()
                .filter(|column| !conveyor_expr::propagates_null(&column.expr, &visited.input))
                .map(|column| &column.name);
            uses.extend(output.of(names).unwrap_or_default().list());
        }
        for column in columns.iter().filter(|_| visited.id == step) {
            output.set(column, Rows::of_input(step, &visited.output).of([column]).unwrap_or_default());
        }
    })?;
    for (node, rows) in plan.nodes.iter().zip(nodes).filter(|(node, _)| node.sink().is_some()) {
        uses.extend(rows.selection.list());
        uses.extend(
            rows.of(rows::names(&node.schema))?
                .list()
                .into_iter()
                .filter(|origin| origin.relation == Relation::Aggregation),
        );
    }
    Ok(uses.into_iter().find(|origin| origin.input == step && !origin.opaque).map(|origin| origin.column))
}

fn own_namespace(pipeline: &PipelineId) -> String {
    format!("conveyor://{}", pipeline.namespace)
}

fn source_id(source: &SourcePlan) -> String {
    format!("source:{}", source.name)
}

fn lookup_id(name: &str) -> String {
    format!("lookup:{name}")
}

/// The sources without the side effects, which have no columns.
fn sources(plan: &Plan) -> impl Iterator<Item = &SourcePlan> {
    plan.nodes.iter().filter_map(|node| match &node.input {
        NodeInput::Source(source) if !source.full_schema.fields().is_empty() => Some(&**source),
        _ => None,
    })
}

/// A source's rows. A filter that was pushed down is no longer a step.
fn read(source: &SourcePlan) -> Result<Rows> {
    let id = source_id(source);
    let mut rows = Rows::of_input(&id, &source.full_schema);
    let time =
        source.event_time.iter().filter(|time| time.late != Late::Keep).map(|time| time.column.as_str());
    // An event time that steps compute is no column of the source.
    let time = time.filter(|column| source.full_schema.index_of(column).is_ok());
    let tested = source.predicate.all.iter().map(|condition| condition.column()).chain(time);
    rows.selection = rows.of(tested)?.through(Relation::Filter, &id);
    Ok(rows)
}

/// A row may fail anywhere, so its dead letter may quote any column as it was read.
fn dead_letters(plan: &Plan, schema: &SchemaRef) -> Result<Rows> {
    let mut all = Origins::default();
    for source in sources(plan) {
        all.add(
            Rows::of_input(&source_id(source), &source.full_schema).of(rows::names(&source.full_schema))?,
        );
    }
    for (name, lookup) in &plan.lookups {
        all.add(Rows::of_input(&lookup_id(name), &lookup.schema).of(&lookup.projection)?);
    }
    let (all, mut rows) = (all.through(Relation::Transformation, "dead letters"), Rows::default());
    for name in rows::names(schema) {
        rows.set(name, if dlq_sink::WITH_VALUES.contains(&name) { all.clone() } else { Origins::default() });
    }
    Ok(rows)
}

fn columns(rows: &Rows, schema: &SchemaRef) -> Result<Vec<Column>> {
    let all = schema.fields().iter().map(|field| {
        let origins = rows.of([field.name()])?.list();
        Ok(Column { name: field.name().clone(), r#type: type_name(field.data_type()), origins })
    });
    all.collect()
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<14}  {}.{}", self.relation.name(), self.input, self.column)?;
        write!(
            f,
            "{}{}",
            if self.masked { ", masked" } else { "" },
            if self.opaque { ", opaque" } else { "" }
        )?;
        if self.steps.is_empty() { Ok(()) } else { write!(f, " ({})", self.steps.join(", ")) }
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const ROWS: &str = "(rows)";
        let list = |all: &[Dataset]| {
            all.iter().map(|d| format!("{} {}", d.namespace, d.name)).collect::<Vec<_>>().join(", ")
        };
        writeln!(f, "pipeline {}", self.pipeline)?;
        for input in &self.inputs {
            writeln!(f, "{} reads {}", input.id, list(&input.datasets))?;
        }
        for output in &self.outputs {
            writeln!(f, "\n{} writes {}", output.id, list(&output.datasets))?;
            let width =
                output.columns.iter().map(|c| c.name.chars().count()).fold(ROWS.len(), usize::max).min(40);
            let rows = (!output.row_origins.is_empty()).then_some((ROWS, &output.row_origins));
            for (mut name, origins) in
                output.columns.iter().map(|c| (c.name.as_str(), &c.origins)).chain(rows)
            {
                if origins.is_empty() {
                    writeln!(f, "  {name:<width$}  from no column")?;
                }
                for origin in origins {
                    writeln!(f, "  {:<width$}  {origin}", std::mem::take(&mut name))?;
                }
            }
        }
        Ok(())
    }
}
