//! Parses the steps of a pipeline or Transform into definitions.

use std::sync::Arc;

use conveyor_model::step::Op;

use super::check::Checker;
use super::defs::StepDef;
use super::read::{names, text};
use super::tables::STEP;
use crate::codes;
use crate::compile::lower::Context;
use crate::compile::rows::Rows;
use crate::steps::{Definition, KINDS, Link, StepKind, USE};
use crate::yaml::Node;

pub(crate) fn steps(cx: &mut Checker<'_>, node: Option<&Node>) -> Vec<StepDef> {
    node.map(Node::items).unwrap_or_default().iter().map(|n| step(cx, n)).collect()
}

fn step(cx: &mut Checker<'_>, node: &Node) -> StepDef {
    let (name, from) = (text(node, "name"), names(node.get("from")));
    let mut def = StepDef { name, from, at: node.at.clone(), kind: "step", body: Arc::new(Unreadable) };
    if node.text().is_some() {
        return read(cx, &USE, node, def);
    }
    let mut found =
        node.entries().iter().filter_map(|e| Some((e, KINDS.iter().find(|k| k.key.name == e.key)?)));
    let Some((entry, kind)) = found.next() else {
        if !node.entries().iter().any(|e| !STEP.fields.iter().any(|f| f.name == e.key))
            && !node.entries().is_empty()
        {
            let all: Vec<_> = KINDS.iter().map(|k| k.key.name).collect();
            cx.diags.error_help(
                codes::MISSING_KEY,
                &node.at,
                "the step has no operation",
                format!("one of: {}", all.join(", ")),
            );
        }
        return def;
    };
    for (other, _) in found {
        let message =
            format!("a step has one operation; this one has both `{}` and `{}`", other.key, entry.key);
        cx.diags.error_help(codes::TWO_STEPS, &other.at, message, "make it a separate step".to_owned());
    }
    def.at = entry.at.clone();
    read(cx, kind, &entry.node, def)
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
