//! Splits a request body into messages. One that fills an HTTP/2 frame is used in place; others are
//! reassembled.

use arrow_flight::FlightData;
use bytes::{Buf, Bytes, BytesMut};
use http_body_util::BodyExt;
use prost::Message;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::message::{FRAME_HEAD, GRPC_PREFIX};

/// A buffer is at most this many times the bytes that have arrived, whatever length the sender announces.
const GROWTH: usize = 16;

pub(crate) struct Messages {
    body: Body,
    /// Maximum accepted message size in bytes.
    most: usize,
    /// What came last and was not used yet.
    chunk: Bytes,
    /// The beginning of a message that comes in several frames.
    begun: BytesMut,
}

impl Messages {
    pub(crate) fn new(body: Body, most: usize) -> Self {
        Self { body, most, chunk: Bytes::new(), begun: BytesMut::new() }
    }

    /// The next message, or none when the sender has ended the stream.
    ///
    /// Cancel-safe: what has come of a message is kept.
    pub(crate) async fn next(&mut self) -> Result<Option<FlightData>, Status> {
        loop {
            if let Some(message) = self.take()? {
                let data = FlightData::decode(message);
                return data.map(Some).map_err(|e| Status::internal(format!("invalid FlightData: {e}")));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => self.chunk = frame.into_data().unwrap_or_default(),
                Some(Err(status)) if status.code() == Code::Cancelled => return Ok(None),
                Some(Err(status)) => return Err(status),
                None if self.begun.is_empty() => return Ok(None),
                None => return Err(Status::internal("the stream ended in the middle of a message")),
            }
        }
    }

    /// A message, if it is here as a whole, without its prefix.
    fn take(&mut self) -> Result<Option<Bytes>, Status> {
        if self.begun.is_empty()
            && let Some(length) = self.length(&self.chunk)?
            && length <= self.chunk.len()
        {
            let mut message = self.chunk.split_to(length);
            message.advance(GRPC_PREFIX);
            return Ok(Some(message));
        }
        while !self.chunk.is_empty() {
            let length = self.length(&self.begun)?;
            let missing = length.unwrap_or(GRPC_PREFIX) - self.begun.len();
            let part = self.chunk.split_to(missing.min(self.chunk.len()));
            let arrived = self.begun.len() + part.len();
            if let Some(length) = length.filter(|_| self.begun.capacity() < arrived) {
                self.make_room(length.min(GROWTH * arrived));
            }
            self.begun.extend_from_slice(&part);
            if self.length(&self.begun)? == Some(self.begun.len()) {
                let mut message = std::mem::take(&mut self.begun).freeze();
                message.advance(GRPC_PREFIX);
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    /// Grows the buffer, at the same offset from aligned memory as in a frame, which senders rely on.
    fn make_room(&mut self, length: usize) {
        let mut room = BytesMut::with_capacity(FRAME_HEAD + length);
        room.resize(FRAME_HEAD, 0);
        let mut room = room.split_off(FRAME_HEAD);
        room.extend_from_slice(&self.begun);
        self.begun = room;
    }

    /// Length of a message with its prefix, if so much of it is here.
    fn length(&self, begin: &[u8]) -> Result<Option<usize>, Status> {
        let Some((prefix, _)) = begin.split_first_chunk::<GRPC_PREFIX>() else { return Ok(None) };
        let [compressed, length @ ..] = *prefix;
        if compressed != 0 {
            return Err(Status::unimplemented("messages between processes are not compressed"));
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > self.most {
            let what = format!("a message of {length} bytes; the limit is {}", self.most);
            return Err(Status::out_of_range(what));
        }
        Ok(Some(GRPC_PREFIX + length))
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;
    use crate::message::plain;

    fn messages(chunks: Vec<Bytes>, most: usize) -> Messages {
        let frames = chunks.into_iter().map(|chunk| Ok::<_, Infallible>(Frame::data(chunk)));
        Messages::new(Body::new(StreamBody::new(futures::stream::iter(frames))), most)
    }

    fn whole() -> Bytes {
        let messages = [&b"first"[..], b"", b"a third one"].map(|header| plain(header, &()));
        messages.concat().into()
    }

    #[tokio::test]
    async fn they_are_the_same_however_they_are_cut() {
        let whole = whole();
        for size in 1..=whole.len() {
            let chunks = whole.chunks(size).map(Bytes::copy_from_slice).collect();
            let mut messages = messages(chunks, 100);
            let mut headers = Vec::new();
            while let Some(data) = messages.next().await.unwrap() {
                headers.push(data.data_header);
            }
            assert_eq!(headers, [&b"first"[..], b"", b"a third one"], "in frames of {size}");
        }
    }

    #[tokio::test]
    async fn a_frame_that_is_one_message_is_not_copied() {
        let frame = plain(b"header", &());
        let range = frame.as_ptr_range();
        let data = messages(vec![frame.clone()], 100).next().await.unwrap().unwrap();
        assert!(range.contains(&data.data_header.as_ptr()));
    }

    #[tokio::test]
    async fn an_announced_length_reserves_no_memory() {
        let mut messages = messages(vec![Bytes::from_static(&[0, 9, 0, 0, 0, 1, 2, 3, 4, 5])], usize::MAX);
        assert_eq!(messages.next().await.unwrap_err().code(), Code::Internal);
        assert!(messages.begun.capacity() < 1024, "{}", messages.begun.capacity());
    }

    #[tokio::test]
    async fn what_is_too_long_compressed_or_cut_off_is_refused() {
        let whole = whole();
        let refused = |bytes: Bytes, most| async move {
            let mut messages = messages(vec![bytes], most);
            loop {
                match messages.next().await {
                    Ok(Some(_)) => {}
                    Ok(None) => panic!("it is taken"),
                    Err(status) => return status.code(),
                }
            }
        };
        assert_eq!(refused(whole.clone(), 10).await, Code::OutOfRange);
        assert_eq!(refused(whole.slice(..whole.len() - 1), 100).await, Code::Internal);
        let compressed = Bytes::from([&[1], &whole[1..]].concat());
        assert_eq!(refused(compressed, 100).await, Code::Unimplemented);
    }
}
