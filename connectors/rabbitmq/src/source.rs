//! Consumes a queue.

use std::time::Duration;

use async_trait::async_trait;
use conveyor_codecs::queue::Messages;
use conveyor_connector_sdk::queue::{
    Attribute, Consumer, Depth, Flow, Guarantee, Message, MessageFormat, Start, Subscription, hashed_id,
};
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::Result;
use conveyor_model::dataset::Dataset;
use lapin::message::Delivery;
use lapin::options::BasicAckOptions;
use lapin::types::AMQPValue;
use lapin::{Channel, Connection};
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::prefetch::{Deliveries, consume};
use crate::server::{Server, in_time, inspect};

/// The end of the year 9999.
const LAST_SECOND: u64 = 253_402_300_799;
const WAIT: Duration = Duration::from_millis(100);

/// Reads a RabbitMQ queue, and acknowledges each message after its checkpoint. A job ends when the queue is empty.
#[derive(Settings)]
#[setting(connector = "rabbitmq", validate = Self::validate)]
pub(crate) struct Config {
    #[setting(flatten)]
    server: Server,
    /// A classic or quorum queue, which must exist.
    #[setting(operational)]
    queue: String,
    /// Says that producers give each message its own `message-id`. Messages with the same id and body are then read once.
    #[setting(default = false, operational)]
    unique_ids: bool,
    #[setting(flatten)]
    messages: Messages,
    #[setting(flatten)]
    flow: Flow,
}

impl Config {
    fn validate(&mut self, _: &Value) -> Result<()> {
        self.server.check(std::iter::once(&self.queue))
    }
}

#[async_trait]
impl Subscription for Config {
    type Consumer = Receiver;

    fn parts(&self) -> (&str, &dyn MessageFormat, &Flow) {
        (&self.queue, &self.messages, &self.flow)
    }

    fn dataset(&self) -> Dataset {
        self.server.dataset(self.queue.clone())
    }

    fn guarantee(&self) -> Guarantee {
        match self.unique_ids {
            true => Guarantee::ExactlyOnce,
            false => Guarantee::AtLeastOnce(
                "a crash or reconnect repeats some; if each has its own `message-id`, set `uniqueIds: true`",
            ),
        }
    }

    fn notes(&self) -> Vec<String> {
        vec!["a quorum queue drops a message after 20 redeliveries, as in a crash loop: set its `delivery-limit` to -1, or give it a dead-letter exchange".to_owned()]
    }

    async fn check(&self) -> Result<Vec<String>> {
        let (_connection, channel) = self.server.connect().await?;
        let queue = inspect(&channel, &self.queue).await?;
        Ok(vec![
            format!("{} messages", queue.message_count()),
            format!("{} consumers", queue.consumer_count()),
        ])
    }

    async fn connect(&self, _: Start) -> Result<Receiver> {
        let (connection, channel) = self.server.connect().await?;
        inspect(&channel, &self.queue).await?;
        Ok(Receiver {
            deliveries: Mutex::new(consume(
                channel.clone(),
                self.queue.clone(),
                self.flow.max_unacknowledged,
            )),
            queue: self.queue.clone(),
            attributes: self.messages.attributes(),
            unique_ids: self.unique_ids,
            channel,
            _connection: connection,
        })
    }
}

pub(crate) struct Receiver {
    deliveries: Mutex<Deliveries>,
    queue: String,
    attributes: Vec<Attribute>,
    unique_ids: bool,
    channel: Channel,
    _connection: Connection,
}

/// A header without the tags of its types. Bytes that are not text become a list of numbers.
fn plain(value: &AMQPValue) -> Value {
    let bytes = |bytes: &[u8]| str::from_utf8(bytes).map_or_else(|_| json!(bytes), Value::from);
    match value {
        AMQPValue::LongString(text) => bytes(text.as_bytes()),
        AMQPValue::ByteArray(all) => bytes(all.as_slice()),
        AMQPValue::DecimalValue(number) => json!(format!("{}e-{}", number.value as i32, number.scale)),
        AMQPValue::FieldArray(items) => items.as_slice().iter().map(plain).collect(),
        AMQPValue::FieldTable(members) => {
            members.inner().iter().map(|(name, value)| (name.as_str(), plain(value))).collect()
        }
        scalar => {
            json!(scalar).as_object().and_then(|tagged| tagged.values().next().cloned()).unwrap_or_default()
        }
    }
}

impl Receiver {
    fn message(&self, Delivery { properties, routing_key, data, .. }: Delivery) -> Message {
        let id = properties.message_id().as_ref().map(|id| id.as_str()).filter(|id| !id.is_empty());
        let attributes = self.attributes.iter().map(|attribute| match attribute {
            Attribute::Id => id.map(str::to_owned),
            Attribute::Key => Some(routing_key.to_string()),
            Attribute::Timestamp => properties.timestamp().map(|seconds| format!("{seconds}000000")),
            Attribute::Header(name) => {
                match plain(properties.headers().as_ref()?.inner().get(name.as_str())?) {
                    Value::Null => None,
                    Value::String(text) => Some(text),
                    other => Some(other.to_string()),
                }
            }
            _ => None,
        });
        let id = id
            .filter(|_| self.unique_ids)
            .map(|id| hashed_id(&[id.as_bytes(), routing_key.as_str().as_bytes(), &data]));
        let mut message = Message::new(id, Some(data.into()), attributes.collect());
        message.fault = (self.unique_ids && id.is_none())
            .then_some("the message has no `message-id`, which `uniqueIds` requires");
        if self.attributes.contains(&Attribute::Timestamp) && *properties.timestamp() > Some(LAST_SECOND) {
            message.fault = Some("the message's timestamp is not in seconds");
        }
        message
    }
}

#[async_trait]
impl Consumer for Receiver {
    type Handle = u64;

    async fn receive(&self, max: usize) -> Result<Option<Vec<(Message, u64)>>> {
        let (mut deliveries, mut taken) = (self.deliveries.lock().await, Vec::new());
        drop(tokio::time::timeout(WAIT, deliveries.buffered.recv_many(&mut taken, max)).await);
        let mut all = Vec::with_capacity(taken.len());
        for item in taken {
            let (delivery @ Delivery { delivery_tag, .. }, _) = item?;
            all.push((self.message(delivery), delivery_tag));
        }
        Ok(Some(all))
    }

    async fn acknowledge(&self, tags: &[u64]) -> Result<()> {
        let Some(last) = tags.last() else { return Ok(()) };
        in_time(self.channel.basic_ack(*last, BasicAckOptions { multiple: true })).await?;
        // An acknowledgement has no answer, but the next request on its channel has.
        self.depth().await.map(drop)
    }

    async fn depth(&self) -> Result<Depth> {
        Ok(Depth::new(inspect(&self.channel, &self.queue).await?.message_count().into(), 0))
    }
}
