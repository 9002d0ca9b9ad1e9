//! The contract of the connector that reads and writes where a user gives only a path: in a script, a frame or an export.

use std::fmt::Debug;

use serde_json::Value;

use super::Registry;

/// Writes the connector's settings for callers that do not know them.
pub trait Files: Debug + Sync {
    /// The source of a table in a script. There is at least one path. `options` stems from a call such as `read_csv`, or
    /// is null.
    fn read(&self, paths: &[String], options: &Value) -> Value;

    /// The sink of `COPY … TO path`. Each option has its name in lower case and its values; one that the sink cannot
    /// follow is added to `refused`. `other_paths` are all others that the script reads or writes.
    fn copy_to(
        &self,
        path: &str,
        options: &[(&str, &[String])],
        other_paths: &[&str],
        refused: &mut Vec<RefusedOption>,
    ) -> Value;

    /// The first path of a source or sink, as it was written.
    fn path<'a>(&self, config: &'a Value) -> Option<&'a str>;

    /// The source, lookup or sink of a frame, which is a file of Arrow IPC.
    fn frame(&self, path: &str) -> Value;

    /// Whether a source reads a frame.
    fn is_frame(&self, config: &Value) -> bool;

    /// The lookup that reads exported dead letters in this format.
    fn export(&self, path: &str, format: &str) -> Value;
}

/// An option of `COPY` that the sink cannot follow.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RefusedOption {
    /// Its position among the options.
    pub index: usize,
    /// Why it is refused.
    pub message: String,
    /// What to write instead.
    pub help: String,
}

impl RefusedOption {
    /// Refuses the option at this position.
    pub fn new(index: usize, message: String, help: &str) -> Self {
        Self { index, message, help: help.to_owned() }
    }
}

impl Registry {
    /// The name and contract of the source that reads paths. Its lookup has the same name.
    pub fn file_source(&self) -> Option<(&'static str, &'static dyn Files)> {
        self.source_with(|abilities| abilities.files)
    }

    /// The name and contract of the sink that writes paths.
    pub fn file_sink(&self) -> Option<(&'static str, &'static dyn Files)> {
        self.sink_with(|abilities| abilities.files)
    }
}
