//! What a sink connector says about its destination and its output.

use serde_json::Value;

use super::{Held, Product};

/// What the settings say about a sink's destination.
#[derive(Debug, Clone, Default)]
pub struct TargetInfo {
    /// Identifies the destination, however it is reached: a table and its server, but no password. Rows committed for one destination
    /// never go to another. `None` stands for the setting `path` or, without one, for all settings but secrets.
    pub identity: Option<Value>,
    /// Where users find the rows, in a few words and without secrets.
    pub description: Option<String>,
    /// Columns by which the destination updates rows. Rows with equal keys reach one subtask, in source order.
    pub key_columns: Vec<String>,
    /// One subtask must see all rows in source order, because the effect of a row depends on rows with other keys.
    pub serial: bool,
    /// Memory that a subtask holds for itself.
    pub memory_estimate: Held,
    /// Settings that are overridden when dead letters are replayed into the same destination.
    pub replay_overrides: Vec<(&'static str, Value)>,
    /// Where the parts of a job's output are until its end assembles them. Continues "rows committed so far stay in the old target, ".
    pub parts_location: Option<&'static str>,
}

/// What a sink makes of rows with a given schema.
#[derive(Debug, Clone, Default)]
pub struct OutputInfo {
    /// What it writes, so that the planner can detect loops and sinks that overwrite each other.
    pub product: Option<Product>,
    /// The destination stores column types, so a column keeps its type from run to run.
    pub stores_types: bool,
    /// What the parts of a job's output must have in common for its end to assemble them. `None` if nothing is assembled.
    pub parts_layout: Option<Value>,
}
