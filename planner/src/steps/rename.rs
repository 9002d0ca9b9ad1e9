//! `rename`: renames columns.

use std::collections::HashMap;

use super::prelude::*;

pub(super) const KIND: StepKind =
    StepKind::fixed::<Written>(key("rename", Shape::Map(&Shape::Text), "Renames columns: `{old: new}`."));

/// `(old, new)`.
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
        if let Some(state) = cx.message {
            return Some(super::message::rename(cx, state, &self.0));
        }
        for (old, new) in &self.0 {
            if cx.column(old).is_none() {
                cx.after.untyped.remove(&old.value);
                cx.after.untyped.insert(new.value.clone());
            }
        }
        // If a column is renamed twice, the first name wins.
        let renamed: HashMap<&String, &String> =
            self.0.iter().rev().map(|(old, new)| (&old.value, &new.value)).collect();
        let columns = cx.rows.schema.fields().iter().map(|f| {
            let name = f.name();
            ((*renamed.get(name).unwrap_or(&name)).clone(), name.clone())
        });
        Some(Op::Project { columns: columns.collect() })
    }
}
