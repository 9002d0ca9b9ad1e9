//! In-memory test doubles for this crate and its users.

mod plans;
mod stores;

pub use plans::PlanBuilder;
pub use stores::{MemoryLog, MemoryStore};
