//! Converts validated YAML nodes to object definitions. Malformed parts have already been reported and are
//! skipped silently.

use std::sync::Arc;

use arrow_schema::{Field, FieldRef};
use conveyor_model::connector::STORE_FIELDS;
use conveyor_model::credit::Capacity;
use conveyor_model::plan::{Delivery, DlqPlan, EventTime, Late, Mode, Retry, Wishes};
use conveyor_model::units::duration_ms;
use serde_json::{Map, Value as Json};

use super::check::{Checker, specs};
use super::defs::{ConnectorDef, LookupDef, Named, PipelineDef, SinkDef, SourceDef};
use super::schemas::reference;
use super::service::is_service;
use super::shape::{Role, Table};
use super::steps::steps;
use super::{behaviour, tables};
use crate::codes;
use crate::diagnostic::Located;
use crate::manifest::accesses::Access;
use crate::steps::Definition;
use crate::steps::merge::MergeDef;
use crate::types::parse_type;
use crate::yaml::{Entry, Node, Value};

const DEFAULT_CHECKPOINT_MS: u64 = 10_000;
const DEFAULT_MAX_RETRIES: u32 = 3;
const DEFAULT_MAX_RATIO: f64 = 0.05;

/// Text at a key, with its place.
pub(crate) fn text(node: &Node, key: &str) -> Option<Located<String>> {
    located(node.get(key)?)
}

/// A scalar with its place, as written.
pub(crate) fn located(node: &Node) -> Option<Located<String>> {
    Some(Located { value: node.scalar()?.to_owned(), at: node.at.clone() })
}

/// A name or a list of names.
pub(crate) fn names(node: Option<&Node>) -> Vec<Located<String>> {
    let Some(node) = node else { return Vec::new() };
    if node.text().is_some() {
        located(node).into_iter().collect()
    } else {
        node.items().iter().filter_map(located).collect()
    }
}

/// The key of an entry, with its place.
pub(crate) fn key_of(entry: &Entry) -> Located<String> {
    Located { value: entry.key.clone(), at: entry.at.clone() }
}

/// `{key: scalar}`.
pub(crate) fn pairs(node: &Node) -> Vec<(Located<String>, Located<String>)> {
    node.entries().iter().filter_map(|e| Some((key_of(e), located(&e.node)?))).collect()
}

/// `{a: b}` or a list of `a` and `{a: b}`; a bare `a` is `(a, a)`.
pub(crate) fn picks(node: &Node) -> Vec<(Located<String>, Located<String>)> {
    let mut all = pairs(node);
    for item in node.items() {
        match located(item) {
            Some(name) => all.push((name.clone(), name)),
            None => all.extend(pairs(item)),
        }
    }
    all
}

pub(crate) fn word<'n>(node: &'n Node, key: &str) -> &'n str {
    node.get(key).and_then(Node::text).unwrap_or_default()
}

pub(crate) fn integer(node: &Node, key: &str) -> Option<i64> {
    match node.get(key)?.value {
        Value::Int(value, _) => Some(value),
        _ => None,
    }
}

pub(crate) fn number(node: &Node, key: &str) -> Option<f64> {
    match node.get(key)?.value {
        Value::Int(value, _) => Some(value as f64),
        Value::Float(value, _) => Some(value),
        _ => None,
    }
}

pub(crate) fn boolean(node: &Node, key: &str) -> Option<bool> {
    match node.get(key)?.value {
        Value::Bool(value, _) => Some(value),
        _ => None,
    }
}

pub(crate) fn duration(node: &Node, key: &str) -> Option<u64> {
    node.get(key)?.text().and_then(duration_ms)
}

/// `{column: type}` as fields; all may be null.
pub(crate) fn fields(node: Option<&Node>) -> Vec<FieldRef> {
    let entries = node.into_iter().flat_map(Node::pairs);
    let field = |name: &str, text: &str| Some(Arc::new(Field::new(name, parse_type(text).ok()?, true)));
    entries.filter_map(|e| field(&e.key, e.node.text()?)).collect()
}

