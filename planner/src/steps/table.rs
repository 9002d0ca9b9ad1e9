//! `table` turns a table's changes into additions and retractions, and `consolidate` turns those into changes for a sink.

use conveyor_model::changes::{self, CHANGE, LSN, MISSING, SEQ, TIME};
use conveyor_model::facts::ResultKind;
use conveyor_model::message::{KEY, TOMBSTONE, is_hidden};
use conveyor_model::relational::{CONSOLIDATE, Incremental, TABLE};
use conveyor_model::windows::{Emit, Grouping, Retention};
use serde::{Deserialize, Serialize};

use super::prelude::*;
use super::windowed::grouping::key_columns;
use super::windowed::{DEFAULT_RETENTION, MAX_BYTES, properties, retention, schema_of};

pub(super) const KIND: StepKind = StepKind::extension::<Written, Newest>(key(
    TABLE,
    Shape::Object(&SETTINGS),
    "Keeps the newest row of each key, so that the steps after it follow inserts, updates and deletes.",
));

const KEY_DOC: &str = "The columns that identify a row, such as the primary key.";

static SETTINGS: Table = Table {
    connector: None,
    fields: &[
        required("key", NAMES, KEY_DOC),
        key(
            "onLostChange",
            Shape::OneOf(&["fail", "keep"]),
            "What happens if a change fails before this step, and its key is not known: the run stops (default), or the change is a dead letter and the previous row stays.",
        ),
        MAX_BYTES,
    ],
};

#[derive(Debug)]
struct Written {
    key: Vec<Located<String>>,
    keeps_previous: bool,
    retention: Retention,
}

impl Definition for Written {
    fn read(cx: &mut Checker<'_>, node: &Node) -> Option<Self> {
        let key = names(Some(node.get("key")?));
        if key.is_empty() {
            cx.missing(&node.at, "key", KEY_DOC);
        }
        Some(Self { key, keeps_previous: word(node, "onLostChange") == "keep", retention: retention(node) })
    }

    fn identity(&self) -> Vec<&str> {
        self.key.iter().map(|key| key.value.as_str()).collect()
    }

    fn check(&self, cx: &mut Context<'_>) -> Option<Op> {
        cx.follows_changes = true;
        let grouping = by(key_columns(&self.key, false, cx)?, self.retention);
        // A truncate must be in order with all keys, so it has one subtask.
        Some(Op::extension(
            TABLE,
            &Newest { grouping, keeps_previous: self.keeps_previous },
            properties(Vec::new()),
        ))
    }
}

/// A `table` step with the default settings.
pub(crate) fn newest(key: Vec<String>) -> Op {
    Op::extension(
        TABLE,
        &Newest { grouping: by(key, DEFAULT_RETENTION), keeps_previous: false },
        properties(Vec::new()),
    )
}

fn by(key: Vec<String>, retention: Retention) -> Grouping {
    Grouping { key, window: None, emit: Emit::Updates, retention }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Newest {
    grouping: Grouping,
    keeps_previous: bool,
}

impl Operation for Newest {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        let is_kept = |name: &String| {
            self.grouping.key.contains(name)
                || ![CHANGE, changes::TABLE, SEQ, LSN, TIME, MISSING, KEY, TOMBSTONE].contains(&name.as_str())
        };
        schema_of(input.schema.fields().iter().filter(|field| is_kept(field.name())).cloned())
    }

    fn needs(&self, columns: &mut BTreeSet<String>, _: &SchemaRef) {
        columns.extend(
            self.grouping
                .key
                .iter()
                .cloned()
                .chain([CHANGE, changes::TABLE, MISSING, KEY, TOMBSTONE].map(str::to_owned)),
        );
    }

    fn describe(&self) -> String {
        format!("by {}", self.grouping.key.join(", "))
    }

    fn state_name(&self) -> &'static str {
        "rows"
    }

    /// The columns for tombstones are no part of the state, and the plans of earlier releases lack them.
    fn state_after_edit(&self, before: &Step, after: Option<&Step>) -> (StateVerdict, String) {
        let columns = |step: &Step| {
            Vec::from_iter(step.input.fields().iter().filter(|of| !is_hidden(of.name())).cloned())
        };
        if after.is_some_and(|after| after.op == before.op && columns(after) == columns(before)) {
            return (StateVerdict::Keep, String::new());
        }
        (StateVerdict::Drop, super::STEP_CHANGED.into())
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Consolidate {
    grouping: Grouping,
    /// The sink has no key, but deletes the rows that equal a deleted one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    by_whole_row: bool,
}

/// The step before a sink with this key, which may be empty.
pub(crate) fn consolidate(key: Vec<String>, by_whole_row: bool, input: &SchemaRef) -> Op {
    let partitioning = if key.is_empty() {
        input.fields().iter().map(|field| field.name().clone()).collect()
    } else {
        key.clone()
    };
    let mut op = Op::extension(
        CONSOLIDATE,
        &Consolidate { grouping: by(key, DEFAULT_RETENTION), by_whole_row },
        properties(partitioning),
    );
    op.set(Incremental::SETTING, Incremental::default());
    op
}

impl Operation for Consolidate {
    fn output(&self, input: &Input<'_>) -> Result<SchemaRef, TypeError> {
        let kind = if self.grouping.key.is_empty() && !self.by_whole_row {
            ResultKind::Log
        } else {
            ResultKind::ByKey
        };
        let mut change = arrow_schema::Field::new(CHANGE, DataType::Utf8View, true);
        kind.attach(&mut change);
        schema_of(input.schema.fields().iter().cloned().chain([Arc::new(change)]))
    }

    fn needs(&self, columns: &mut BTreeSet<String>, input: &SchemaRef) {
        columns.extend(input.fields().iter().map(|field| field.name().clone()));
    }

    fn describe(&self) -> String {
        match &self.grouping.key[..] {
            [] => "inserts and deletes of whole rows".to_owned(),
            key => format!("updates and deletes by {}", key.join(", ")),
        }
    }

    fn state_name(&self) -> &'static str {
        "written keys"
    }
}
