//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// A router has lost log entries that it had acknowledged. (corrupt)
pub(crate) const ACKNOWLEDGED_ENTRIES_LOST: &str = "acknowledged-entries-lost";
/// The initial members do not include this router. (input)
pub(crate) const CLUSTER_MEMBERS: &str = "cluster-members";
/// A command exceeds the log's size limit. (input)
pub(crate) const COMMAND_TOO_LARGE: &str = "command-too-large";
/// The leader's log contradicts this router's committed entries, so the router stops. (corrupt)
pub(crate) const COMMITTED_ENTRIES_CONTRADICTED: &str = "committed-entries-contradicted";
/// The data directory was deleted while the router ran. Replace the router. (corrupt)
pub(crate) const DATA_DIR_GONE: &str = "data-dir-gone";
/// The data directory is used for something else. Give this process its own. (input)
pub(crate) const DATA_DIR_IN_OTHER_USE: &str = "data-dir-in-other-use";
/// The data directory already belongs to a router. Use that identity, or an empty directory. (input)
pub(crate) const DATA_DIR_IN_USE: &str = "data-dir-in-use";
/// The log cannot use the data directory. Allow writing there, or change `--data-dir`. (input)
pub(crate) const DATA_DIR_UNUSABLE: &str = "data-dir-unusable";
/// The data directory holds no cluster member. Join as a new router with a new id. (input)
pub(crate) const DATA_DIR_WITHOUT_NODE: &str = "data-dir-without-node";
/// The only voting router cannot be removed. Add another first. (conflict)
pub(crate) const LAST_VOTER: &str = "last-voter";
/// No majority answers the leader, so it lets another be elected. (unavailable)
pub(crate) const LEADER_SILENT: &str = "leader-silent";
/// This router has not caught up with the leader. (unavailable)
pub(crate) const LOG_BEHIND: &str = "log-behind";
/// The log is damaged, and acknowledged entries are lost or unreadable. (corrupt)
pub(crate) const LOG_CORRUPT: &str = "log-corrupt";
/// The log cannot be read or written. Check the data directory's disk. (failed)
pub(crate) const LOG_IO: &str = "log-io";
/// The log was opened read-only and accepts no commands. (failed)
pub(crate) const LOG_READ_ONLY: &str = "log-read-only";
/// The log's timing settings contradict each other. (input)
pub(crate) const LOG_SETTINGS: &str = "log-settings";
/// The log has stopped; a pending command may have been applied. See the process's output, then restart it. (failed)
pub(crate) const LOG_STOPPED: &str = "log-stopped";
/// The log has a newer format. Use the release that wrote it, or a later one. (corrupt)
pub(crate) const LOG_VERSION: &str = "log-version";
/// The change would leave no quorum. First restart or remove routers that do not answer. (conflict)
pub(crate) const MAJORITY_WOULD_BE_LOST: &str = "majority-would-be-lost";
/// The cluster knows this router's id with another data directory. Join with a new id. (conflict)
pub(crate) const NODE_DISK_LOST: &str = "node-disk-lost";
/// The router id was used with another data directory. Use a new id and an empty directory. (conflict)
pub(crate) const NODE_ID_KNOWN: &str = "node-id-known";
/// The router's release cannot read the cluster's log. Upgrade it. (conflict)
pub(crate) const NODE_TOO_OLD: &str = "node-too-old";
/// Another router could not read a request of the replicated log. (unavailable)
pub(crate) const REQUEST_UNREADABLE: &str = "request-unreadable";
