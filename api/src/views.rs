//! Request bodies, plans and their changes, and the OpenAPI schemas of the model's types.

use conveyor_model::facts::{EdgeName, EdgeRole};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

/// The largest integer that every JSON parser represents exactly.
pub const MAX_NUMBER: u64 = (1 << 53) - 1;

/// A pipeline's lifecycle phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// Planned, not started.
    Pending,
    /// Tasks are running.
    Running,
    /// Paused by a user or by the dead-letter ratio limit.
    Paused,
    /// Sources have stopped; rows in flight are being finished.
    Draining,
    /// Running, but epochs keep failing.
    Degraded,
    /// Stopped by an error.
    Failed,
    /// A job that has committed its last epoch.
    Finished,
}

/// One page of a list.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Page<T> {
    /// The items.
    pub items: Vec<T>,
    /// For the next page; absent on the last one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// Kinds of objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    /// Sources, which rows are read from.
    Source,
    /// Steps, which transform rows.
    Step,
    /// Lookup tables, which steps query.
    Lookup,
    /// Sinks, which rows are written to.
    Sink,
}

/// An object that pipelines are made of.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanObject {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// What it does: the connector's name, or the kind of step.
    #[serde(rename = "type")]
    pub type_name: String,
    /// Pipelines that use it, as `namespace/name`.
    pub used_by: Vec<String>,
}

/// What changes from one plan to the next.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(bound = "")]
pub struct Changes<A = ChangeAction, V = Verdict> {
    /// Objects to add, including the new halves of replacements.
    pub to_add: u64,
    /// Objects to change.
    pub to_change: u64,
    /// Objects to destroy, including the old halves of replacements.
    pub to_destroy: u64,
    /// Changed objects.
    #[schema(value_type = Vec<ObjectChange>)]
    pub objects: Vec<ObjectChange<A>>,
    /// What happens to a piece of state.
    #[schema(value_type = Vec<StateChange>)]
    pub state: Vec<StateChange<V>>,
    /// What would be lost, a sentence each; applied only with `acceptStateLoss`.
    pub state_loss: Vec<String>,
}

impl Default for Changes {
    fn default() -> Self {
        Self { to_add: 0, to_change: 0, to_destroy: 0, objects: vec![], state: vec![], state_loss: vec![] }
    }
}

/// The change of one object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(bound = "")]
pub struct ObjectChange<A = ChangeAction> {
    /// `pipeline`, `source`, `step`, `lookup` or `sink`.
    pub kind: String,
    /// Name; for a step its id.
    pub name: String,
    /// What happens to it.
    #[schema(value_type = ChangeAction)]
    pub action: A,
    /// Which fields, for `change` and `replace`.
    pub fields: Vec<FieldChange>,
}

/// What happens to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeAction {
    /// It is new.
    Add,
    /// Its settings change.
    Change,
    /// It is removed.
    Destroy,
    /// A different object takes its name.
    Replace,
}

/// One field before and after.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FieldChange {
    /// `config.path`.
    pub path: String,
    /// Before; absent if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub before: Option<serde_json::Value>,
    /// After; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<serde_json::Value>,
}

/// The effect of a change on one piece of state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(bound = "")]
pub struct StateChange<V = Verdict> {
    /// The kind of its owner: a source, a step or a sink.
    pub kind: String,
    /// Its name.
    pub name: String,
    /// `positions of the source flights`.
    pub what: String,
    /// What becomes of it.
    #[schema(value_type = Verdict)]
    pub verdict: V,
    /// Why, and what would be lost.
    pub reason: String,
}

/// What happens to a piece of state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// Used as it is.
    Keep,
    /// Used under new settings.
    Migrate,
    /// Started afresh.
    Rebuild,
    /// Lost.
    Drop,
}

/// An error or warning about a manifest.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// `error` or `warning`.
    pub severity: String,
    /// Stable code.
    pub code: String,
    /// One sentence.
    pub message: String,
    /// Line in the manifest, from 1.
    pub line: u64,
    /// Column in characters, from 1.
    pub column: u64,
    /// Length of the affected text, in characters.
    pub length: u64,
    /// The line, without secrets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snippet: Option<String>,
    /// The field.
    pub path: String,
    /// What to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub help: Option<String>,
}

