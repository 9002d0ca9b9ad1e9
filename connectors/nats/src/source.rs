//! Reads a stream by position, or through a durable consumer.

use std::time::Duration;

use async_nats::Subject;
use async_trait::async_trait;
use bytes::Bytes;
use conveyor_codecs::queue::Messages;
use conveyor_connector_sdk::queue::{
    Attribute, Consumer, Depth, Flow, Guarantee, Message, MessageFormat, Start, Subscription,
};
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_model::Result;
use conveyor_model::dataset::Dataset;
use conveyor_model::plan::Mode;
use conveyor_model::source::Survival;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::position::{Stream, StreamPosition, filters, number};
use crate::pull::{Pulls, numbers};
use crate::server::{Connection, Server, is_subject, refused, unavailable};

const CREATED: &str = "Created by Conveyor";
/// The server deletes a temporary consumer that has not been asked for this long.
const INACTIVE: Duration = Duration::from_secs(300);

/// Reads a NATS JetStream stream. A job stops at the stream's end at its start or, with `consumer`, when that has nothing left.
#[derive(Settings)]
#[setting(connector = "nats", validate = Self::validate)]
pub(crate) struct Config {
    #[setting(flatten)]
    server: Server,
    /// The stream.
    #[setting(operational)]
    stream: String,
    /// Reads only these subjects, in which `*` and `>` are wildcards.
    #[setting(default, operational)]
    subjects: Vec<String>,
    /// A durable pull consumer, which is created if it is missing. Required unless the stream's retention is `limits`.
    #[setting(operational)]
    consumer: Option<String>,
    /// Where the first run, or a new consumer, starts.
    #[setting(default = "earliest", operational)]
    start: Beginning,
    /// `AckWait` of a created consumer. It is extended while the pipeline holds a message, so it is the delay after a crash.
    #[setting(default = "10s", operational)]
    lease: Duration,
    /// What to do when unread messages have expired, the stream was replaced, or `consumer` was deleted.
    #[setting(default = "fail", operational)]
    on_data_loss: OnDataLoss,
    #[setting(flatten)]
    messages: Messages,
    #[setting(flatten)]
    flow: Flow,
}

#[derive(Clone, Copy, PartialEq, Settings)]
enum Beginning {
    Earliest,
    Latest,
}

#[derive(Clone, Copy, PartialEq, Settings)]
enum OnDataLoss {
    Fail,
    Continue,
}

impl Config {
    fn validate(&mut self, _: &Value) -> Result<()> {
        let mut names = self.consumer.iter().chain([&self.stream]);
        let wrong = names.find(|name| !is_subject(name, false) || name.contains(['.', '*', '>']));
        if let Some(name) = wrong.or(self.subjects.iter().find(|subject| !is_subject(subject, true))) {
            return Err(invalid(format!("`{name}` is not a valid name"))
                .help("none has spaces, and only subjects have dots and wildcards"));
        }
        self.subjects.sort();
        self.server.urls().map(drop)
    }

    /// The stream, and the durable consumer if it exists.
    async fn inspect(&self, connection: &Connection) -> Result<(Stream, Option<Value>)> {
        let stream = Stream::get(connection, &self.stream).await?;
        let Some(name) = &self.consumer else {
            if stream.info["config"]["retention"] != "limits" {
                return Err(refused("the stream keeps messages only for durable consumers")
                    .help("name one in `consumer`"));
            }
            return Ok((stream, None));
        };
        let Some(info) =
            connection.request(format!("CONSUMER.INFO.{}.{name}", self.stream), json!({})).await?
        else {
            return Ok((stream, None));
        };
        let config = &info["config"];
        let faults = [
            (number(&config["max_deliver"]) > 0, "has a `MaxDeliver`, so restarts would drop messages"),
            (config["ack_policy"] != "explicit", "does not acknowledge explicitly"),
            (config["deliver_subject"].is_string(), "is a push consumer"),
            (config["headers_only"] == true, "delivers no bodies"),
            (
                (!self.subjects.is_empty() || config["description"] == CREATED)
                    && filters(config) != self.subjects,
                "has other filters than `subjects`",
            ),
        ];
        match faults.into_iter().find(|(applies, _)| *applies) {
            Some((_, why)) => Err(refused(format!("the consumer `{name}` {why}"))
                .help("edit it, or name a new one in `consumer`")),
            None => Ok((stream, Some(info))),
        }
    }

