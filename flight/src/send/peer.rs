//! Other processes that this one sends to: a connection for data, and one for the credits that come back.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use conveyor_model::{Error, Incarnation, PipelineId, Result};
use conveyor_proto::v1;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared as SharedFuture};
use parking_lot::Mutex;
use prost::Message;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::body::Outgoing;
use super::connection::{Connection, Tasks};
use super::state::Shared;
use crate::error::Failure;
use crate::receive::fenced;
use crate::settings::{FlightComponents, Lane, Settings};
use crate::{codes, message, wire};

type Outlets = Arc<Mutex<HashMap<u64, Weak<Shared>>>>;
type Dialing = SharedFuture<BoxFuture<'static, Result<Connection, Arc<Error>>>>;

/// All of them, by address.
pub(crate) struct Peers {
    components: FlightComponents,
    settings: Arc<Settings>,
    tasks: TaskTracker,
    stop: CancellationToken,
    peers: Mutex<HashMap<String, Weak<Peer>>>,
}

impl Peers {
    pub(crate) fn new(
        components: FlightComponents,
        settings: Arc<Settings>,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        Self { components, settings, tasks, stop, peers: Mutex::default() }
    }

    /// The process that listens at `address`.
    pub(crate) fn get(&self, address: &str) -> Arc<Peer> {
        let mut peers = self.peers.lock();
        peers.retain(|_, peer| peer.strong_count() > 0);
        if let Some(peer) = peers.get(address).and_then(Weak::upgrade) {
            return peer;
        }
        let stop = self.stop.child_token();
        let way = Way {
            address: address.to_owned(),
            components: self.components.clone(),
            settings: self.settings.clone(),
            tasks: Tasks { tracker: self.tasks.clone(), stop: stop.clone() },
        };
        let outlets = Outlets::default();
        way.tasks.spawn(Credits { way: way.clone(), outlets: outlets.clone() }.run());
        let peer = Arc::new(Peer { way, outlets, dialing: Mutex::new((0, None)), _stop: stop.drop_guard() });
        peers.insert(address.to_owned(), Arc::downgrade(&peer));
        peer
    }

    /// Ends the channels of a pipeline's incarnations before `newest`.
    pub(crate) fn fence(&self, pipeline: &PipelineId, newest: Incarnation) {
        let peers: Vec<Arc<Peer>> = self.peers.lock().values().filter_map(Weak::upgrade).collect();
        for shared in peers.iter().flat_map(|peer| live(&peer.outlets)) {
            let id = &shared.spec.id;
            if id.pipeline == *pipeline && id.incarnation < newest {
                shared.fail(fenced(id.incarnation, newest));
            }
        }
    }
}

fn live(outlets: &Outlets) -> Vec<Arc<Shared>> {
    outlets.lock().values().filter_map(Weak::upgrade).collect()
}

/// What is needed to connect to a process.
#[derive(Clone)]
struct Way {
    address: String,
    components: FlightComponents,
    settings: Arc<Settings>,
    tasks: Tasks,
}

impl Way {
    async fn connect(&self, lane: Lane) -> Result<Connection, Error> {
        let unavailable =
            |what: &str| Error::unavailable(codes::PEER_UNREACHABLE, format!("{}: {what}", self.address));
        let opening = async {
            let wire = self.components.dial.dial(&self.address, lane).await?;
            let opened = Connection::open(wire, &self.address, &self.settings, &self.tasks).await;
            opened.map_err(|status| unavailable(status.message()))
        };
        let opened = tokio::time::timeout(self.settings.open_timeout, opening).await;
        opened.unwrap_or_else(|_| Err(unavailable("no connection in time")))
    }
}

/// One other process. Its connections are closed when its last channel is gone.
pub(crate) struct Peer {
    way: Way,
    outlets: Outlets,
    /// The number of earlier connections, and the current one.
    dialing: Mutex<(u64, Option<Dialing>)>,
    _stop: DropGuard,
}

