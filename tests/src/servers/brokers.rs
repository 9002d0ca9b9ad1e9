//! A Kafka cluster of three brokers, of which one can be cut off from the controller while it still serves clients.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use anyhow::{Context, Result};

use super::free_address;
use super::service::{Kind, Service};

/// Internal topics have a replica on each broker, so that any broker but the first may fail.
const REPLICATED: [&str; 2] =
    ["offsets.topic.replication.factor=3", "transaction.state.log.replication.factor=3"];

/// Three brokers with the ids 1 to 3.
pub struct Brokers {
    /// In the order of their ids. The first is also the controller.
    pub all: [Service; 3],
    links: Arc<Links>,
}

impl Brokers {
    /// Starts them, with `NAME=VALUE` settings for all.
    ///
    /// # Errors
    /// As for [`Service::start`].
    pub fn start(settings: &[&str]) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("no free port on loopback")?;
        let (relay, controller, links) = (listener.local_addr()?, free_address()?, Arc::<Links>::default());
        let served = links.clone();
        // This thread accepts connections until the process ends.
        thread::spawn(move || {
            for broker in listener.incoming().flatten() {
                let links = served.clone();
                thread::spawn(move || links.serve(broker, controller));
            }
        });
        let with = |own: Vec<String>| -> Vec<String> {
            REPLICATED.iter().chain(settings).map(|&line| line.to_owned()).chain(own).collect()
        };
        let first = Service::with(Kind::Kafka, |address, _| {
            with(vec![
                format!("controller.quorum.voters=1@{relay}"),
                format!("listeners=PLAINTEXT://{address},CONTROLLER://{controller}"),
                format!("advertised.listeners=PLAINTEXT://{address},CONTROLLER://{relay}"),
            ])
        })?;
        let join = |id: u8| {
            let own = vec![format!("node.id={id}"), format!("join={}", first.path("").display())];
            Service::with(Kind::Kafka, |_, _| with(own))
        };
        let (second, third) = (join(2)?, join(3)?);
        Ok(Self { all: [first, second, third], links })
    }

    /// Cuts the broker with this id off from the controller, so that its metadata goes stale; `None` reconnects it.
    pub fn isolate(&self, id: Option<u8>) {
        let mut state = self.links.state();
        state.isolated = id;
        for (_, connection) in state.open.iter().filter(|(of, _)| Some(*of) == id) {
            drop(connection.shutdown(Shutdown::Both));
        }
    }
}

/// The brokers' connections to the controller.
#[derive(Default)]
struct Links(Mutex<LinkState>);

#[derive(Default)]
struct LinkState {
    isolated: Option<u8>,
    open: Vec<(u8, TcpStream)>,
}

impl Links {
    fn state(&self) -> MutexGuard<'_, LinkState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, mut broker: TcpStream, controller: SocketAddr) -> io::Result<()> {
        // A request's header ends with the client id, and a broker's client ids end with its own id.
        let mut header = vec![0; 14];
        broker.read_exact(&mut header)?;
        header.resize(14 + usize::from(header[13]), 0);
        broker.read_exact(&mut header[14..])?;
        let id = header[header.len() - 1].wrapping_sub(b'0');
        let mut controller = TcpStream::connect(controller)?;
        {
            let mut state = self.state();
            if state.isolated == Some(id) {
                return Ok(());
            }
            state.open.push((id, broker.try_clone()?));
        }
        controller.write_all(&header)?;
        let (from, to) = (controller.try_clone()?, broker.try_clone()?);
        thread::spawn(move || pump(from, to));
        pump(broker, controller)
    }
}

fn pump(mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
    to.set_nodelay(true)?;
    drop(io::copy(&mut from, &mut to));
    to.shutdown(Shutdown::Both)
}
