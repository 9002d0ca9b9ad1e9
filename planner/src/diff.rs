//! Compares two plans: what changes per object, and whether each piece of state survives.

pub(crate) mod align;
pub(crate) mod incremental;
mod meaning;
mod reload;
pub(crate) mod window_edits;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use arrow_schema::SchemaRef;
use conveyor_model::connector::Registry;
use conveyor_model::facts::SqlDialect;
use conveyor_model::plan::{Forget, Mode, Node, NodeInput, NodeOutput, Plan, SinkPlan, SourcePlan};
use conveyor_model::source::Survival;
use conveyor_model::step::{Op, Step};
use conveyor_model::transform::RemoteStep;
use serde_json::{Value as Json, json};

pub use crate::steps::StateVerdict;
use crate::steps::operation;
use crate::steps::windowed::Windowed;

/// The kind of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    /// The pipeline's own settings.
    Pipeline,
    /// A source.
    Source,
    /// A step.
    Step,
    /// A lookup.
    Lookup,
    /// A sink.
    Sink,
}

impl fmt::Display for ObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ObjectKind::Pipeline => "pipeline",
            ObjectKind::Source => "source",
            ObjectKind::Step => "step",
            ObjectKind::Lookup => "lookup",
            ObjectKind::Sink => "sink",
        })
    }
}

/// What happens to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// It is new.
    Add,
    /// Its settings change.
    Change,
    /// It is removed.
    Destroy,
    /// A different object takes its name, with another connector or operation.
    Replace,
}

/// One field before and after; `None` where it is absent.
#[derive(Debug, Clone, PartialEq)]
pub struct FieldChange {
    /// `config.path`.
    pub path: String,
    /// Before.
    pub before: Option<Json>,
    /// After.
    pub after: Option<Json>,
}

/// The change of one object.
#[derive(Debug, Clone, PartialEq)]
pub struct ObjectChange {
    /// What it is.
    pub kind: ObjectKind,
    /// Name; for a step its id.
    pub name: String,
    /// What happens.
    pub action: Action,
    /// For [`Action::Change`] and [`Action::Replace`]: which fields.
    pub fields: Vec<FieldChange>,
}

/// The effect of a change on one piece of state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateChange {
    /// The kind of its owner: a source, a step or a sink.
    pub of: ObjectKind,
    /// Its name; for a step its id.
    pub name: String,
    /// `positions of the source flights`.
    pub what: String,
    /// The verdict.
    pub verdict: StateVerdict,
    /// Why, and what would be lost; empty for what is kept as it is.
    pub reason: String,
    /// The state is discarded although its verdict is no loss, as when its table is read again.
    pub is_discarded: bool,
}

/// The difference between two plans.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct PlanDiff {
    /// Changed objects: the pipeline, then sources, steps, lookups, sinks, each by name.
    pub objects: Vec<ObjectChange>,
    /// Every piece of state of the old plan.
    pub states: Vec<StateChange>,
}

impl PlanDiff {
    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    /// One sentence for each loss of state. Empty if the new plan can resume from the old one's last epoch.
    pub fn loses_state(&self) -> Vec<String> {
        let lost = |s: &&StateChange| matches!(s.verdict, StateVerdict::Drop | StateVerdict::Rebuild);
        self.states.iter().filter(lost).map(|s| format!("{}: {}", s.what, s.reason)).collect()
    }

    /// Finds sinks with committed partial output that is only assembled when the job ends, and whose output
    /// now has a different form. Irrelevant if the job has ended.
    pub fn unfinished(&mut self, old: &Plan, new: &Plan, registry: &Registry) {
        let form = |plan: &Plan, name: &str| {
            let (node, sink) = sinks(plan).remove(name)?;
            let connector = registry.sinks.get(sink.connector.as_str())?;
            connector.output_info(&sink.config, &node.schema, plan.mode).parts_layout
        };
        let kept = |s: &&mut StateChange| matches!(s.verdict, StateVerdict::Keep | StateVerdict::Migrate);
        for state in self.states.iter_mut().filter(|s| s.of == ObjectKind::Sink).filter(kept) {
            let before = form(old, &state.name);
            if before.is_some() && before != form(new, &state.name) {
                state.verdict = StateVerdict::Rebuild;
                let place = sinks(old)
                    .get(state.name.as_str())
                    .and_then(|(_, sink)| parts_of(sink, old.mode, registry));
                state.reason = unfinished(place);
            }
        }
    }

    /// State that the new plan cannot reuse.
    pub fn forgets(&self) -> Forget {
        let mut forget = Forget::default();
        for state in self.states.iter().filter(|s| s.verdict == StateVerdict::Drop || s.is_discarded) {
            match state.of {
                ObjectKind::Source => forget.sources.insert(state.name.clone()),
                ObjectKind::Step => forget.steps.insert(state.name.clone()),
                _ => false,
            };
        }
        forget
    }

