//! The simulated network, plugged into `conveyor-net`: TCP-like connections over links that delay or drop
//! data.
//!
//! A machine acts for its process: it accepts connections and bytes while the process is frozen, and resets
//! them when it has ended. A machine without power is silent, and forgets its connections when it is back.

mod line;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use conveyor_model::simulation;
use conveyor_net::simulation::{Accept, Connected, Network};
use futures::future::BoxFuture;

use crate::faults::Host;
use crate::machines::now;
use line::{Line, Side, Stream};

/// Maximum bytes sent but not yet read by the receiver.
const ROOM: usize = 1 << 14;
/// Delay before retrying an unanswered connection request; it doubles each time.
const AGAIN: Duration = Duration::from_secs(1);

/// A machine, as others see it.
#[derive(Default)]
struct Machine {
    /// It has power.
    up: bool,
    /// Counts starts of its process; packets for an earlier one are not delivered.
    life: u64,
    ports: BTreeMap<u16, Queue>,
}

/// A port's connections that its process has not accepted yet.
#[derive(Default)]
struct Queue {
    made: VecDeque<Side>,
    waker: Option<Waker>,
}

/// A packet's content.
#[derive(Debug)]
enum What {
    Open(u16),
    Opened,
    Refused,
    Bytes(Vec<u8>),
    /// No more bytes come.
    End,
    /// The connection is gone.
    Reset,
    /// This many bytes were read.
    Taken(usize),
}

struct Parcel {
    /// The recipient.
    to: Side,
    what: What,
}

/// The network.
struct Net {
    machines: BTreeMap<Host, Machine>,
    lines: BTreeMap<u64, Line>,
    next_line: u64,
    /// Packets in flight, by arrival time.
    sent: BTreeMap<(Duration, u64), Parcel>,
    number: u64,
    /// Packets waiting on a held link, in order.
    held: VecDeque<Parcel>,
    /// Links that hold packets, as (from, to).
    holding: BTreeSet<(Host, Host)>,
    /// Links that drop packets.
    cut: BTreeSet<(Host, Host)>,
    /// Maximum packet latency.
    latency: Duration,
    /// Writes that break their connection, per thousand.
    breaking: u64,
    /// The machine whose process is running.
    here: Option<Host>,
}

thread_local! {
    static NET: RefCell<Net> = const { RefCell::new(Net {
        machines: BTreeMap::new(),
        lines: BTreeMap::new(),
        next_line: 0,
        sent: BTreeMap::new(),
        number: 0,
        held: VecDeque::new(),
        holding: BTreeSet::new(),
        cut: BTreeSet::new(),
        latency: CALM,
        breaking: 0,
        here: None,
    }) };
}

/// Maximum packet latency without faults.
pub(crate) const CALM: Duration = Duration::from_millis(8);

fn with<T>(what: impl FnOnce(&mut Net) -> T) -> T {
    NET.with_borrow_mut(what)
}

/// A guard that marks a machine's process as the running one.
pub(crate) struct At(());

/// Marks this machine's process as the running one.
pub(crate) fn at(host: Host) -> At {
    with(|net| net.here = Some(host));
    At(())
}

impl Drop for At {
    fn drop(&mut self) {
        with(|net| net.here = None);
    }
}

/// Records that the machine has started a new process.
pub(crate) fn starts(host: Host) {
    with(|net| {
        let machine = net.machines.entry(host).or_default();
        machine.up = true;
        machine.life += 1;
        machine.ports.clear();
    });
}

/// Records that the process has ended. If the machine is alive, it notifies all connected peers.
pub(crate) fn ends(host: Host, machine_lives: bool) {
    with(|net| {
        let machine = net.machines.entry(host).or_default();
        machine.up = machine_lives;
        machine.ports.clear();
        let all = net.lines.keys().flat_map(|line| Side::both(*line));
        let mine: Vec<Side> = all.filter(|side| net.host(*side) == Some(host)).collect();
        for side in mine {
            if machine_lives {
                net.send(side.other(), What::Reset);
            }
            net.forget(side);
        }
    });
}