/// The result of a dry run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DryRun {
    /// Each pipeline of the manifest, at its current version.
    pub pipelines: Vec<AppliedPipeline>,
}

/// Manifests to plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PlanBody {
    /// YAML documents.
    #[schema(
        example = "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: orders}\nspec:\n  mode: job\n  source: {name: in, generator: {rows: 1000}}\n  sink: {name: out, blackhole: {}}\n"
    )]
    pub manifest: String,
}

/// A manifest to apply.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApplyBody {
    /// YAML documents: the pipeline and the objects that it names. Other pipelines among them are left alone.
    #[schema(
        example = "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {name: orders}\nspec:\n  mode: job\n  source: {name: in, generator: {rows: 1000}}\n  sink: {name: out, blackhole: {}}\n"
    )]
    pub manifest: String,
    /// Proceed even if state would be lost.
    #[serde(default)]
    pub accept_state_loss: bool,
    /// Discard all progress and start over. This may remove earlier output, and does so by default in a job.
    #[serde(default)]
    pub reset: bool,
    /// If set, the manifest must compile to a plan with this `planSha256`, as returned by `POST /v1/plan`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan_sha256: Option<String>,
}

/// A rollback request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RollbackBody {
    /// Version of the plan, as `history` shows it.
    #[schema(minimum = 1, maximum = 9007199254740991u64, example = 1)]
    #[serde(deserialize_with = "whole")]
    pub version: u64,
    /// Proceed even if state would be lost.
    #[serde(default)]
    pub accept_state_loss: bool,
    /// Discard all progress and start over. This may remove earlier output, and does so by default in a job.
    #[serde(default)]
    pub reset: bool,
}

/// What applying a manifest did, or would do.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(bound = "")]
pub struct AppliedPipeline<P = conveyor_model::log::Phase, A = ChangeAction, V = Verdict> {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// Version of the plan now.
    pub version: u64,
    /// Version of the plan that the changes start from, 0 for none.
    pub from_version: u64,
    /// The pipeline's phase; absent if it does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Phase>)]
    pub phase: Option<P>,
    /// SHA-256 in hex of the plan that the manifest compiles to.
    pub plan_sha256: String,
    /// What changed.
    #[schema(value_type = Changes)]
    pub changes: Changes<A, V>,
    /// The typed plan as text.
    pub explanation: String,
    /// The same, with each step's column changes instead of whole schemas. First-release routers omit it.
    #[serde(default)]
    pub summary: String,
    /// Warnings about the manifest.
    pub warnings: Vec<Finding>,
    /// Set if the manifest has no plan yet. The hash, the changes and the texts are empty then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<crate::objects::Waiting>,
}

/// The plan of a pipeline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanDocument {
    /// Version, from 1.
    pub version: u64,
    /// The plan as it is stored: nodes, edges, schemas. References to secrets, never secrets.
    #[schema(value_type = Object)]
    pub plan: serde_json::Value,
    /// Object store of the cluster: a folder or a URL.
    pub store: String,
    /// The location of its dead letters: a folder or a URL.
    pub dead_letters: String,
    /// Manifest of the newest committed epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub committed: Option<ObjectName>,
    /// The last epoch before the pipeline was reset; absent if it never was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forgotten: Option<u64>,
    /// An id that distinguishes the pipeline from namesakes in other clusters and is recorded in its dead
    /// letters. Absent until it has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<String>,
    /// The folder against which the router resolves relative paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
}

/// Parts of the plan that can be read even if a newer router wrote it.
impl PlanDocument {
    /// Whether the pipeline ends when its sources do.
    pub fn is_job(&self) -> bool {
        self.plan["mode"] == "job"
    }

    /// The names of its edges, except those for combined rows.
    pub fn edge_names(&self) -> Vec<&str> {
        let edges = self.plan["edges"].as_array().into_iter().flatten();
        edges
            .filter_map(|edge| edge["name"].as_str())
            .filter(|name| EdgeName::parse(name).role != EdgeRole::Partial)
            .collect()
    }
}

/// An object in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectName {
    /// Its key.
    pub key: String,
    /// SHA-256 of its bytes in hex.
    pub sha256: String,
}

/// Dead letters of one node and code.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetterCount {
    /// Name of the node in the plan.
    pub node: String,
    /// Why, as a stable code.
    pub code: String,
    /// Number of rows since the pipeline's tasks last started or, if none are running, in all committed
    /// epochs.
    pub rows: u64,
}

