//! Object definitions as parsed from manifests: typed and with source locations, but not yet resolved.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::FieldRef;
use conveyor_model::connector::Registry;
use conveyor_model::credit::Capacity;
use conveyor_model::plan::{Delivery, DlqPlan, EventTime, Mode, Retry, Wishes};

use super::behaviour;
use crate::diagnostic::{At, Located};
use crate::schemas::Draft;
use crate::steps::Definition;
use crate::steps::merge::MergeDef;
use crate::yaml::Node;

#[derive(Debug, Clone)]
pub(crate) struct ConnectorDef {
    pub(crate) name: String,
    pub(crate) config: serde_json::Value,
    pub(crate) at: At,
}

#[derive(Debug, Clone)]
pub(crate) struct SourceDef {
    pub(crate) name: Located<String>,
    /// `None` when no known connector is named.
    pub(crate) connector: Option<ConnectorDef>,
    pub(crate) declared: Vec<FieldRef>,
    pub(crate) declared_at: At,
    pub(crate) schema_ref: Option<Reference>,
    pub(crate) event_time: Option<Located<EventTime>>,
    /// Its `eventTime` has `allowedLateness`.
    pub(crate) sets_lateness: bool,
    /// The location of `otherFields: keep`.
    pub(crate) keeps_other_fields: Option<At>,
    /// A query can name its tables.
    pub(crate) offers_tables: bool,
    /// The names in queries that may be its tables.
    pub(crate) queried: Vec<String>,
    pub(crate) parallelism: Option<u32>,
    pub(crate) retry: Option<Retry>,
}

#[derive(Debug, Clone)]
pub(crate) struct SinkDef {
    pub(crate) name: Located<String>,
    pub(crate) connector: Option<ConnectorDef>,
    /// Name of a Sink object whose connector is used.
    pub(crate) refers: Option<Located<String>>,
    pub(crate) schema_ref: Option<Reference>,
    pub(crate) from: Vec<Located<String>>,
    pub(crate) when: Option<Located<String>>,
    /// The location of `otherwise`, if the sink takes the rows that no other sink does.
    pub(crate) otherwise: Option<At>,
    /// A test has added the sink for the rows of a step. It takes no rows away from a sink with `otherwise`.
    pub(crate) is_tap: bool,
    pub(crate) capacity: Option<Capacity>,
    pub(crate) parallelism: Option<u32>,
    pub(crate) retry: Option<Retry>,
}

#[derive(Debug, Clone)]
pub(crate) struct LookupDef {
    pub(crate) name: Located<String>,
    pub(crate) connector: Option<ConnectorDef>,
    pub(crate) declared: Vec<FieldRef>,
    pub(crate) schema_ref: Option<Reference>,
    pub(crate) refresh_ms: Option<u64>,
    /// For a service without a `schema`: the step that its name stands for, which sends it whole rows.
    pub(crate) as_step: Option<TransformDef>,
}

#[derive(Debug, Clone)]
pub(crate) struct TransformDef {
    pub(crate) steps: Vec<StepDef>,
    /// It has a connector instead of `steps`, which is its only step.
    pub(crate) is_remote: bool,
    /// For the steps that have none of their own.
    pub(crate) parallelism: Option<Located<u32>>,
}

/// A reference by name, or an inline object.
#[derive(Debug, Clone)]
pub(crate) enum Named<T> {
    Name(Located<String>),
    Inline(T),
}

#[derive(Debug, Clone)]
pub(crate) struct PipelineDef {
    pub(crate) namespace: String,
    pub(crate) name: Located<String>,
    pub(crate) enabled: bool,
    /// For sources and sinks without a `retry`.
    pub(crate) retry: Retry,
    pub(crate) mode: Mode,
    pub(crate) delivery: Delivery,
    pub(crate) checkpoint_ms: u64,
    /// Empty if it is not set.
    pub(crate) later_runs: String,
    pub(crate) settings: behaviour::Settings,
    pub(crate) strict_sources: Vec<Located<String>>,
    pub(crate) trash_keep_ms: Option<u64>,
    pub(crate) time_zone: Option<Located<String>>,
    pub(crate) parallelism: Option<u32>,
    pub(crate) sources: Vec<Named<SourceDef>>,
    pub(crate) merge: Option<Located<MergeDef>>,
    pub(crate) steps: Vec<StepDef>,
    pub(crate) sinks: Vec<Named<SinkDef>>,
    pub(crate) effects: Vec<SourceDef>,
    pub(crate) dlq: DlqPlan,
    /// The Sink object that also gets the dead letters.
    pub(crate) dlq_sink: Option<Located<String>>,
    pub(crate) placement: Wishes,
    /// It has errors: it is type-checked as far as possible, but never yields a plan.
    pub(crate) broken: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct StepDef {
    /// It says `changes: rows`.
    pub(crate) changes_are_rows: bool,
    pub(crate) capacity: Option<Capacity>,
    pub(crate) name: Option<Located<String>>,
    pub(crate) from: Vec<Located<String>>,
    pub(crate) parallelism: Option<Located<u32>>,
    pub(crate) at: At,
    /// Its keyword.
    pub(crate) kind: &'static str,
    pub(crate) body: Arc<dyn Definition>,
}

/// Kind, namespace and name of an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    /// `Source`, `Transform`, `Lookup`, `Sink` or `Pipeline`.
    pub kind: &'static str,
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
}

/// A `schemaRef`.
#[derive(Debug, Clone)]
pub(crate) struct Reference {
    pub(crate) name: String,
    /// 0 for the active one.
    pub(crate) version: u64,
    pub(crate) at: At,
}

/// The documents of the kind Schema, by name.
pub(crate) type Drafts = BTreeMap<String, Located<Draft>>;

/// A Test as it was set aside.
#[derive(Debug)]
pub(crate) struct Unchecked {
    pub(crate) namespace: String,
    pub(crate) name: Located<String>,
    pub(crate) spec: Node,
}

/// Definitions by namespace and name.
pub(crate) type ByName<T> = BTreeMap<(String, String), T>;

/// The objects that a pipeline can refer to by name.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub(crate) sources: ByName<SourceDef>,
    pub(crate) sinks: ByName<SinkDef>,
    pub(crate) lookups: ByName<LookupDef>,
    pub(crate) transforms: ByName<TransformDef>,
    pub(crate) drafts: Drafts,
    /// The connectors with which the documents were read.
    pub(crate) registry: Registry,
}
