//! Request bodies that pull frames from their channel when the connection has capacity.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use http_body::{Body, Frame};

use super::state::{Next, Shared};
use crate::error::Failure;
use crate::frame::FrameWriter;
use crate::pieces::Pieces;

/// The next piece of a body. Infallible: failures are sent to the receiver as messages.
type Piece = Poll<Option<Result<Frame<Pieces>, Infallible>>>;

/// The body of any stream between processes.
pub(crate) enum Outgoing {
    /// The frames of a channel.
    Frames(Box<FrameBody>),
    /// One message, after which the stream stays open.
    Held(Option<Bytes>),
}

impl Body for Outgoing {
    type Data = Pieces;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Piece {
        match self.get_mut() {
            Self::Frames(frames) => frames.poll(context),
            Self::Held(hello) => match hello.take() {
                Some(hello) => Poll::Ready(Some(Ok(Frame::data(hello.into())))),
                None => Poll::Pending,
            },
        }
    }
}

/// The frames of a channel, as one stream sends them.
pub(crate) struct FrameBody {
    shared: Arc<Shared>,
    link: u64,
    hello: Option<Bytes>,
    writer: FrameWriter,
    most_bytes: usize,
    over: bool,
}

impl FrameBody {
    /// `hello` goes first; frames follow once the channel says that `link` is open.
    pub(crate) fn new(
        shared: Arc<Shared>,
        link: u64,
        hello: Bytes,
        writer: FrameWriter,
        most_bytes: usize,
    ) -> Self {
        Self { shared, link, hello: Some(hello), writer, most_bytes, over: false }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Piece {
        if let Some(hello) = self.hello.take() {
            return Poll::Ready(Some(Ok(Frame::data(hello.into()))));
        }
        let link = self.link;
        match self.shared.update(|state| state.next(link, context.waker())) {
            Next::Wait => Poll::Pending,
            Next::Over => self.over(),
            Next::Item(sequence, item) => match self.writer.write(sequence, &item) {
                Ok(message) if message.remaining() <= self.most_bytes => {
                    Poll::Ready(Some(Ok(Frame::data(message))))
                }
                Ok(message) => self.fail(format!(
                    "a batch of {} bytes is larger than a message may be",
                    message.remaining()
                )),
                Err(e) => self.fail(format!("rows cannot be encoded: {e}")),
            },
        }
    }

    /// Ends the stream, reporting any local failure to the receiver.
    fn over(&mut self) -> Piece {
        if std::mem::replace(&mut self.over, true) {
            return Poll::Ready(None);
        }
        let failure = self.shared.update(|state| state.failure().cloned());
        Poll::Ready(failure.map(|f| Ok(Frame::data(FrameWriter::aborted(f.why()).into()))))
    }

    fn fail(&mut self, why: String) -> Piece {
        self.shared.fail(Failure::Protocol(why));
        self.over()
    }
}