impl Peer {
    pub(crate) fn address(&self) -> &str {
        &self.way.address
    }

    /// Registers a channel to receive its credits.
    pub(crate) fn remember(&self, shared: &Arc<Shared>) {
        self.outlets.lock().insert(shared.key, Arc::downgrade(shared));
    }

    pub(crate) fn forget(&self, key: u64) {
        self.outlets.lock().remove(&key);
    }

    /// The connection for data, which all channels share, and its number.
    pub(crate) async fn connection(&self) -> Result<(u64, Connection), Arc<Error>> {
        loop {
            let (number, dialing) = {
                let (number, dialing) = &mut *self.dialing.lock();
                (*number, dialing.get_or_insert_with(|| self.dial()).clone())
            };
            match dialing.await {
                Ok(connection) if !connection.is_closed() => return Ok((number, connection)),
                Ok(_) => self.broken(number),
                Err(error) => {
                    self.broken(number);
                    return Err(error);
                }
            }
        }
    }

    /// Discards a broken connection, so that the next channel reconnects.
    pub(crate) fn broken(&self, number: u64) {
        let dialing = &mut *self.dialing.lock();
        if dialing.0 == number {
            *dialing = (number + 1, None);
        }
    }

    fn dial(&self) -> Dialing {
        let way = self.way.clone();
        async move { way.connect(Lane::Data).await.map_err(Arc::new) }.boxed().shared()
    }
}

/// The task that receives credits.
struct Credits {
    way: Way,
    outlets: Outlets,
}

impl Credits {
    async fn run(self) {
        let settings = &self.way.settings;
        let now_us = || self.way.components.clock.monotonic_us();
        let mut alive_us = now_us();
        let (policy, mut retries) = (settings.retry_policy(), 0);
        loop {
            let opened = self.receive(&mut alive_us).await;
            match &opened {
                Ok(()) => retries = 0,
                // Once for a peer that was never reached, long before its edges give up.
                Err(why) if retries == 0 => {
                    tracing::warn!(peer = self.way.address, "an edge cannot connect: {why}")
                }
                Err(_) => {}
            }
            if u128::from(now_us().saturating_sub(alive_us)) >= settings.gone_after.as_micros() {
                let why = opened.err().unwrap_or_else(|| "the connection has ended".to_owned());
                let failure =
                    Failure::Closed(format!("{} cannot be reached for credits: {why}", self.way.address));
                live(&self.outlets).iter().for_each(|shared| shared.fail(failure.clone()));
            }
            tokio::time::sleep(policy.delay(retries)).await;
            retries = retries.saturating_add(1);
        }
    }

    /// Receives until the connection breaks, or says why there was none.
    async fn receive(&self, alive_us: &mut u64) -> Result<(), String> {
        let hello = wire::hello(&self.way.components.boot, v1::edge_hello::Purpose::Credits(v1::Done {}));
        let hello = message::plain(&[], &hello);
        let mut connection = self.way.connect(Lane::Control).await.map_err(|error| error.to_string())?;
        let opening = connection.exchange(Outgoing::Held(Some(hello)));
        let opened = tokio::time::timeout(self.way.settings.open_timeout, opening).await;
        let mut answers =
            opened.map_err(|_| "no answer in time")?.map_err(|status| status.message().to_owned())?;
        loop {
            let answer = answers.message().await;
            *alive_us = self.way.components.clock.monotonic_us();
            let Ok(Some(data)) = answer else { return Ok(()) };
            let Ok(credits) = v1::EdgeCredits::decode(data.app_metadata) else { return Ok(()) };
            for credit in credits.credits {
                let shared = self.outlets.lock().get(&credit.key).and_then(Weak::upgrade);
                let Some(shared) = shared else { continue };
                if let Err(failure) = shared.update(|state| state.credit(&credit)) {
                    shared.fail(failure);
                }
            }
        }
    }
}