    /// Objects to add, to change and to destroy; a replaced one is destroyed and added.
    pub fn counts(&self) -> (usize, usize, usize) {
        let count = |actions: &[Action]| self.objects.iter().filter(|o| actions.contains(&o.action)).count();
        (
            count(&[Action::Add, Action::Replace]),
            count(&[Action::Change]),
            count(&[Action::Destroy, Action::Replace]),
        )
    }
}

impl fmt::Display for PlanDiff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for object in &self.objects {
            let sign = match object.action {
                Action::Add => "+",
                Action::Change => "~",
                Action::Destroy => "-",
                Action::Replace => "-/+",
            };
            writeln!(f, "{sign} {} {}", object.kind, object.name)?;
            for field in &object.fields {
                let show = |v: &Option<Json>| v.as_ref().map_or_else(|| "(none)".to_owned(), Json::to_string);
                writeln!(f, "    {}: {} -> {}", field.path, show(&field.before), show(&field.after))?;
            }
        }
        for state in &self.states {
            let verdict = match state.verdict {
                StateVerdict::Keep => "kept",
                StateVerdict::Migrate => "migrated",
                StateVerdict::Rebuild => "rebuilt",
                StateVerdict::Drop => "dropped",
            };
            match state.reason.as_str() {
                "" => writeln!(f, "  state {verdict}: {}", state.what)?,
                reason => writeln!(f, "  state {verdict}: {}: {reason}", state.what)?,
            }
        }
        let (add, change, destroy) = self.counts();
        write!(f, "{add} to add, {change} to change, {destroy} to destroy")
    }
}

/// Compares two plans of a pipeline; without an old one, everything is new. Connectors assess their own
/// settings.
pub fn diff(old: Option<&Plan>, new: &Plan, registry: &Registry) -> PlanDiff {
    let before = old.map(|old| objects(&with_known_dialect(old, new))).unwrap_or_default();
    let after = objects(new);
    let names: BTreeSet<_> = before.keys().chain(after.keys()).cloned().collect();
    let mut changes = Vec::new();
    for id in names {
        let (kind, name) = id.clone();
        let mut fields = Vec::new();
        let action = match (before.get(&id), after.get(&id)) {
            (Some(a), Some(b)) if a == b => continue,
            (Some(a), Some(b)) => {
                compare("", Some(a), Some(b), &mut fields);
                if replaced(kind, a, b) { Action::Replace } else { Action::Change }
            }
            (None, _) => Action::Add,
            (_, None) => Action::Destroy,
        };
        changes.push(ObjectChange { kind, name, action, fields });
    }
    PlanDiff { objects: changes, states: old.map(|old| states(old, new, registry)).unwrap_or_default() }
}

/// Earlier releases stored PostgreSQL's dialect as DuckDB's, so that difference is no edit. A real one shows in the steps.
fn with_known_dialect(old: &Plan, new: &Plan) -> Plan {
    let mut old = old.clone();
    if old.facts.dialect == SqlDialect::DuckDb && new.facts.dialect == SqlDialect::Postgres {
        old.facts.dialect = SqlDialect::Postgres;
    }
    old
}

/// The pipeline's own settings.
fn own_fields(plan: &Plan) -> Json {
    let mut own = json!({
        "mode": plan.mode,
        "delivery": plan.delivery,
        "checkpointIntervalMs": plan.checkpoint_interval_ms,
        "dlq": plan.dlq,
    });
    if !plan.placement.are_none() {
        own["placement"] = json!(plan.placement);
    }
    for (setting, value) in plan.facts.settings() {
        own[setting] = value.into();
    }
    for (name, versions) in &plan.schemas {
        own["schemas"][name] = json!(versions);
    }
    own
}

fn step_fields(step: &Step) -> Json {
    // The operation's own key comes first and says what kind of step it is.
    let mut shown = match &step.op {
        Op::Extension(extension) => json!({ &extension.keyword: extension.settings }),
        fixed => serde_json::to_value(fixed).expect("a step is JSON with text keys"),
    };
    // A remote transform stores its output in Arrow's form; it is shown below, as for every step.
    if let Some(Json::Object(settings)) = shown.get_mut(RemoteStep::KEYWORD) {
        settings.retain(|name, _| name != "output");
    }
    if step.op.incremental().is_some() {
        shown[step.op.keyword()][conveyor_model::relational::Incremental::SETTING] = true.into();
    }
    if let Some(Windowed::Join(join)) = Windowed::of(&step.op) {
        shown[step.op.keyword()]["right"] = types(&join.right);
    }
    shown["output"] = types(&step.output);
    shown
}