    /// The place after which the stream is read.
    async fn resume(
        &self,
        connection: &Connection,
        stream: &Stream,
        after: Option<StreamPosition>,
    ) -> Result<StreamPosition> {
        let accepts_loss = self.on_data_loss == OnDataLoss::Continue;
        match after {
            None if self.start == Beginning::Latest => return stream.place(connection, stream.end()).await,
            None => {}
            Some(place) if !stream.has(connection, place).await? => {
                stream.lost("the stream was replaced, or has lost messages that were read", accepts_loss)?
            }
            Some(place) if place.sequence >= stream.start() => return Ok(place),
            Some(place) => stream.check_continues(place.sequence, accepts_loss)?,
        }
        stream.place(connection, stream.start()).await
    }

    async fn create(
        &self,
        connection: &Connection,
        after: Option<StreamPosition>,
        has_read: bool,
    ) -> Result<Value> {
        let mut config = match after {
            // Subjects are filtered here, since only a gap in all sequences shows that messages have expired.
            Some(place) => json!({
                "ack_policy": "none", "deliver_policy": "by_start_sequence", "opt_start_seq": place.sequence + 1,
                "inactive_threshold": INACTIVE.as_nanos() as u64, "mem_storage": true, "num_replicas": 1,
            }),
            None => json!({
                "description": CREATED, "durable_name": self.consumer, "ack_policy": "explicit", "ack_wait": self.lease.as_nanos() as u64, "max_ack_pending": -1,
                "deliver_policy": if self.start == Beginning::Latest && !has_read { "new" } else { "all" },
            }),
        };
        match (&self.subjects[..], after) {
            ([], _) | (_, Some(_)) => {}
            ([one], None) => config["filter_subject"] = json!(one),
            (several, None) => config["filter_subjects"] = json!(several),
        }
        let name = self.consumer.as_ref().map(|name| format!(".{name}")).unwrap_or_default();
        let request = json!({"stream_name": self.stream, "config": config});
        connection
            .request(format!("CONSUMER.CREATE.{}{name}", self.stream), request)
            .await?
            .ok_or_else(|| unavailable("the stream is gone"))
    }
}

#[async_trait]
impl Subscription for Config {
    type Consumer = Receiver;

    fn parts(&self) -> (&str, &dyn MessageFormat, &Flow) {
        (&self.stream, &self.messages, &self.flow)
    }

    fn dataset(&self) -> Dataset {
        self.server.dataset(format!("stream/{}", self.stream))
    }

    fn guarantee(&self) -> Guarantee {
        if self.consumer.is_some() { Guarantee::ExactlyOnce } else { Guarantee::Position }
    }

    fn starts_with_all(&self) -> bool {
        self.consumer.is_none() && self.start == Beginning::Earliest
    }

    fn after_edit(&self, before: &Self) -> Survival {
        if (&self.stream, &self.consumer) != (&before.stream, &before.consumer) {
            Survival::Lost(
                "another stream or consumer has its own position, so messages may be read again".to_owned(),
            )
        } else if self.subjects != before.subjects {
            Survival::Partly("earlier messages of added subjects are not read".to_owned())
        } else {
            Survival::Whole
        }
    }

    async fn removed_messages(&self) -> Result<Option<String>> {
        let stream = Stream::get(&self.server.connect().await?, &self.stream).await?;
        let removed = stream.end().saturating_sub(number(&stream.info["state"]["messages"]));
        Ok((removed > 0).then(|| format!("the stream `{}` has removed {removed} messages", self.stream)))
    }

    async fn check(&self) -> Result<Vec<String>> {
        let connection = self.server.connect().await?;
        let (stream, _) = self.inspect(&connection).await?;
        Ok(vec![
            format!("server {}", connection.client.server_info().version),
            format!("{} messages", stream.info["state"]["messages"]),
        ])
    }

