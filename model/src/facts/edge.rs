//! The facts in the name of an edge, and in the operator id of a dead letter.

use std::borrow::Cow;

use crate::credit::Capacity;

/// The name of an edge, taken apart. `Display` gives the name.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EdgeName<'a> {
    /// The part that names the sender and the receiver.
    pub(super) link: Cow<'a, str>,
    /// Counts, from 1, the edges from the same sender to the same input.
    pub number: usize,
    /// The limit of each channel that follows from the receiver's `capacity`.
    pub capacity: Option<Capacity>,
    /// What the edge carries.
    pub role: EdgeRole,
}

impl EdgeName<'_> {
    /// This name with another role.
    #[must_use]
    pub fn with_role(self, role: EdgeRole) -> Self {
        Self { role, ..self }
    }

    /// Whether this is the [`EdgeRole::Partial`] edge that accompanies `main`.
    pub fn accompanies(&self, main: &EdgeName<'_>) -> bool {
        self.role == EdgeRole::Partial && self.clone().with_role(EdgeRole::Main) == *main
    }
}

/// What an edge carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum EdgeRole {
    /// The only input of most nodes, and the left one of a `join`.
    Main,
    /// The right input of a `join`.
    Right,
    /// Rows for an `aggregate` that their sender has combined.
    Partial,
    /// The sender's dead letters, for the sink of `dlq.sink`.
    DeadLetters,
    /// The input of a sink of an SQL script.
    ScriptOutput,
}

/// Where a dead letter has failed. `Display` gives its operator id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum FailedAt<'a> {
    /// In the source, step or sink with this id.
    Stage(&'a str),
    /// In the join with this id, and a replay cannot tell at which input.
    EitherInput(&'a str),
    /// At the right input of the join with this id.
    RightInput(&'a str),
    /// In the condition of the edge with this name.
    Condition(&'a str),
}