/// Every object of a plan, as its user-visible fields.
fn objects(plan: &Plan) -> BTreeMap<(ObjectKind, String), Json> {
    let mut all = BTreeMap::new();
    all.insert((ObjectKind::Pipeline, plan.pipeline.to_string()), own_fields(plan));
    for node in &plan.nodes {
        if let NodeInput::Source(source) = &node.input {
            let shown = json!({
                "connector": source.connector,
                "config": source.config,
                "schema": types(&source.full_schema),
                "columns": source.projection,
                "predicate": source.predicate.to_string(),
                "eventTime": source.event_time,
                "parallelism": node.parallelism,
                "retry": source.retry,
            });
            all.insert((ObjectKind::Source, source.name.clone()), shown);
        }
        for step in &node.steps {
            let mut shown = step_fields(step);
            shown["parallelism"] = node.parallelism.into();
            if let Some(capacity) =
                plan.inputs(node.id).find_map(|edge| edge.capacity).filter(|_| step.id == node.name)
            {
                shown["channelCapacity"] = capacity.to_string().into();
            }
            all.insert((ObjectKind::Step, step.id.clone()), shown);
        }
        if let NodeOutput::Sink(sink) = &node.output {
            let from: Vec<_> = plan
                .inputs(node.id)
                .map(
                    |e| json!({ "from": plan.node(e.from).name, "when": e.when, "schema": types(&e.schema) }),
                )
                .collect();
            let mut shown = json!({
                "connector": sink.connector,
                "config": sink.config,
                "delivery": sink.delivery,
                "parallelism": node.parallelism,
                "retry": sink.retry,
                "input": from,
            });
            if let Some(capacity) = plan.inputs(node.id).find_map(|edge| edge.capacity) {
                shown["channelCapacity"] = capacity.to_string().into();
            }
            all.insert((ObjectKind::Sink, sink.name.clone()), shown);
        }
    }
    for (name, lookup) in &plan.lookups {
        let shown = json!({
            "connector": lookup.connector,
            "config": lookup.config,
            "schema": types(&lookup.schema),
            "columns": lookup.projection,
            "refreshMs": lookup.refresh_ms,
        });
        all.insert((ObjectKind::Lookup, name.clone()), shown);
    }
    all
}

fn types(schema: &SchemaRef) -> Json {
    schema
        .fields()
        .iter()
        .map(|f| (f.name().clone(), Json::from(crate::types::type_name(f.data_type()))))
        .collect()
}

/// Whether a different object has taken the same name.
fn replaced(kind: ObjectKind, a: &Json, b: &Json) -> bool {
    match kind {
        ObjectKind::Pipeline => false,
        // A step's first key is its kind.
        ObjectKind::Step => {
            a.as_object().and_then(|m| m.keys().next()) != b.as_object().and_then(|m| m.keys().next())
        }
        _ => a["connector"] != b["connector"],
    }
}

fn compare(path: &str, a: Option<&Json>, b: Option<&Json>, out: &mut Vec<FieldChange>) {
    if a == b {
        return;
    }
    if let (Some(Json::Object(x)), Some(Json::Object(y))) = (a, b) {
        let keys: Vec<&String> = x.keys().chain(y.keys().filter(|k| !x.contains_key(*k))).collect();
        for key in keys {
            let inner = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
            compare(&inner, x.get(key), y.get(key), out);
        }
        return;
    }
    if let (Some(Json::Array(x)), Some(Json::Array(y))) = (a, b)
        && x.len() == y.len()
        && x.iter().chain(y).all(Json::is_object)
    {
        for (place, (x, y)) in x.iter().zip(y).enumerate() {
            compare(&format!("{path}[{place}]"), Some(x), Some(y), out);
        }
        return;
    }
    out.push(FieldChange { path: path.to_owned(), before: a.cloned(), after: b.cloned() });
}

pub(crate) fn sources(plan: &Plan) -> BTreeMap<&str, &SourcePlan> {
    let sources = plan.sources().map(|(_, source)| (source.name.as_str(), source));
    sources.collect()
}

fn sinks(plan: &Plan) -> BTreeMap<&str, (&Node, &SinkPlan)> {
    let sinks = plan.sinks().map(|(n, sink)| (sink.name.as_str(), (n, sink)));
    sinks.collect()
}

/// Steps by node and id, which is how their state is found.
fn stateful(plan: &Plan) -> BTreeMap<(&str, &str), &Step> {
    let steps =
        plan.nodes.iter().flat_map(|n| n.steps.iter().map(move |s| ((n.name.as_str(), s.id.as_str()), s)));
    steps.filter(|(_, s)| s.op.is_stateful()).collect()
}

