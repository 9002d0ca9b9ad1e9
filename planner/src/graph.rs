//! Name resolution: expands Transforms and links every step to the steps or sources that it reads from.

mod count;
mod extra_stages;
mod implicit_union;
mod order;
mod otherwise;
mod references;
pub(crate) mod schemas;
pub(crate) mod tables;
mod transforms;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_model::credit::Capacity;
use conveyor_model::plan::{Delivery, DlqPlan, Mode, Retry, Wishes};

use crate::codes;
use crate::diagnostic::{At, Diagnostics, Located, did_you_mean};
use crate::graph::schemas::{Bound, bind};
use crate::manifest::behaviour;
use crate::manifest::defs::{LookupDef, Named, PipelineDef, SinkDef, SourceDef, StepDef};
use crate::manifest::defs::{ObjectId, Shared};
use crate::steps::merge::MERGE;
use crate::steps::{Definition, Link};

/// Maximum nesting depth of Transforms.
const MAX_NESTING: usize = 32;

/// A pipeline whose names are resolved.
#[derive(Debug)]
pub(crate) struct Graph {
    pub(crate) enabled: bool,
    /// For sources and sinks without a `retry`.
    pub(crate) retry: Retry,
    pub(crate) mode: Mode,
    pub(crate) delivery: Delivery,
    pub(crate) checkpoint_ms: u64,
    /// Empty if it is not set.
    pub(crate) later_runs: String,
    pub(crate) settings: behaviour::Settings,
    pub(crate) strict_sources: Vec<Located<String>>,
    pub(crate) trash_keep_ms: Option<u64>,
    pub(crate) time_zone: Option<Located<String>>,
    /// The sinks whose rows go to data frames.
    pub(crate) frame_sinks: Vec<String>,
    /// Frames replace some of its sources or lookups.
    pub(crate) reads_frames: bool,
    pub(crate) parallelism: Option<u32>,
    pub(crate) dlq: DlqPlan,
    pub(crate) placement: Wishes,
    /// Followed by the side effects, which are sources without rows.
    pub(crate) sources: Vec<SourceDef>,
    /// Index in `sources` of the first side effect.
    pub(crate) first_effect: usize,
    /// By the name that lookup steps use.
    pub(crate) lookups: BTreeMap<String, LookupDef>,
    pub(crate) steps: Vec<GraphStep>,
    pub(crate) sinks: Vec<GraphSink>,
    /// Index of the sink of `dlq.sink`, which is the last and has no inputs.
    pub(crate) dlq_sink: Option<usize>,
    /// Objects that are named somewhere in it.
    pub(crate) used: BTreeSet<ObjectId>,
    /// The named schemas that it refers to.
    pub(crate) schemas: Bound,
    /// Indices of `steps`, inputs before those that use them.
    pub(crate) order: Vec<usize>,
    pub(crate) broken: bool,
}

#[derive(Debug)]
pub(crate) struct GraphStep {
    /// The name prefix of the enclosing Transforms: `geo.` or empty.
    pub(crate) scope: String,
    pub(crate) name: Option<String>,
    /// The Transform object that is this one step. It names a step that has no name.
    pub(crate) object: Option<String>,
    pub(crate) parallelism: Option<Located<u32>>,
    pub(crate) capacity: Option<Capacity>,
    pub(crate) at: At,
    pub(crate) inputs: Vec<Input>,
    /// The right input of a join.
    pub(crate) right: Vec<Input>,
    /// Its keyword.
    pub(crate) kind: &'static str,
    pub(crate) body: Arc<dyn Definition>,
    /// Name in the plan of the lookup table that it reads.
    pub(crate) table: Option<String>,
    /// What a query reads.
    pub(crate) tables: tables::Tables,
    pub(crate) changes_are_rows: bool,
}

impl Graph {
    pub(crate) fn is_script(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.body.link(), Link::Query(query) if query.is_script))
    }
}

impl GraphStep {
    pub(crate) fn all_inputs(&self) -> impl Iterator<Item = &Input> {
        self.inputs.iter().chain(&self.right).chain(self.tables.rows.iter().flat_map(|(_, inputs)| inputs))
    }
}

#[derive(Debug)]
pub(crate) struct GraphSink {
    pub(crate) def: SinkDef,
    pub(crate) inputs: Vec<Input>,
}

