//! Object store and local folder types used by the file modules.

pub(crate) use conveyor_objects::{
    Location, Store, StoreOptions, file_changed, io_error, local, locate, no_secret, not_found, store_error,
    unescape,
};
