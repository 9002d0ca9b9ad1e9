//! Type checking, from the sources through every step to the sinks. All errors are reported, and the
//! resulting flow is used only if there are none.

mod changes;
mod database;
mod event_time;
mod functions;
mod query;
mod services;
mod steps;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use arrow_schema::SchemaRef;
use conveyor_expr::dialect::Dialect;
use conveyor_model::facts::message::Remark;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::Product;
use conveyor_model::{Error, PipelineId, nested};

use super::flow::{Kind, OnEvents, Port, Vertex, both};
use super::union::{Origin, unite};
use super::{Catalog, Options, data_warnings, dlq_sink, results};
use crate::codes;
use crate::compile::services::{Answers, Question};
use crate::diagnostic::{At, Diagnostics};
use crate::graph::schemas::references;
use crate::graph::{From, Graph, GraphSink, Input};
use crate::literals::check_placeholders;
use crate::manifest::defs::{ConnectorDef, SourceDef};
use crate::steps::context::output::{normal, output};
use crate::steps::context::rows::Rows;
use crate::steps::context::timeline::Timeline;

/// A pipeline, and what is known about the systems that it uses.
#[derive(Clone, Copy)]
pub(crate) struct Known<'a> {
    pub(crate) pipeline: &'a PipelineId,
    pub(crate) graph: &'a Graph,
    pub(crate) catalog: &'a Catalog,
    pub(crate) answers: &'a Answers,
}

/// Builds the typed flow of a pipeline. It is complete only if no question is returned with it.
pub(crate) fn build(
    known: Known<'_>,
    options: &Options,
    diags: &mut Diagnostics,
    notes: &mut Vec<String>,
) -> (Vec<Vertex>, Vec<Question>) {
    let Known { pipeline, graph, catalog, answers } = known;
    let parallelism = graph.parallelism.unwrap_or(options.default_parallelism).max(1);
    let mut t = Typing {
        pipeline,
        graph,
        catalog,
        answers,
        dialect: super::dialect::of(graph, catalog),
        open: Vec::new(),
        diags,
        notes,
        parallelism,
        flow: Vec::new(),
        at: HashMap::new(),
        ids: BTreeSet::new(),
        made: BTreeMap::new(),
        hidden: BTreeSet::new(),
    };
    references(graph).for_each(|reference| graph.schemas.report(reference, t.diags));
    for i in 0..graph.sources.len() {
        t.source(i);
    }
    for (name, def) in &graph.lookups {
        let at = def.connector.as_ref().map_or(&def.name.at, |c| &c.at);
        match catalog.lookups.get(name) {
            Some(found) => graph.schemas.check(def.schema_ref.as_ref(), "lookup", name, found, t.diags),
            None => t.failure(name, "the lookup cannot be read", at),
        }
        for warning in catalog.warnings.get(&Catalog::lookup_key(name)).into_iter().flatten() {
            t.diags.warning(codes::DATA_UNCLEAR, at, format!("{name}: {warning}"), None);
        }
    }
    // Reserve explicit names before generating any.
    t.ids.extend(graph.steps.iter().filter_map(|s| s.name.as_ref().map(|n| format!("{}{n}", s.scope))));
    for &i in &graph.order {
        t.step(i, &graph.steps[i]);
    }
    for (i, sink) in graph.sinks.iter().enumerate() {
        t.sink(i, sink);
    }
    t.check_event_times();
    data_warnings::report(graph, catalog, &t.flow, t.diags);
    results::check(&t.flow, graph, catalog, t.diags, t.notes);
    super::incremental::check(&t.flow, graph, catalog, t.diags);
    super::dialect::check(&t.flow, graph, catalog, t.diags);
    super::table_keys::check(&t.flow, catalog, t.diags);
    super::text_columns::check(&t.flow, catalog, t.diags);
    (t.flow, t.open)
}

/// A source or step that has been typed.
#[derive(Clone)]
struct Typed {
    vertex: usize,
    rows: Rows,
    event_times: Vec<Option<String>>,
    time: Timeline,
    /// Its rows are in event-time order, which more than one subtask would destroy.
    ordered: bool,
}

struct Typing<'a> {
    pipeline: &'a PipelineId,
    graph: &'a Graph,
    catalog: &'a Catalog,
    answers: &'a Answers,
    dialect: Dialect,
    /// Questions without an answer.
    open: Vec<Question>,
    diags: &'a mut Diagnostics,
    notes: &'a mut Vec<String>,
    parallelism: u32,
    flow: Vec<Vertex>,
    at: HashMap<From, Typed>,
    ids: BTreeSet<String>,
    /// Exclusive sink outputs, with the sink that creates each.
    made: BTreeMap<String, String>,
    /// Columns that hold the expression of an `eventTime`. Sinks do not get them.
    hidden: BTreeSet<String>,
}