/// The kind of a history entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum What {
    /// A new plan version.
    Plan,
    /// A new incarnation.
    Start,
    /// The phase or its reason changed.
    Phase,
    /// Progress was discarded.
    Reset,
    /// It came from a backup.
    Restore,
}

/// Rows and bytes that went through a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RowCounters {
    /// Rows read or received.
    pub rows_in: u64,
    /// Rows emitted, or written by a sink.
    pub rows_out: u64,
    /// Rows that became dead letters here.
    pub dead_letters: u64,
    /// Rows dropped on purpose.
    pub filtered: u64,
    /// Rows added by steps that turn one row into several.
    pub expanded: u64,
    /// Bytes read from or written to external systems.
    pub bytes: u64,
    /// The subset of `filtered` that matched no step or sink. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmatched: Option<u64>,
    /// Rows that came too late for `dedupe` to check them. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchecked: Option<u64>,
    /// Values whose key, member or column is not in a source's inferred schema. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped_values: Option<u64>,
    /// Rows that `aggregate`, `top` or `join` took into their state. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folded: Option<u64>,
    /// Rows and dead letters that those steps made from their state. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub produced: Option<u64>,
    /// The subset of `deadLetters` and `filtered` that was too late for them. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late: Option<u64>,
}

/// A router to add.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RouterBody {
    /// Its id, never used before.
    #[schema(minimum = 1, maximum = 9007199254740991u64)]
    #[serde(deserialize_with = "whole")]
    pub id: u64,
    /// `host:port` of its gRPC service.
    #[schema(pattern = r"^(\[[0-9a-f:.]{2,45}\]|[A-Za-z0-9.-]{1,253}):[0-9]{1,5}$", max_length = 260)]
    #[serde(deserialize_with = "address")]
    pub address: String,
}

/// A number from 1 to [`MAX_NUMBER`]. For JSON `7.0` is the same as `7`.
fn whole<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
    let number = serde_json::Number::deserialize(from)?;
    let float = || number.as_f64().filter(|f| f.fract() == 0.0 && (1.0..=MAX_NUMBER as f64).contains(f));
    let whole = number.as_u64().or_else(|| float().map(|f| f as u64));
    whole
        .filter(|n| (1..=MAX_NUMBER).contains(n))
        .ok_or_else(|| D::Error::custom(format!("not a whole number from 1 to {MAX_NUMBER}")))
}

/// `host:port` or `[address]:port`.
fn address<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let text = String::deserialize(from)?;
    let fits = text.rsplit_once(':').is_some_and(|(host, port)| {
        let within = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let hex = |b: u8| b.is_ascii_digit() || (b'a'..=b'f').contains(&b) || b == b':' || b == b'.';
        let name = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'.';
        let host = match within {
            Some(address) => (2..=45).contains(&address.len()) && address.bytes().all(hex),
            None => (1..=253).contains(&host.len()) && host.bytes().all(name),
        };
        host && (1..=5).contains(&port.len()) && port.bytes().all(|b| b.is_ascii_digit())
    });
    if fits { Ok(text) } else { Err(D::Error::custom("not host:port")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(id: &str, address: &str) -> Option<RouterBody> {
        serde_json::from_str(&format!(r#"{{"id": {id}, "address": "{address}"}}"#)).ok()
    }

    #[test]
    fn numbers_are_whole_and_fit_everywhere() {
        for (text, number) in [("1", 1), ("7.0", 7), ("1e3", 1000), ("9007199254740991", MAX_NUMBER)] {
            assert_eq!(body(text, "a:1").map(|b| b.id), Some(number), "{text}");
        }
        for text in ["0", "-1", "1.5", "9007199254740992", "1e300", "\"1\"", "true", "null"] {
            assert_eq!(body(text, "a:1"), None, "{text}");
        }
    }

    #[test]
    fn addresses_have_host_and_port() {
        for text in ["a:1", "router-1.example:65535", "10.0.0.1:80", "[::1]:7070"] {
            assert!(body("1", text).is_some(), "{text}");
        }
        for text in ["", "a", "a:", ":1", "a b:1", "a:123456", "a:x", "[]:1", "[::1:7070", "http://a:1"] {
            assert!(body("1", text).is_none(), "{text}");
        }
    }
}
