//! Maps facts to the released structs and back. `docs/storage.md` lists the stored forms, which never change.

mod checkpoint;
pub(super) mod config;
mod edge;
pub mod markers;
mod message;
mod plan;
pub mod plan_options;
pub(super) mod schema;
mod stop;
#[cfg(test)]
mod tests;
