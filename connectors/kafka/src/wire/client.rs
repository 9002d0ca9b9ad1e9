//! Lazily opened connections to one cluster's brokers.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::BytesMut;
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Result};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use krafka::__private::network::{BrokerConnection, ConnectionConfig};
use krafka::__private::protocol::{
    ApiKey, FindCoordinatorRequest, FindCoordinatorResponse, MetadataBroker, VersionedDecode, VersionedEncode,
};
use krafka::error::ErrorCode;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Topic;
use super::errors::{broken, check, not_ready};
use super::login::Logins;
use crate::codes;
use crate::config::Connection;

/// How long a broker may be unresponsive before the status reports it.
const SILENCE: Duration = Duration::from_secs(5);

/// The shortest pause after a broker has refused a login because of its rate limit.
const LOGIN_PAUSE: Duration = Duration::from_millis(500);

/// How long a request that any broker can serve waits for one, before another is asked too.
pub(super) const SLOW_ANSWER: Duration = Duration::from_secs(1);

/// Each broker gets a connection for each of these, because it answers the requests of a connection in order.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Channel {
    /// A broker holds a fetch until data comes.
    Fetch,
    /// A broker pauses a connection that has exceeded its quota.
    Produce,
    /// The last record of a transaction, which must not wait for that pause.
    LastRecord,
    Other,
}

/// A request's kind, with its oldest and newest version that may be used.
pub(super) type Api = (ApiKey, i16, i16);

/// The kind of coordinator to look up.
#[derive(Clone, Copy)]
pub(super) enum Coordinator {
    Group = 0,
    Transaction = 1,
}

/// A client for one cluster.
pub(crate) struct Client {
    pub(super) settings: Connection,
    logins: Logins,
    known: Mutex<ClientState>,
}

#[derive(Default)]
struct ClientState {
    /// By address.
    connections: HashMap<(String, Channel), Arc<BrokerConnection>>,
    brokers: BTreeMap<i32, String>,
    /// The broker that gets the next request that any broker can serve; `None` until one has answered.
    preferred: Option<String>,
    /// Whether the last such request found no broker.
    all_failed: bool,
    /// The newest metadata of each topic that was asked for.
    topics: HashMap<Arc<str>, Topic>,
    /// The end of the pause that a quota on writes demands.
    throttled_until: Option<Instant>,
    waiting: Option<Waiting>,
    /// By address.
    silences: BTreeMap<String, Weak<Waiting>>,
}

impl Client {
    /// Creates a client without connecting.
    pub(crate) fn new(settings: &Connection) -> Arc<Self> {
        Arc::new(Self { settings: settings.clone(), logins: Logins::default(), known: Mutex::default() })
    }

    /// Enables reporting an unresponsive broker long before its request times out.
    pub(crate) fn set_waiting(&self, waiting: &Waiting) {
        self.known.lock().waiting = Some(waiting.another());
    }

    /// Awaits a response that the broker may legitimately delay by `held_ms`.
    async fn watched<T, E>(
        &self,
        address: &str,
        held_ms: u64,
        answer: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let mut answer = std::pin::pin!(answer);
        let mut silence = self.known.lock().silences.get(address).and_then(Weak::upgrade);
        let answer = match tokio::time::timeout(SILENCE + Duration::from_millis(held_ms), &mut answer).await {
            Ok(answer) => answer,
            Err(_) => {
                let waiting = silence.get_or_insert_with(|| self.silence(address));
                waiting.begin(format_args!(
                    "the broker {address} is not responding; each request waits for `request.timeout.ms`"
                ));
                let answer = answer.await;
                if answer.is_err() {
                    // The next attempt takes it over, so that the status counts from the first.
                    let waiting = waiting.clone();
                    tokio::spawn(tokio::time::sleep(SILENCE).map(|()| drop(waiting)));
                }
                answer
            }
        };
        silence.filter(|_| answer.is_ok()).inspect(|over| over.end());
        answer
    }

    /// The status entry for an unresponsive broker, which lasts as long as it is referenced.
    fn silence(&self, address: &str) -> Arc<Waiting> {
        let mut known = self.known.lock();
        let waiting = Arc::new(known.waiting.as_ref().map_or_else(Waiting::unseen, Waiting::another));
        known.silences.insert(address.to_owned(), Arc::downgrade(&waiting));
        waiting
    }

