//! Reserves ports for servers that start later, or restart.
//!
//! An OS-assigned port can be taken by another listener or an outgoing connection once its listener closes.
//! These ports are below the ephemeral range, and each is handed out once. A process owns a block of them
//! while it holds the UDP port of the block's first number; `tests/services` follows the same rule.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Between those of the examples in the documentation (`docs.rs`).
const PORTS: Range<u16> = 18_000..27_000;
const BLOCK: u16 = 50;

/// The blocks of this process, and what is left of the newest.
static OWNED: Mutex<(Vec<UdpSocket>, Range<u16>)> = Mutex::new((Vec::new(), 0..0));

/// An address on loopback that no other test gets while this process lives.
///
/// # Errors
/// When all blocks are taken.
pub fn free_address() -> io::Result<SocketAddr> {
    let loopback = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let (claims, left) = &mut *OWNED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        if let Some(address) = left.map(loopback).find(|address| TcpListener::bind(address).is_ok()) {
            return Ok(address);
        }
        let (claim, first) = PORTS
            .step_by(BLOCK.into())
            .find_map(|first| Some((UdpSocket::bind(loopback(first)).ok()?, first)))
            .ok_or_else(|| io::Error::other(format!("all ports of {PORTS:?} on loopback are taken")))?;
        claims.push(claim);
        *left = first..first + BLOCK;
    }
}
