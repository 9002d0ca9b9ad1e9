//! Optional traits of connectors that keep a copy of another system, and what `verify` reads from both sides.

use std::collections::BTreeMap;

use arrow_schema::{DataType, Field, Schema};
use async_trait::async_trait;
use serde_json::Value;

use crate::connector::Registry;
use crate::plan::{Node, NodeInput, NodeOutput, Plan, SinkPlan, SourcePlan};
use crate::sink::SinkRequest;
use crate::step::{OnFail, Op};
use crate::{PipelineId, Result};

/// The name of the `validate` rule that the planner puts between a change stream and a step that can only add rows.
pub const INSERTS_ONLY: &str = "changes-as-rows";

/// The column in which an update lists, as a JSON array, the columns that it leaves unchanged and has no value for.
/// A delete of an update's old row lists all unchanged columns, and has no effect if they include the key.
///
/// A source's full schema has it if a sink applies the changes, and its rows have it if they reach only such sinks.
pub fn unchanged_columns() -> Field {
    let meaning = [("conveyor.missing".to_owned(), "unchanged".to_owned())];
    Field::new(crate::changes::MISSING, DataType::Utf8View, true).with_metadata(meaning.into())
}

/// A source whose data can be copied.
#[async_trait]
pub trait ReplicaSource: Send + Sync {
    /// Whether its rows are changes of tables, with the columns `_change` and `_table`.
    fn reads_changes(&self, _config: &Value) -> bool {
        false
    }

    /// Whether its changes of a table arrive in one order, even if they come from several splits.
    fn has_one_log(&self) -> bool {
        false
    }

    /// Whether it honors [`SchemaFact::KEEPS_REJECTED`](crate::facts::SchemaFact::KEEPS_REJECTED).
    fn marks_rejected(&self, _config: &Value) -> bool {
        false
    }

    /// Whether a query can name its tables: see [`queried_tables`](crate::source::DiscoverRequest::queried_tables).
    fn offers_tables(&self, _config: &Value) -> bool {
        false
    }

    /// Completes the settings for the discovery of a source whose tables a query names, so that the manifest need not list them.
    fn offer_all_tables(&self, _config: &mut Value) {}

    /// The database's own answer to the query of a result; `None` if it does not have all the tables.
    /// Each source comes with the name that the query has for its one table, unless the query names the tables themselves.
    /// The answer gets the name, the key and the columns of the result.
    ///
    /// # Errors
    /// If the system cannot be reached, or rejects the query.
    async fn answer(
        &self,
        _sources: &[(Option<String>, &SourcePlan)],
        _query: &str,
        _result: (&Table, &Schema),
    ) -> Result<Option<Box<dyn TableReader>>> {
        Ok(None)
    }

    /// For a connection test: checks that the system of one source has room for all these sources, given by name and settings.
    ///
    /// # Errors
    /// If it has not, or cannot be reached.
    async fn check_capacity(&self, _config: &Value, _all: &[(&str, &Value)]) -> Result<()> {
        Ok(())
    }

    /// After an edit: frees what a source of the previous plan holds in its system, unless a source of the `plan` uses it.
    /// Returns a warning about what stays.
    async fn release(&self, _previous: &SourcePlan, _plan: &Plan) -> Option<String> {
        None
    }

    /// Whether it fills [`unchanged_columns`] if the plan has that column.
    fn omits_unchanged_values(&self, _config: &Value) -> bool {
        false
    }

    /// The tables that it selects; `None` if it reads anything but whole tables.
    ///
    /// # Errors
    /// If the system cannot be reached, or a permission is missing.
    async fn tables(&self, _config: &Value) -> Result<Option<Vec<Box<dyn TableReader>>>> {
        Ok(None)
    }

    /// Makes the pipeline read a table again, and replace its copy. Returns whether the connector can do that.
    ///
    /// # Errors
    /// As for [`ReplicaSource::tables`].
    async fn copy_again(&self, _pipeline: &PipelineId, _source: &SourcePlan, _table: &Table) -> Result<bool> {
        Ok(false)
    }
}

