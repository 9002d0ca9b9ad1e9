//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const NO_FLIGHT_SERVICE: &str = "no-flight-service";
pub(crate) const PRODUCER_NAME: &str = "producer-name";
pub(crate) const ROWS_UNFIT: &str = "rows-unfit";
pub(crate) const SEQUENCE_GAP: &str = "sequence-gap";
pub(crate) const SEQUENCE_REUSED: &str = "sequence-reused";
pub(crate) const SEQUENCE_WRONG: &str = "sequence-wrong";
pub(crate) const SOURCE_ENDED: &str = "source-ended";
pub(crate) const TOO_MANY_PRODUCERS: &str = "too-many-producers";
