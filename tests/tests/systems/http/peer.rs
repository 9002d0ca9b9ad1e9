//! The remote side, in plain HTTP/1.1 over sockets: a scriptable server, and clients.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::Value;

use crate::rig::{PATIENCE, Rig};

/// A request or a response.
#[derive(Debug, Clone, Default)]
pub(super) struct Message {
    pub(super) first_line: String,
    headers: BTreeMap<String, String>,
    pub(super) body: Vec<u8>,
}

impl Message {
    pub(super) fn request(method: &str, path: &str, body: impl Into<Vec<u8>>) -> Self {
        Self { first_line: format!("{method} {path} HTTP/1.1"), body: body.into(), ..Self::default() }
            .with("host", "localhost")
    }

    pub(super) fn post(media: &str, body: impl Into<Vec<u8>>) -> Self {
        Self::request("POST", "/", body).with("content-type", media)
    }

    pub(super) fn rows(ids: impl IntoIterator<Item = u64>) -> Self {
        Self::post("application/x-ndjson", super::lines(ids))
    }

    pub(super) fn answer(status: u16, body: impl ToString) -> Self {
        Self { first_line: format!("HTTP/1.1 {status} -"), body: body.to_string().into(), ..Self::default() }
    }

    pub(super) fn with_body(self, body: &[u8]) -> Self {
        Self { body: body.to_vec(), ..self }
    }

    pub(super) fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.headers.insert(name.to_owned(), value.to_string());
        self
    }

    pub(super) fn gzip(self) -> Self {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&self.body).expect("it is compressed");
        Self { body: encoder.finish().expect("it is compressed"), ..self }.with("content-encoding", "gzip")
    }

    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// Path and query of a request.
    pub(super) fn target(&self) -> &str {
        self.first_line.split(' ').nth(1).expect("three words")
    }

    pub(super) fn status(&self) -> u16 {
        self.target().parse().expect("a status")
    }

    pub(super) fn param(&self, name: &str) -> Option<usize> {
        self.target()
            .split(['?', '&'])
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')?.parse().ok())
    }

    pub(super) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("a body of JSON")
    }

    /// Sends a request; `None` if no complete response arrives.
    pub(super) fn send(&self, to: SocketAddr) -> Option<Self> {
        let stream = TcpStream::connect(to).ok()?;
        self.write(&stream)?;
        Self::read(&stream)
    }

    fn write(&self, mut stream: &TcpStream) -> Option<()> {
        let headers: String =
            self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let (length, end) = match self.header("transfer-encoding") {
            "chunked" => (format!("\r\n{:x}", self.body.len()), "\r\n0\r\n\r\n"),
            _ => (format!("content-length: {}\r\n", self.body.len()), ""),
        };
        let head = format!("{}\r\n{headers}connection: close\r\n{length}\r\n", self.first_line);
        stream.write_all(&[head.as_bytes(), &self.body, end.as_bytes()].concat()).ok()
    }

    fn read(stream: &TcpStream) -> Option<Self> {
        stream.set_read_timeout(Some(PATIENCE)).ok()?;
        let mut reader = BufReader::new(stream);
        let mut lines = reader.by_ref().lines();
        let mut message = Self { first_line: lines.next()?.ok()?, ..Self::default() };
        while let Some((name, value)) = lines.next()?.ok()?.split_once(": ") {
            message = message.with(&name.to_lowercase(), value);
        }
        message.body = vec![0; message.header("content-length").parse().unwrap_or(0)];
        reader.read_exact(&mut message.body).ok().map(|()| message)
    }
}

/// Answers a request, or hangs up.
type Script<S> = fn(&mut S, &Message) -> Option<Message>;

/// A server whose state survives its restarts. It does not respond while a test holds the state.
pub(super) struct Api<S> {
    pub(super) address: SocketAddr,
    state: Arc<Mutex<S>>,
    script: Script<S>,
    running: Option<(Arc<AtomicBool>, JoinHandle<()>)>,
}

impl<S: Send + 'static> Api<S> {
    pub(super) fn start(state: S, script: Script<S>) -> Self {
        let mut api = Self {
            address: ([127, 0, 0, 1], 0).into(),
            state: Arc::new(Mutex::new(state)),
            script,
            running: None,
        };
        api.resume();
        api
    }

    pub(super) fn resume(&mut self) {
        // A process that another test is starting may briefly hold a copy of the closed socket.
        let bind =
            |_| TcpListener::bind(self.address).map_err(|_| thread::sleep(Duration::from_millis(50))).ok();
        let listener = (0..200).find_map(bind).expect("the port is free");
        self.address = listener.local_addr().expect("an address");
        let stop = Arc::new(AtomicBool::new(false));
        let (state, script, stopped) = (self.state.clone(), self.script, stop.clone());
        let serve = move || {
            for stream in listener.incoming().flatten().take_while(|_| !stopped.load(SeqCst)) {
                let answer =
                    Message::read(&stream).and_then(|request| script(&mut *state.lock().ok()?, &request));
                answer.and_then(|answer| answer.write(&stream));
            }
        };
        self.running = Some((stop, thread::spawn(serve)));
    }
}

impl<S> Api<S> {
    pub(super) fn state(&self) -> MutexGuard<'_, S> {
        self.state.lock().expect("the script has not panicked")
    }

    /// Closes the port.
    pub(super) fn stop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            stop.store(true, SeqCst);
            drop(TcpStream::connect(self.address));
            drop(thread.join());
        }
    }
}

impl<S> Drop for Api<S> {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Clients that post rows in order per key, retrying each request under its idempotency key until a 200.
pub(crate) struct Feeder {
    clients: Vec<mpsc::Sender<Vec<u64>>>,
    /// Rows that are not acknowledged. The clients end when it is dropped.
    open: Arc<AtomicU64>,
}

impl Feeder {
    const CLIENTS: u64 = 4;

    pub(crate) fn new(to: SocketAddr) -> Self {
        let open = Arc::new(AtomicU64::new(0));
        let client = |_| {
            let ((sender, requests), open) = (mpsc::channel::<Vec<u64>>(), Arc::downgrade(&open));
            thread::spawn(move || {
                for ids in requests {
                    let request = Message::rows(ids.iter().copied()).with("idempotency-key", ids[0]);
                    // Treat every first response as lost.
                    request.send(to);
                    while open.strong_count() > 0
                        && request.send(to).is_none_or(|answer| answer.status() != 200)
                    {
                        thread::sleep(Duration::from_millis(50));
                    }
                    let Some(open) = open.upgrade() else { return };
                    open.fetch_sub(ids.len() as u64, SeqCst);
                }
            });
            sender
        };
        Self { clients: (0..Self::CLIENTS).map(client).collect(), open }
    }

    /// Starts posting the rows `{"id": N, "key": N % 16}`, without waiting.
    pub(crate) fn feed(&self, ids: Range<u64>) {
        self.open.fetch_add(ids.end - ids.start, SeqCst);
        for (number, client) in (0..).zip(&self.clients) {
            let own: Vec<_> = ids.clone().filter(|id| id % Self::CLIENTS == number).collect();
            for request in own.chunks(own.len().div_ceil(3).clamp(1, 50_000)) {
                client.send(request.to_vec()).expect("the client runs");
            }
        }
    }

    /// Waits until all rows are acknowledged.
    pub(crate) fn settle(&self, rig: &Rig) {
        rig.wait("answers to all requests", || (self.open.load(SeqCst) == 0).then_some(()));
    }
}
