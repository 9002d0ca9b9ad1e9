//! The settings of a Python step that the planner and the engine read (ADR 51).

use serde_json::Value;

/// The name of the function. A service has none.
pub const FUNCTION: &str = "function";
/// What the function is called on.
pub const PER: &str = "per";
/// The value of [`PER`] with which the function gets batches with `_row`, as other services do.
pub const INDEXED_BATCH: &str = "indexed-batch";
/// The columns that identify a group.
pub const GROUP_BY: &str = "groupBy";
/// Set by the planner if the rows arrive sorted by [`GROUP_BY`].
pub const SORTED: &str = "sorted";

/// Set in the run that reads the first rows for a later function, to an id of that run.
pub const SAMPLE_RUN: &str = "sampleRun";

/// The value of [`PER`]. `None` if the function gets batches with `_row`, as other services do.
pub fn per(config: &Value) -> Option<&str> {
    let implied =
        if config[GROUP_BY].is_null() { config["takes"].as_str().map(|_| "auto") } else { Some("group") };
    config[PER].as_str().or(implied).filter(|per| *per != INDEXED_BATCH)
}

/// Whether these are the settings of a Python step, and none of them says what it is called on.
pub fn has_default_call(config: &Value) -> bool {
    !config[FUNCTION].is_null() && [PER, GROUP_BY, "takes"].iter().all(|setting| config[setting].is_null())
}

/// The key of the groups that the function must get whole, which is empty for the whole input. `None` if any rows may form a call.
pub fn group_key(config: &Value) -> Option<Vec<&str>> {
    let key = config[GROUP_BY].as_array().into_iter().flatten().filter_map(Value::as_str);
    matches!(per(config), Some("group" | "input")).then(|| key.collect())
}
