//! What the planner can use a connector for, beyond reading and writing rows.

use serde_json::Value;

use super::files::Files;

/// A connector's abilities in one role. The functions get its settings as a plan holds them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Abilities {
    /// Whether a sink sends the identity of each row, by which the receiver drops repeats. By default it does not.
    pub sends_identities: fn(&Value) -> bool,
    /// Whether a sink that gets changes can delete a row by its key. By default it can.
    pub deletes_by_key: fn(&Value) -> bool,
    /// The cluster itself serves the clients of this source.
    pub serves_clients: bool,
    /// The settings with which a source makes up exactly one row.
    pub one_row: Option<Value>,
    /// The settings with which a sink prints the result of a script.
    pub prints: Option<Value>,
    /// It reads or writes files by their paths.
    pub files: Option<&'static dyn Files>,
}

impl Default for Abilities {
    fn default() -> Self {
        Self {
            sends_identities: |_| false,
            deletes_by_key: |_| true,
            serves_clients: false,
            one_row: None,
            prints: None,
            files: None,
        }
    }
}
