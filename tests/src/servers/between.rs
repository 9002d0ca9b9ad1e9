//! A proxy that injects network and server faults into single requests.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};

use super::unreliable::{body, forward_head, head};

/// What happens to a request.
#[derive(Debug, Clone)]
pub enum Fault {
    /// It does not reach the server, and is answered with this status line and these headers.
    Refused(&'static str),
    /// The server executes the request, but its response is lost.
    AnswerLost,
    /// The connection closes after this many bytes of the response.
    Cut(usize),
    /// The answer comes in small pieces with pauses between them.
    Slow,
}

type Pick = dyn Fn(&str) -> Option<Fault> + Send + Sync;

/// Forwards requests to a server, injecting faults into those that a closure selects by their headers.
pub struct Between {
    /// Where it listens.
    pub address: SocketAddr,
}

impl Between {
    /// Starts it.
    ///
    /// # Errors
    /// When there is no free port.
    pub fn start(
        server: SocketAddr,
        pick: impl Fn(&str) -> Option<Fault> + Send + Sync + 'static,
    ) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("no free port on loopback")?;
        let address = listener.local_addr().context("a listener has no address")?;
        let pick: Arc<Pick> = Arc::new(pick);
        // This thread accepts connections until the process ends.
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let pick = pick.clone();
                thread::spawn(move || serve(client, server, &*pick));
            }
        });
        Ok(Self { address })
    }
}

/// Serves one request per connection. Failures here are left to the client.
fn serve(mut client: TcpStream, server: SocketAddr, pick: &Pick) {
    let Some((head, read)) = head(&mut client) else { return };
    let Some(fault) = pick(&head) else { return forward_head(client, server, &head, &read) };
    // Some clients send their body only after `100 Continue`.
    if head.to_ascii_lowercase().contains("expect: 100-continue") {
        drop(client.write_all(b"HTTP/1.1 100 Continue\r\n\r\n"));
    }
    let Some(content) = body(&mut client, &head, read) else { return };
    if let Fault::Refused(status) = fault {
        let answer = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        drop(client.write_all(answer.as_bytes()));
        return;
    }
    let Some(answer) = ask(server, &head, &content) else { return };
    match fault {
        Fault::Refused(_) | Fault::AnswerLost => {}
        Fault::Cut(length) => drop(client.write_all(&answer[..length.min(answer.len())])),
        Fault::Slow => {
            for piece in answer.chunks(answer.len().div_ceil(20).max(1)) {
                if client.write_all(piece).is_err() {
                    return;
                }
                thread::sleep(Duration::from_millis(20));
            }
        }
    }
    drop(client.shutdown(Shutdown::Both));
}

/// The server's whole answer.
fn ask(server: SocketAddr, head: &str, content: &[u8]) -> Option<Vec<u8>> {
    let mut upstream = TcpStream::connect(server).ok()?;
    write!(upstream, "{}\r\nconnection: close\r\n\r\n", head.trim_end()).ok()?;
    upstream.write_all(content).ok()?;
    let mut answer = Vec::new();
    upstream.read_to_end(&mut answer).ok()?;
    Some(answer)
}