/// What [`ReplicaSink::changed_default`] finds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedDefault {
    /// The name of the setting.
    pub setting: &'static str,
    /// Its earlier default, as a manifest has it.
    pub earlier: &'static str,
    /// Its default today.
    pub current: &'static str,
    /// What today's default would do.
    pub effect: String,
}

/// A sink that can keep a copy.
#[async_trait]
pub trait ReplicaSink: Send + Sync {
    /// For `plan`: says where the existing target cannot give the sink's delivery guarantee.
    ///
    /// # Errors
    /// If the system cannot be reached.
    async fn weaker_guarantee(&self, _request: &SinkRequest) -> Result<Option<String>> {
        Ok(None)
    }

    /// A setting whose default would write other values than an earlier release has. `given` are the settings of the manifest, and
    /// `stored` those of that release's plan.
    ///
    /// # Errors
    /// If the system has to be asked, and cannot be reached.
    async fn changed_default(
        &self,
        _request: &SinkRequest,
        _given: &Value,
        _stored: &Value,
    ) -> Result<Option<ChangedDefault>> {
        Ok(None)
    }

    /// A warning for each column whose values the existing table may not hold exactly.
    async fn narrower_columns(&self, _request: &SinkRequest) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Adds what it needs of its only source to the settings that it is opened with. The result is never stored.
    /// `is_copy` says whether that is a [`copied_source`].
    fn add_source(&self, _config: &mut Value, _source: &SourcePlan, _is_copy: bool) {}

    /// Columns that replace those of [`key_columns`](crate::sink::TargetInfo::key_columns) for such rows.
    fn ordered_by(&self, _config: &Value, _schema: &Schema) -> Option<Vec<String>> {
        None
    }

    /// Whether it keeps the stored values of [`unchanged_columns`].
    fn keeps_unchanged_values(&self, _config: &Value) -> bool {
        false
    }

    /// The boolean column that makes it delete a row's key, if it does not go by `_change`.
    fn deletion_column(&self, _config: &Value) -> Option<String> {
        None
    }

    /// Whether it applies the changes of a result without a key, by finding the rows that equal a deleted one.
    fn deletes_equal_rows(&self, _config: &Value) -> bool {
        false
    }

    /// What it needs when a separate table is altered.
    fn migration(&self, _config: &Value) -> crate::changes::Migration {
        crate::changes::Migration::Rebuild
    }

    /// The rows of its result, in the form of [`ReplicaSource::answer`]; `None` if it cannot read them.
    ///
    /// # Errors
    /// If the system cannot be reached, or the target is missing.
    async fn result(&self, _request: &SinkRequest) -> Result<Option<Box<dyn TableReader>>> {
        Ok(None)
    }

    /// The settings that decide how a key is encoded. After they change, the sink cannot replace or delete its earlier rows.
    fn key_form(&self, _config: &Value) -> Value {
        Value::Null
    }

    /// The digest of the source that the last cutover has recorded. A `new` one replaces it first.
    ///
    /// # Errors
    /// If the system cannot be reached, or a permission is missing.
    async fn cutover_digest(&self, _request: &SinkRequest, _new: Option<&str>) -> Result<Option<String>> {
        Ok(None)
    }

    /// The copy of each table, if it exists; `None` if these settings do not make a copy of each.
    ///
    /// # Errors
    /// If the system cannot be reached, or a permission is missing.
    async fn copies(
        &self,
        _request: &SinkRequest,
        _originals: &[&Table],
    ) -> Result<Option<Vec<Option<Box<dyn TableReader>>>>> {
        Ok(None)
    }
}

/// Whether a node is a sink that applies changes to a table.
pub fn applies_changes(node: &Node, registry: &Registry) -> bool {
    let NodeOutput::Sink(sink) = &node.output else { return false };
    let replica =
        registry.sinks.get(sink.connector.as_str()).and_then(|connector| connector.replica_support());
    replica.is_some_and(|replica| replica.keeps_unchanged_values(&sink.config))
}

