//! Versions of the stored formats that a cluster's processes share: log entries, plans, epoch manifests,
//! state and ledgers.
//!
//! A cluster has one version. It is raised once all processes support the next one and is never lowered, so
//! no process writes data that another would misread.

/// The formats of the first release. Assumed for a process that reports no version.
pub const FIRST: u32 = 1;

/// The formats of 0.2.0: pipelines have a life id (`NewIncarnation`, `PipelineState`); commands carry more
/// preconditions (`PutPlan`, `Reset`, `DeletePipeline`); a backup may restore a deleted pipeline
/// (`RestorePipeline`); state is stored in parts; plans may use format [`crate::plan::NEW_SETTINGS`].
pub const SECOND: u32 = 2;

/// File sources keep a record of each file in keyed state, and plans may use format
/// [`crate::plan::EXTENSIONS`].
pub const THIRD: u32 = 3;

/// Plans may use format 4; `docs/storage.md` lists the other formats of this version.
pub const FOURTH: u32 = 4;

/// Plans may use format 5, which has [facts](crate::facts::PlanFacts) such as being a rebuild.
pub const FIFTH: u32 = 5;

/// Plans may use format 6, which has the [hidden columns](crate::message) of messages. Edges may carry sequence numbers.
pub const SIXTH: u32 = 6;

/// The formats of the previous release. A cluster starts no pipeline below this version.
pub const PREVIOUS: u32 = 6;

/// The newest formats that this build reads and writes.
pub const NEWEST: u32 = 7;
