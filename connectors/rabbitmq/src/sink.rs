//! Publishes persistent messages, and waits for the broker's confirmations.

use async_trait::async_trait;
use conveyor_codecs::config::Format;
use conveyor_codecs::queue::Messages;
use conveyor_connector_sdk::queue::{Destination, Flow, MessageFormat, Outgoing, Producer};
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_model::Result;
use conveyor_model::dataset::Dataset;
use futures::stream::{FuturesOrdered, TryStreamExt as _};
use lapin::options::{BasicPublishOptions, ExchangeDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection};
use serde_json::Value;

use crate::server::{NAME_BYTES, Server, failure, in_time, inspect, unavailable};

const PERSISTENT: u8 = 2;

/// Publishes each row to a RabbitMQ queue or exchange, at least once.
#[derive(Settings)]
#[setting(connector = "rabbitmq", since = 4, validate = Self::validate)]
pub(crate) struct Config {
    #[setting(flatten)]
    server: Server,
    /// A queue, which must exist.
    #[setting(operational)]
    queue: Option<String>,
    /// An exchange, instead of `queue`.
    #[setting(operational)]
    exchange: Option<String>,
    /// With `exchange`: the routing key of rows without a `keyColumn`.
    routing_key: Option<String>,
    /// A message that no queue takes becomes a dead letter. With `false` the broker drops it, as suits events that may have no consumer.
    #[setting(default = true, operational)]
    mandatory: bool,
    /// The server's `max_message_size`. A larger row becomes a dead letter.
    #[setting(kind = Size, default = "16MiB", operational)]
    max_message_bytes: usize,
    #[setting(flatten)]
    messages: Messages,
    #[setting(flatten)]
    flow: Flow,
}

impl Config {
    fn validate(&mut self, _: &Value) -> Result<()> {
        let is_routed = self.routing_key.is_some() || self.messages.key_column.is_some();
        if self.queue.is_some() == self.exchange.is_some() || self.queue.is_some() && is_routed {
            return Err(invalid("the destination is not clear")
                .help("set either `queue`, or `exchange` with `routingKey` or `keyColumn`"));
        }
        self.server.check(
            [&self.queue, &self.exchange, &self.routing_key]
                .into_iter()
                .flatten()
                .chain(self.messages.header_columns.keys()),
        )
    }
}

#[async_trait]
impl Destination for Config {
    fn parts(&self) -> (&str, &dyn MessageFormat, &Flow) {
        (self.queue.as_deref().or(self.exchange.as_deref()).unwrap_or_default(), &self.messages, &self.flow)
    }

    fn dataset(&self) -> Dataset {
        self.server.dataset(self.queue.clone().unwrap_or_else(|| format!("exchange/{}", self.parts().0)))
    }

    async fn connect(&self) -> Result<Box<dyn Producer>> {
        let ((connection, channel), exchange) =
            (self.server.connect().await?, self.exchange.clone().unwrap_or_default());
        if let Some(queue) = &self.queue {
            inspect(&channel, queue).await?;
        } else if !exchange.is_empty() {
            let passive = ExchangeDeclareOptions { passive: true, ..Default::default() };
            in_time(channel.exchange_declare(
                exchange.as_str().into(),
                Default::default(),
                passive,
                Default::default(),
            ))
            .await?;
        }
        in_time(channel.confirm_select(Default::default())).await?;
        let media = if self.messages.format() == Format::Json {
            "application/json"
        } else {
            "application/octet-stream"
        };
        Ok(Box::new(Publisher {
            channel,
            connection,
            exchange,
            routing_key: self.queue.clone().or(self.routing_key.clone()).unwrap_or_default(),
            properties: BasicProperties::default()
                .with_delivery_mode(PERSISTENT)
                .with_content_type(media.into()),
            max_bytes: self.max_message_bytes,
            mandatory: self.mandatory,
        }))
    }
}

struct Publisher {
    channel: Channel,
    connection: Connection,
    exchange: String,
    routing_key: String,
    properties: BasicProperties,
    max_bytes: usize,
    mandatory: bool,
}

impl Publisher {
    fn key<'a>(&'a self, message: &'a Outgoing) -> &'a str {
        message.key.as_ref().unwrap_or(&self.routing_key)
    }

    /// What would make the broker close the channel.
    fn fault(&self, message: &Outgoing) -> Option<&'static str> {
        let headers: usize = message.headers.iter().map(|(name, value)| name.len() + value.len() + 6).sum();
        let faults = [
            (message.body.len() > self.max_bytes, "the message exceeds `maxMessageBytes`"),
            (
                self.key(message).len().max(message.id.len()) > NAME_BYTES,
                "its routing key or id is longer than 255 bytes",
            ),
            (
                headers + 512 > self.connection.configuration().frame_max() as usize,
                "its headers exceed the server's `frame_max`",
            ),
        ];
        faults.into_iter().find_map(|(applies, why)| applies.then_some(why))
    }

    fn properties(&self, message: &Outgoing) -> BasicProperties {
        let (properties, mut headers) =
            (self.properties.clone().with_message_id(message.id.as_str().into()), FieldTable::default());
        for (name, value) in &message.headers {
            headers.insert((**name).into(), AMQPValue::LongString(value.as_str().into()));
        }
        if message.headers.is_empty() { properties } else { properties.with_headers(headers) }
    }
}

#[async_trait]
impl Producer for Publisher {
    async fn send(&self, messages: &mut [Outgoing]) -> Result<()> {
        for message in &mut *messages {
            self.fault(message).into_iter().for_each(|why| message.refuse(why));
        }
        // Each is queued when it is first polled, which happens in order.
        let (options, mut writes) =
            (BasicPublishOptions { mandatory: self.mandatory, immediate: false }, FuturesOrdered::new());
        for message in messages.iter().filter(|message| message.is_pending()) {
            let (exchange, key) = (self.exchange.as_str().into(), self.key(message).into());
            writes.push_back(self.channel.basic_publish(
                exchange,
                key,
                options,
                &message.body,
                self.properties(message),
            ));
        }
        let mut answers = Vec::new();
        for confirmation in writes.try_collect::<Vec<_>>().await.map_err(failure)? {
            answers.push(confirmation.await.map_err(failure)?);
        }
        let are_all_taken = answers.iter().all(|answer| answer.is_ack());
        for (message, answer) in messages.iter_mut().filter(|message| message.is_pending()).zip(&answers) {
            answer.is_ack().then(|| message.confirm());
        }
        // An unroutable message is confirmed too. The client attaches its return to any confirmation.
        for returned in
            answers.into_iter().filter_map(|answer| answer.take_message()).map(|returned| returned.delivery)
        {
            let (id, key) = (
                returned.properties.message_id().as_ref().map(|id| id.as_str()),
                returned.routing_key.as_str(),
            );
            for message in messages
                .iter_mut()
                .filter(|of| Some(&*of.id) == id && self.key(of) == key && of.body == returned.data)
            {
                message.refuse(format!("no queue takes the routing key `{key}`"));
            }
        }
        if are_all_taken {
            Ok(())
        } else {
            Err(unavailable("it has rejected messages, as when a queue is full"))
        }
    }

    fn blocked(&self) -> Option<&'static str> {
        self.connection
            .status()
            .blocked()
            .then_some("RabbitMQ blocks publishers, because it is low on memory or disk")
    }
}