fn states(old: &Plan, new: &Plan, registry: &Registry) -> Vec<StateChange> {
    let mut all = Vec::new();
    let new_sources = sources(new);
    for (name, before) in sources(old) {
        let (verdict, reason) = positions(before, new_sources.get(name).copied(), registry);
        let what = format!("positions of the source {name}");
        all.push(StateChange {
            is_discarded: false,
            of: ObjectKind::Source,
            name: name.to_owned(),
            what,
            verdict,
            reason,
        });
    }
    let new_steps = stateful(new);
    for (key, before) in stateful(old) {
        let operation = operation(&before.op);
        let (verdict, reason) = operation.state_after_edit(before, new_steps.get(&key).copied());
        let what = format!("{} of the step {}", operation.state_name(), key.1);
        let mut state = StateChange {
            is_discarded: false,
            of: ObjectKind::Step,
            name: key.1.to_owned(),
            what,
            verdict,
            reason,
        };
        crate::diff::window_edits::compare_inputs(&mut state, old, new);
        all.push(state);
    }
    meaning::judge(&mut all, old, new);
    incremental::judge(&mut all, old, new);
    let new_sinks = sinks(new);
    let old_sinks = sinks(old);
    for (&name, &(_, before)) in &old_sinks {
        let parts = parts_of(before, old.mode, registry);
        let (verdict, reason) = ledger(before, new_sinks.get(name).map(|(_, sink)| *sink), parts, registry);
        let is_result =
            new_sinks.get(name).is_some_and(|(node, _)| conveyor_model::relational::is_result(&node.schema));
        let mut added = new_sinks.iter().filter(|(name, _)| !old_sinks.contains_key(*name));
        let renamed = added.find(|(_, (_, after))| registry.same_target(after, before));
        let reason = match verdict {
            StateVerdict::Drop if let Some((new_name, _)) = renamed => format!(
                "{reason}. If `{new_name}` is the same sink, name it `{name}` again: a reset would write those rows a second time"
            ),
            StateVerdict::Rebuild if is_result => {
                "the old target is no longer updated, and the new one keeps outdated rows unless it is empty"
                    .to_owned()
            }
            _ => reason,
        };
        let what = format!("ledger of the sink {name}");
        all.push(StateChange {
            is_discarded: false,
            of: ObjectKind::Sink,
            name: name.to_owned(),
            what,
            verdict,
            reason,
        });
    }
    reload::judge(&mut all, old, new);
    all
}

fn positions(before: &SourcePlan, after: Option<&SourcePlan>, registry: &Registry) -> (StateVerdict, String) {
    let Some(after) = after else {
        return (
            StateVerdict::Drop,
            "the source was removed; if it is added back, it is read from the start".into(),
        );
    };
    if after.connector != before.connector {
        let reason = format!(
            "{} cannot use the positions of {}; it is read from the start",
            after.connector, before.connector
        );
        return (StateVerdict::Drop, reason);
    }
    let survival = match registry.sources.get(before.connector.as_str()) {
        _ if after.config == before.config => Survival::Whole,
        Some(connector) => connector.positions_after_edit(&before.config, &after.config),
        None => Survival::Lost(format!(
            "this process has no connector {} that could resume from them",
            before.connector
        )),
    };
    match survival {
        Survival::Whole => (StateVerdict::Keep, String::new()),
        Survival::Partly(reason) => (StateVerdict::Migrate, reason),
        Survival::Lost(reason) => (StateVerdict::Drop, reason),
    }
}

/// Describes the effect of an edit on partial output.
fn unfinished(place: Option<&str>) -> String {
    let place = place.unwrap_or("where they are");
    format!(
        "the job has not finished, and the rows committed so far cannot be combined into the new output: they \
         would stay {place}, and the output would get only later rows; let the job finish under the previous plan \
         first"
    )
}

/// The location of partial output that is only assembled when the job ends.
fn parts_of(sink: &SinkPlan, mode: Mode, registry: &Registry) -> Option<&'static str> {
    registry.sinks.get(sink.connector.as_str())?.unfinished_place(&sink.config, mode)
}

fn ledger(
    before: &SinkPlan,
    after: Option<&SinkPlan>,
    parts: Option<&str>,
    registry: &Registry,
) -> (StateVerdict, String) {
    let parts = parts.map(|place| format!(", {place}")).unwrap_or_default();
    match after {
        None => (
            StateVerdict::Drop,
            format!("the sink was removed; rows committed so far stay in its target{parts}"),
        ),
        Some(after) if !registry.same_target(after, before) => (
            StateVerdict::Rebuild,
            format!("rows committed so far stay in the old target{parts}; the new one gets only later rows"),
        ),
        Some(after) if after.config != before.config => {
            (StateVerdict::Migrate, "the new settings apply to what is written from now on".into())
        }
        Some(_) => (StateVerdict::Keep, String::new()),
    }
}
