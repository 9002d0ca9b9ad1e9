//! A relay to PostgreSQL that cuts the connection, or kills the server, at a chosen request.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};

use conveyor_tests::failure::succeed;

/// A request, without its numbers, and the one before it on its connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Step {
    pub(super) request: String,
    pub(super) after: String,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Moment {
    /// The server does not get the request.
    Before,
    /// The server has the request, and may still be working on it.
    During,
    /// The server has responded, and the client does not learn of it.
    After,
}

#[derive(Debug, Clone)]
pub(super) struct Fault {
    pub(super) step: Step,
    pub(super) moment: Moment,
    /// The server's process, if it is to be killed.
    pub(super) kill: Option<u32>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) seen: BTreeSet<Step>,
    /// It is taken at the first request that matches.
    pub(super) armed: Option<Fault>,
    pub(super) fired: bool,
}

#[derive(Clone)]
pub(super) struct Relay {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Relay {
    /// It accepts connections until the process ends. They must not use TLS.
    pub(super) fn start(server: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let relay = Self { address: listener.local_addr().expect("an address"), state: Arc::default() };
        let accepting = relay.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let relay = accepting.clone();
                std::thread::spawn(move || relay.serve(&client, server));
            }
        });
        relay
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread of the relay panics")
    }

    /// Whichever direction ends first closes the connection.
    fn serve(&self, client: &TcpStream, server: SocketAddr) -> io::Result<()> {
        let (server, pending) = (TcpStream::connect(server)?, Mutex::new(None));
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let close = |_: io::Result<()>| client.shutdown(Shutdown::Both).and(server.shutdown(Shutdown::Both));
        std::thread::scope(|scope| {
            scope.spawn(|| close(self.responses(&server, client, &pending)));
            close(self.requests(client, &server, &pending))
        })
    }

    fn requests(
        &self,
        mut client: &TcpStream,
        mut server: &TcpStream,
        pending: &Mutex<Option<Fault>>,
    ) -> io::Result<()> {
        // Only the startup message has no tag.
        server.write_all(&message(&mut client, 4)?)?;
        let (mut step, mut held) = (Step::default(), Vec::new());
        loop {
            let next = message(&mut client, 5)?;
            held.extend_from_slice(&next);
            match next[0] {
                b'Q' | b'P' => {
                    step.request.extend(String::from_utf8_lossy(&next[5..]).chars().filter(is_kept))
                }
                b'B' => step.request.push_str("(execute)"),
                b'c' => step.request.push_str("(end of rows)"),
                b'C' => step.request.push_str("(close)"),
                _ => {}
            }
            // A request ends with a query, a sync or a password.
            if !matches!(next[0], b'Q' | b'S' | b'p') {
                continue;
            }
            self.state().seen.insert(step.clone());
            let fault = self.state().armed.take_if(|fault| fault.step == step);
            match fault {
                Some(fault) if fault.moment == Moment::After => {
                    *pending.lock().expect("no panic") = Some(fault)
                }
                Some(fault) => {
                    let sent = if fault.moment == Moment::During { server.write_all(&held) } else { Ok(()) };
                    self.fire(&fault);
                    return sent;
                }
                None => {}
            }
            server.write_all(&std::mem::take(&mut held))?;
            step.after = std::mem::take(&mut step.request);
        }
    }

    fn responses(
        &self,
        mut server: &TcpStream,
        mut client: &TcpStream,
        pending: &Mutex<Option<Fault>>,
    ) -> io::Result<()> {
        loop {
            let next = message(&mut server, 5)?;
            // The server is ready for the next request, or for rows.
            if matches!(next[0], b'Z' | b'G')
                && let Some(fault) = pending.lock().expect("no panic").take()
            {
                self.fire(&fault);
                return Ok(());
            }
            if pending.lock().expect("no panic").is_none() {
                client.write_all(&next)?;
            }
        }
    }

    fn fire(&self, fault: &Fault) {
        if let Some(process) = fault.kill {
            // The server's sessions would outlive it for a moment. One of them may have ended already.
            let script = format!(
                "kill -STOP {process}; kill -KILL $(cat /proc/{process}/task/*/children) {process}; true"
            );
            succeed(Command::new("sh").args(["-c", &script])).expect("the server is killed");
        }
        self.state().fired = true;
    }
}

fn is_kept(letter: &char) -> bool {
    !letter.is_ascii_digit() && !letter.is_control()
}

/// A message whose head has this many bytes, of which the last four are its length.
fn message(from: &mut &TcpStream, head: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; head];
    from.read_exact(&mut bytes)?;
    let length = u32::from_be_bytes(*bytes.last_chunk().expect("a length"));
    bytes.resize(head - 4 + length as usize, 0);
    from.read_exact(&mut bytes[head..]).map(|()| bytes)
}
