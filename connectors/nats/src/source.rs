//! Reads a stream by position, or through a durable consumer.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use conveyor_codecs::queue::Messages;
use conveyor_connector_sdk::queue::{Flow, Guarantee, Message, MessageFormat, Start, Subscription};
use conveyor_connector_sdk::settings::{Settings, invalid};
use conveyor_model::Result;
use conveyor_model::dataset::Dataset;
use conveyor_model::plan::Mode;
use conveyor_model::source::Survival;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use crate::position::{Stream, StreamPosition, filters, number};
use crate::pull::Pulls;
use crate::receiver::{Leased, Receiver, State, selects};
use crate::server::{Connection, Server, is_subject, refused, unavailable};

const CREATED: &str = "Created by Conveyor";
/// The server deletes a temporary consumer that has not been asked for this long.
const INACTIVE: Duration = Duration::from_secs(300);

/// Reads a NATS JetStream stream. A job ends after the messages that it finds at its start.
#[derive(Settings)]
#[setting(connector = "nats", since = 4, validate = Self::validate)]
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
            (
                (1..5).contains(&number(&config["max_deliver"])),
                "has a `MaxDeliver` below 5, so restarts would drop messages",
            ),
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

    /// Fails if a durable consumer cannot continue where the source has stopped.
    async fn check_consumer(
        &self,
        connection: &Connection,
        stream: &Stream,
        existing: Option<&Value>,
        start: Start,
    ) -> Result<()> {
        if let Some(info) = existing {
            stream.check_readable(connection, info, start.after.map(StreamPosition::of_id)).await?;
        }
        let is_intact = existing.is_some_and(|info| number(&info["delivered"]["stream_seq"]) <= stream.end());
        if self.consumer.is_some() && start.after.is_some() && !is_intact {
            let what =
                "the consumer was deleted or is ahead of its stream, so messages may be skipped or repeated";
            stream.lost(what, self.on_data_loss == OnDataLoss::Continue)?;
        }
        if let Some((info, last)) = existing.filter(|info| stream.is_read_whole_by(info)).zip(start.after) {
            let read = StreamPosition::of_id(last).sequence.max(number(&info["delivered"]["stream_seq"]));
            stream.check_continues(read, self.on_data_loss == OnDataLoss::Continue)?;
        }
        Ok(())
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
        stream: &Stream,
        after: Option<StreamPosition>,
        has_read: bool,
    ) -> Result<Value> {
        let limit =
            stream.info["config"]["consumer_limits"]["inactive_threshold"].as_u64().unwrap_or(u64::MAX);
        let mut config = match after {
            // Subjects are filtered here, since only a gap in all sequences shows that messages have expired.
            Some(place) => json!({
                "ack_policy": "none", "deliver_policy": "by_start_sequence", "opt_start_seq": place.sequence + 1,
                "inactive_threshold": limit.min(INACTIVE.as_nanos() as u64), "mem_storage": true, "num_replicas": 1,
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

    async fn sample(&self) -> Result<Vec<Bytes>> {
        let connection = self.server.connect().await?;
        let (stream, mut bodies) = (Stream::get(&connection, &self.stream).await?, Vec::new());
        for subject in self.subjects.iter().map(String::as_str).chain(self.subjects.is_empty().then_some(">"))
        {
            bodies.extend(stream.sample(&connection, subject).await?);
        }
        Ok(bodies)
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
        self.check_consumer(&connection, &stream, existing.as_ref(), start).await?;
        let info = match existing {
            Some(info) => info,
            None => self.create(&connection, &stream, after, start.after.is_some()).await?,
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
            leased: Leased::of(&info, lease),
            newest: after.map(|place| place.sequence).or(stream
                .is_read_whole_by(&info)
                .then(|| number(&info["delivered"]["stream_seq"]).max(stream.start()))),
        };
        Ok(Receiver {
            connection,
            stream: self.stream.clone(),
            consumer,
            subjects: self.subjects.clone(),
            attributes: self.messages.attributes(),
            lease: after.is_none().then_some(lease),
            end: stream.end(),
            is_job: start.mode == Mode::Job,
            is_first_run: start.after.is_none(),
            max_deliveries: info["config"]["max_deliver"].as_u64().filter(|most| *most > 0),
            accepts_loss: self.on_data_loss == OnDataLoss::Continue,
            state: Mutex::new(state),
        })
    }
}
