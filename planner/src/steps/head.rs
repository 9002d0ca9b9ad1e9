//! `head`: passes the first rows of each subtask. Only queries add it, for `DESCRIBE` and for a `LIMIT` without an order.

use conveyor_model::relational::HEAD;
use conveyor_model::step::Properties;
use serde::{Deserialize, Serialize};

use super::prelude::*;

pub(crate) const KIND: StepKind =
    StepKind::extension::<Head, Head>(key(HEAD, Shape::Integer { min: 0, max: i64::MAX }, ""));

#[derive(Debug, Serialize, Deserialize)]
struct Head(u64);

impl Definition for Head {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        node.scalar()?.parse().ok().map(Self)
    }

    fn identity(&self) -> Vec<&str> {
        Vec::new()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        if cx.follows_changes {
            super::windowed::refuse_on_changes("LIMIT without ORDER BY", "add an order", cx.at, cx.diags);
        }
        Some(Op::extension(HEAD, self, Properties::STATELESS))
    }
}

impl Operation for Head {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        Ok(input.schema.clone())
    }

    fn needs(&self, _: &mut BTreeSet<String>, _: &SchemaRef) {}

    fn describe(&self) -> String {
        format!("{} rows of each subtask", self.0)
    }
}
