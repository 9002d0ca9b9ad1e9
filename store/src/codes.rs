//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const BACKUP_EXISTS: &str = "backup-exists";
pub(crate) const BACKUP_UNWRITTEN: &str = "backup-unwritten";
pub(crate) const DEAD_LETTER_COUNT: &str = "dead-letter-count";
pub(crate) const DEAD_LETTER_DAMAGED: &str = "dead-letter-damaged";
pub(crate) const DEAD_LETTER_ENCODING: &str = "dead-letter-encoding";
pub(crate) const DEAD_LETTER_TYPE: &str = "dead-letter-type";
pub(crate) const DEAD_LETTERS_DAMAGED: &str = "dead-letters-damaged";
pub(crate) const DEAD_LETTERS_GONE: &str = "dead-letters-gone";
pub(crate) const DEAD_LETTERS_IN_DOUBT: &str = "dead-letters-in-doubt";
pub(crate) const DEAD_LETTERS_LOST: &str = "dead-letters-lost";
pub(crate) const HASH_MISMATCH: &str = "hash-mismatch";
pub(crate) const JOIN_DAMAGED: &str = "join-damaged";
pub(crate) const LETTERS_ON_DISK: &str = "letters-on-disk";
pub(crate) const MANIFEST_FOREIGN: &str = "manifest-foreign";
pub(crate) const NO_BACKUPS: &str = "no-backups";
pub(crate) const OBJECT_EXISTS: &str = "object-exists";
pub(crate) const OBJECT_MALFORMED: &str = "object-malformed";
pub(crate) const PURGE_DAMAGED: &str = "purge-damaged";
pub(crate) const STORE_GONE: &str = "store-gone";
pub(crate) const STORE_IO: &str = "store-io";
pub(crate) const STORE_STOPPED: &str = "store-stopped";
pub(crate) const STORE_UNWRITABLE: &str = "store-unwritable";
pub(crate) const UNKNOWN_BACKUP: &str = "unknown-backup";
