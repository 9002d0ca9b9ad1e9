//! Facts that a released interface carries only inside a text for people.
//!
//! Processes and connectors of earlier releases write and read these texts, so their wording is fixed. A new fact does not
//! belong here: give it an error code or a field.

/// An [`Error`](crate::Error) that has arrived as one text, such as a pipeline's `reason` or the message of a gRPC status.
#[derive(Debug, Clone, Copy)]
pub struct ErrorText<'a>(pub(super) &'a str);

impl<'a> ErrorText<'a> {
    /// Wraps the received text.
    pub fn new(text: &'a str) -> Self {
        Self(text)
    }
}

/// A source's warning that the named column is read as text. `Display` writes its opening words.
#[derive(Debug, Clone, Copy)]
pub struct TextColumn<'a>(pub(super) &'a str);

impl<'a> TextColumn<'a> {
    /// The warning about this column.
    pub fn new(column: &'a str) -> Self {
        Self(column)
    }
}

/// The folder from which a router takes relative paths. `Display` writes the end of its warning `relative-path`.
#[derive(Debug, Clone, Copy)]
pub struct StartFolder<'a>(pub(super) &'a std::path::Path);

impl<'a> StartFolder<'a> {
    /// The warning about this folder.
    pub fn new(folder: &'a std::path::Path) -> Self {
        Self(folder)
    }
}

/// A fact without fields. The sender writes it with `Display`, and the receiver asks [`Remark::is_in`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Remark {
    /// In a sidecar's wait, for the router: the store does not answer.
    StoreUnanswered,
    /// In a sidecar's notice about a replay, for the router: the job must run again.
    JobRunsAgain,
    /// In a sidecar's help for `ledger-ahead`, for the router: the sink's own advice follows.
    StartOver,
    /// In a router's `pipeline-waits`, for the operator: a service cannot be reached.
    WaitsForService,
    /// In the reason why a router has no plan, for the operator: the error is a source's.
    SourceUnreadable,
    /// In a router's help for `path-not-allowed`, for the operator: the flag that allows a folder.
    FolderFlag,
    /// In a router's bottleneck, for the dashboard: the backlog grows.
    FallingBehind,
    /// In the description of a Python service: its function has returned no batch.
    FunctionReturnedNone,
    /// In the output of a Python service: its file lacks the function.
    FunctionMissing,
    /// In a dead letter: the advice to test the service.
    TestService,
}