/// Holds or releases packets in both directions between the two sides.
pub(crate) fn hold(a: &[Host], b: &[Host], holds: bool) {
    with(|net| {
        for pair in pairs(a, b).chain(pairs(b, a)) {
            if holds {
                net.holding.insert(pair)
            } else {
                net.holding.remove(&pair)
            };
        }
        for parcel in std::mem::take(&mut net.held) {
            net.route(parcel);
        }
    });
}

/// Starts or stops dropping packets from one side to the other.
pub(crate) fn cut(from: &[Host], to: &[Host], cuts: bool) {
    with(|net| {
        for pair in pairs(from, to) {
            if cuts {
                net.cut.insert(pair)
            } else {
                net.cut.remove(&pair)
            };
        }
    });
}

/// Sets how many writes per thousand break their connection.
pub(crate) fn break_lines(share: u64) {
    with(|net| net.breaking = share);
}

/// Sets the maximum packet latency.
pub(crate) fn set_latency(longest: Duration) {
    with(|net| net.latency = longest);
}

fn pairs(a: &[Host], b: &[Host]) -> impl Iterator<Item = (Host, Host)> {
    a.iter().flat_map(|a| b.iter().map(move |b| (*a, *b)))
}

/// Delivers the packets that are due.
pub(crate) fn deliver(now: Duration) {
    while let Some(parcel) = with(|net| {
        let first = net.sent.first_entry().filter(|first| first.key().0 <= now)?;
        Some(first.remove())
    }) {
        // A woken task may access the network immediately.
        let woken = with(|net| net.arrive(parcel));
        woken.into_iter().flatten().for_each(Waker::wake);
    }
}

impl Net {
    fn host(&self, side: Side) -> Option<Host> {
        self.lines.get(&side.line).map(|line| line.ends[side.end].host)
    }

    /// Sends to one end of a connection, from the other.
    fn send(&mut self, to: Side, what: What) {
        self.route(Parcel { to, what });
    }

    fn route(&mut self, parcel: Parcel) {
        let (Some(from), Some(to)) = (self.host(parcel.to.other()), self.host(parcel.to)) else { return };
        if !self.machines.get(&from).is_some_and(|machine| machine.up) {
            return;
        }
        if self.holding.contains(&(from, to)) {
            return self.held.push_back(parcel);
        }
        let cut = self.cut.contains(&(from, to));
        let Some(line) = self.lines.get_mut(&parcel.to.line) else { return };
        let end = &mut line.ends[parcel.to.end];
        // Nothing arrives after a lost packet, except that connection requests are retried.
        end.gap |= cut && !matches!(parcel.what, What::Open(_) | What::Opened | What::Refused);
        if cut || end.gap {
            return;
        }
        let shortest = Duration::from_millis(1);
        let spread = self.latency.saturating_sub(shortest).as_micros() as u64;
        let takes = shortest + Duration::from_micros(simulation::below(spread.max(1)));
        // Packets on a connection stay in order.
        end.due = end.due.max(now() + takes);
        self.number += 1;
        self.sent.insert((end.due, self.number), parcel);
    }

    /// Handles an arriving packet. Returns the wakers to wake.
    fn arrive(&mut self, parcel: Parcel) -> [Option<Waker>; 2] {
        let Parcel { to, what } = parcel;
        let Some(host) = self.host(to) else { return [None, None] };
        let machine = self.machines.entry(host).or_default();
        if !machine.up {
            return [None, None];
        }
        let life = machine.life;
        let Some(line) = self.lines.get_mut(&to.line) else { return [None, None] };
        let end = &mut line.ends[to.end];
        if let What::Open(port) = what {
            return self.open(to, life, port);
        }
        if end.gone || end.life != life {
            if matches!(what, What::Bytes(_)) {
                self.send(to.other(), What::Reset);
            }
            return [None, None];
        }
        end.take(what)
    }

