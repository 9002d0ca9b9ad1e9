//! `filter`: keeps the rows for which a condition is true.

use super::prelude::*;

pub(super) const KIND: StepKind =
    StepKind::fixed::<Written>(key("filter", Shape::Sql, "Keeps the rows for which a condition is true."));

#[derive(Debug)]
pub(super) struct Written(pub(super) Located<String>);

impl Definition for Written {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        located(node).map(Self)
    }

    fn identity(&self) -> Vec<&str> {
        vec![&self.0.value]
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        Some(Op::Filter { expr: cx.condition(&self.0)? })
    }
}

pub(super) struct Filter<'a>(pub(super) &'a str);

impl Operation for Filter<'_> {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        Ok(input.schema.clone())
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        columns.extend(columns_of(self.0, input));
    }

    fn describe(&self) -> String {
        short(self.0)
    }
}
