//! Receives messages.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_codecs::queue::Messages;
use conveyor_connector_sdk::queue::{
    Attribute, Consumer, Depth, Flow, Guarantee, Message, MessageFormat, Start, Subscription, hashed_id,
};
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_model::Result;
use conveyor_model::dataset::Dataset;
use conveyor_model::plan::Mode;
use conveyor_objects::sqs::{BATCH, CONCURRENCY, Queue, sns_message};
use futures::future::join_all;
use serde_json::Value;

use crate::access::{Access, number};

/// A drain waits for the last poll, which would otherwise hide messages from the next start.
const WAIT_SECONDS: u64 = 3;

/// Reads an Amazon SQS queue, and deletes each message after its checkpoint. A job ends after the messages that it finds at its start.
#[derive(Settings)]
#[setting(connector = "sqs", since = 4, validate = Self::validate)]
pub(crate) struct Config {
    #[setting(flatten)]
    access: Access,
    /// The visibility timeout. It is extended while the pipeline holds a message, so it is the delay after a crash.
    #[setting(default = "1m", operational)]
    lease: Duration,
    /// Reads the message inside a notification of SNS, instead of the notification.
    #[setting(default = true)]
    unwrap_sns: bool,
    #[setting(flatten)]
    messages: Messages,
    #[setting(flatten)]
    flow: Flow,
}

impl Config {
    fn validate(&mut self, _: &Value) -> Result<()> {
        if !(1..=3600).contains(&self.lease.as_secs()) {
            return Err(invalid("`lease` is out of range").help("write a time from `1s` to `1h`"));
        }
        self.access.check(&self.messages)
    }
}

#[async_trait]
impl Subscription for Config {
    type Consumer = Receiver;

    fn parts(&self) -> (&str, &dyn MessageFormat, &Flow) {
        (self.access.name(), &self.messages, &self.flow)
    }

    fn dataset(&self) -> Dataset {
        self.access.dataset()
    }

    fn guarantee(&self) -> Guarantee {
        match self.access.is_fifo() {
            true => Guarantee::ExactlyOnce,
            false => Guarantee::AtLeastOnce(
                "restarts repeat nothing, but a standard queue can return a message long after it was deleted",
            ),
        }
    }

    fn is_unordered(&self) -> bool {
        true
    }

    fn withholds_groups(&self) -> bool {
        self.access.is_fifo()
    }

    fn notes(&self) -> Vec<String> {
        Vec::from_iter(
            self.access
                .is_fifo()
                .then(|| format!("each group gives at most {BATCH} messages for each checkpoint")),
        )
    }

    async fn check(&self) -> Result<Vec<String>> {
        let queue = self.access.queue()?;
        let attributes = queue.attributes().await?;
        check_permissions(&queue).await?;
        let waiting =
            number(&attributes["ApproximateNumberOfMessages"]).map(|count| format!("about {count} messages"));
        Ok(waiting
            .into_iter()
            .chain(redrive_warning(&attributes).map(|text| format!("warning: {text}")))
            .collect())
    }

    async fn connect(&self, start: Start) -> Result<Receiver> {
        let queue = self.access.queue()?;
        let attributes = queue.attributes().await?;
        if let Some(warning) = redrive_warning(&attributes) {
            tracing::warn!("{warning}");
        }
        Ok(Receiver {
            queue,
            attributes: self.messages.attributes(),
            lease: self.lease,
            unwrap_sns: self.unwrap_sns,
            wait_seconds: if start.mode == Mode::Job { 1 } else { WAIT_SECONDS },
            requests: AtomicUsize::new(1),
            max_deliveries: max_deliveries(&attributes),
            began_ms: std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
        })
    }
}

/// Sends requests that can have no effect, and fails only if one is denied.
async fn check_permissions(queue: &Queue) -> Result<()> {
    let receive = queue.receive(0, 0, Duration::ZERO).await.map(drop);
    let handle = ["conveyor-connection-test".to_owned()];
    let answers =
        [receive, queue.settle(&handle, None).await, queue.settle(&handle, Some(Duration::ZERO)).await];
    answers
        .into_iter()
        .filter_map(Result::err)
        .find(|error| error.cause_text().is_some_and(|why| why.contains("AccessDenied")))
        .map_or(Ok(()), Err)
}

