//! `split`: names branches of its input. It has no operator: the conditions end up on edges.

use super::prelude::*;

pub(super) const KIND: StepKind = StepKind::fixed::<Written>(key(
    "split",
    Shape::Map(&Shape::Sql),
    "Branches by condition: `{name: SQL}`; later steps and sinks read a branch with `from: name`.",
));

/// `(name, condition)`.
#[derive(Debug)]
struct Written(Vec<(Located<String>, Located<String>)>);

impl Definition for Written {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        Some(Self(pairs(node)))
    }

    fn identity(&self) -> Vec<&str> {
        self.0.iter().flat_map(|(a, b)| [a.value.as_str(), b.value.as_str()]).collect()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        for (_, condition) in &self.0 {
            cx.condition(condition);
        }
        None
    }

    fn link(&self) -> Link<'_> {
        Link::Branches(&self.0)
    }
}
