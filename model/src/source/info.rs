//! What a source connector says about itself and its data.

use serde_json::Value;

/// What holds for a source connector, whatever its settings.
#[derive(Debug, Clone, Copy, Default)]
pub struct SourceCapabilities {
    /// It reads the process's standard input, which only one source can do.
    pub reads_stdin: bool,
    /// The columns come from a catalog, so each start follows it. Otherwise they stay as they were inferred at the first start.
    pub schema_from_catalog: bool,
    /// Rows with the same key can reach different subtasks although the data is ordered, as with the ranges of a file. Before a sink
    /// that needs the order, such a source gets one subtask unless it sets `parallelism`.
    pub spreads_keys: bool,
}

/// What the settings say about the data that a source reads.
#[derive(Debug, Clone, Default)]
pub struct InputInfo {
    /// Identifies the data, however it is reached: a renamed source with the same identity would read the same rows again. `None`
    /// stands for the setting `path` or, without one, for all settings but secrets.
    pub identity: Option<Value>,
    /// Columns are matched by name, so the planner may keep the column order of an earlier run.
    pub matches_columns_by_name: bool,
}
