//! The replication connection, which the client library lacks: login, commands and the change stream.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use conveyor_model::{Clock, Error, Result};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::fault::{Fault, malformed, unreachable};
use crate::server::{Login, Server, Stream};
use crate::session::{FIXED_STYLE, known, with_common};
use crate::sql::quoted;
use crate::types::MILLENNIUM_US;

/// Interval between status updates: the server ends a stream that is silent for `wal_sender_timeout`.
const REPORT: Duration = Duration::from_millis(500);
/// Buffer size for one socket read.
const READ_BYTES: usize = 256 << 10;
/// SQLSTATE of a slot that another session holds.
pub(super) const IN_USE: &str = "55006";

/// Formats an LSN as the server does.
pub(super) fn lsn_text(lsn: u64) -> String {
    format!("{:X}/{:X}", lsn >> 32, lsn as u32)
}

/// Parses an LSN.
pub(super) fn parse_lsn(text: &str) -> Result<u64> {
    let half = |hex| u32::from_str_radix(hex, 16).ok().map(u64::from);
    let lsn = text.split_once('/').and_then(|(high, low)| Some(half(high)? << 32 | half(low)?));
    lsn.ok_or_else(|| malformed(format_args!("`{text}` is not a valid LSN")))
}

/// A session that takes replication commands.
pub(super) struct Replication {
    incoming: Incoming,
    outgoing: WriteHalf<Box<dyn Stream>>,
}

/// Messages of the server.
pub(super) struct Incoming {
    server: Arc<Server>,
    socket: ReadHalf<Box<dyn Stream>>,
    buffer: BytesMut,
}

impl Replication {
    /// Connects and logs in.
    pub(super) async fn open(server: &Arc<Server>) -> Result<Self> {
        let mut login = Login::open(server, true).await?;
        if login.pooled {
            // This fails if the pooler has ignored the request for replication, and would share the session.
            login.values("IDENTIFY_SYSTEM").await?;
        }
        login.values(&known(&with_common(&FIXED_STYLE, server.application), true)).await?;
        let (socket, outgoing) = tokio::io::split(login.stream);
        Ok(Self { incoming: Incoming { server: server.clone(), socket, buffer: BytesMut::new() }, outgoing })
    }

    /// Runs a command and returns the first values of its row.
    pub(super) async fn command<const N: usize>(&mut self, command: &str) -> Result<[String; N], Fault> {
        self.send(|out| frontend::query(command, out)).await?;
        let mut values = [const { String::new() }; N];
        loop {
            match self.incoming.next().await? {
                (b'D', mut row) => {
                    row.try_get_u16().map_err(malformed)?;
                    for value in &mut values {
                        let length = usize::try_from(row.try_get_i32().map_err(malformed)?).unwrap_or(0);
                        *value = String::from_utf8_lossy(&row.split_to(length.min(row.len()))).into_owned();
                    }
                }
                // Ready for the next command, or streaming.
                (b'Z' | b'W', _) => return Ok(values),
                _ => {}
            }
        }
    }

    /// The history file of a timeline; empty if the server cannot provide it.
    pub(super) async fn timeline_history(&mut self, timeline: u32) -> Result<String, Fault> {
        match self.command::<2>(&format!("TIMELINE_HISTORY {timeline}")).await {
            Ok([_name, file]) => Ok(file),
            Err(Fault::Server(_)) => {
                while self.incoming.next().await?.0 != b'Z' {}
                Ok(String::new())
            }
            Err(fault) => Err(fault),
        }
    }

    /// Acquires the slot and starts its stream.
    pub(super) async fn start(
        mut self,
        slot: &str,
        publications: &[String],
        lsn: u64,
    ) -> Result<Self, Fault> {
        let publication = crate::sql::names(publications).replace('\'', "''");
        let options = format!("proto_version '1', publication_names '{publication}'");
        self.command::<0>(&format!(
            "START_REPLICATION SLOT {} LOGICAL {} ({options})",
            quoted(slot),
            lsn_text(lsn)
        ))
        .await?;
        Ok(self)
    }

    /// Returns the stream, and a task that reports `confirmed` to the server even while nothing is consumed.
    pub(super) fn report(
        self,
        confirmed: watch::Receiver<u64>,
        clock: Arc<dyn Clock>,
    ) -> (Incoming, AbortOnDropHandle<()>) {
        (self.incoming, AbortOnDropHandle::new(tokio::spawn(report(self.outgoing, confirmed, clock))))
    }

    async fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut message = BytesMut::new();
        write(&mut message).map_err(malformed)?;
        let sent = self.outgoing.write_all(&message).await.and(self.outgoing.flush().await);
        sent.map_err(|error| unreachable(&self.incoming.server.place, error))
    }
}

async fn report(
    mut socket: WriteHalf<Box<dyn Stream>>,
    mut confirmed: watch::Receiver<u64>,
    clock: Arc<dyn Clock>,
) {
    while !matches!(tokio::time::timeout(REPORT, confirmed.changed()).await, Ok(Err(_))) {
        let lsn = *confirmed.borrow_and_update();
        let mut status = b"d\0\0\0\x26r".to_vec();
        // Written, flushed, applied, the time, and a reply request, which shows that the server is alive.
        [lsn, lsn, lsn, (clock.wall_us() - MILLENNIUM_US) as u64]
            .into_iter()
            .for_each(|number| status.put_u64(number));
        status.put_u8(1);
        if socket.write_all(&status).await.and(socket.flush().await).is_err() {
            // The reading side will see the same failure.
            return;
        }
    }
}

impl Incoming {
    /// The content of the stream's next message, if it has arrived.
    pub(super) fn arrived(&mut self) -> Result<Option<Bytes>> {
        while let Some((tag, body)) = self.buffered()? {
            match tag {
                b'd' => return Ok(Some(body)),
                b'c' | b'C' => return Err(self.ended()),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Waits for more bytes and returns how many arrived. Cancel-safe.
    pub(super) async fn receive(&mut self) -> Result<usize> {
        if self.buffer.capacity() - self.buffer.len() < READ_BYTES / 4 {
            self.buffer.reserve(READ_BYTES);
        }
        match self.server.answer(self.socket.read_buf(&mut self.buffer)).await? {
            Ok(0) => Err(self.ended()),
            read => read.map_err(|error| unreachable(&self.server.place, error)),
        }
    }

    fn ended(&self) -> Error {
        unreachable(&self.server.place, "the server has closed the connection")
    }

    async fn next(&mut self) -> Result<(u8, Bytes), Fault> {
        loop {
            if let Some(message) = self.buffered()? {
                return Ok(message);
            }
            self.receive().await?;
        }
    }

    fn buffered(&mut self) -> Result<Option<(u8, Bytes)>, Fault> {
        let Some(&[tag, a, b, c, d]) = self.buffer.first_chunk() else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        let length = length.checked_sub(4).ok_or_else(|| malformed("a message is too short"))?;
        if self.buffer.len() < 5 + length {
            return Ok(None);
        }
        self.buffer.advance(5);
        let body = self.buffer.split_to(length).freeze();
        if tag != b'E' {
            return Ok(Some((tag, body)));
        }
        Err(Fault::of_message(&body, &self.server.place))
    }
}
