//! Steps as stored in a plan: the operations on rows between sources and sinks.
//!
//! Expressions are SQL text that the planner has type-checked against the step's input; the engine compiles
//! the same text against the same schema.

use arrow_schema::{DataType, FieldRef, SchemaRef};
use serde::de::DeserializeOwned;
use serde::de::value::MapDeserializer;
use serde::{Deserialize, Serialize};

use crate::secret::SecretRef;
use crate::{Error, Result, codes};

/// A step of a plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Step {
    /// Stable id, unique in the plan. It identifies the step's state and dead letters across edits.
    pub id: String,
    /// Display name.
    pub name: String,
    /// What it does.
    pub op: Op,
    /// Schema of its input.
    pub input: SchemaRef,
    /// Schema of its output; the engine's operator must produce exactly this.
    pub output: SchemaRef,
}

/// A named expression: `name` is the output column, replaced in place where the input has it, appended otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NamedExpr {
    /// Output column.
    pub name: String,
    /// SQL over the step's input columns.
    pub expr: String,
}

/// What a step does.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Op {
    /// Keeps the rows for which a boolean expression is true (not null, not false).
    Filter {
        /// Boolean SQL.
        expr: String,
    },
    /// Adds or replaces columns. All expressions see the step's input, not each other.
    Compute {
        /// The columns.
        columns: Vec<NamedExpr>,
    },
    /// Picks, orders and renames columns; select, drop and rename compile to this.
    Project {
        /// `(output name, input column)`, in output order.
        columns: Vec<(String, String)>,
    },
    /// Changes column types; a value that does not fit is a dead letter.
    Cast {
        /// The columns.
        columns: Vec<CastColumn>,
    },
    /// Masks personal data.
    Mask {
        /// The columns.
        columns: Vec<MaskColumn>,
        /// Key of `hash` and `tokenize`; without one, `hash` is plain SHA-256.
        key: Option<SecretRef>,
    },
    /// Parses a text column into typed columns.
    Parse(Parse),
    /// Turns struct fields into top-level columns, or emits one row per list element.
    Flatten(Flatten),
    /// Checks rules; a row that breaks one goes to the dead letters, is dropped, or stops the pipeline.
    Validate {
        /// Checked in order; the first violated rule determines the error.
        rules: Vec<Rule>,
        /// What happens to the row.
        on_fail: OnFail,
    },
    /// Enriches rows from a table.
    Lookup(LookupStep),
    /// Keeps the first row of each key within an event-time window.
    Dedupe(Dedupe),
    /// Limits the row rate of the whole step, not of each subtask.
    RateLimit {
        /// Rows per second.
        rows_per_second: f64,
        /// Maximum burst after an idle period, in rows.
        burst: u64,
    },
    /// A stateless SELECT over the input, which is called `input`: projection, WHERE, UNNEST.
    Sql {
        /// The query.
        query: String,
    },
    /// Merges its inputs in event-time order: rows are held until the watermark passes them.
    MergeByTime {
        /// Event-time column.
        column: String,
        /// Maximum bytes buffered; beyond that the earliest rows are emitted.
        max_bytes: u64,
    },
    /// Any other step. A new step uses this variant and needs no change in this crate.
    Extension(Extension),
}

impl Op {
    /// An [`Extension`] with these settings.
    ///
    /// # Panics
    /// If the settings have no JSON form.
    pub fn extension(keyword: &str, settings: &impl Serialize, properties: Properties) -> Self {
        let settings = serde_json::to_value(settings).expect("the settings of a step are JSON");
        Op::Extension(Extension { keyword: keyword.to_owned(), settings, properties })
    }

    /// The step's name in manifests, plans and metrics.
    pub fn keyword(&self) -> &str {
        match self {
            Op::Filter { .. } => "filter",
            Op::Compute { .. } => "compute",
            Op::Project { .. } => "select",
            Op::Cast { .. } => "cast",
            Op::Mask { .. } => "mask",
            Op::Parse(_) => "parse",
            Op::Flatten(_) => "flatten",
            Op::Validate { .. } => "validate",
            Op::Lookup(_) => "lookup",
            Op::Dedupe(_) => "dedupe",
            Op::RateLimit { .. } => "rate_limit",
            Op::Sql { .. } => "sql",
            Op::MergeByTime { .. } => "merge",
            Op::Extension(extension) => &extension.keyword,
        }
    }

    /// The lookup table that the step reads.
    pub fn lookup_table(&self) -> Option<&str> {
        match self {
            Op::Lookup(lookup) => Some(&lookup.table),
            Op::Extension(all) if all.keyword == "lookup" => all.settings["table"].as_str(),
            _ => None,
        }
    }

