//! Sends messages.

use async_trait::async_trait;
use conveyor_codecs::queue::Messages;
use conveyor_connector_sdk::queue::{Destination, Flow, MessageFormat, Outgoing, Producer};
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_model::Result;
use conveyor_model::dataset::Dataset;
use conveyor_model::hash::fnv1a;
use conveyor_objects::sqs::{BATCH, CONCURRENCY, Queue, is_transient};
use futures::future::join_all;
use serde_json::{Value, json};

use crate::access::{Access, number};

const ACTION: &str = "SendMessageBatch";
const MAX_ATTRIBUTES: usize = 10;

/// Sends each row to an Amazon SQS queue, at least once.
#[derive(Settings)]
#[setting(connector = "sqs", since = 4, validate = Self::validate)]
pub(crate) struct Config {
    #[setting(flatten)]
    access: Access,
    /// FIFO: the message group of rows without a `keyColumn`.
    #[setting(default = "conveyor")]
    group: String,
    #[setting(flatten)]
    messages: Messages,
    #[setting(flatten)]
    flow: Flow,
}

impl Config {
    fn validate(&mut self, _: &Value) -> Result<()> {
        if self.messages.header_columns.len() > MAX_ATTRIBUTES {
            return Err(invalid("a message has at most 10 attributes").help("shorten `headerColumns`"));
        }
        self.access.check(&self.messages)
    }
}

#[async_trait]
impl Destination for Config {
    fn parts(&self) -> (&str, &dyn MessageFormat, &Flow) {
        (self.access.name(), &self.messages, &self.flow)
    }

    fn dataset(&self) -> Dataset {
        self.access.dataset()
    }

    async fn connect(&self) -> Result<Box<dyn Producer>> {
        let queue = self.access.queue()?;
        let max_bytes =
            number(&queue.attributes().await?["MaximumMessageSize"]).unwrap_or(256 << 10) as usize;
        Ok(Box::new(Sender {
            queue,
            max_bytes,
            fifo_group: self.access.is_fifo().then(|| self.group.clone()),
        }))
    }
}

struct Sender {
    queue: Queue,
    /// Of a message, and of a request.
    max_bytes: usize,
    fifo_group: Option<String>,
}

fn size(message: &Outgoing) -> usize {
    message.body.len()
        + message.headers.iter().map(|(name, value)| name.len() + "String".len() + value.len()).sum::<usize>()
}

impl Sender {
    /// What SQS would refuse, possibly with the whole request.
    fn fault(&self, message: &Outgoing) -> Option<String> {
        let is_allowed = |c| matches!(c, '\t' | '\n' | '\r' | ' '..='\u{FFFD}' | '\u{10000}'..);
        let is_text = |text: &str| !text.is_empty() && text.chars().all(is_allowed);
        let is_name = |text: &String| {
            (1..=128).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic())
        };
        Some(if size(message) > self.max_bytes {
            format!("the message has {} bytes, and the queue takes {}", size(message), self.max_bytes)
        } else if !str::from_utf8(&message.body).is_ok_and(is_text)
            || !message.headers.iter().all(|(_, value)| is_text(value))
        {
            "a body or attribute must be text, not empty, and without control characters".to_owned()
        } else if !message.key.iter().chain(self.fifo_group.as_ref().map(|_| &message.id)).all(is_name) {
            "a group or id must have 1 to 128 ASCII characters, without spaces".to_owned()
        } else {
            return None;
        })
    }

    fn entry(&self, index: usize, message: &Outgoing) -> Value {
        let mut entry =
            json!({"Id": index.to_string(), "MessageBody": String::from_utf8_lossy(&message.body)});
        for (name, value) in &message.headers {
            entry["MessageAttributes"][&**name] = json!({"DataType": "String", "StringValue": value});
        }
        if let Some(group) = &message.key {
            entry["MessageGroupId"] = json!(group);
        }
        if self.fifo_group.is_some() {
            entry["MessageDeduplicationId"] = json!(message.id);
        }
        entry
    }

    /// Takes the messages of one request. Its entries fail independently, so two of one FIFO group could change places.
    fn next_batch<'a>(&self, lane: &mut Vec<&'a mut Outgoing>) -> Vec<&'a mut Outgoing> {
        let (mut groups, mut bytes) = (Vec::new(), 0);
        let is_next = |message: &mut &mut Outgoing| {
            if bytes > self.max_bytes || self.fifo_group.is_some() && groups.contains(&message.key) {
                return false;
            }
            groups.push(message.key.clone());
            bytes += size(message);
            bytes <= self.max_bytes
        };
        lane.extract_if(.., is_next).take(BATCH).collect()
    }

    /// One request after the other, up to the first failure.
    async fn send_lane(&self, mut lane: Vec<&mut Outgoing>) -> Result<()> {
        while !lane.is_empty() {
            let batch = self.next_batch(&mut lane);
            let entries: Vec<_> =
                batch.iter().enumerate().map(|(index, message)| self.entry(index, message)).collect();
            let answer = self.queue.call(ACTION, json!({"Entries": entries})).await?;
            let mut result = Ok(());
            for (index, message) in batch.into_iter().enumerate() {
                let under = |list: &str| {
                    answer[list].as_array()?.iter().find(|entry| number(&entry["Id"]) == Some(index as u64))
                };
                match (under("Successful"), under("Failed").unwrap_or(&Value::Null)) {
                    (Some(_), _) => message.confirm(),
                    (_, failed) if is_transient(failed) => {
                        result = Err(self.queue.unavailable(failed.to_string()))
                    }
                    (_, failed)
                        if failed["Code"].as_str().is_some_and(|code| code.starts_with("Invalid")) =>
                    {
                        message.refuse(failed.to_string())
                    }
                    (_, failed) => result = Err(self.queue.refused(ACTION, failed.to_string())),
                }
            }
            result?;
        }
        Ok(())
    }
}

#[async_trait]
impl Producer for Sender {
    async fn send(&self, messages: &mut [Outgoing]) -> Result<()> {
        let mut lanes: [Vec<_>; CONCURRENCY] = Default::default();
        for (index, message) in messages.iter_mut().enumerate() {
            message.key = message.key.take().or_else(|| self.fifo_group.clone());
            let lane =
                message.key.as_ref().map_or(index / BATCH, |group| fnv1a(group) as usize) % CONCURRENCY;
            if self.fifo_group.is_some() {
                message.refuse_reused_id();
            }
            match self.fault(message) {
                _ if !message.is_pending() => {}
                Some(why) => message.refuse(why),
                None => lanes[lane].push(message),
            }
        }
        join_all(lanes.map(|lane| self.send_lane(lane))).await.into_iter().collect()
    }
}
