//! Named crash points before and after every durable step. They cost nothing unless the feature `failpoints` is on.

pub(crate) use conveyor_epoch::pass_failpoint as pass;

/// All crash points of the engine, in the order in which an epoch passes them.
pub const FAILPOINTS: &[&str] = &[
    INJECTED,
    BARRIER,
    STATE_BEFORE,
    STATE_AFTER,
    COMPACT_BEFORE,
    COMPACT_WRITTEN,
    PREPARE_BEFORE,
    PREPARE_AFTER,
    DEAD_LETTERS_STAGED,
    ACK_BEFORE,
    PUBLISH_DEAD_LETTERS_AFTER,
    PUBLISH_SINK_BEFORE,
    PUBLISH_SINK_AFTER,
    PUBLISHED,
];

pub(crate) const INJECTED: &str = "engine-inject-after";
pub(crate) const BARRIER: &str = "engine-barrier-aligned";
pub(crate) const STATE_BEFORE: &str = "engine-state-upload-before";
pub(crate) const STATE_AFTER: &str = "engine-state-upload-after";
pub(crate) const COMPACT_BEFORE: &str = "engine-state-join-before";
pub(crate) const COMPACT_WRITTEN: &str = "engine-state-join-written";
pub(crate) const PREPARE_BEFORE: &str = "engine-prepare-before";
pub(crate) const PREPARE_AFTER: &str = "engine-prepare-after";
pub(crate) const DEAD_LETTERS_STAGED: &str = "engine-dead-letters-staged";
pub(crate) const ACK_BEFORE: &str = "engine-ack-before";
pub(crate) const PUBLISH_DEAD_LETTERS_AFTER: &str = "engine-publish-dead-letters-after";
pub(crate) const PUBLISH_SINK_BEFORE: &str = "engine-publish-sink-before";
pub(crate) const PUBLISH_SINK_AFTER: &str = "engine-publish-sink-after";
pub(crate) const PUBLISHED: &str = "engine-published";
