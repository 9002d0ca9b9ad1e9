//! `merge`: orders the rows of several sources by event time. It is a key of the pipeline, not an entry of `steps`.

use conveyor_model::units::{show_size, size_bytes};

use super::prelude::*;
use crate::codes;

/// Kind and name of the step.
pub(crate) const MERGE: &str = "merge";

const DEFAULT_MAX_BYTES: u64 = 64 << 20;

#[derive(Debug, Clone, Copy)]
pub(crate) struct MergeDef {
    pub(crate) by_event_time: bool,
    max_bytes: u64,
}

impl Definition for MergeDef {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        let max_bytes = node.get("maxBytes").and_then(Node::scalar).and_then(size_bytes);
        Some(Self {
            by_event_time: word(node, "strategy") == "event_time",
            max_bytes: max_bytes.unwrap_or(DEFAULT_MAX_BYTES),
        })
    }

    fn identity(&self) -> Vec<&str> {
        Vec::new()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        cx.ordered = true;
        let [Some(column)] = cx.event_times else {
            let message = "merging by event time needs an `eventTime` of the same name in every source";
            let help = "add `eventTime: {column: ...}` to each source, or merge by `arrival`";
            cx.diags.error_help(codes::MISSING_EVENT_TIME, cx.at, message, help.to_owned());
            return None;
        };
        cx.notes.push("rows merged in event-time order stay in one subtask, so that the order holds".into());
        cx.column(&Located { value: column.clone(), at: cx.at.clone() })?;
        Some(Op::MergeByTime { column: column.clone(), max_bytes: self.max_bytes })
    }
}

pub(super) struct Merge<'a> {
    pub(super) column: &'a str,
    pub(super) max_bytes: u64,
}

impl Operation for Merge<'_> {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        Ok(input.schema.clone())
    }

    fn needs(&self, columns: &mut BTreeSet<String>, _: &SchemaRef) {
        columns.insert(self.column.to_owned());
    }

    fn describe(&self) -> String {
        format!("by {}, holding at most {}", self.column, show_size(self.max_bytes))
    }

    fn state_name(&self) -> &'static str {
        "held rows"
    }

    fn state_after_edit(&self, before: &Step, after: Option<&Step>) -> (StateVerdict, String) {
        match after {
            Some(Step { op: Op::MergeByTime { column, .. }, input, .. })
                if column == self.column && *input == before.input =>
            {
                (StateVerdict::Keep, String::new())
            }
            _ => (StateVerdict::Drop, "rows buffered for the event-time merge would be lost".into()),
        }
    }
}