/// Whether a sink can update and delete the rows of a result that it has written under an earlier plan.
pub fn continues_result(before: &Plan, sink: &SinkPlan, registry: &Registry) -> bool {
    let key_form = |sink: &SinkPlan| {
        Some(registry.sinks.get(sink.connector.as_str())?.replica_support()?.key_form(&sink.config))
    };
    before.sinks().any(|(old, was)| {
        was.name == sink.name
            && crate::relational::is_keyed_result(&old.schema)
            && registry.same_target(was, sink)
            && key_form(was) == key_form(sink)
    })
}

/// The source whose rows, and no others, are all meant to leave `node` unchanged.
pub fn copied_source<'a>(plan: &'a Plan, node: &'a Node) -> Option<&'a SourcePlan> {
    let keeps_rows = |op: &Op| {
        matches!(op, Op::RateLimit { .. } | Op::Validate { on_fail: OnFail::Dlq | OnFail::Fail, .. })
    };
    if !node.steps.iter().all(|step| keeps_rows(&step.op)) {
        return None;
    }
    match (&node.input, plan.inputs(node.id).collect::<Vec<_>>().as_slice()) {
        (NodeInput::Source(source), _) => {
            let is_whole = source.projection.len() == source.full_schema.fields().len();
            (is_whole && source.predicate.all.is_empty()).then_some(&**source)
        }
        (_, [edge]) if edge.when.is_none() && edge.schema == plan.node(edge.from).schema => {
            copied_source(plan, plan.node(edge.from))
        }
        _ => None,
    }
}

/// A table's definition.
#[derive(Debug, Clone, Default, serde::Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Table {
    /// Its schema or database.
    pub schema: String,
    /// Its name there.
    pub name: String,
    /// Each column with its type.
    pub columns: BTreeMap<String, String>,
    /// The columns that the database computes.
    pub generated: Vec<String>,
    /// The columns that identify a row; empty if none do.
    pub key: Vec<String>,
    /// Of a copy: it has types and a key of its own, and needs no generated columns.
    pub converted: bool,
    /// What an application relies on apart from rows and types, by a description such as `the default of status`.
    pub properties: BTreeMap<String, String>,
    /// Further definitions, which only the same connector reads.
    pub details: Value,
    /// Of a copy: how those differ from the original's.
    pub differences: Vec<String>,
    /// Of a copy: the statements that give it the original's definitions. Those of all tables must run in the order of their numbers.
    pub statements: Vec<(u8, String)>,
}

/// What is compared of two tables.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Selection {
    /// The columns of a row.
    pub columns: Vec<String>,
    /// The columns of its key.
    pub key: Vec<String>,
    /// Columns with another type on each side. Their numbers are written without trailing zeros, and their JSON as `jsonb` does.
    pub normalized: Vec<String>,
}

/// Summarizes rows, in whatever order they are read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checksum {
    /// Their number.
    pub rows: u64,
    /// The sum of the first eight bytes of their hashes, each as a signed big-endian integer.
    pub sum: i128,
}

/// Reads one side of a comparison.
///
/// The text of a row or key is that of a PostgreSQL record, such as `(1,"a b",)`, and its hash is the SHA-256 of that text
/// in UTF-8. The first two bytes of a key's hash are its *range*, so ranges are even and need no common sort order.
#[async_trait]
pub trait TableReader: Send + Sync {
    /// The definition.
    fn table(&self) -> &Table;

    /// The checksum of each range that has rows.
    ///
    /// # Errors
    /// If not all rows can be read.
    async fn ranges(&self, selection: &Selection) -> Result<BTreeMap<u16, Checksum>>;

    /// The checksum of each key in these ranges. A key of over 200 characters is cut there, and gets `...` and its hash in hex.
    ///
    /// # Errors
    /// If not all rows can be read.
    async fn keys(&self, selection: &Selection, ranges: &[u16]) -> Result<BTreeMap<String, Checksum>>;
}
