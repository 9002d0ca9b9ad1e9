//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const ACKNOWLEDGED_ENTRIES_LOST: &str = "acknowledged-entries-lost";
pub(crate) const CLUSTER_MEMBERS: &str = "cluster-members";
pub(crate) const COMMAND_TOO_LARGE: &str = "command-too-large";
pub(crate) const COMMITTED_ENTRIES_CONTRADICTED: &str = "committed-entries-contradicted";
pub(crate) const DATA_DIR_GONE: &str = "data-dir-gone";
pub(crate) const DATA_DIR_IN_OTHER_USE: &str = "data-dir-in-other-use";
pub(crate) const DATA_DIR_IN_USE: &str = "data-dir-in-use";
pub(crate) const DATA_DIR_UNUSABLE: &str = "data-dir-unusable";
pub(crate) const DATA_DIR_WITHOUT_NODE: &str = "data-dir-without-node";
pub(crate) const LAST_VOTER: &str = "last-voter";
pub(crate) const LEADER_SILENT: &str = "leader-silent";
pub(crate) const LOG_BEHIND: &str = "log-behind";
pub(crate) const LOG_CORRUPT: &str = "log-corrupt";
pub(crate) const LOG_IO: &str = "log-io";
pub(crate) const LOG_READ_ONLY: &str = "log-read-only";
pub(crate) const LOG_SETTINGS: &str = "log-settings";
pub(crate) const LOG_STOPPED: &str = "log-stopped";
pub(crate) const LOG_VERSION: &str = "log-version";
pub(crate) const MAJORITY_WOULD_BE_LOST: &str = "majority-would-be-lost";
pub(crate) const NODE_DISK_LOST: &str = "node-disk-lost";
pub(crate) const NODE_ID_KNOWN: &str = "node-id-known";
pub(crate) const NODE_TOO_OLD: &str = "node-too-old";
pub(crate) const REQUEST_UNREADABLE: &str = "request-unreadable";
