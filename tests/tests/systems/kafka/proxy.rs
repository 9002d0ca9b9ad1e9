//! A proxy that a broker advertises as its own address, so that it also sees the markers that the coordinator sends to partitions.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Condvar, Mutex};

use tokio::sync::Notify;

pub(super) const PRODUCE: u8 = 0;
const LIST_OFFSETS: u8 = 2;
const API_VERSIONS: u8 = 18;
pub(super) const INIT_PRODUCER_ID: u8 = 22;
pub(super) const ADD_PARTITIONS: u8 = 24;
pub(super) const END_TXN: u8 = 26;
/// The coordinator sends it after it has logged `PrepareCommit` or `PrepareAbort`.
pub(super) const WRITE_MARKERS: u8 = 27;

/// Bytes of an `AddPartitionsToTxn` request, and what replaces them.
pub(super) type Swap = (Vec<u8>, Vec<u8>);

/// Where the committer crashes: before the request with this number, among those of these kinds.
pub(super) type Crash = (&'static [u8], usize);

/// A kind of request, and how many of that kind come before it.
pub(super) type Step = (u8, usize);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// The broker does not get the request.
    Before,
    /// The broker has executed it, and the response is lost.
    After,
}

#[derive(Default)]
pub(super) struct Proxy {
    /// Apply until a transaction ends.
    pub(super) swaps: Mutex<Vec<Swap>>,
    pub(super) crash: Mutex<Option<Crash>>,
    pub(super) crashed: Notify,
    /// Where a connection signals `reached`, waits for [`Proxy::release`], and is closed.
    pub(super) cut: Mutex<Option<(Step, Moment)>>,
    pub(super) reached: Notify,
    released: (Mutex<bool>, Condvar),
    /// The `Produce` request whose response demands a pause, as under a quota, and its milliseconds.
    pub(super) throttle: Mutex<Option<(Step, i32)>>,
    /// The newest version of some requests that new connections are offered.
    pub(super) versions: Mutex<Vec<(u8, u8)>>,
    /// How many more `ListOffsets` responses report an empty partition, as a broker with an old copy does.
    pub(super) stale_offsets: Mutex<usize>,
}

impl Proxy {
    pub(super) fn serve(self: &Arc<Self>, mut client: TcpStream, broker: SocketAddr) {
        let Ok(mut broker) = TcpStream::connect(broker) else { return };
        [&client, &broker].iter().for_each(|stream| stream.set_nodelay(true).unwrap());
        let proxy = self.clone();
        std::thread::spawn(move || while proxy.forward(&mut client, &mut broker).is_ok() {});
    }

    pub(super) fn release(&self) {
        *self.released.0.lock().unwrap() = true;
        self.released.1.notify_one();
    }

    fn forward(&self, client: &mut TcpStream, broker: &mut TcpStream) -> io::Result<()> {
        let mut request = read(client)?;
        let kind = request[1];
        if self.crashes(kind) {
            return Ok(());
        }
        self.swap(&mut request);
        let (cut, pause) = (due(&self.cut, kind), due(&self.throttle, kind));
        if cut == Some(Moment::Before) {
            return self.hold();
        }
        write(broker, &request)?;
        let mut response = read(broker)?;
        if cut == Some(Moment::After) {
            return self.hold();
        }
        if let Some(ms) = pause {
            *response.last_chunk_mut().unwrap() = ms.to_be_bytes();
        }
        if kind == API_VERSIONS && request[3] >= 3 && response[4..6] == [0, 0] {
            self.limit_versions(&mut response);
        }
        if kind == LIST_OFFSETS {
            self.make_stale(&mut response);
        }
        write(client, &response)
    }

    fn crashes(&self, kind: u8) -> bool {
        let mut crash = self.crash.lock().unwrap();
        let Some((_, left)) = crash.as_mut().filter(|(kinds, _)| kinds.contains(&kind)) else { return false };
        if *left > 0 {
            *left -= 1;
            return false;
        }
        *crash = None;
        self.crashed.notify_one();
        true
    }

    fn swap(&self, request: &mut [u8]) {
        let (kind, mut swaps) = (request[1], self.swaps.lock().unwrap());
        for (old, new) in swaps.iter().filter(|_| kind == ADD_PARTITIONS) {
            if let Some(at) = request.windows(old.len()).rposition(|bytes| bytes == old) {
                request[at..at + old.len()].copy_from_slice(new);
            }
        }
        swaps.retain(|_| kind != END_TXN);
    }

    fn hold(&self) -> io::Result<()> {
        self.reached.notify_one();
        *self.released.1.wait_while(self.released.0.lock().unwrap(), |released| !*released).unwrap() = false;
        Err(io::ErrorKind::ConnectionAborted.into())
    }

    /// The last partition's offset precedes its leader epoch and three empty lists of tags.
    fn make_stale(&self, response: &mut [u8]) {
        let mut left = self.stale_offsets.lock().unwrap();
        if *left > 0 {
            *left -= 1;
            response.last_chunk_mut::<15>().unwrap()[..8].fill(0);
        }
    }

    /// The response lists each request as its kind, its oldest and its newest version, and an empty list of tags.
    fn limit_versions(&self, response: &mut [u8]) {
        let (count, versions) = (usize::from(response[6]) - 1, self.versions.lock().unwrap());
        for entry in response[7..].chunks_mut(7).take(count) {
            if let Some(&(_, newest)) = versions.iter().find(|(kind, _)| *kind == entry[1]) {
                entry[5] = newest;
            }
        }
    }
}

/// Counts a request, and takes the fault if it is for this one.
fn due<T>(fault: &Mutex<Option<(Step, T)>>, kind: u8) -> Option<T> {
    let mut fault = fault.lock().unwrap();
    let ((_, left), _) = fault.as_mut().filter(|((wanted, _), _)| *wanted == kind)?;
    if *left > 0 {
        *left -= 1;
        return None;
    }
    fault.take().map(|(_, what)| what)
}

fn read(from: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut size = [0; 4];
    from.read_exact(&mut size)?;
    let mut message = vec![0; u32::from_be_bytes(size) as usize];
    from.read_exact(&mut message)?;
    Ok(message)
}

fn write(to: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    to.write_all(&[&(message.len() as u32).to_be_bytes()[..], message].concat())
}
