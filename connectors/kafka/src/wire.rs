//! Kafka's protocol in whole record batches. Connections, authentication and most messages are krafka's; only this module names it.

pub(super) mod batch;
mod client;
pub(super) mod codec;
mod errors;
pub(super) mod fetch;
mod hanging;
mod offsets;
mod producer;
mod topics;

pub(super) use batch::{Outcome, ProducerId};
pub(super) use client::Client;
pub(super) use errors::{is_producer_ended, topic_away};
pub(super) use hanging::OpenPartition;
pub(super) use offsets::Mark;
pub(super) use producer::{Packed, Producer};
pub(super) use topics::{Rules, Topic, TopicId, is_topic_name, partition_of};