/// Where rows come from, and which of them.
#[derive(Debug, Clone)]
pub(crate) struct Input {
    pub(crate) from: From,
    /// Condition of a split's branch.
    pub(crate) when: Option<Located<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum From {
    Source(usize),
    Step(usize),
}

/// A reference not yet resolved: a step may name one that comes later.
#[derive(Debug, Clone)]
enum Ref {
    To(Input),
    Name(Located<String>, String),
}

struct Pending {
    step: GraphStep,
    refs: Vec<Ref>,
}

struct Resolver<'a> {
    namespace: &'a str,
    objects: &'a Shared,
    diags: &'a mut Diagnostics,
    pending: Vec<Pending>,
    /// Maps a full name (scope and name) to its definition.
    names: BTreeMap<String, (Vec<Ref>, At)>,
    scopes: BTreeSet<String>,
    /// Transforms being expanded.
    using: Vec<String>,
    lookups: BTreeMap<String, LookupDef>,
    used: BTreeSet<ObjectId>,
}

pub(crate) fn resolve(def: &PipelineDef, objects: &Shared, diags: &mut Diagnostics) -> Graph {
    let before = diags.errors();
    let mut r = Resolver {
        namespace: &def.namespace,
        objects,
        diags,
        pending: Vec::new(),
        names: BTreeMap::new(),
        scopes: BTreeSet::new(),
        using: Vec::new(),
        lookups: BTreeMap::new(),
        used: BTreeSet::new(),
    };
    let mut sources = r.sources(def);
    let all: Vec<Ref> = (0..sources.len()).map(|i| to(From::Source(i))).collect();
    let start = r.merge(def, &sources, all);
    let fits = r.fits(def);
    let end = if fits { r.steps(&def.steps, "", start) } else { start };
    let mut sinks = r.sinks(def, &end);
    let dlq_sink = r.dlq_sink(def, &mut sinks);
    let first_effect = sources.len();
    sources.extend(r.effects(def));
    let (lookups, used) = (std::mem::take(&mut r.lookups), std::mem::take(&mut r.used));
    let (steps, mut sinks) = r.finish(sinks);
    let own = sinks.iter().take_while(|sink| !sink.def.is_tap).count();
    otherwise::expand(&mut sinks[..own], &steps, diags);
    let mut graph = Graph {
        enabled: def.enabled,
        retry: def.retry,
        mode: def.mode,
        delivery: def.delivery,
        checkpoint_ms: def.checkpoint_ms,
        later_runs: def.later_runs.clone(),
        settings: def.settings,
        strict_sources: def.strict_sources.clone(),
        trash_keep_ms: def.trash_keep_ms,
        time_zone: def.time_zone.clone(),
        frame_sinks: Vec::new(),
        reads_frames: false,
        parallelism: def.parallelism,
        dlq: def.dlq.clone(),
        placement: def.placement.clone(),
        sources,
        first_effect,
        lookups,
        steps,
        sinks,
        dlq_sink,
        order: Vec::new(),
        used,
        schemas: Bound::default(),
        broken: def.broken,
    };
    bind(&mut graph, objects, None);
    tables::offer_to_databases(&mut graph);
    graph.order = order::order(&graph.steps, diags);
    order::unused(&graph, diags);
    graph.broken |= diags.errors() > before || graph.lookups.values().any(|l| l.connector.is_none());
    graph.broken |= graph.sources.iter().any(|s| s.connector.is_none());
    graph.broken |= graph.sinks.iter().any(|s| s.def.connector.is_none());
    graph
}

fn to(from: From) -> Ref {
    Ref::To(Input { from, when: None })
}

