//! What reading and writing share: settings, listings, byte streams and decompression.

pub(crate) mod blocking;
pub(crate) mod buffer_pool;
pub(crate) mod chunks;
pub(crate) mod config;
pub(crate) mod decompress;
pub(crate) mod dialect;
pub(crate) mod file_columns;
pub(crate) mod folder;
pub(crate) mod framing;
pub(crate) mod listing;
pub(crate) mod matcher;
pub(crate) mod notifications;
pub(crate) mod overlap;
pub(crate) mod ranges;
pub(crate) mod store;
mod transcode;
