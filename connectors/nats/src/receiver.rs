//! Receives from one consumer, and notices messages that have expired unread.

use std::time::Duration;

use async_nats::Subject;
use async_trait::async_trait;
use bytes::Bytes;
use conveyor_connector_sdk::queue::{Attribute, Consumer, Depth, Message};
use conveyor_model::Result;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::position::{Stream, StreamPosition, number};
use crate::pull::{Pulls, numbers};
use crate::server::{Connection, unavailable};

pub(crate) struct Receiver {
    pub(crate) connection: Connection,
    pub(crate) stream: String,
    /// `STREAM.NAME`.
    pub(crate) consumer: String,
    pub(crate) subjects: Vec<String>,
    pub(crate) attributes: Vec<Attribute>,
    pub(crate) lease: Option<Duration>,
    /// The last sequence when it connected.
    pub(crate) end: u64,
    pub(crate) is_job: bool,
    pub(crate) is_first_run: bool,
    pub(crate) max_deliveries: Option<u64>,
    pub(crate) accepts_loss: bool,
    pub(crate) state: Mutex<State>,
}

pub(crate) struct State {
    pub(crate) pulls: Pulls,
    /// The place at which reading begins, or a message there that cannot be pulled.
    pub(crate) first: Option<Message>,
    /// By position: the last sequence, and the number of deliveries.
    pub(crate) read: Option<(u64, u64)>,
    /// The greatest sequence so far, if the consumer gets all of them.
    pub(crate) newest: Option<u64>,
    pub(crate) leased: Leased,
}

/// The messages that an earlier connection has left unacknowledged. Released ones come first; the others only after their lease.
pub(crate) struct Leased {
    left: usize,
    last: u64,
    until: Instant,
    /// A new message has overtaken them. It was dropped, and returns after them.
    is_overtaken: bool,
}

impl Leased {
    pub(crate) fn of(consumer: &Value, lease: Duration) -> Self {
        Self {
            left: number(&consumer["num_ack_pending"]) as usize,
            last: number(&consumer["delivered"]["stream_seq"]),
            until: Instant::now() + lease * 9 / 8,
            is_overtaken: false,
        }
    }

    /// Whether a message may be passed on now.
    fn admits(&mut self, sequence: u64, lease: Duration) -> bool {
        if sequence <= self.last {
            self.left = self.left.saturating_sub(1);
        } else if self.left > 0 && !self.is_overtaken && Instant::now() < self.until {
            tracing::info!(?lease, "waiting for the messages that an earlier connection holds");
            (self.is_overtaken, self.until) = (true, Instant::now() + lease * 9 / 8);
        } else {
            self.left = 0;
        }
        sequence <= self.last || !self.is_overtaken
    }
}

pub(crate) fn selects(patterns: &[String], subject: &str) -> bool {
    patterns.is_empty() || patterns.iter().any(|pattern| matches(pattern, subject))
}

fn matches(pattern: &str, subject: &str) -> bool {
    let mut tokens = subject.split('.');
    let all = pattern
        .split('.')
        .all(|wanted| tokens.next().is_some_and(|token| [token, "*", ">"].contains(&wanted)));
    all && (pattern.rsplit('.').next() == Some(">") || tokens.next().is_none())
}

impl Receiver {
    fn message(&self, from: async_nats::Message, place: StreamPosition) -> Message {
        let header = |name: &str| {
            from.headers
                .as_ref()?
                .iter()
                .find(|(of, _)| AsRef::<str>::as_ref(of) == name)?
                .1
                .last()
                .map(ToString::to_string)
        };
        let attributes = self.attributes.iter().map(|attribute| match attribute {
            Attribute::Id => Some(place.sequence.to_string()),
            Attribute::Key => Some(from.subject.to_string()),
            Attribute::Timestamp => Some((place.time_ns / 1000).to_string()),
            Attribute::Header(name) => header(name),
            _ => None,
        });
        let attributes = attributes.collect();
        let is_wanted = selects(&self.subjects, &from.subject);
        Message::new(Some(place.id()), is_wanted.then_some(from.payload), attributes)
    }

