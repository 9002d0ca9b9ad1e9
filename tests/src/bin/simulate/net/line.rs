//! A simulated connection: what each end has received and may send.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use conveyor_model::simulation;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{ROOM, What, with};
use crate::faults::Host;

/// One end of a connection; 0 is the initiator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Side {
    pub(super) line: u64,
    pub(super) end: usize,
}

impl Side {
    pub(super) fn other(self) -> Self {
        Self { end: 1 - self.end, ..self }
    }

    pub(super) fn both(line: u64) -> [Self; 2] {
        [0, 1].map(|end| Self { line, end })
    }
}

/// A connection between two machines.
pub(super) struct Line {
    pub(super) ends: [End; 2],
}

/// One end of a connection, as its machine keeps it.
pub(super) struct End {
    pub(super) host: Host,
    /// The process that it belongs to; 0 for none yet.
    pub(super) life: u64,
    /// When its last packet arrives.
    pub(super) due: Duration,
    /// A packet for it was lost.
    pub(super) gap: bool,
    /// It is no longer in use.
    pub(super) gone: bool,
    /// Whether the other end has answered, and how.
    answer: Option<io::ErrorKind>,
    open: bool,
    /// Bytes that have arrived, with how many of the first were read.
    got: VecDeque<Vec<u8>>,
    read: usize,
    over: bool,
    broken: bool,
    /// Bytes that it has sent and the other end has not taken.
    sent: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Line {
    pub(super) fn new(from: Host, life: u64, to: Host) -> Self {
        let end = |host, life| End {
            host,
            life,
            due: Duration::ZERO,
            gap: false,
            gone: false,
            answer: None,
            open: false,
            got: VecDeque::new(),
            read: 0,
            over: false,
            broken: false,
            sent: 0,
            reader: None,
            writer: None,
        };
        Self { ends: [end(from, life), end(to, 0)] }
    }
}

impl End {
    /// Handles an arriving packet. Returns the wakers to wake.
    pub(super) fn take(&mut self, what: What) -> [Option<Waker>; 2] {
        match what {
            What::Open(_) => return [None, None],
            What::Opened => self.open = true,
            What::Refused => self.answer = Some(io::ErrorKind::ConnectionRefused),
            What::Bytes(bytes) => self.got.push_back(bytes),
            What::End => self.over = true,
            What::Reset => self.broken = true,
            What::Taken(bytes) => self.sent = self.sent.saturating_sub(bytes),
        }
        [self.reader.take(), self.writer.take()]
    }

    fn poll_opened(&mut self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        if let Some(why) = self.answer.take().or(self.broken.then_some(io::ErrorKind::ConnectionReset)) {
            return Poll::Ready(Err(why.into()));
        }
        self.reader = Some(cx.waker().clone());
        if self.open { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
}

/// Waits for the response to a connection request.
pub(super) async fn opened(side: Side) -> io::Result<()> {
    std::future::poll_fn(|cx| {
        with(|net| match net.lines.get_mut(&side.line) {
            Some(line) => line.ends[side.end].poll_opened(cx),
            None => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        })
    })
    .await
}

/// A process's connection. While connections break, any write may be its last: it arrives, but the reply is
/// lost. Half of the time all others between the two hosts break too, as if a middlebox had lost its state.
pub(super) struct Stream(Side);

impl Stream {
    pub(super) fn new(side: Side) -> Self {
        Self(side)
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        with(|net| {
            let Some(line) = net.lines.get_mut(&self.0.line) else { return reset() };
            let end = &mut line.ends[self.0.end];
            let mut taken = 0;
            while let Some(first) = end.got.front().filter(|_| into.remaining() > 0) {
                let n = into.remaining().min(first.len() - end.read);
                into.put_slice(&first[end.read..end.read + n]);
                (end.read, taken) = (end.read + n, taken + n);
                if end.read == first.len() {
                    end.got.pop_front();
                    end.read = 0;
                }
            }
            if taken > 0 {
                net.send(self.0.other(), What::Taken(taken));
                return Poll::Ready(Ok(()));
            }
            if end.over || into.remaining() == 0 {
                return Poll::Ready(Ok(()));
            }
            if end.broken {
                return reset();
            }
            end.reader = Some(cx.waker().clone());
            Poll::Pending
        })
    }
}

fn reset<T>() -> Poll<io::Result<T>> {
    Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let (written, woken) = with(|net| {
            let Some(line) = net.lines.get_mut(&self.0.line) else { return (reset(), Vec::new()) };
            let end = &mut line.ends[self.0.end];
            if end.broken {
                return (reset(), Vec::new());
            }
            let n = bytes.len().min(ROOM.saturating_sub(end.sent));
            if n == 0 && !bytes.is_empty() {
                end.writer = Some(cx.waker().clone());
                return (Poll::Pending, Vec::new());
            }
            end.sent += n;
            net.send(self.0.other(), What::Bytes(bytes[..n].to_vec()));
            let breaks = simulation::happens(net.breaking);
            (Poll::Ready(Ok(n)), if breaks { net.break_off(self.0) } else { Vec::new() })
        });
        woken.into_iter().for_each(Waker::wake);
        written
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        with(|net| net.send(self.0.other(), What::End));
        Poll::Ready(Ok(()))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        with(|net| {
            net.send(self.0.other(), What::End);
            net.forget(self.0);
        });
    }
}

impl super::Net {
    /// Breaks one connection, or all between its two machines.
    fn break_off(&mut self, side: Side) -> Vec<Waker> {
        let all = simulation::happens(500);
        let hosts = |line: &Line| {
            let mut hosts = [line.ends[0].host, line.ends[1].host];
            hosts.sort_unstable();
            hosts
        };
        let between = self.lines.get(&side.line).map(hosts);
        let (mut woken, mut broken) = (Vec::new(), Vec::new());
        for (number, line) in &mut self.lines {
            if *number != side.line && !(all && Some(hosts(line)) == between) {
                continue;
            }
            // The writing end learns at once, and the other after the data written.
            let here = if *number == side.line { side.end } else { 0 };
            let end = &mut line.ends[here];
            end.broken = true;
            end.got.clear();
            woken.extend([end.reader.take(), end.writer.take()].into_iter().flatten());
            broken.push(Side { line: *number, end: 1 - here });
        }
        for side in broken {
            self.send(side, What::Reset);
        }
        woken
    }
}
