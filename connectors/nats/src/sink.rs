//! Publishes messages, and waits until a stream has stored each.

use async_nats::header::NATS_MESSAGE_ID;
use async_nats::{HeaderMap, HeaderName, HeaderValue};
use async_trait::async_trait;
use conveyor_codecs::queue::Messages;
use conveyor_connector_sdk::queue::{Destination, Flow, MessageFormat, Outgoing, Producer};
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_model::Result;
use conveyor_model::dataset::Dataset;
use futures::StreamExt as _;
use serde_json::{Value, json};

use crate::server::{Connection, Server, TIMEOUT, is_subject, refused, unavailable};

/// JetStream's codes for a message and for headers that are too large.
const TOO_LARGE: [u64; 2] = [10054, 10097];

/// Publishes each row to NATS JetStream, at least once. A stream must take the subject.
#[derive(Settings)]
#[setting(connector = "nats", since = 4, validate = Self::validate)]
pub(crate) struct Config {
    #[setting(flatten)]
    server: Server,
    /// The subject of rows without a `keyColumn`.
    #[setting(operational)]
    subject: Option<String>,
    #[setting(flatten)]
    messages: Messages,
    #[setting(flatten)]
    flow: Flow,
}

impl Config {
    fn validate(&mut self, _: &Value) -> Result<()> {
        if !self
            .subject
            .as_ref()
            .map_or(self.messages.key_column.is_some(), |subject| is_subject(subject, false))
        {
            return Err(invalid("the sink has no valid subject")
                .help("set `subject`, without spaces and wildcards, or `keyColumn`"));
        }
        self.server.urls().map(drop)
    }
}

#[async_trait]
impl Destination for Config {
    fn parts(&self) -> (&str, &dyn MessageFormat, &Flow) {
        (self.subject.as_deref().unwrap_or("NATS"), &self.messages, &self.flow)
    }

    fn dataset(&self) -> Dataset {
        self.server.dataset(self.subject.clone().unwrap_or_else(|| ">".to_owned()))
    }

    async fn connect(&self) -> Result<Box<dyn Producer>> {
        let publisher = Publisher { connection: self.server.connect().await?, subject: self.subject.clone() };
        let subject = self.subject.as_deref().unwrap_or(">");
        if !publisher.has_stream(subject).await? {
            return Err(refused(format!("no stream takes the subject `{subject}`"))
                .help("create one, or correct `subject`"));
        }
        Ok(Box::new(publisher))
    }
}

struct Publisher {
    connection: Connection,
    subject: Option<String>,
}

impl Publisher {
    async fn has_stream(&self, subject: &str) -> Result<bool> {
        let names = self.connection.request("STREAM.NAMES".to_owned(), json!({"subject": subject})).await?;
        Ok(names.is_some_and(|names| names["streams"][0].is_string()))
    }

    /// The subject and headers of a message.
    fn address(&self, message: &Outgoing) -> Result<(String, HeaderMap), &'static str> {
        // Subjects that begin with `$` are commands to the server.
        if message.key.as_ref().is_some_and(|key| !is_subject(key, false) || key.starts_with('$')) {
            return Err("its key is not a subject for data");
        }
        let value = |text: &str| {
            text.parse::<HeaderValue>()
                .ok()
                .filter(|_| text.trim() == text)
                .ok_or("a header or id has a line break, or spaces at an end")
        };
        let (mut headers, mut size) = (
            HeaderMap::new(),
            "NATS/1.0\r\nNats-Msg-Id: \r\n\r\n".len() + message.id.len() + message.body.len(),
        );
        headers.insert(NATS_MESSAGE_ID, value(&message.id)?);
        for (name, text) in &message.headers {
            headers.insert(
                name.parse::<HeaderName>().map_err(|_| "a header's name is not valid")?,
                value(text)?,
            );
            size += name.len() + text.len() + ": \r\n".len();
        }
        if size > self.connection.client.max_payload() {
            return Err("the message exceeds the server's `max_payload`");
        }
        Ok((
            message
                .key
                .as_ref()
                .or(self.subject.as_ref())
                .ok_or("its key is null, and `subject` is not set")?
                .clone(),
            headers,
        ))
    }

    async fn publish(&self, messages: &mut [Outgoing]) -> Result<()> {
        let (client, mut open) = (&self.connection.client, 0);
        let inbox = client.new_inbox();
        let mut answers = client.subscribe(format!("{inbox}.*")).await.map_err(unavailable)?;
        for (index, message) in messages.iter_mut().enumerate() {
            let Ok((subject, headers)) = self.address(message).map_err(|why| message.refuse(why)) else {
                continue;
            };
            client
                .publish_with_reply_and_headers(
                    subject,
                    format!("{inbox}.{index}"),
                    headers,
                    message.body.clone(),
                )
                .await
                .map_err(unavailable)?;
            open += 1;
        }
        let mut duplicates = 0;
        let mut failure = String::from("the stream does not answer");
        while open > 0
            && let Ok(Some(answer)) = tokio::time::timeout(TIMEOUT, answers.next()).await
        {
            let index = answer.subject.rsplit('.').next().and_then(|index| index.parse::<usize>().ok());
            let Some(message) =
                index.and_then(|index| messages.get_mut(index)).filter(|message| message.is_pending())
            else {
                continue;
            };
            match serde_json::from_slice(&answer.payload) {
                Ok(Stored { error: None, duplicate, .. }) => {
                    if duplicate {
                        duplicates += 1;
                        message.refuse_reused_id();
                    }
                    message.confirm();
                }
                Ok(Stored { error: Some(error), .. })
                    if TOO_LARGE.iter().any(|code| error["err_code"] == *code) =>
                {
                    message.refuse(error["description"].to_string())
                }
                Ok(Stored { error: Some(error), .. }) => failure = error["description"].to_string(),
                // Another subscriber of the subject has answered.
                Err(_) if answer.status.is_none() => continue,
                Err(_) => {}
            }
            open -= 1;
        }
        if duplicates > 0 {
            tracing::warn!(
                "the stream has dropped {duplicates} messages, because it has recently stored their ids"
            );
        }
        for message in messages.iter_mut().filter(|message| message.is_pending()) {
            match &message.key {
                Some(key) if !self.has_stream(key).await? => {
                    message.refuse(format!("no stream takes the subject `{key}`"))
                }
                _ => return Err(unavailable(failure)),
            }
        }
        Ok(())
    }
}

/// A stream's answer.
#[derive(serde::Deserialize)]
struct Stored {
    #[serde(rename = "stream")]
    _stream: serde::de::IgnoredAny,
    error: Option<Value>,
    #[serde(default)]
    duplicate: bool,
}

#[async_trait]
impl Producer for Publisher {
    async fn send(&self, messages: &mut [Outgoing]) -> Result<()> {
        self.connection.guard(self.publish(messages)).await
    }
}