fn retry(node: &Node) -> Option<Retry> {
    let node = node.get("retry")?;
    let default = Retry::default();
    Some(Retry {
        max_retries: integer(node, "maxRetries")
            .and_then(|v| v.try_into().ok())
            .unwrap_or(default.max_retries),
        base_ms: duration(node, "base").unwrap_or(default.base_ms),
        max_ms: duration(node, "max").unwrap_or(default.max_ms),
    })
}

/// The default retry policy, with the delays that `dlq` sets.
fn default_retry(dlq: Option<&Node>) -> Retry {
    let ms = |key| u64::try_from(integer(dlq?, key)?).ok();
    let default = Retry::default();
    let max_ms = ms("maxRetryBackoffMs");
    let base_ms = ms("retryBackoffMs").unwrap_or(default.base_ms);
    Retry { base_ms, max_ms: max_ms.unwrap_or(default.max_ms.max(base_ms)), ..default }
}

pub(super) fn parallelism(node: &Node) -> Option<u32> {
    integer(node, "parallelism").and_then(|v| v.try_into().ok())
}

/// The connector among the keys of a node, its settings checked.
pub(crate) fn connector(
    cx: &mut Checker<'_>,
    node: &Node,
    table: &Table,
    role: Role,
) -> Option<ConnectorDef> {
    let known = specs(cx.registry, role);
    let others = node.entries().iter().filter(|e| !table.fields.iter().any(|f| f.name == e.key));
    let (entry, spec) = others.filter_map(|e| Some((e, known.iter().find(|s| s.name == e.key)?))).next()?;
    let before = cx.diags.errors();
    let config = match is_service(cx.registry, spec.name) {
        true => cx.service_settings(node, entry, spec),
        false => cx.settings(&entry.node, spec.fields),
    };
    (cx.diags.errors() == before).then(|| ConnectorDef {
        name: spec.name.to_owned(),
        config,
        at: entry.at.clone(),
    })
}

/// The name of an inline object: its own, or that of its role when it is the only one.
fn inline_name(node: &Node, role: Role) -> Located<String> {
    text(node, "name").unwrap_or_else(|| Located { value: role.word().to_owned(), at: node.at.clone() })
}

pub(crate) fn source(cx: &mut Checker<'_>, name: Located<String>, node: &Node) -> SourceDef {
    let event_time = node.get("eventTime").and_then(|e| {
        let column = text(e, "column")?;
        let value = EventTime {
            column: column.value,
            allowed_lateness_ms: duration(e, "allowedLateness").unwrap_or(0),
            idle_timeout_ms: duration(e, "idleTimeout"),
            max_lag_ms: duration(e, "maxLag"),
            max_ahead_ms: duration(e, "maxAhead"),
            late: match word(e, "late") {
                "drop" => Late::Drop,
                "dlq" => Late::Dlq,
                _ => Late::Keep,
            },
        };
        Some(Located { value, at: column.at })
    });
    let connector = connector(cx, node, &tables::SOURCE_ALL, Role::Source);
    let offers_tables = |def: &ConnectorDef| {
        cx.registry.sources[def.name.as_str()]
            .replica_support()
            .is_some_and(|of| of.offers_tables(&def.config))
    };
    SourceDef {
        offers_tables: connector.as_ref().is_some_and(offers_tables),
        queried: Vec::new(),
        connector,
        declared: fields(node.get("schema")),
        declared_at: node.get("schema").map_or_else(|| name.at.clone(), |n| n.at.clone()),
        schema_ref: reference(node),
        event_time,
        sets_lateness: node.get("eventTime").is_some_and(|time| time.get("allowedLateness").is_some()),
        keeps_other_fields: text(node, "otherFields").map(|word| word.at),
        parallelism: parallelism(node),
        retry: retry(node),
        name,
    }
}

