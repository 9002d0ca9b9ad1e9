//! Object stores and local folders, as the modules of files name them.

pub(crate) use conveyor_objects::{
    Location, Store, StoreOptions, file_changed, io_error, local, locate, no_secret, not_found, store_error,
    unescape,
};