impl Resolver<'_> {
    fn sources(&mut self, def: &PipelineDef) -> Vec<SourceDef> {
        let mut all: Vec<SourceDef> = Vec::new();
        for named in &def.sources {
            let source = match named {
                Named::Inline(source) => source.clone(),
                Named::Name(name) => {
                    self.uses("Source", name);
                    let known = &self.objects.sources;
                    let Some(source) = known.get(&(self.namespace.to_owned(), name.value.clone())) else {
                        self.unknown("Source", name, known.keys());
                        continue;
                    };
                    source.clone()
                }
            };
            let at = match named {
                Named::Inline(source) => &source.name.at,
                Named::Name(name) => &name.at,
            };
            if self.define(
                "",
                &Located { value: source.name.value.clone(), at: at.clone() },
                vec![to(From::Source(all.len()))],
            ) {
                all.push(source);
            }
        }
        all
    }

    fn uses(&mut self, kind: &'static str, name: &Located<String>) {
        let (namespace, name) = (self.namespace.to_owned(), name.value.clone());
        self.used.insert(ObjectId { kind, namespace, name });
    }

    fn unknown<'k>(
        &mut self,
        kind: &str,
        name: &Located<String>,
        known: impl Iterator<Item = &'k (String, String)>,
    ) {
        if !crate::names::is_name(&name.value) {
            return; // It has been reported.
        }
        let names: Vec<&str> =
            known.filter(|(ns, _)| ns == self.namespace).map(|(_, n)| n.as_str()).collect();
        let help = did_you_mean(&name.value, names)
            .unwrap_or_else(|| format!("add a document of kind {kind} with this name"));
        let message = format!("there is no {kind} `{}` in the namespace `{}`", name.value, self.namespace);
        let code = match kind {
            "Source" => codes::UNKNOWN_SOURCE,
            "Sink" => codes::UNKNOWN_SINK,
            "Lookup" => codes::UNKNOWN_LOOKUP,
            _ => codes::UNKNOWN_TRANSFORM,
        };
        self.diags.error_help(code, &name.at, message, help);
    }

    /// Defines a name; returns false if it is taken.
    fn define(&mut self, scope: &str, name: &Located<String>, refs: Vec<Ref>) -> bool {
        let full = format!("{scope}{}", name.value);
        if let Some((_, first)) = self.names.get(&full) {
            let message = format!("the name `{}` is taken", name.value);
            let help = format!(
                "it is also used in line {}; sources and steps of a pipeline need different names",
                first.line
            );
            self.diags.error_help(codes::DUPLICATE_NAME, &name.at, message, help);
            return false;
        }
        self.names.insert(full, (refs, name.at.clone()));
        true
    }

    /// The first step's input: the sources in arrival order, or merged by event time.
    fn merge(&mut self, def: &PipelineDef, sources: &[SourceDef], all: Vec<Ref>) -> Vec<Ref> {
        let Some(merge) = def.merge.as_ref().filter(|m| m.value.by_event_time && sources.len() > 1) else {
            return all;
        };
        let step = GraphStep {
            scope: String::new(),
            name: Some(MERGE.into()),
            object: None,
            parallelism: None,
            capacity: None,
            at: merge.at.clone(),
            inputs: Vec::new(),
            right: Vec::new(),
            kind: MERGE,
            body: Arc::new(merge.value),
            table: None,
            tables: tables::Tables::default(),
            changes_are_rows: false,
        };
        self.pending.push(Pending { step, refs: all });
        vec![to(From::Step(self.pending.len() - 1))]
    }

    /// Expands steps and returns the input for a following step.
    fn steps(&mut self, steps: &[StepDef], scope: &str, input: Vec<Ref>) -> Vec<Ref> {
        let mut current = input;
        for def in steps {
            let refs = match def.from.is_empty() {
                true => std::mem::take(&mut current),
                false => def.from.iter().map(|n| Ref::Name(n.clone(), scope.to_owned())).collect(),
            };
            if refs.is_empty()
                && !matches!(def.body.link(), Link::Unknown | Link::Query(_))
                && self.pending.last().is_some_and(is_split)
            {
                let help = "add `from:` with the name of a branch".to_owned();
                self.diags.error_help(
                    codes::MISSING_FROM,
                    &def.at,
                    "after a split a step must say where its rows come from",
                    help,
                );
            }
            current = self.step(def, scope, refs);
        }
        current
    }

    fn step(&mut self, def: &StepDef, scope: &str, mut refs: Vec<Ref>) -> Vec<Ref> {
        let tables = self.tables(def, scope, &mut refs);
        let table = match def.body.link() {
            Link::Transform(name) => return self.transform(def, name, scope, refs),
            Link::Table(table) => Some(self.lookup(table)),
            Link::None
            | Link::Query(_)
            | Link::Select(_)
            | Link::Right(_)
            | Link::Branches(_)
            | Link::Unknown => None,
        };
        let index = self.pending.len();
        let step = GraphStep {
            scope: scope.to_owned(),
            name: def.name.as_ref().map(|n| n.value.clone()),
            object: None,
            parallelism: def.parallelism.clone(),
            capacity: def.capacity,
            at: def.at.clone(),
            inputs: Vec::new(),
            right: Vec::new(),
            kind: def.kind,
            body: def.body.clone(),
            table,
            tables,
            changes_are_rows: def.changes_are_rows,
        };
        self.pending.push(Pending { step, refs });
        if let Link::Branches(branches) = def.body.link() {
            for (name, condition) in branches {
                let input = Input { from: From::Step(index), when: Some(condition.clone()) };
                self.define(scope, name, vec![Ref::To(input)]);
            }
            return Vec::new();
        }
        let out = vec![to(From::Step(index))];
        if let Some(name) = &def.name {
            self.define(scope, name, out.clone());
        }
        out
    }

    /// Notes that a lookup is used; returns the name it has in the plan.
    fn lookup(&mut self, table: &Named<LookupDef>) -> String {
        match table {
            Named::Name(name) => {
                self.uses("Lookup", name);
                let known = &self.objects.lookups;
                match known.get(&(self.namespace.to_owned(), name.value.clone())) {
                    Some(def) => {
                        self.lookups.insert(name.value.clone(), def.clone());
                    }
                    None => self.unknown("Lookup", name, known.keys()),
                }
                name.value.clone()
            }
            Named::Inline(def) => {
                let text =
                    def.connector.as_ref().map(|c| format!("{}{}", c.name, c.config)).unwrap_or_default();
                let declared = match &def.schema_ref {
                    Some(schema) => format!("{} {}", schema.name, schema.version),
                    None => crate::types::schema_names(&arrow_schema::Schema::new(def.declared.clone())),
                };
                let name = format!("lookup-{}", crate::names::short_hash(&[&text, &declared]));
                self.lookups.insert(name.clone(), def.clone());
                name
            }
        }
    }

    fn sinks(&mut self, def: &PipelineDef, end: &[Ref]) -> Vec<(GraphSink, Vec<Ref>)> {
        let mut all: Vec<(GraphSink, Vec<Ref>)> = Vec::new();
        for named in &def.sinks {
            let (sink, at) = match named {
                Named::Inline(sink) => (sink.clone(), sink.name.at.clone()),
                Named::Name(name) => {
                    let Some(mut sink) = self.sink_object(name) else { continue };
                    sink.name = Located { value: name.value.clone(), at: name.at.clone() };
                    (sink, name.at.clone())
                }
            };
            let Some(sink) = self.with_reference(sink) else { continue };
            if all.iter().any(|(s, _)| s.def.name.value == sink.name.value) {
                let message = format!("two sinks are called `{}`", sink.name.value);
                self.diags.error_help(
                    codes::DUPLICATE_NAME,
                    &at,
                    message,
                    "give each its own `name:`".to_owned(),
                );
                continue;
            }
            let after_split = self.pending.last().is_some_and(is_split);
            let refs = match sink.from.is_empty() {
                // Rows that match no branch.
                true if after_split && sink.otherwise.is_some() => {
                    vec![to(From::Step(self.pending.len() - 1))]
                }
                true => end.to_vec(),
                false => sink.from.iter().map(|n| Ref::Name(n.clone(), String::new())).collect(),
            };
            if refs.is_empty() && after_split {
                let help = "add `from:` with the name of a branch".to_owned();
                self.diags.error_help(
                    codes::MISSING_FROM,
                    &at,
                    "after a split a sink must say where its rows come from",
                    help,
                );
            }
            all.push((GraphSink { def: sink, inputs: Vec::new() }, refs));
        }
        all
    }

    fn sink_object(&mut self, name: &Located<String>) -> Option<SinkDef> {
        self.uses("Sink", name);
        let known = &self.objects.sinks;
        let found = known.get(&(self.namespace.to_owned(), name.value.clone())).cloned();
        if found.is_none() {
            self.unknown("Sink", name, known.keys());
        }
        found
    }

    /// Fills in what a sink with `ref` takes from the Sink object.
    fn with_reference(&mut self, sink: SinkDef) -> Option<SinkDef> {
        let Some(refers) = &sink.refers else { return Some(sink) };
        let object = self.sink_object(refers)?;
        let when = match (&object.when, &sink.when) {
            (Some(a), Some(b)) => {
                let message = "both the Sink object and this use of it have a `when`";
                let help = format!("combine them into one: ({}) AND ({})", a.value, b.value);
                self.diags.error_help(codes::CONFLICTING_KEYS, &b.at, message, help);
                None
            }
            (a, b) => b.clone().or_else(|| a.clone()),
        };
        Some(SinkDef {
            connector: object.connector,
            schema_ref: sink.schema_ref.clone().or(object.schema_ref),
            when,
            otherwise: sink.otherwise.clone().or(object.otherwise),
            parallelism: sink.parallelism.or(object.parallelism),
            retry: sink.retry.or(object.retry),
            capacity: sink.capacity.or(object.capacity),
            ..sink
        })
    }
}

fn is_split(pending: &Pending) -> bool {
    matches!(pending.step.body.link(), Link::Branches(_))
}