pub(crate) fn sink(cx: &mut Checker<'_>, name: Located<String>, node: &Node) -> SinkDef {
    SinkDef {
        is_tap: false,
        name,
        connector: connector(cx, node, &tables::SINK_ALL, Role::Sink),
        schema_ref: reference(node),
        refers: text(node, "ref"),
        capacity: capacity(cx, node),
        from: names(node.get("from")),
        when: text(node, "when"),
        otherwise: node
            .get("otherwise")
            .filter(|_| boolean(node, "otherwise") == Some(true))
            .map(|n| n.at.clone()),
        parallelism: parallelism(node),
        retry: retry(node),
    }
}

pub(crate) fn lookup(cx: &mut Checker<'_>, name: Located<String>, node: &Node) -> LookupDef {
    let connector = connector(cx, node, &tables::LOOKUP, Role::Lookup);
    let as_step = connector.clone().and_then(|connector| super::steps::lookup_as_step(cx, connector, node));
    LookupDef {
        name,
        connector,
        schema_ref: reference(node),
        as_step,
        declared: fields(node.get("schema")),
        refresh_ms: duration(node, "refresh"),
    }
}

pub(crate) fn pipeline(
    cx: &mut Checker<'_>,
    namespace: String,
    name: Located<String>,
    node: &Node,
) -> PipelineDef {
    let merge =
        node.get("merge").and_then(|m| Some(Located { value: MergeDef::read(cx, m)?, at: m.at.clone() }));
    let sources: Vec<_> = one_or_many(cx, node, "source", "sources")
        .into_iter()
        .filter_map(|n| match n.text() {
            Some(_) => located(n).map(Named::Name),
            None if n.entries().is_empty() => None,
            None => Some(Named::Inline(source(cx, inline_name(n, Role::Source), n))),
        })
        .collect();
    let sinks: Vec<_> = one_or_many(cx, node, "sink", "sinks")
        .into_iter()
        .filter_map(|n| match n.text() {
            Some(_) => located(n).map(Named::Name),
            None if n.entries().is_empty() => None,
            None => {
                let name = match (text(n, "name"), text(n, "ref")) {
                    (None, Some(refers)) => refers,
                    _ => inline_name(n, Role::Sink),
                };
                Some(Named::Inline(sink(cx, name, n)))
            }
        })
        .collect();
    PipelineDef {
        namespace,
        name,
        enabled: boolean(node, "enabled").unwrap_or(true),
        retry: default_retry(node.get("dlq")),
        mode: if word(node, "mode") == "job" { Mode::Job } else { Mode::Streaming },
        delivery: match word(node, "delivery") {
            "at_least_once" => Delivery::AtLeastOnce,
            _ => Delivery::ExactlyOnce,
        },
        checkpoint_ms: checkpoint(cx, node),
        later_runs: word(node, tables::LATER_RUNS.name).to_owned(),
        settings: behaviour::Settings::read(node, cx.diags),
        time_zone: text(node, "timeZone"),
        strict_sources: names(node.get("dlq").and_then(|dlq| dlq.get("strictSources"))),
        trash_keep_ms: node.get("trash").and_then(|trash| duration_ms(trash.get("keep")?.text()?)),
        parallelism: parallelism(node),
        sources,
        merge,
        steps: steps(cx, node.get("steps")),
        sinks,
        effects: effects(cx, node.get("effects")),
        dlq: dlq(cx, node.get("dlq")),
        dlq_sink: node.get("dlq").and_then(|dlq| text(dlq, "sink")),
        placement: placement(node.get("placement")),
        broken: false,
    }
}

/// Side effects, as sources with one subtask.
fn effects(cx: &mut Checker<'_>, node: Option<&Node>) -> Vec<SourceDef> {
    let all = node.map(Node::items).unwrap_or_default().iter();
    all.filter_map(|n| Some(SourceDef { parallelism: Some(1), ..source(cx, text(n, "name")?, n) })).collect()
}

