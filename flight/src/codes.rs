//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const DESCRIPTOR_UNREADABLE: &str = "descriptor-unreadable";
pub(crate) const EDGE_ADDRESS: &str = "edge-address";
pub(crate) const EDGE_FENCED: &str = "edge-fenced";
pub(crate) const EDGE_PROTOCOL: &str = "edge-protocol";
pub(crate) const FLIGHT_STARTS: &str = "flight-starts";
pub(crate) const MESSAGE_TOO_LARGE: &str = "message-too-large";
pub(crate) const PROCESS_REFUSED: &str = "process-refused";
pub(crate) const ROWS_UNREADABLE: &str = "rows-unreadable";
pub(crate) const ROWS_UNSENT: &str = "rows-unsent";
pub(crate) const SCHEMA_UNSENT: &str = "schema-unsent";
pub(crate) const SEQUENCE_UNREADABLE: &str = "sequence-unreadable";
pub(crate) const SOURCE_ELSEWHERE: &str = "source-elsewhere";
pub(crate) const SOURCE_UNKNOWN: &str = "source-unknown";
pub(crate) const TICKET_UNREADABLE: &str = "ticket-unreadable";
pub(crate) const TICKET_UNWRITTEN: &str = "ticket-unwritten";
pub(crate) const TOKEN_UNREADABLE: &str = "token-unreadable";
pub(crate) const TOO_MANY_VIEWERS: &str = "too-many-viewers";
pub(crate) const VIEW_FAILED: &str = "view-failed";
