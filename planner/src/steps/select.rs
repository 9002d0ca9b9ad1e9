//! `select`: picks, orders and renames columns. `drop` and `rename` are planned as the same operation.

use conveyor_model::message::READ_TIME;

use super::prelude::*;
use crate::codes;

pub(super) const KIND: StepKind = StepKind::fixed::<Written>(key(
    "select",
    PICK,
    "Selects columns in this order, and can rename them: `[a, {new: old}]`.",
));

/// `(new, old)`.
#[derive(Debug)]
struct Written(Vec<(Located<String>, Located<String>)>);

impl Definition for Written {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        node.scalar().is_none().then(|| Self(picks(node)))
    }

    fn identity(&self) -> Vec<&str> {
        self.0.iter().flat_map(|(a, b)| [a.value.as_str(), b.value.as_str()]).collect()
    }

    fn lists_columns(&self) -> bool {
        true
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        let mut columns = Vec::new();
        cx.after.untyped.clear();
        for (new, old) in &self.0 {
            match cx.column(old) {
                Some(_) => columns.push((new.value.clone(), old.value.clone())),
                None => {
                    cx.after.untyped.insert(new.value.clone());
                }
            }
        }
        if !cx.is_query && cx.rows.schema.index_of(READ_TIME).is_ok() {
            columns.push((READ_TIME.to_owned(), READ_TIME.to_owned()));
        }
        Some(Op::Project { columns })
    }
}

/// `(new, old)`.
pub(super) struct Project<'a>(pub(super) &'a [(String, String)]);

impl Operation for Project<'_> {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        let mut fields = Fields::default();
        for (new, old) in self.0 {
            if fields.put(Arc::new(like(new, input.field(old)?))) {
                return type_error(codes::DUPLICATE_COLUMN, format!("two columns are called `{new}`"));
            }
        }
        fields.finish()
    }

    fn needs(&self, columns: &mut BTreeSet<String>, _: &SchemaRef) {
        *columns =
            self.0.iter().filter(|(new, _)| columns.contains(new)).map(|(_, old)| old.clone()).collect();
    }

    fn describe(&self) -> String {
        list(self.0.iter().map(|(new, old)| if new == old { new.clone() } else { format!("{old} as {new}") }))
    }

    fn prune(&self, needed: &BTreeSet<String>) -> Option<Op> {
        let kept: Vec<_> = self.0.iter().filter(|(new, _)| needed.contains(new)).cloned().collect();
        Some(Op::Project { columns: if kept.is_empty() { self.0[..1].to_vec() } else { kept } })
    }
}
