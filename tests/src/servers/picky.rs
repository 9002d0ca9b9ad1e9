//! A proxy that responds itself to the requests that a closure selects.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use anyhow::{Context, Result};

use super::unreliable::{body, forward_head, head};

/// The response for a request with these headers; `None` forwards it.
type Pick = dyn Fn(&str) -> Option<String> + Send + Sync;

/// Forwards requests to a server, apart from those that it answers itself.
pub struct Picky {
    /// Where it listens.
    pub address: SocketAddr,
}

impl Picky {
    /// Starts the proxy. `pick` gets each request's head, and returns a response's status and body: `400 Bad
    /// Request`, a line feed, the body.
    ///
    /// # Errors
    /// When there is no free port.
    pub fn start(
        server: SocketAddr,
        pick: impl Fn(&str) -> Option<String> + Send + Sync + 'static,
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
    let Some(answer) = pick(&head) else { return forward_head(client, server, &head, &read) };
    if body(&mut client, &head, read).is_some() {
        let (status, text) = answer.split_once('\n').unwrap_or((&answer, ""));
        let length = text.len();
        let answer =
            format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{text}");
        drop(client.write_all(answer.as_bytes()));
    }
}