    async fn connect(&self, start: Start) -> Result<Receiver> {
        let connection = self.server.connect().await?;
        let (stream, existing) = self.inspect(&connection).await?;
        let mut after = match self.consumer {
            Some(_) => None,
            None => Some(self.resume(&connection, &stream, start.after.map(StreamPosition::of_id)).await?),
        };
        let mut first = after
            .map(StreamPosition::id)
            .filter(|id| Some(*id) != start.after)
            .map(|id| Message::new(Some(id), None, Vec::new()));
        if let Some(place) = &mut after
            && let Some(odd) = stream.unreadable_after(&connection, place.sequence, ">").await?
        {
            *place = odd.place;
            let (body, attributes) = (
                selects(&self.subjects, &odd.subject).then_some(odd.body),
                vec![None; self.messages.attributes().len()],
            );
            first.insert(Message::new(Some(place.id()), body, attributes)).fault =
                Some("the message's headers are not valid");
        }
        if let Some(info) = &existing {
            stream.check_readable(&connection, info, start.after.map(StreamPosition::of_id)).await?;
        }
        let is_intact =
            existing.as_ref().is_some_and(|info| number(&info["delivered"]["stream_seq"]) <= stream.end());
        if self.consumer.is_some() && start.after.is_some() && !is_intact {
            let what =
                "the consumer was deleted or is ahead of its stream, so messages may be skipped or repeated";
            stream.lost(what, self.on_data_loss == OnDataLoss::Continue)?;
        }
        let info = match existing {
            Some(info) => info,
            None => self.create(&connection, after, start.after.is_some()).await?,
        };
        let consumer = format!("{}.{}", self.stream, info["name"].as_str().unwrap_or_default());
        let lease = Duration::from_nanos(number(&info["config"]["ack_wait"]));
        let state = State {
            pulls: Pulls::new(
                &connection,
                format!("{}.CONSUMER.MSG.NEXT.{consumer}", self.server.api()),
                info["config"].clone(),
            )
            .await?,
            first,
            read: after.map(|place| (place.sequence, 0)),
        };
        Ok(Receiver {
            connection,
            stream: self.stream.clone(),
            consumer,
            subjects: self.subjects.clone(),
            attributes: self.messages.attributes(),
            lease: after.is_none().then_some(lease),
            end: if start.mode == Mode::Job { stream.end() } else { u64::MAX },
            accepts_loss: self.on_data_loss == OnDataLoss::Continue,
            state: Mutex::new(state),
        })
    }
}

pub(crate) struct Receiver {
    connection: Connection,
    stream: String,
    /// `STREAM.NAME`.
    consumer: String,
    subjects: Vec<String>,
    attributes: Vec<Attribute>,
    lease: Option<Duration>,
    end: u64,
    accepts_loss: bool,
    state: Mutex<State>,
}

struct State {
    pulls: Pulls,
    /// The place at which reading begins, or a message there that cannot be pulled.
    first: Option<Message>,
    /// By position: the last sequence, and the number of deliveries.
    read: Option<(u64, u64)>,
}

fn selects(patterns: &[String], subject: &str) -> bool {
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
        Stream::get(&self.connection, &self.stream).await?.check_continues(read, self.accepts_loss)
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

    async fn receive(&self, max: usize) -> Result<Option<Vec<(Message, Subject)>>> {
        let state = &mut *self.state.lock().await;
        if let Some(first) = state.first.take() {
            return Ok(Some(vec![(first, Subject::from_static(""))]));
        }
        if state.read.is_some_and(|(sequence, _)| sequence >= self.end) {
            return Ok(None);
        }
        let pulled = self.connection.guard(state.pulls.next(&self.connection, max)).await?;
        let mut gap =
            state.read.filter(|_| pulled.is_empty() && self.end < u64::MAX).map(|(sequence, _)| sequence);
        let mut all = Vec::with_capacity(pulled.len());
        for mut message in pulled {
            let reply = message.reply.take().and_then(|reply| Some((numbers(&reply)?, reply)));
            let ((place, delivery), reply) = reply.ok_or_else(|| unavailable("a message has no sequence"))?;
            if let Some((sequence, deliveries)) = &mut state.read {
                if delivery != *deliveries + 1 {
                    return Err(unavailable("a delivery was lost on its way"));
                }
                gap = gap.or((place.sequence > *sequence + 1).then_some(*sequence));
                (*sequence, *deliveries) = (place.sequence, delivery);
            }
            all.push((self.message(message, place), reply));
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
        self.answer(handles, "-NAK").await
    }

    async fn depth(&self) -> Result<Depth> {
        let info = self.connection.request(format!("CONSUMER.INFO.{}", self.consumer), json!({})).await?;
        let info = info.ok_or_else(|| unavailable("the consumer is gone"))?;
        Ok(Depth::new(number(&info["num_pending"]), number(&info["num_ack_pending"])))
    }
}