    async fn check_continues(&self, read: u64) -> Result<()> {
        let stream = Stream::get(&self.connection, &self.stream).await?;
        // A first run begins at the retention limit. What expires of the messages from before it is no loss.
        stream.check_continues(read, self.accepts_loss || self.is_first_run && stream.start() <= self.end)
    }

    /// The server handles them in order, so its answer to the last confirms all.
    async fn answer(&self, handles: &[Subject], word: &'static str) -> Result<()> {
        let (Some((last, others)), client) = (handles.split_last(), &self.connection.client) else {
            return Ok(());
        };
        let all = async {
            for handle in others {
                client.publish(handle.clone(), Bytes::from(word)).await.map_err(unavailable)?;
            }
            client.request(last.clone(), Bytes::from(word)).await.map(drop).map_err(unavailable)
        };
        self.connection.guard(all).await
    }
}

#[async_trait]
impl Consumer for Receiver {
    type Handle = Subject;
    const RECOVERS_LEASES: bool = true;

    async fn receive(&self, max: usize) -> Result<Option<Vec<(Message, Subject)>>> {
        let state = &mut *self.state.lock().await;
        if let Some(first) = state.first.take() {
            return Ok(Some(vec![(first, Subject::from_static(""))]));
        }
        if self.is_job && state.read.is_some_and(|(sequence, _)| sequence >= self.end) {
            return Ok(None);
        }
        if state.leased.is_overtaken {
            if Instant::now() < state.leased.until {
                tokio::time::sleep(Duration::from_millis(100)).await;
                return Ok(Some(Vec::new()));
            }
            state.pulls.restart(&self.connection).await?;
            (state.leased.is_overtaken, state.leased.left) = (false, 0);
        }
        let max = if state.leased.left > 0 { max.min(state.leased.left) } else { max };
        let pulled = self.connection.guard(state.pulls.next(&self.connection, max)).await?;
        let mut gap = state.read.filter(|_| pulled.is_empty() && self.is_job).map(|(sequence, _)| sequence);
        let mut all = Vec::with_capacity(pulled.len());
        for mut message in pulled {
            let reply = message.reply.take().and_then(|reply| Some((numbers(&reply)?, reply)));
            let ((place, delivery, count), reply) =
                reply.ok_or_else(|| unavailable("a message has no sequence"))?;
            if let Some((sequence, deliveries)) = &mut state.read {
                if delivery != *deliveries + 1 {
                    return Err(unavailable("a delivery was lost on its way"));
                }

                (*sequence, *deliveries) = (place.sequence, delivery);
            }
            if !state.leased.admits(place.sequence, self.lease.unwrap_or_default()) {
                continue;
            }
            if let Some(newest) = &mut state.newest {
                gap = gap.or((place.sequence > *newest + 1).then_some(*newest));
                *newest = place.sequence.max(*newest);
            }
            let mut message = self.message(message, place);
            message.is_new = place.sequence > self.end;
            message.set_deliveries(count, self.max_deliveries);
            all.push((message, reply));
        }
        if let Some(read) = gap {
            self.check_continues(read).await?;
        }
        Ok(Some(all))
    }

    async fn acknowledge(&self, handles: &[Subject]) -> Result<()> {
        self.answer(handles, "").await
    }

    fn lease(&self) -> Option<Duration> {
        self.lease
    }

    async fn extend(&self, handles: &[Subject]) -> Result<()> {
        self.answer(handles, "+WPI").await
    }

    async fn release(&self, handles: &[Subject]) -> Result<()> {
        // The server would deliver released messages to an open request, which hides them for another lease.
        let pulls = &mut self.state.lock().await.pulls;
        let unread = self.connection.guard(pulls.finish(&self.connection)).await?;
        let mut all = handles.to_vec();
        all.extend(unread.into_iter().filter_map(|message| message.reply));
        self.answer(&all, "-NAK").await
    }

    async fn close(&self) -> Result<()> {
        if self.lease.is_some() {
            return Ok(());
        }
        self.connection.delete_consumer(&self.consumer).await
    }

    async fn depth(&self) -> Result<Depth> {
        let info = self.connection.request(format!("CONSUMER.INFO.{}", self.consumer), json!({})).await?;
        let info = info.ok_or_else(|| unavailable("the consumer is gone"))?;
        Ok(Depth::new(number(&info["num_pending"]), number(&info["num_ack_pending"])))
    }
}