/// The elements under the singular and the plural key; one of the two must be there, with at least one element.
fn one_or_many<'n>(cx: &mut Checker<'_>, node: &'n Node, one: &str, many: &str) -> Vec<&'n Node> {
    let mut all: Vec<&Node> = node.get(one).into_iter().collect();
    if let Some(list) = node.get(many) {
        if let Some(first) = all.first() {
            let message = format!("`{one}` and `{many}` are both given");
            cx.diags.error_help(
                codes::CONFLICTING_KEYS,
                &first.at,
                message,
                format!("put all of them into `{many}`"),
            );
        }
        all.extend(list.items());
    }
    // A value that is not a list has already been reported.
    if all.is_empty() && node.get(many).is_none_or(|given| matches!(given.value, Value::List(_))) {
        let message = format!("the pipeline has no {one}");
        cx.diags.error_help(
            codes::MISSING_KEY,
            &node.at,
            message,
            format!("add `{one}: name` or `{many}: [...]`"),
        );
    }
    all
}

fn checkpoint(cx: &mut Checker<'_>, node: &Node) -> u64 {
    let interval = node.get("checkpoint").and_then(|c| c.get("interval"));
    let ms = interval.and_then(Node::text).and_then(duration_ms);
    if let (Some(node), Some(0)) = (interval, ms) {
        cx.diags.error(codes::OUT_OF_BOUNDS, &node.at, "the checkpoint interval must be greater than zero");
    }
    ms.unwrap_or(DEFAULT_CHECKPOINT_MS)
}

fn placement(node: Option<&Node>) -> Wishes {
    let labels = node.and_then(|n| n.get("labels")).map(Node::entries).unwrap_or_default();
    Wishes {
        labels: labels.iter().filter_map(|e| Some((e.key.clone(), e.node.text()?.to_owned()))).collect(),
        spread: node.and_then(|n| boolean(n, "spread")).unwrap_or(false),
    }
}

/// The connection settings of the dead-letter store, if there are any.
fn store(cx: &mut Checker<'_>, node: &Node) -> Option<Json> {
    let said = STORE_FIELDS.iter().filter_map(|field| {
        let value = node.get(field.name).filter(|value| !matches!(value.value, Value::Null))?;
        Some((field.name.to_owned(), cx.setting(value, &field.kind)?))
    });
    let said: Map<String, Json> = said.collect();
    if !said.is_empty() && node.get("path").is_none() {
        let message = "`dlq` has object store settings, but names no object store";
        let help = "set its `path`; without one, dead letters go to the store of the process, which has its own settings";
        cx.diags.error_help(codes::MISSING_KEY, &node.at, message, help.to_owned());
    }
    (!said.is_empty()).then_some(Json::Object(said))
}

fn dlq(cx: &mut Checker<'_>, node: Option<&Node>) -> DlqPlan {
    let max_retries = node.and_then(|n| integer(n, "maxRetries")).and_then(|v| v.try_into().ok());
    let path = node.and_then(|n| text(n, "path"));
    if let Some(path) = &path {
        cx.access(&path.at, Access::Path(path.value.clone()));
    }
    DlqPlan {
        enabled: node.and_then(|n| boolean(n, "enabled")).unwrap_or(true),
        path: path.map(|t| t.value),
        max_retries: max_retries.unwrap_or(DEFAULT_MAX_RETRIES),
        max_ratio: node.and_then(|n| number(n, "maxRatio")).unwrap_or(DEFAULT_MAX_RATIO),
        whole_rows: node.and_then(|n| boolean(n, "wholeRows")).unwrap_or(false),
        store: node.and_then(|n| store(cx, n)),
    }
}

/// A value that is no size has already been reported.
pub(super) fn capacity(cx: &mut Checker<'_>, node: &Node) -> Option<Capacity> {
    let written = node.get("capacity")?;
    let amount = conveyor_model::units::size_bytes(written.scalar()?)?;
    if amount == 0 {
        let help = "write a number of rows such as `1000`, or a size such as `1MiB`".to_owned();
        cx.diags.error_help(codes::WRONG_TYPE, &written.at, "`capacity` cannot be zero", help);
    }
    let has_unit = written.scalar()?.contains(char::is_alphabetic);
    Some(if has_unit { Capacity::Bytes(amount) } else { Capacity::Rows(amount) })
}
