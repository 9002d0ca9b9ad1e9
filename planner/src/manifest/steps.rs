//! Parses the steps of a pipeline or Transform into definitions.

use std::sync::Arc;

use conveyor_model::step::Op;

use super::check::{Checker, specs};
use super::defs::{ConnectorDef, StepDef, TransformDef};
use super::read::{capacity, names, parallelism, text};
use super::service::is_service;
use super::shape::Role;
use super::tables::{MAX_PARALLELISM, STEP, TRANSFORM};
use crate::codes;
use crate::diagnostic::{At, Located};
use crate::steps::context::lower::Context;
use crate::steps::context::rows::Rows;
use crate::steps::{Definition, KINDS, Link, StepKind, USE};
use crate::yaml::{Entry, Node, Value};

pub(crate) fn steps(cx: &mut Checker<'_>, node: Option<&Node>) -> Vec<StepDef> {
    node.map(Node::items).unwrap_or_default().iter().map(|n| step(cx, n)).collect()
}

/// Reads the spec of a Transform: `steps`, or a connector to a service.
pub(crate) fn transform(cx: &mut Checker<'_>, node: &Node) -> TransformDef {
    let parallelism = own_parallelism(node);
    let registry = cx.registry;
    let mut connectors = node.entries().iter().filter(|e| is_service(registry, &e.key));
    let Some(entry) = connectors.next() else {
        match node.get("steps") {
            Some(list) if list.items().is_empty() => {
                cx.diags.error(codes::EMPTY_TRANSFORM, &list.at, "a Transform needs at least one step");
            }
            // Any other form has already been reported.
            None if matches!(node.value, Value::Map(_))
                && node.entries().iter().all(|e| e.key != "steps") =>
            {
                cx.missing(&node.at, "steps", TRANSFORM.fields[0].doc);
            }
            _ => {}
        }
        return TransformDef { steps: steps(cx, node.get("steps")), is_remote: false, parallelism };
    };
    for other in connectors.chain(node.entries().iter().filter(|e| e.key == "steps")) {
        let message = format!("the Transform has both `{}` and `{}`", other.key, entry.key);
        let help = "list them as separate steps under `steps`".to_owned();
        cx.diags.error_help(codes::CONFLICTING_KEYS, &other.at, message, help);
    }
    let step = remote(cx, node, entry, unreadable(&entry.at));
    TransformDef { steps: vec![step], is_remote: true, parallelism }
}

/// The remote step that a Lookup can be used as, unless it declares the columns of a table.
pub(super) fn lookup_as_step(
    cx: &Checker<'_>,
    mut connector: ConnectorDef,
    node: &Node,
) -> Option<TransformDef> {
    let abilities = cx.registry.lookups.get(connector.name.as_str())?.descriptor().abilities;
    (abilities.lookup_as_step)(&mut connector.config);
    let def = unreadable(&connector.at);
    let (kind, body) = cx
        .remote_of(connector, node)
        .filter(|(_, body)| body.declared.is_empty() && body.schema_ref.is_none())?;
    let step = StepDef { kind, body: Arc::new(body), ..def };
    Some(TransformDef { steps: vec![step], is_remote: true, parallelism: None })
}

fn own_parallelism(node: &Node) -> Option<Located<u32>> {
    let value = parallelism(node).filter(|count| (1..=MAX_PARALLELISM).contains(&i64::from(*count)))?;
    Some(Located { value, at: node.get("parallelism")?.at.clone() })
}

fn unreadable(at: &At) -> StepDef {
    let body = Arc::new(Unreadable);
    StepDef {
        name: None,
        from: Vec::new(),
        parallelism: None,
        capacity: None,
        changes_are_rows: false,
        at: at.clone(),
        kind: "step",
        body,
    }
}

fn step(cx: &mut Checker<'_>, node: &Node) -> StepDef {
    let (name, from, parallelism) = (text(node, "name"), names(node.get("from")), own_parallelism(node));
    let mut def = StepDef { name, from, parallelism, capacity: capacity(cx, node), ..unreadable(&node.at) };
    if node.text().is_some() {
        return read(cx, &USE, node, def);
    }
    let registry = cx.registry;
    let kind = |entry: &Entry| KINDS.iter().find(|kind| kind.key.name == entry.key);
    let mut found = node.entries().iter().filter(|e| kind(e).is_some() || is_service(registry, &e.key));
    let Some(entry) = found.next() else {
        if !node.entries().iter().any(|e| !STEP.fields.iter().any(|f| f.name == e.key))
            && !node.entries().is_empty()
        {
            let connectors = specs(registry, Role::Transform).into_iter().map(|spec| spec.name);
            let all: Vec<_> = KINDS.iter().map(|k| k.key.name).chain(connectors).collect();
            cx.diags.error_help(
                codes::MISSING_KEY,
                &node.at,
                "the step has no operation",
                format!("one of: {}", all.join(", ")),
            );
        }
        return def;
    };
    for other in found {
        let message =
            format!("a step has one operation; this one has both `{}` and `{}`", other.key, entry.key);
        cx.diags.error_help(codes::TWO_STEPS, &other.at, message, "make it a separate step".to_owned());
    }
    def.at = entry.at.clone();
    def.changes_are_rows =
        [node, &entry.node].into_iter().any(|of| super::read::word(of, "changes") == "rows");
    let def = match kind(entry) {
        Some(kind) => read(cx, kind, &entry.node, def),
        None => remote(cx, node, entry, def),
    };
    if let (Some(own), Link::Branches(_)) = (&def.parallelism, def.body.link()) {
        let message = "a split has no subtasks: the step before it evaluates the conditions";
        let help = "set `parallelism` on that step, or on those of the branches".to_owned();
        cx.diags.error_help(codes::CONFLICTING_KEYS, &own.at, message, help);
    }
    def
}

fn remote(cx: &mut Checker<'_>, node: &Node, entry: &Entry, def: StepDef) -> StepDef {
    match cx.remote(node, entry) {
        Some((kind, body)) => StepDef { kind, body: Arc::new(body), ..def },
        None => def,
    }
}

fn read(cx: &mut Checker<'_>, kind: &StepKind, node: &Node, def: StepDef) -> StepDef {
    match (kind.read)(cx, node) {
        Some(body) => StepDef { kind: kind.key.name, body, ..def },
        None => def,
    }
}

/// A placeholder for a step whose errors have been reported, so that checking can continue.
#[derive(Debug)]
struct Unreadable;

impl Definition for Unreadable {
    fn read(_: &mut Checker<'_>, _: &Node) -> Option<Self> {
        Some(Self)
    }

    fn identity(&self) -> Vec<&str> {
        Vec::new()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        cx.after = Rows::unknown();
        None
    }

    fn link(&self) -> Link<'_> {
        Link::Unknown
    }
}
