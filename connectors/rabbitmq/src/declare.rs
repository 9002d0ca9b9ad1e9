//! Creates a missing queue, and binds it to exchanges.

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::Result;
use lapin::options::QueueDeclareOptions;
use lapin::types::{AMQPValue, FieldTable};
use lapin::{Channel, Connection, Queue};

use crate::server::{in_time, inspect, is_missing_queue};

#[derive(Clone, Copy, Settings)]
pub(crate) enum QueueType {
    Quorum,
    Classic,
}

/// A binding to an exchange, which must exist.
#[derive(Settings)]
pub(crate) struct Binding {
    /// The exchange.
    pub(crate) exchange: String,
    /// The routing key or, for a topic exchange, a pattern such as `orders.*`.
    #[setting(default = "#")]
    pub(crate) routing_key: String,
}

/// `None` if the queue is missing and may be declared. That closes a channel, so this uses one of its own.
pub(crate) async fn find(
    connection: &Connection,
    name: &str,
    declare: Option<QueueType>,
) -> Result<Option<Queue>> {
    let channel = in_time(connection.create_channel()).await?;
    let passive = QueueDeclareOptions::default().passive();
    in_time(async {
        match channel.queue_declare(name.into(), passive, FieldTable::default()).await {
            Err(error) if declare.is_some() && is_missing_queue(&error) => Ok(None),
            other => other.map(Some),
        }
    })
    .await
}

/// An existing queue keeps its type and arguments.
pub(crate) async fn queue(
    connection: &Connection,
    channel: &Channel,
    name: &str,
    declare: Option<QueueType>,
) -> Result<Queue> {
    if declare.is_none() || find(connection, name, declare).await?.is_some() {
        return inspect(channel, name).await;
    }
    let (mut arguments, kind) = (
        FieldTable::default(),
        if matches!(declare, Some(QueueType::Quorum)) { "quorum" } else { "classic" },
    );
    arguments.insert("x-queue-type".into(), AMQPValue::LongString(kind.into()));
    in_time(channel.queue_declare(
        name.into(),
        QueueDeclareOptions { durable: true, ..Default::default() },
        arguments,
    ))
    .await
}

impl Binding {
    pub(crate) async fn add(&self, channel: &Channel, queue: &str) -> Result<()> {
        in_time(channel.queue_bind(
            queue.into(),
            self.exchange.as_str().into(),
            self.routing_key.as_str().into(),
            Default::default(),
            Default::default(),
        ))
        .await
    }
}
