//! `drop`: leaves columns out.

use std::collections::HashSet;

use super::prelude::*;

pub(super) const KIND: StepKind = StepKind::fixed::<Written>(key("drop", NAMES, "Removes columns."));

#[derive(Debug)]
struct Written(Vec<Located<String>>);

impl Definition for Written {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        Some(Self(names(Some(node))))
    }

    fn identity(&self) -> Vec<&str> {
        self.0.iter().map(|name| name.value.as_str()).collect()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        if let Some(state) = cx.message {
            return Some(super::message::drop(cx, state, &self.0));
        }
        for name in &self.0 {
            cx.column(name);
            cx.after.untyped.remove(&name.value);
        }
        let dropped: HashSet<&String> = self.0.iter().map(|c| &c.value).collect();
        let kept = cx.rows.schema.fields().iter().filter(|f| !dropped.contains(f.name()));
        Some(Op::Project { columns: kept.map(|f| (f.name().clone(), f.name().clone())).collect() })
    }
}