    /// The settings of a `lookup` step. One that makes a row of each of several matches is stored as an [`Extension`].
    pub fn lookup(&self) -> Option<LookupStep> {
        match self {
            Op::Lookup(lookup) => Some(lookup.clone()),
            Op::Extension(all) if all.keyword == "lookup" => all.settings().ok(),
            _ => None,
        }
    }

    /// Whether the step has state that must be restored after a restart.
    pub fn is_stateful(&self) -> bool {
        self.properties().stateful
    }

    /// What the rest of the system needs to know about the step. An extension carries its properties in the plan; stored plans
    /// have none for the other variants, so theirs are declared here.
    pub fn properties(&self) -> Properties {
        match self {
            Op::Filter { .. }
            | Op::Compute { .. }
            | Op::Project { .. }
            | Op::Cast { .. }
            | Op::Mask { .. }
            | Op::Parse(_)
            | Op::Flatten(_)
            | Op::Validate { .. }
            | Op::Lookup(_)
            | Op::Sql { .. } => Properties::STATELESS,
            // Two equal rate limits let twice as many rows pass as one.
            Op::RateLimit { .. } => Properties { own_node: true, shareable: false, ..Properties::STATELESS },
            Op::Dedupe(dedupe) => Properties::of_dedupe(&dedupe.keys),
            Op::MergeByTime { max_bytes, .. } => Properties {
                stateful: true,
                partitioning: Partitioning::Any,
                holds_rows: true,
                memory_bytes: *max_bytes,
                own_node: true,
                shareable: true,
                seeds_replay: false,
            },
            Op::Extension(extension) => extension.properties.clone(),
        }
    }
}

/// What planning, checkpoints and replays need to know about a step, whatever it computes.
///
/// A reader refuses a property that it does not know: ignoring one could run the step incorrectly.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Properties {
    /// It keeps state between batches, which is checkpointed and restored.
    pub stateful: bool,
    /// How its input must be distributed over its subtasks.
    pub partitioning: Partitioning,
    /// Its state consists of rows that it emits in a later epoch, so its row counts need not add up within an epoch. While it holds
    /// no rows, its state must be restorable under any of its settings.
    pub holds_rows: bool,
    /// Most bytes that one subtask buffers, not counting keyed state (which spills to disk) and lookup tables.
    pub memory_bytes: u64,
    /// It starts a node instead of being fused with the step before it. State and partitioning by key imply this.
    pub own_node: bool,
    /// Two equal steps over the same rows may run as one.
    pub shareable: bool,
    /// A replay of dead letters starts from a copy of the pipeline's committed state of this step.
    pub seeds_replay: bool,
}

impl Properties {
    /// A step that treats each row on its own and remembers nothing.
    pub const STATELESS: Self = Self {
        stateful: false,
        partitioning: Partitioning::Any,
        holds_rows: false,
        memory_bytes: 0,
        own_node: false,
        shareable: true,
        seeds_replay: false,
    };

    fn of_dedupe(keys: &[String]) -> Self {
        let partitioning = Partitioning::ByKey(keys.to_vec());
        Self { stateful: true, partitioning, own_node: true, seeds_replay: true, ..Self::STATELESS }
    }

    /// Whether the step starts a node. State is found by the name of its node, and rows are partitioned on edges.
    pub fn starts_node(&self) -> bool {
        self.own_node || self.stateful || self.partitioning != Partitioning::Any
    }
}

/// How the input of a step must be distributed over its subtasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Partitioning {
    /// Any subtask may take any row.
    Any,
    /// Rows that are equal in these columns go to the same subtask.
    ByKey(Vec<String>),
}

/// A step that is stored by keyword. Only its planner module and its operator interpret the settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Extension {
    /// Its key in manifests.
    pub keyword: String,
    /// Checked settings; secrets are references.
    pub settings: serde_json::Value,
    /// Its properties under these settings.
    pub properties: Properties,
}

pub(crate) const ONLY: &str = "only";
pub(crate) const FIRST: &str = "first";
pub(crate) const INCREMENTAL: &str = "incremental";
/// A setting of a running total: the ids of the aggregate calls in its checkpoint, in their order. It is set at a start, and never stored.
#[doc(hidden)]
pub const STORED_CALLS: &str = "storedCalls";

impl Extension {
    /// The settings as a `T`, which should deny unknown fields.
    ///
    /// # Errors
    /// `plan-mismatch` if they have another form.
    pub fn settings<T: DeserializeOwned>(&self) -> Result<T> {
        let separate = [crate::runs::SETTING, ONLY, INCREMENTAL, FIRST, STORED_CALLS];
        let read = match self.settings.as_object() {
            Some(all) if separate.iter().any(|key| all.contains_key(*key)) => {
                let own = all.iter().map(|(key, value)| (key.as_str(), value));
                T::deserialize(MapDeserializer::new(own.filter(|(key, _)| !separate.contains(key))))
            }
            _ => T::deserialize(&self.settings),
        };
        read.map_err(|error| {
            Error::runtime(codes::PLAN_MISMATCH, format!("the settings of `{}` cannot be read", self.keyword))
                .because(error)
                .help("compile the plan again with this version")
        })
    }
}

