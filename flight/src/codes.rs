//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The Flight request does not name the required edge, source or producer. (input)
pub(crate) const DESCRIPTOR_UNREADABLE: &str = "descriptor-unreadable";
/// A process address is invalid. Write `host:port`. (input)
pub(crate) const EDGE_ADDRESS: &str = "edge-address";
/// A newer incarnation of the pipeline has taken over the edge. (conflict)
pub(crate) const EDGE_FENCED: &str = "edge-fenced";
/// One end of an edge violated the protocol. (failed)
pub(crate) const EDGE_PROTOCOL: &str = "edge-protocol";
/// The pipeline is not running. Repeat the Flight request once it runs. (unavailable)
pub(crate) const FLIGHT_STARTS: &str = "flight-starts";
/// A Flight message is too large. Send smaller batches. (input)
pub(crate) const MESSAGE_TOO_LARGE: &str = "message-too-large";
/// A Flight request failed without an error code of its own. (input, unavailable, exhausted, failed)
pub(crate) const PROCESS_REFUSED: &str = "process-refused";
/// Received rows cannot be decoded. (input, failed)
pub(crate) const ROWS_UNREADABLE: &str = "rows-unreadable";
/// Rows of the edge cannot be shown. (failed)
pub(crate) const ROWS_UNSENT: &str = "rows-unsent";
/// The schema of a Flight stream cannot be written. (failed)
pub(crate) const SCHEMA_UNSENT: &str = "schema-unsent";
/// A batch's `sequence` metadata is missing, malformed, or given without a producer. (input)
pub(crate) const SEQUENCE_UNREADABLE: &str = "sequence-unreadable";
/// The source does not accept these rows here. `GetFlightInfo` says where it does. (unavailable)
pub(crate) const SOURCE_ELSEWHERE: &str = "source-elsewhere";
/// The name is that of an edge, not a source. (input)
pub(crate) const SOURCE_UNKNOWN: &str = "source-unknown";
/// The Flight ticket cannot be read. (input)
pub(crate) const TICKET_UNREADABLE: &str = "ticket-unreadable";
/// A Flight ticket cannot be written. (failed)
pub(crate) const TICKET_UNWRITTEN: &str = "ticket-unwritten";
/// The token contains invalid characters. (input)
pub(crate) const TOKEN_UNREADABLE: &str = "token-unreadable";
/// Too many viewers are watching the edge. (exhausted)
pub(crate) const TOO_MANY_VIEWERS: &str = "too-many-viewers";
/// A viewer's request ended in a panic. (failed)
pub(crate) const VIEW_FAILED: &str = "view-failed";