/// The union of all inputs.
#[derive(Clone)]
struct Union {
    ports: Vec<Port>,
    rows: Rows,
    event_times: Vec<Option<String>>,
    time: Timeline,
    ordered: bool,
}

impl Union {
    /// Of the output of one vertex.
    fn typed(self) -> Typed {
        let Self { ports, rows, event_times, time, ordered } = self;
        Typed { vertex: ports[0].from, rows, event_times, time, ordered }
    }
}

impl Typing<'_> {
    fn unique(&mut self, wanted: String) -> String {
        let mut id = wanted.clone();
        let mut count = 1;
        while !self.ids.insert(id.clone()) {
            count += 1;
            id = format!("{wanted}-{count}");
        }
        id
    }

    fn push(
        &mut self,
        id: String,
        at: &At,
        kind: Kind,
        inputs: Vec<Port>,
        schema: SchemaRef,
        parallelism: u32,
    ) -> usize {
        self.flow.push(Vertex {
            has_changes: inputs.iter().any(|port| self.flow[port.from].has_changes),
            on_events: OnEvents::Guard,
            id,
            at: at.clone(),
            kind,
            inputs,
            schema,
            parallelism,
            asked: None,
            capacity: None,
        });
        self.flow.len() - 1
    }

    /// Reports why something could not be discovered; says nothing where discovery was not tried.
    fn failure(&mut self, name: &str, problem: &str, at: &At) {
        let catalog = self.catalog;
        if let Some(error) = catalog.failures.get(name) {
            self.report(problem, error, at);
        }
    }

    /// Reports a connector's error as the cause of a problem.
    fn report(&mut self, problem: &str, error: &Error, at: &At) {
        let help = error.help_text().map(str::to_owned);
        self.diags.error_help(error.code(), at, format!("{problem}: {}", error.description()), help);
    }

    fn source(&mut self, i: usize) {
        let def = &self.graph.sources[i];
        let name = def.name.value.clone();
        let rows = match self.catalog.sources.get(&name) {
            Some(found) => Rows::of(normal(&found.schema)),
            None => {
                let at = def.connector.as_ref().map_or(&def.name.at, |c| &c.at);
                self.failure(&name, Remark::SourceUnreadable.text(), at);
                Rows::unknown()
            }
        };
        if let Some(found) = self.catalog.sources.get(&name) {
            self.notes.extend(found.notes.iter().map(|n| format!("{name}: {n}")));
            self.check_effect(i, &found.schema);
            self.graph.schemas.check(def.schema_ref.as_ref(), "source", &name, &found.schema, self.diags);
            self.check_duplicates(&found.schema, "source", &name, &def.declared_at);
            self.check_depth(&rows.schema, def.connector.as_ref().map_or(&def.name.at, |c| &c.at));
        }
        self.ids.insert(name.clone());
        let parallelism =
            if def.queried.is_empty() { def.parallelism.unwrap_or(self.parallelism) } else { 1 };
        let vertex =
            self.push(name, &def.name.at, Kind::Source(i), Vec::new(), rows.schema.clone(), parallelism);
        let event_times = vec![def.event_time.as_ref().map(|e| e.value.column.clone())];
        let (vertex, rows, time) = self.event_time(def, vertex, rows);
        self.at.insert(From::Source(i), Typed { vertex, rows, event_times, time, ordered: false });
    }

    /// Rejects an entry of `effects` that has rows, and a service among the sources that has none.
    fn check_effect(&mut self, i: usize, schema: &SchemaRef) {
        let def = &self.graph.sources[i];
        let Some(connector) = &def.connector else { return };
        let source = self.catalog.registry.sources.get(connector.name.as_str());
        let is_service = source.is_some_and(|source| source.service(&connector.config).is_some());
        let is_effect = is_service && schema.fields().is_empty();
        let (what, help) = match (i >= self.graph.first_effect, is_effect) {
            (true, false) => ("is not a service of the kind `effect`", "list it under `sources`"),
            (false, true) => ("is a side effect, which has no rows", "list it under `effects`"),
            _ => return,
        };
        let message = format!("`{}` {what}", def.name.value);
        self.diags.error_help(codes::EFFECT_MISPLACED, &connector.at, message, help.to_owned());
    }

    /// Rejects a column nested too deeply for its stored form to be read back.
    fn check_depth(&mut self, schema: &SchemaRef, at: &At) {
        if let Some(why) = nested::too_deep(schema) {
            let help = "keep its inner part as text, or split the column up";
            self.diags.error_help(codes::TOO_DEEP, at, why, help.to_owned());
        }
    }

    fn check_duplicates(&mut self, schema: &SchemaRef, what: &str, name: &str, at: &At) {
        let mut seen = BTreeSet::new();
        if let Some(field) = schema.fields().iter().find(|f| !seen.insert(f.name())) {
            let message = format!("the {what} `{name}` has two columns called `{}`", field.name());
            self.diags.error_help(
                codes::DUPLICATE_COLUMN,
                at,
                message,
                "rename one of them in the data".to_owned(),
            );
        }
    }

    /// Unifies the inputs' schemas, adding conversion steps where they differ.
    fn unite(&mut self, inputs: &[Input], at: &At, user: &str) -> Union {
        let mut origins = Vec::new();
        let mut ports = Vec::new();
        let mut event_times = Vec::new();
        let mut ordered = !inputs.is_empty();
        for input in inputs {
            let Some(typed) = self.at.get(&input.from) else { continue };
            let name = self.flow[typed.vertex].id.clone();
            origins.push(Origin { name, rows: typed.rows.clone() });
            // Mistakes are reported where the condition is written.
            let when = input
                .when
                .as_ref()
                .map(|when| typed.rows.translated(when, &self.dialect, &mut Diagnostics::default()).value);
            ports.push(Port { when, ..Port::of(typed.vertex) });
            event_times.extend(typed.event_times.iter().cloned());
            ordered &= typed.ordered;
        }
        let times = inputs.iter().filter_map(|input| Some(&self.at.get(&input.from)?.time));
        let time = Timeline::union(&times.collect::<Vec<_>>());
        if origins.len() < inputs.len() {
            // An input in a cycle, which has already been reported.
            return Union { ports, rows: Rows::unknown(), event_times, time, ordered };
        }
        let (rows, adapt) = unite(&origins, at, self.diags, self.notes);
        event_times.sort();
        event_times.dedup();
        if rows.is_complete() {
            for ((port, ops), origin) in ports.iter_mut().zip(adapt).zip(&origins) {
                let mut schema = origin.rows.schema.clone();
                for op in ops {
                    let Ok(after) = output(&op, &schema, &self.catalog.lookups) else { break };
                    schema = after;
                    let id = self.unique(format!("{}.as-{user}.{}", origin.name, op.keyword()));
                    let parallelism = if ordered { 1 } else { self.parallelism };
                    let from = std::mem::replace(port, Port::of(0));
                    port.from = self.push(id, at, Kind::Op(op), vec![from], schema.clone(), parallelism);
                }
            }
        }
        // Several inputs that are each in order are not in order together.
        ordered &= inputs.len() == 1;
        Union { ports, rows, event_times, time, ordered }
    }

    fn warn_of_settings(&mut self, warnings: Vec<String>, sink: &str, at: &At) {
        for warning in warnings {
            self.diags.warning(codes::DATA_UNCLEAR, at, format!("{sink}: {warning}"), None);
        }
    }

    fn warn_of_interval(&mut self, least: Option<Duration>, sink: &str, at: &At) {
        let interval = Duration::from_millis(self.graph.checkpoint_ms);
        if let Some(least) = least.filter(|least| self.graph.mode == Mode::Streaming && interval < *least) {
            let message = format!("{sink}: a commit every {interval:?} makes many small files and snapshots");
            let help = format!(
                "set `checkpoint: {{interval: {least:?}}}` or more, unless readers need the rows sooner"
            );
            self.diags.warning(codes::SHORT_INTERVAL, at, message, help);
        }
    }

    fn sink(&mut self, i: usize, sink: &GraphSink) {
        let def = &sink.def;
        self.otherwise(sink);
        let Union { mut ports, rows, ordered, .. } = self.unite(&sink.inputs, &def.name.at, &def.name.value);
        let rows = self.without_hidden(rows, &mut ports, &def.name);
        let rows = if self.graph.dlq_sink == Some(i) { Rows::of(dlq_sink::schema()) } else { rows };
        let reference = def.schema_ref.as_ref().filter(|_| rows.is_complete());
        self.graph.schemas.check(reference, "sink", &def.name.value, &rows.schema, self.diags);
        if let Some(when) = &def.when {
            let when = &rows.translated(when, &self.dialect, self.diags);
            rows.condition(when, self.diags);
            for port in &mut ports {
                port.when = both(port.when.as_deref(), Some(&when.value));
            }
        }
        let rows = self.consolidate(i, rows, &mut ports);
        if let Some(connector) = &def.connector
            && let Some(found) = self.catalog.registry.sinks.get(connector.name.as_str())
        {
            let mut accepted = true;
            if rows.is_complete() {
                match found.check(&connector.config, &rows.schema, self.graph.mode) {
                    Ok(()) => {
                        let product = found.product(&connector.config, &rows.schema, self.graph.mode);
                        self.check_targets(product, &def.name.value, connector);
                        self.warn_of_settings(
                            found.likely_mistakes(&connector.config, &rows.schema),
                            &def.name.value,
                            &connector.at,
                        );
                        self.warn_of_interval(found.least_interval(), &def.name.value, &connector.at);
                        check_placeholders(connector, found.as_ref(), &rows.schema, self.diags);
                    }
                    Err(error) => {
                        accepted = false;
                        let help = error.help_text().map(str::to_owned);
                        self.diags.error_help(error.code(), &connector.at, error.message().to_owned(), help);
                    }
                }
            }
            if accepted
                && let Some(config) = self.sink_settings(&def.name.value, connector, &rows)
                && self.graph.delivery == Delivery::ExactlyOnce
                && found.delivery_with(&config) == Delivery::AtLeastOnce
            {
                let why = if self.catalog.is_service_sink(connector) {
                    ", since its service keeps no ledger"
                } else {
                    ""
                };
                self.notes.push(format!(
                    "the sink `{}` ({}) delivers at least once{why}: rows after the last commit may be written twice \
                     after a crash, or an edit or a move that cannot commit first",
                    def.name.value, connector.name
                ));
            }
        }
        let taken = self.ids.contains(&def.name.value);
        let id = if taken { format!("{}.sink", def.name.value) } else { def.name.value.clone() };
        let id = self.unique(id);
        let parallelism = if ordered { 1 } else { def.parallelism.unwrap_or(self.parallelism) };
        let vertex = self.push(id, &def.name.at, Kind::Sink(i), ports, rows.schema.clone(), parallelism);
        self.flow[vertex].capacity = def.capacity;
    }

    /// Type-checks the generated conditions of an `otherwise` sink against each input. Errors are reported at
    /// the conditions they came from.
    fn otherwise(&mut self, sink: &GraphSink) {
        if sink.def.otherwise.is_none() || self.diags.errors() > 0 {
            return;
        }
        for input in &sink.inputs {
            if let (Some(when), Some(typed)) = (&input.when, self.at.get(&input.from)) {
                typed.rows.condition(
                    &typed.rows.translated(when, &self.dialect, &mut Diagnostics::default()),
                    self.diags,
                );
            }
        }
    }

    /// Checks whether another sink writes this sink's output, or a source reads it.
    fn check_targets(&mut self, product: Option<Product>, sink: &str, connector: &ConnectorDef) {
        let Some(Product { name, only }) = product else { return };
        let kind = connector.name.as_str();
        let reads = |source: &&SourceDef| {
            let Some(own) = source.connector.as_ref().filter(|own| own.name == kind) else { return false };
            // Only the tables that queries name are read.
            let config = self.catalog.settings.get(&source.name.value).filter(|_| !source.queried.is_empty());
            self.catalog
                .registry
                .sources
                .get(kind)
                .is_some_and(|s| s.reads(config.unwrap_or(&own.config), &name))
        };
        if let Some(source) = self.graph.sources.iter().find(reads) {
            let source = &source.name.value;
            let again = match self.graph.mode {
                Mode::Streaming => "its rows would be read again and again",
                Mode::Job => "the next run would read its rows again",
            };
            let message = format!("the source `{source}` reads what the sink `{sink}` writes: {again}");
            let help = format!(
                "make `{sink}` write to a place that `{source}` does not read, or narrow what `{source}` reads: \
                 for files, with a glob such as `in/*.csv`. To update a file, write a new one and rename it afterwards"
            );
            self.diags.error_help(codes::READS_OWN_OUTPUT, &connector.at, message, help);
        }
        if only && let Some(other) = self.made.insert(name, sink.to_owned()) {
            let message = format!("the sinks `{other}` and `{sink}` write the same file");
            let help = "give one of them another path, or let one sink take the rows of both with `from`";
            self.diags.error_help(codes::TARGET_TWICE, &connector.at, message, help.to_owned());
        }
    }
}
