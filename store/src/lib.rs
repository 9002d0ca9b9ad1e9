//! Durable data in object storage: manifests, plans, operator state and dead letters.
//!
//! Only `paths` builds keys. Objects are written once, create-if-absent, and verified by hash when read. This
//! crate does not decide *when* to write, commit or clean up.

mod backups;
mod blocking;
mod clean;
mod codes;
pub mod dlq;
mod ended_replays;
mod failures;
mod holder;
mod input_files;
mod input_version;
mod instances;
mod known_plans;
mod missing_input;
mod newest;
mod objects;
mod paths;
mod plans;
mod receipts;
mod repairs;
mod reset_targets;
mod run_start;
mod savepoints;
mod sites;
mod store;
mod superseded;
mod tickets;
mod versions;

#[cfg(test)]
mod tests;

#[cfg(feature = "simulation")]
pub use conveyor_objects::simulation;

pub use backups::Backups;
pub use conveyor_objects::{EnvSecrets, StoreLocation, StoreOptions, set_temporary_folders};
pub use conveyor_stored::plan::{from_json as plan_from_json, to_json as plan_to_json};
pub use conveyor_stored::{edge_name as stored_edge_name, state_key as stored_state_key};
pub use dlq::{DeadLetterReader, DeadLetterStore};
pub use ended_replays::EndedReplay;
pub use failures::FailedUnder;
pub use savepoints::{LastRestore, Savepoint};
pub use sites::Site;
pub use store::Store;
pub use versions::Provenance;

/// Names of the crash points of this crate, before and after every durable step; see the feature `failpoints`.
pub const FAILPOINTS: &[&str] = &[
    "store-before-put",
    "store-after-put-write",
    "store-after-put-link",
    "store-after-put",
    "store-before-move",
    "store-after-move-link",
    "store-after-move",
    "store-before-delete",
    "store-before-dlq-flush",
    "store-after-dlq-flush",
    "store-before-dlq-join",
    "store-after-dlq-join",
    "store-before-dlq-sweep",
    "store-after-dlq-sweep",
];
