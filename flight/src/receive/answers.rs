//! The response body that a receiver sends back on a stream.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use conveyor_proto::v1;
use futures::stream::{BoxStream, StreamExt};
use http::header::{CONTENT_TYPE, HeaderValue};
use http_body::{Body, Frame};
use tonic::Status;

use crate::message;

/// The response messages of a stream. Polling it also reads the request, so both end with the connection.
pub(crate) type Answers = BoxStream<'static, Result<Bytes, Status>>;

/// Encodes a credit message.
pub(super) fn answer(credits: Vec<v1::EdgeCredit>) -> Bytes {
    message::plain(&[], &v1::EdgeCredits { credits })
}

/// A response that begins at once.
pub(super) fn response(answers: Answers) -> http::Response<tonic::body::Body> {
    let mut response = http::Response::new(tonic::body::Body::new(AnswerBody(Some(answers))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

struct AnswerBody(Option<Answers>);

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(answers) = &mut self.0 else { return Poll::Ready(None) };
        let status = match std::task::ready!(answers.poll_next_unpin(context)) {
            Some(Ok(answer)) => return Poll::Ready(Some(Ok(Frame::data(answer)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.0 = None;
        let mut trailers = http::HeaderMap::new();
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }
}