/// One column of a cast.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CastColumn {
    /// The column.
    pub name: String,
    /// Its new type.
    pub to: DataType,
}

/// One column of a mask.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MaskColumn {
    /// The column.
    pub name: String,
    /// How it is masked.
    pub method: MaskMethod,
}

/// How a value is masked. Null stays null.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MaskMethod {
    /// Text becomes this word, other types null.
    Redact {
        /// `***` by default.
        with: String,
    },
    /// SHA-256 (HMAC with a key) in hex of the value's text: equal values stay equal.
    Hash,
    /// All but the last `keep` characters become `*`; a value no longer than `keep` is masked entirely.
    Partial {
        /// Characters that stay.
        keep: u32,
    },
    /// Null.
    Nullify,
    /// `tok_` plus 22 characters of HMAC-SHA-256: equal values stay equal, and guessing needs the key.
    Tokenize,
}

/// Parses a text column into typed columns.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Parse {
    /// The text column.
    pub column: String,
    /// Its format.
    pub format: ParseFormat,
    /// Output columns, in order. They replace columns of the same name; others are appended.
    pub fields: Vec<FieldRef>,
    /// Whether to keep the text column.
    pub keep: bool,
}

/// The format of a text column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ParseFormat {
    /// A JSON object; fields by name, missing is null.
    Json,
    /// One CSV record; fields by position.
    Csv {
        /// One ASCII character.
        delimiter: char,
    },
    /// Named groups of a regular expression.
    Regex {
        /// The pattern.
        pattern: String,
    },
    /// `a=1 b="x y"`.
    KeyValue {
        /// Between pairs.
        pair: String,
        /// Between key and value.
        separator: String,
    },
}

/// Flattens structs or explodes a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Flatten {
    /// Struct columns become columns `parent<separator>child`, at all depths.
    Structs {
        /// Which struct columns; empty means all.
        columns: Vec<String>,
        /// `_` by default.
        separator: String,
    },
    /// One row for each element of a list column; a null or empty list gives one row with null.
    Explode {
        /// The list column; the element takes its name.
        column: String,
    },
}

/// One rule of a validate step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rule {
    /// Name, part of the dead letter's message.
    pub name: String,
    /// Boolean SQL; false breaks the rule, null does not.
    pub expr: String,
}

/// What happens to a row that breaks a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnFail {
    /// To the dead letters.
    Dlq,
    /// Dropped on purpose, and counted.
    Drop,
    /// The pipeline stops.
    Fail,
}

/// What happens to a row without a match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnMiss {
    /// Kept, with nulls.
    Keep,
    /// Dropped on purpose, and counted.
    Drop,
    /// To the dead letters.
    Dlq,
    /// The pipeline stops.
    Fail,
}

/// How the looked-up columns are added to the row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LookupResult {
    /// As columns beside the row's own, replacing those of the same name.
    Merge,
    /// As one struct column of this name.
    Nest(String),
    /// As columns with this prefix.
    Prefix(String),
}

/// Enriches rows from a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LookupStep {
    /// Name of the lookup in the plan.
    pub table: String,
    /// `(row's column, table's column)`: all must be equal. Null matches nothing.
    pub on: Vec<(String, String)>,
    /// `(output name before prefix, table's column)`.
    pub select: Vec<(String, String)>,
    /// Rows without a match.
    pub on_miss: OnMiss,
    /// How the columns are added to the row.
    pub result: LookupResult,
}

/// Keeps the first row of each key within an event-time window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Dedupe {
    /// Key columns. Null is treated as an ordinary value.
    pub keys: Vec<String>,
    /// Event-time column, microseconds UTC.
    pub event_time: String,
    /// A row is a duplicate if an equal key passed within this distance in event time, in either direction.
    /// Keys expire once the watermark passes their window.
    pub within_ms: u64,
    /// Maximum keys per subtask. Beyond it the pipeline stops, since evicting keys would pass duplicates.
    pub max_keys: u64,
}

/// Keeps the first row of each key, and never forgets a key: the settings of the [`Extension`] `dedupe`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DedupeByKey {
    /// Key columns. Null is treated as an ordinary value.
    pub keys: Vec<String>,
    /// Maximum keys per subtask. Beyond it the pipeline stops.
    pub max_keys: u64,
}

impl From<DedupeByKey> for Op {
    fn from(by_key: DedupeByKey) -> Self {
        Op::extension("dedupe", &by_key, Properties::of_dedupe(&by_key.keys))
    }
}
