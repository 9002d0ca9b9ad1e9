//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// A backup of this name exists. Choose another name. (conflict)
pub(crate) const BACKUP_EXISTS: &str = "backup-exists";
/// The stored backup differs from what was written. (failed)
pub(crate) const BACKUP_UNWRITTEN: &str = "backup-unwritten";
/// A step returned different numbers of errors and failed rows. (failed)
pub(crate) const DEAD_LETTER_COUNT: &str = "dead-letter-count";
/// A dead letter cannot be decoded, because something else changed its file. (corrupt)
pub(crate) const DEAD_LETTER_DAMAGED: &str = "dead-letter-damaged";
/// Dead letters cannot be written as Parquet. (failed)
pub(crate) const DEAD_LETTER_ENCODING: &str = "dead-letter-encoding";
/// A failed row cannot be converted to or from a dead letter. (failed)
pub(crate) const DEAD_LETTER_TYPE: &str = "dead-letter-type";
/// A dead-letter file is damaged. Restore it, or move it away. (corrupt)
pub(crate) const DEAD_LETTERS_DAMAGED: &str = "dead-letters-damaged";
/// A dead-letter file was purged meanwhile. Run the command again. (failed)
pub(crate) const DEAD_LETTERS_GONE: &str = "dead-letters-gone";
/// An earlier failure lost dead letters of this task. Start the pipeline again. (failed)
pub(crate) const DEAD_LETTERS_IN_DOUBT: &str = "dead-letters-in-doubt";
/// A staged or committed dead-letter file is lost. (corrupt)
pub(crate) const DEAD_LETTERS_LOST: &str = "dead-letters-lost";
/// A stored object differs from what was written. (corrupt)
pub(crate) const HASH_MISMATCH: &str = "hash-mismatch";
/// The record of a dead-letter compaction is unreadable. Delete it; no dead letters are lost. (corrupt)
pub(crate) const JOIN_DAMAGED: &str = "join-damaged";
/// The temporary list of replayed dead letters cannot be stored. Free space, or change `TMPDIR`. (failed)
pub(crate) const LETTERS_ON_DISK: &str = "letters-on-disk";
/// A checkpoint manifest belongs to another pipeline. (corrupt)
pub(crate) const MANIFEST_FOREIGN: &str = "manifest-foreign";
/// The location has no backups. (input)
pub(crate) const NO_BACKUPS: &str = "no-backups";
/// Another process wrote this object differently. Stop one of the two that run the pipeline. (conflict)
pub(crate) const OBJECT_EXISTS: &str = "object-exists";
/// An object in the store cannot be read. (corrupt)
pub(crate) const OBJECT_MALFORMED: &str = "object-malformed";
/// The record of an unfinished purge is unreadable. Delete it, and purge again. (corrupt)
pub(crate) const PURGE_DAMAGED: &str = "purge-damaged";
/// The store's directory is gone or replaced. Mount or move it back. (unavailable)
pub(crate) const STORE_GONE: &str = "store-gone";
/// A file operation in the store failed. (failed)
pub(crate) const STORE_IO: &str = "store-io";
/// The process is stopping during a store operation. (failed)
pub(crate) const STORE_STOPPED: &str = "store-stopped";
/// The store's folder cannot be used. Check the path and its permissions. (input)
pub(crate) const STORE_UNWRITABLE: &str = "store-unwritable";
/// There is no such backup. See `conveyorctl backup list`. (input)
pub(crate) const UNKNOWN_BACKUP: &str = "unknown-backup";
