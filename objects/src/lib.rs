//! Object stores and local folders, as files and state use them alike: one way to make clients, to call objects, to tell errors, to write
//! durably, to copy and to create.
//!
//! [`locate`] finds the store that a path or URL means, under one set of settings ([`StoreOptions`]). [`Folder`] is a place in it, local or
//! not, with names that are taken as they are. What an operation has done is durable when it returns.

mod client;
mod copies;
mod environment;
mod errors;
pub mod files;
mod folder;
mod identity;
mod location;
mod names;
mod objects;
mod pieces;
mod profile;
pub mod secret;
mod settings;
#[cfg(feature = "simulation")]
pub mod simulation;
#[cfg(test)]
mod tests;
mod transport;
mod upload;
mod writer;

pub use environment::Environment;
pub use errors::{file_changed, io_error, not_found, store_error};
pub use folder::Folder;
pub use location::{Location, Store, local, locate, locate_store, no_secret};
pub use names::{MAX_NAME, RESERVED, unescape};
pub use pieces::Pieces;
pub use secret::EnvSecrets;
pub use settings::{Place, StoreOptions};
pub use upload::Upload;
pub use writer::Writer;

/// What became of a create-if-absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Created {
    /// The object is ours.
    New,
    /// An object of this name was there already.
    Exists,
}
