//! Access to object stores and local folders, shared by file connectors and state storage: clients, object
//! names, errors, durable writes, copies and create-if-absent.
//!
//! [`locate`] resolves a path or URL to a store, given [`StoreOptions`]. A [`Folder`] is a local or remote
//! location whose names are used verbatim. Every operation is durable when it returns.

mod aws;
mod client;
mod codes;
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
pub mod sqs;
#[cfg(test)]
mod tests;
mod transport;
mod upload;
mod writer;

pub use aws::{aws_credentials, aws_role_credentials};
pub use environment::Environment;
pub use errors::{file_changed, io_error, not_found, store_error};
pub use folder::Folder;
pub use location::{Location, Store, local, locate, locate_store, no_secret, s3_with_credentials};
pub use names::{MAX_NAME, RESERVED, unescape};
pub use pieces::Pieces;
pub use secret::EnvSecrets;
pub use settings::{StoreLocation, StoreOptions};
pub use upload::Upload;
pub use writer::{Writer, set_temporary_folders};

/// The result of a create-if-absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Created {
    /// This call created the object.
    New,
    /// An object of this name was there already.
    Exists,
}
