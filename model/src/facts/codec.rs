//! The forms of the facts that travel inside schemas, positions and texts. `docs/storage.md` lists those that are stored.

pub(super) mod config;
mod markers;
mod message;
mod position;
pub(super) mod schema;
mod stop;
#[cfg(test)]
mod tests;
