//! Pulls from one consumer. A request asks only for what the source has room for, so no message waits in the client
//! without its lease being extended.

use std::time::Duration;

use async_nats::{Message, StatusCode, Subscriber};
use conveyor_model::Result;
use futures::{FutureExt as _, StreamExt as _};
use serde_json::{Value, json};

use crate::position::{StreamPosition, number};
use crate::server::{Connection, TIMEOUT, refused, unavailable};

const WAIT: Duration = Duration::from_millis(100);
const BYTES: u64 = 16 << 20;

pub(crate) struct Pulls {
    subject: String,
    inbox: String,
    replies: Subscriber,
    /// The consumer's settings.
    config: Value,
    requests: u64,
    /// Messages that the last request may still bring.
    owed: u64,
}

impl Pulls {
    pub(crate) async fn new(connection: &Connection, subject: String, config: Value) -> Result<Self> {
        let inbox = connection.client.new_inbox();
        let replies = connection.client.subscribe(format!("{inbox}.*")).await.map_err(unavailable)?;
        Ok(Self { subject, inbox, replies, config, requests: 0, owed: 0 })
    }

    /// Drops what earlier requests still bring.
    pub(crate) async fn restart(&mut self, connection: &Connection) -> Result<()> {
        *self = Self::new(connection, self.subject.clone(), self.config.clone()).await?;
        Ok(())
    }

    /// Waits for the end of the open request, and returns the messages that it still brings.
    pub(crate) async fn finish(&mut self, connection: &Connection) -> Result<Vec<Message>> {
        let mut rest = Vec::new();
        while self.owed > 0 {
            rest.extend(self.next(connection, usize::MAX).await?);
        }
        Ok(rest)
    }

    fn reply_subject(&self) -> String {
        format!("{}.{}", self.inbox, self.requests)
    }

    /// The messages that have arrived; none if the request has expired.
    pub(crate) async fn next(&mut self, connection: &Connection, max: usize) -> Result<Vec<Message>> {
        if self.owed == 0 {
            let within = |limit: &str, wanted: u64| {
                Some(number(&self.config[limit]))
                    .filter(|most| *most > 0)
                    .map_or(wanted, |most| most.min(wanted))
            };
            let bytes = within("max_bytes", BYTES.max(2 * connection.client.max_payload() as u64));
            (self.owed, self.requests) = (within("max_batch", max as u64), self.requests + 1);
            let request = json!({"batch": self.owed, "max_bytes": bytes, "expires": within("max_expires", WAIT.as_nanos() as u64)});
            connection
                .client
                .publish_with_reply(self.subject.clone(), self.reply_subject(), request.to_string().into())
                .await
                .map_err(unavailable)?;
        }
        let first = tokio::time::timeout(TIMEOUT, self.replies.next()).await.ok().flatten();
        let (mut next, mut messages) =
            (Some(first.ok_or_else(|| unavailable("the consumer does not answer"))?), Vec::new());
        while let Some(message) = next {
            let why = message.description.as_deref().unwrap_or("no responders");
            match message.status {
                // A stored message can have a status too.
                _ if message.reply.is_some() => {
                    self.owed = self.owed.saturating_sub(1);
                    messages.push(message);
                }
                _ if *message.subject != *self.reply_subject() => {}
                Some(StatusCode::TIMEOUT) => self.owed = 0,
                _ if ["Batch Completed", "Message Size Exceeds MaxBytes"].contains(&why) => self.owed = 0,
                Some(status) if status.as_u16() == 400 => return Err(refused(why)),
                _ => return Err(unavailable(why)),
            }
            next = (messages.len() < max)
                .then(|| tokio::task::unconstrained(self.replies.next()).now_or_never())
                .flatten()
                .flatten();
        }
        Ok(messages)
    }
}

/// A message's place in the stream, its number among the consumer's deliveries and how often it was delivered, from the subject of its acknowledgement.
pub(crate) fn numbers(reply: &str) -> Option<(StreamPosition, u64, u64)> {
    // The newer form has a domain and an account before the stream's name.
    let skipped = if reply.bytes().filter(|byte| *byte == b'.').count() == 8 { 4 } else { 6 };
    let mut numbers = reply.split('.').skip(skipped).map(|token| token.parse().ok());
    let (count, sequence, delivery, time_ns) =
        (numbers.next()??, numbers.next()??, numbers.next()??, numbers.next()??);
    Some((StreamPosition { sequence, time_ns }, delivery, count))
}
