//! The stored forms of plans and checkpoints, in the formats of all releases (ADR 53).
//!
//! Only `store` and `proto` use this crate. It converts in memory, so the rest of the program sees only the current types of
//! `conveyor_model`. A stored object is never rewritten, because logs, savepoints and backups hold its hash.

pub mod checkpoint;
pub mod counts;
pub mod edge_name;
mod marked_plan;
pub mod plan;
pub mod state_key;
