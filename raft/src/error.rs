//! Constructors for the log's errors.

use std::io;
use std::path::Path;

use conveyor_model::Error;

use crate::codes;

/// Failure of an operation on a file of the log.
pub(crate) fn io(what: &str, path: &Path, cause: io::Error) -> Error {
    use io::ErrorKind as K;
    let why = format!("the log could not {what}");
    let error = match cause.kind() {
        K::StorageFull | K::QuotaExceeded => Error::exhausted(codes::DISK_FULL, why)
            .help("free some space and start again: nothing that was acknowledged is lost"),
        K::PermissionDenied | K::ReadOnlyFilesystem | K::NotADirectory | K::AlreadyExists => {
            Error::bad_input(codes::DATA_DIR_UNUSABLE, why)
                .help("give this user permission to write there, or choose another directory with --data-dir")
        }
        _ => Error::runtime(codes::LOG_IO, why).help("check the disk that the data directory is on"),
    };
    error.because(cause).in_split(path.display())
}

/// The error for corrupt log data.
pub(crate) fn corrupt(path: &Path, offset: u64, why: impl Into<String>) -> Error {
    Error::corrupt(codes::LOG_CORRUPT, format!("the log is damaged: {}", why.into()))
        .in_split(path.display())
        .at_position(format!("byte {offset}"))
        .help("acknowledged entries are lost or unreadable: restore the data directory from a backup")
}

/// Advice for a cluster node that has lost acknowledged data. An older copy of its directory lacks votes and
/// entries that the others rely on.
pub(crate) const REPLACE_NODE: &str = "`conveyorctl cluster remove` its id, and `cluster add` a router with a new id and an empty data directory; never \
 start one on an older copy of its directory. If no majority is left, restore a backup into a new cluster";

/// The same error for a node of a cluster.
pub(crate) fn of_node(error: Error) -> Error {
    if error.code() == codes::LOG_CORRUPT { error.help(REPLACE_NODE) } else { error }
}

/// The error for an unknown format version.
pub(crate) fn version(path: &Path, version: u8) -> Error {
    Error::corrupt(codes::LOG_VERSION, format!("the log has the unknown format version {version}"))
        .in_split(path.display())
        .at_position("byte 7")
        .help("it was written by a newer version of conveyor: run that version or a later one")
}