fn max_deliveries(attributes: &Value) -> Option<u64> {
    number(&serde_json::from_str::<Value>(attributes["RedrivePolicy"].as_str()?).ok()?["maxReceiveCount"])
}

fn redrive_warning(attributes: &Value) -> Option<String> {
    let most = max_deliveries(attributes).filter(|most| *most < 5)?;
    Some(format!(
        "`maxReceiveCount` is {most}, so restarts can move good messages to the queue's own dead-letter queue: raise it"
    ))
}

pub(crate) struct Receiver {
    queue: Queue,
    attributes: Vec<Attribute>,
    lease: Duration,
    unwrap_sns: bool,
    wait_seconds: u64,
    max_deliveries: Option<u64>,
    /// When it connected, in milliseconds since 1970.
    began_ms: u64,
    /// How many to send at once: one more than came back full.
    requests: AtomicUsize,
}

impl Receiver {
    fn delivery(&self, message: &Value) -> Result<(Message, String)> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let [Some(id), Some(handle), Some(body)] =
            ["MessageId", "ReceiptHandle", "Body"].map(|name| text(&message[name]))
        else {
            return Err(self.queue.unavailable("a message is incomplete"));
        };
        let inner = self.unwrap_sns.then(|| sns_message(&body)).flatten();
        let needs_envelope = inner.is_some() && !self.attributes.is_empty();
        let envelope: Value =
            if needs_envelope { serde_json::from_str(&body).unwrap_or_default() } else { Value::Null };
        let attributes = self.attributes.iter().map(|attribute| match attribute {
            Attribute::Id => Some(id.clone()),
            Attribute::Key => text(&message["Attributes"]["MessageGroupId"]),
            Attribute::Timestamp => {
                text(&message["Attributes"]["SentTimestamp"]).map(|milliseconds| milliseconds + "000")
            }
            Attribute::Header(name) => {
                let own = &message["MessageAttributes"][name];
                [&own["StringValue"], &own["BinaryValue"], &envelope["MessageAttributes"][name]["Value"]]
                    .into_iter()
                    .find_map(text)
            }
            _ => None,
        });
        let mut found = Message::new(
            Some(hashed_id(&[id.as_bytes()])),
            Some(inner.unwrap_or(body).into()),
            attributes.collect(),
        );
        found.is_new = number(&message["Attributes"]["SentTimestamp"]) > Some(self.began_ms);
        found.set_deliveries(
            number(&message["Attributes"]["ApproximateReceiveCount"]).unwrap_or(1),
            self.max_deliveries,
        );
        Ok((found, handle))
    }
}

#[async_trait]
impl Consumer for Receiver {
    type Handle = String;

    const LASTING_HANDLES: bool = true;

    async fn receive(&self, max: usize) -> Result<Option<Vec<(Message, String)>>> {
        let requests = self.requests.load(Relaxed).min(max / BATCH).clamp(1, CONCURRENCY);
        // A long poll would hold up the messages of the others.
        let wait = if requests > 1 { 0 } else { self.wait_seconds };
        let mut answers = join_all((0..requests).map(|_| self.queue.receive(max, wait, self.lease))).await;
        if answers.iter().any(Result::is_ok) {
            answers.retain(Result::is_ok);
        }
        let answers = answers.into_iter().collect::<Result<Vec<_>>>()?;
        self.requests.store(1 + answers.iter().filter(|messages| messages.len() == BATCH).count(), Relaxed);
        answers.iter().flatten().map(|message| self.delivery(message)).collect::<Result<_>>().map(Some)
    }

    async fn acknowledge(&self, handles: &[String]) -> Result<()> {
        self.queue.settle(handles, None).await
    }

    fn lease(&self) -> Option<Duration> {
        Some(self.lease)
    }

    async fn extend(&self, handles: &[String]) -> Result<()> {
        self.queue.settle(handles, Some(self.lease)).await
    }

    async fn release(&self, handles: &[String]) -> Result<()> {
        self.queue.settle(handles, Some(Duration::ZERO)).await
    }

    async fn depth(&self) -> Result<Depth> {
        let attributes = self.queue.attributes().await?;
        let count = |name: &str| {
            number(&attributes[name])
                .ok_or_else(|| self.queue.unavailable(format!("the answer lacks {name}")))
        };
        Ok(Depth::new(count("ApproximateNumberOfMessages")?, count("ApproximateNumberOfMessagesNotVisible")?))
    }
}
