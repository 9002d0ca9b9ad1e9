//! Creates a missing queue, and binds it to exchanges.

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::{Error, Result};
use lapin::options::{ExchangeDeclareOptions, QueueDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{Channel, Connection, ExchangeKind, Queue};

use crate::codes;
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
    /// The routing key or, for a topic exchange, a pattern such as `orders.*`. A direct exchange requires one.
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
    /// Refuses the default routing key for a direct exchange, where it is no wildcard.
    ///
    /// AMQP tells the type of an exchange only in its refusal of another one. That closes a channel, so this uses one of its own.
    pub(crate) async fn check_wildcard(&self, connection: &Connection) -> Result<()> {
        if self.routing_key != "#" {
            return Ok(());
        }
        let channel = in_time(connection.create_channel()).await?;
        let declare = |options| {
            in_time(channel.exchange_declare(
                self.exchange.as_str().into(),
                ExchangeKind::Topic,
                options,
                FieldTable::default(),
            ))
        };
        declare(ExchangeDeclareOptions { passive: true, ..Default::default() }).await?;
        let refusal = declare(ExchangeDeclareOptions { durable: true, ..Default::default() }).await.err();
        let is_direct = refusal.is_some_and(|error| error.description().contains("current is 'direct'"));
        if is_direct || self.exchange == "amq.direct" {
            let why = format!(
                "`{}` is a direct exchange, where the routing key `#` matches no other key",
                self.exchange
            );
            return Err(Error::bad_input(codes::RABBITMQ_REFUSED, why)
                .help("add one binding with its `routingKey` for each key"));
        }
        Ok(())
    }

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