    /// Number of brokers in the latest metadata.
    pub(crate) fn brokers(&self) -> usize {
        self.known.lock().brokers.len()
    }

    /// Their addresses.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.known.lock().brokers.values().cloned().collect()
    }

    /// Whether the cluster answers and has several brokers, so that it may replace one that is unreachable.
    pub(crate) fn may_fail_over(&self) -> bool {
        let known = self.known.lock();
        known.brokers.len() > 1 && !known.all_failed
    }

    /// Takes the next metadata from another broker. One that has lost the controller keeps answering from an old copy.
    pub(crate) fn ask_another(&self) {
        let known = &mut *self.known.lock();
        let later = known.brokers.values().skip_while(|one| Some(*one) != known.preferred.as_ref()).skip(1);
        if let Some(next) = later.chain(known.brokers.values()).next().cloned() {
            known.preferred = Some(next);
        }
    }

    /// Like [`check`], for a broker that was chosen by metadata: an error casts doubt on that.
    pub(super) fn check_routed(&self, answer: ErrorCode, action: impl Display) -> Result<()> {
        check(answer, action).inspect_err(|_| self.ask_another())
    }

    /// Remembers a topic's metadata, keeping leaders that are known to be newer. Returns whether the topic was known.
    pub(super) fn remember(&self, topic: &mut Topic) -> bool {
        let topics = &mut self.known.lock().topics;
        let before = topics.remove(&topic.name).filter(|before| before.id == topic.id);
        // Without an id, lower leader epochs may be those of a recreated topic.
        if let Some(before) = before.as_ref().filter(|_| topic.id.is_some()) {
            topic.take_newer(before);
        }
        topics.insert(topic.name.clone(), topic.clone());
        before.is_some()
    }

    /// Notes the pause that a broker demands before the next write.
    pub(super) fn throttle(&self, ms: i32) {
        let until = Instant::now() + Duration::from_millis(ms.max(0) as u64);
        let mut known = self.known.lock();
        known.throttled_until = known.throttled_until.max(Some(until));
    }

    /// What is left of that pause.
    pub(super) fn throttled(&self) -> Duration {
        self.known.lock().throttled_until.map_or(Duration::ZERO, |until| until.duration_since(Instant::now()))
    }

    pub(super) fn update_brokers(&self, brokers: &[MetadataBroker]) {
        self.known.lock().brokers = brokers.iter().map(|b| (b.node_id, address(&b.host, b.port))).collect();
    }

    /// Address of a partition's leader.
    pub(super) fn leader(&self, broker: i32, topic: &str) -> Result<String> {
        let found = self.known.lock().brokers.get(&broker).cloned();
        found.ok_or_else(|| {
            self.ask_another();
            not_ready(format_args!("name a leader for each partition of `{topic}`"))
        })
    }

    /// Address of the coordinator of a group or a transactional id.
    pub(super) async fn coordinator(&self, of: Coordinator, name: &str) -> Result<String> {
        let request = FindCoordinatorRequest { key: name.to_owned(), key_type: of as i8 };
        let found: FindCoordinatorResponse =
            self.request_any((ApiKey::FindCoordinator, 1, 3), &request).await?;
        let what = match of {
            Coordinator::Group => "group",
            Coordinator::Transaction => "transactional id",
        };
        self.check_routed(found.error_code, format_args!("use the {what} `{name}`"))?;
        Ok(address(&found.host, found.port))
    }

    /// Asks one broker after the other, without waiting long for any, and returns the first response.
    pub(super) async fn request_any<A: VersionedDecode>(
        &self,
        api: Api,
        request: &(impl VersionedEncode + Sync),
    ) -> Result<A> {
        let mut all = Vec::<String>::new();
        {
            let known = self.known.lock();
            for address in known.preferred.iter().chain(&self.settings.brokers).chain(known.brokers.values())
            {
                if !all.contains(address) {
                    all.push(address.clone());
                }
            }
        }
        let (mut unasked, mut asked, mut first) = (all.into_iter(), FuturesUnordered::new(), None);
        loop {
            if let Some(address) = unasked.next() {
                asked.push(async move {
                    let answer = self.request::<A>(&address, api, request).await;
                    (address, answer)
                });
            }
            match tokio::time::timeout(SLOW_ANSWER, asked.next()).await {
                Ok(Some((address, Ok(answer)))) => {
                    let mut known = self.known.lock();
                    (known.preferred, known.all_failed) = (Some(address), false);
                    return Ok(answer);
                }
                Ok(Some((_, Err(error)))) => first = first.or(Some(error)),
                Ok(None) => break,
                Err(_) => {}
            }
        }
        self.known.lock().all_failed = true;
        Err(first.expect("the settings name a broker"))
    }

    pub(super) async fn request<A: VersionedDecode>(
        &self,
        address: &str,
        api: Api,
        request: &(impl VersionedEncode + Sync),
    ) -> Result<A> {
        let channel = if api.0 == ApiKey::Fetch { Channel::Fetch } else { Channel::Other };
        self.request_with(address, channel, api, |version, out| request.encode_versioned(version, out)).await
    }

    /// Sends the request that `write` encodes for the given version, without retrying.
    pub(super) async fn request_with<A: VersionedDecode>(
        &self,
        address: &str,
        channel: Channel,
        (key, oldest, newest): Api,
        write: impl FnOnce(i16, &mut BytesMut) -> krafka::Result<()> + Send,
    ) -> Result<A> {
        let name = (address.to_owned(), channel);
        // `boxed` hides the library's futures. Otherwise the compiler proves them `Send` again for every caller, which takes many seconds.
        let connection = self.watched(address, 0, self.connection(&name).boxed()).await;
        let connection = connection.inspect_err(|_| self.ask_another())?;
        let version = connection.negotiate_api_version(key, newest, oldest).ok_or_else(|| {
            let why = format!(
                "the broker {address} supports none of the versions {oldest} to {newest} of the request {key:?}"
            );
            Error::bad_input(codes::KAFKA_VERSION, why)
                .help("name brokers, not controllers; they need the requests of Kafka 2.5 or newer")
        })?;
        let held_ms = if key == ApiKey::Fetch { self.settings.properties.fetch_wait_ms } else { 0 };
        let request = connection.send_request(key, version, |out| write(version, out)).boxed();
        let answer = self.watched(address, held_ms, request).await;
        answer.and_then(|mut bytes| A::decode_versioned(version, &mut bytes)).map_err(|error| {
            self.known.lock().connections.remove(&name);
            self.ask_another();
            broken(address, error, true)
        })
    }

    async fn connection(&self, name: &(String, Channel)) -> Result<Arc<BrokerConnection>> {
        let mut retry = None;
        loop {
            match self.try_connection(name).await {
                Err(error) if error.code() == codes::KAFKA_LOGIN_THROTTLED => {
                    let pause = retry.get_or_insert_with(|| self.settings.retry()).after(error)?;
                    tokio::time::sleep(LOGIN_PAUSE + pause).await;
                }
                other => return other,
            }
        }
    }

    async fn try_connection(&self, name: &(String, Channel)) -> Result<Arc<BrokerConnection>> {
        let (open, worked) = {
            let known = self.known.lock();
            (known.connections.get(name).cloned(), known.preferred.is_some())
        };
        if let Some(open) = open.filter(|open| open.is_usable()) {
            return Ok(open);
        }
        let properties = &self.settings.properties;
        let login = self.logins.next(&self.settings, worked).await?;
        let config = ConnectionConfig::builder()
            .client_id(&properties.client_id)
            .connect_timeout(Duration::from_millis(properties.connect_ms.min(properties.request_ms)))
            .request_timeout(Duration::from_millis(properties.request_ms))
            .socket_send_buffer(properties.send_buffer)
            .socket_receive_buffer(properties.receive_buffer)
            .max_in_flight_requests(5)
            .auth(login.auth.clone());
        let failed = |error| broken(&name.0, error, worked);
        let connecting = Box::pin(BrokerConnection::connect(&name.0, config.build().map_err(failed)?));
        let connection = match connecting.await {
            Ok(connection) => Arc::new(connection),
            Err(error) => return Err(self.logins.failed(&login, failed(error)).await),
        };
        self.known.lock().connections.insert(name.clone(), connection.clone());
        Ok(connection)
    }
}

fn address(host: &str, port: i32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
