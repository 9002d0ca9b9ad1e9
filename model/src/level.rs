//! Versions of the stored formats that a cluster's processes share: log entries, plans, epoch manifests, state and ledgers.
//!
//! A cluster has one version. It is raised once all processes support the next one and is never lowered, so
//! no process writes data that another would misread. The data of all versions is read; `docs/storage.md` lists them.

/// The formats of the previous release. A cluster starts no pipeline below this version.
pub const PREVIOUS: u32 = 6;

/// The newest formats that this build reads and writes.
pub const NEWEST: u32 = 7;