    /// Handles a connection request. The machine responds, whatever its process is doing.
    fn open(&mut self, to: Side, life: u64, port: u16) -> [Option<Waker>; 2] {
        let Some(host) = self.host(to) else { return [None, None] };
        let queue = self.machines.get_mut(&host).and_then(|machine| machine.ports.get_mut(&port));
        let Some(queue) = queue else {
            self.send(to.other(), What::Refused);
            return [None, None];
        };
        let end = &mut self.lines.get_mut(&to.line).expect("it was looked up").ends[to.end];
        let again = end.life == life;
        let woken = if again {
            None
        } else {
            (end.life, end.gone) = (life, false);
            queue.made.push_back(to);
            queue.waker.take()
        };
        self.send(to.other(), What::Opened);
        [woken, None]
    }

    /// Releases one end of a connection.
    fn forget(&mut self, side: Side) {
        let Some(line) = self.lines.get_mut(&side.line) else { return };
        line.ends[side.end].gone = true;
        if line.ends.iter().all(|end| end.gone) {
            self.lines.remove(&side.line);
        }
    }
}

fn ip(host: Host) -> IpAddr {
    let (kind, number) = match host {
        Host::Router(n) => (1, n),
        Host::Sidecar(n) => (2, n),
    };
    IpAddr::V4(Ipv4Addr::new(10, 0, kind, number as u8))
}

/// The network as seen by the calling process.
pub(crate) struct Simulated;

impl Network for Simulated {
    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Accept>>> {
        Box::pin(async move {
            with(|net| {
                let here = net.here.ok_or(io::ErrorKind::NetworkDown)?;
                let machine = net.machines.entry(here).or_default();
                machine.ports.insert(address.port(), Queue::default());
                let address = SocketAddr::new(ip(here), address.port());
                Ok(Box::new(Port { here, address }) as Box<dyn Accept>)
            })
        })
    }

    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Connected>> {
        let named = Host::all().find(|known| known.name() == host);
        Box::pin(async move {
            let to = named.ok_or(io::ErrorKind::HostUnreachable)?;
            let (stream, side) = with(|net| {
                let here = net.here.ok_or(io::ErrorKind::NetworkDown)?;
                let life = net.machines.entry(here).or_default().life;
                let side = Side { line: net.next_line, end: 0 };
                net.next_line += 1;
                net.lines.insert(side.line, Line::new(here, life, to));
                Ok::<_, io::Error>((Stream::new(side), side))
            })?;
            let mut pause = AGAIN;
            loop {
                with(|net| net.send(side.other(), What::Open(port)));
                match tokio::time::timeout(pause, line::opened(side)).await {
                    Ok(answer) => break answer?,
                    Err(_) => pause *= 2,
                }
            }
            Ok((Box::new(stream) as _, SocketAddr::new(ip(to), port)))
        })
    }
}

struct Port {
    here: Host,
    address: SocketAddr,
}

impl Accept for Port {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Connected>> {
        with(|net| {
            let queue = net.machines.get_mut(&self.here).and_then(|m| m.ports.get_mut(&self.address.port()));
            let Some(queue) = queue else { return Poll::Ready(Err(io::ErrorKind::NetworkDown.into())) };
            let Some(side) = queue.made.pop_front() else {
                queue.waker = Some(cx.waker().clone());
                return Poll::Pending;
            };
            let from = net.host(side.other()).map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), ip);
            let from = SocketAddr::new(from, 1024 + (side.line % 60_000) as u16);
            Poll::Ready(Ok((Box::new(Stream::new(side)) as _, from)))
        })
    }

    fn local_address(&self) -> SocketAddr {
        self.address
    }
}

/// Installs this network for the current thread.
pub(crate) fn install() {
    conveyor_net::simulation::install(Arc::new(Simulated));
}
