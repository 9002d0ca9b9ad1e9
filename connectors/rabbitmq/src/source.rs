//! Consumes a queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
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

use crate::declare::{self, Binding, QueueType};
use crate::prefetch::{Deliveries, Progress, consume};
use crate::server::{Server, in_time, inspect};

/// The end of the year 9999.
const LAST_SECOND: u64 = 253_402_300_799;
/// The default of quorum queues. AMQP cannot ask for the real one.
const DELIVERY_LIMIT: u64 = 20;
const WAIT: Duration = Duration::from_millis(100);

/// Reads a RabbitMQ queue, and acknowledges each message after its checkpoint. A job ends after the messages that it finds at its start.
#[derive(Settings)]
#[setting(connector = "rabbitmq", since = 4, validate = Self::validate)]
pub(crate) struct Config {
    #[setting(flatten)]
    server: Server,
    /// A classic or quorum queue.
    #[setting(operational)]
    queue: String,
    /// Creates the queue if it is missing, durable and of this type.
    #[setting(operational)]
    declare: Option<QueueType>,
    /// Binds the queue to exchanges at each start. No binding is ever removed.
    #[setting(default, operational)]
    bindings: Vec<Binding>,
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
        self.server
            .check(self.bindings.iter().flat_map(|of| [&of.exchange, &of.routing_key]).chain([&self.queue]))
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
                "a crash just after a checkpoint repeats some; if each has its own `message-id`, set `uniqueIds: true`",
            ),
        }
    }

    async fn check(&self) -> Result<Vec<String>> {
        let (connection, _channel) = self.server.connect().await?;
        let Some(queue) = declare::find(&connection, &self.queue, self.declare).await? else {
            return Ok(vec!["the queue will be created".to_owned()]);
        };
        Ok(vec![
            format!("{} messages", queue.message_count()),
            format!("{} consumers", queue.consumer_count()),
        ])
    }

    async fn connect(&self, _: Start) -> Result<Receiver> {
        let (connection, channel) = self.server.connect().await?;
        let queue = declare::queue(&connection, &channel, &self.queue, self.declare).await?;
        for binding in &self.bindings {
            binding.check_wildcard(&connection).await?;
            binding.add(&channel, &self.queue).await?;
        }
        Ok(Receiver {
            deliveries: Mutex::default(),
            progress: Arc::default(),
            most: self.flow.max_unacknowledged,
            backlog: u64::from(queue.message_count()).into(),
            queue: self.queue.clone(),
            attributes: self.messages.attributes(),
            unique_ids: self.unique_ids,
            channel,
            _connection: connection,
        })
    }
}

pub(crate) struct Receiver {
    /// It subscribes at its first receive, because each prefetched message counts as delivered.
    deliveries: Mutex<Option<Deliveries>>,
    progress: Arc<Progress>,
    most: usize,
    /// How many of the messages that were there at its start may still come.
    backlog: AtomicU64,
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

/// A property of AMQP, which `headerColumns` can name like a header.
fn property(all: &lapin::BasicProperties, name: &str) -> Option<Value> {
    let text = match name {
        "app_id" => all.app_id(),
        "content_type" => all.content_type(),
        "correlation_id" => all.correlation_id(),
        "reply_to" => all.reply_to(),
        "type" => all.kind(),
        "user_id" => all.user_id(),
        _ => return None,
    };
    text.as_ref().map(|text| text.as_str().into())
}

impl Receiver {
    fn message(&self, Delivery { properties, routing_key, data, redelivered, .. }: Delivery) -> Message {
        let header = |name: &str| properties.headers().as_ref()?.inner().get(name).map(plain);
        let id = properties.message_id().as_ref().map(|id| id.as_str()).filter(|id| !id.is_empty());
        let attributes = self.attributes.iter().map(|attribute| match attribute {
            Attribute::Id => id.map(str::to_owned),
            Attribute::Key => Some(routing_key.to_string()),
            // Many clients send milliseconds.
            Attribute::Timestamp => properties
                .timestamp()
                .map(|time| format!("{time}000{}", if time > LAST_SECOND { "" } else { "000" })),
            Attribute::Header(name) => match header(name).or_else(|| property(&properties, name))? {
                Value::Null => None,
                Value::String(text) => Some(text),
                other => Some(other.to_string()),
            },
            _ => None,
        });
        let id = id
            .filter(|_| self.unique_ids)
            .map(|id| hashed_id(&[id.as_bytes(), routing_key.as_str().as_bytes(), &data]));
        let mut message = Message::new(id, Some(data.into()), attributes.collect());
        message.fault = (self.unique_ids && id.is_none())
            .then_some("the message has no `message-id`, which `uniqueIds` requires");
        if self.attributes.contains(&Attribute::Timestamp)
            && *properties.timestamp() > Some(1000 * LAST_SECOND)
        {
            message.fault = Some("the message's timestamp is not in seconds or milliseconds");
        }
        message.is_redelivered = redelivered;
        message.is_new =
            !redelivered && self.backlog.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_err();
        if let Some(earlier) =
            header("x-delivery-count").and_then(|count| count.as_u64()).filter(|_| redelivered)
        {
            message.set_deliveries(earlier + 1, Some(DELIVERY_LIMIT));
        }
        message
    }
}

#[async_trait]
impl Consumer for Receiver {
    type Handle = u64;

    async fn receive(&self, max: usize) -> Result<Option<Vec<(Message, u64)>>> {
        let (mut deliveries, mut taken) = (self.deliveries.lock().await, Vec::new());
        let deliveries = deliveries.get_or_insert_with(|| {
            consume(self.channel.clone(), self.queue.clone(), self.most, self.progress.clone())
        });
        drop(tokio::time::timeout(WAIT, deliveries.buffered.recv_many(&mut taken, max)).await);
        let mut all = Vec::with_capacity(taken.len());
        for item in taken {
            let (delivery @ Delivery { delivery_tag, .. }, arrived, _) = item?;
            self.progress.waited_ms.store(arrived.elapsed().as_millis() as u64, Relaxed);
            all.push((self.message(delivery), delivery_tag));
        }
        Ok(Some(all))
    }

    async fn acknowledge(&self, tags: &[u64]) -> Result<()> {
        let Some(last) = tags.last() else { return Ok(()) };
        in_time(self.channel.basic_ack(*last, BasicAckOptions { multiple: true })).await?;
        self.progress.acknowledged.store(*last, Relaxed);
        // An acknowledgement has no answer, but the next request on its channel has.
        self.depth().await.map(drop)
    }

    async fn depth(&self) -> Result<Depth> {
        Ok(Depth::new(inspect(&self.channel, &self.queue).await?.message_count().into(), 0))
    }
}
