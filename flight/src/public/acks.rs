//! Holds acknowledgements until the client reads them, so that one that only writes is not blocked.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow_flight::PutResult;
use conveyor_model::Epoch;
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

/// Unread runs, of 40 bytes each, at which a stream blocks. There is usually one for each checkpoint.
const MAX_RUNS: usize = 1 << 20;

/// The answer to one batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ack {
    pub(super) epoch: Option<Epoch>,
    pub(super) sequence: Option<u64>,
}

impl Ack {
    fn plus(self, batches: u64) -> Self {
        Self { sequence: self.sequence.map(|sequence| sequence.wrapping_add(batches)), ..self }
    }

    fn message(self) -> PutResult {
        let mut answer = serde_json::Map::new();
        answer.extend(self.epoch.map(|e| ("epoch".to_owned(), json!(e.0))));
        answer.extend(self.sequence.map(|s| ("sequence".to_owned(), json!(s))));
        PutResult { app_metadata: serde_json::Value::Object(answer).to_string().into() }
    }
}

/// Consecutive acknowledgements of one epoch: the first, and their number.
#[derive(Default)]
struct Runs(Mutex<VecDeque<(Ack, u64)>>);

impl Runs {
    /// Returns whether it begins a run.
    fn push(&self, ack: Ack) -> bool {
        let mut runs = self.0.lock();
        if let Some((_, count)) = runs.back_mut().filter(|(first, count)| first.plus(*count) == ack) {
            *count += 1;
            return false;
        }
        runs.push_back((ack, 1));
        true
    }

    fn pop(&self) -> impl Iterator<Item = PutResult> + use<> {
        let (first, count) = self.0.lock().pop_front().expect("each run is announced once");
        (0..count).map(move |n| first.plus(n).message())
    }
}

/// Drives `acks` in a task until their first error, or until the result is dropped.
pub(super) fn buffered(
    mut acks: BoxStream<'static, Result<Ack, Status>>,
) -> BoxStream<'static, Result<PutResult, Status>> {
    let (announce, mut announced) = mpsc::channel(MAX_RUNS);
    let runs = Arc::new(Runs::default());
    let written = runs.clone();
    let task = AbortOnDropHandle::new(tokio::spawn(async move {
        while let Some(ack) = acks.next().await {
            if written.push(ack?) && announce.send(()).await.is_err() {
                break;
            }
        }
        Ok::<(), Status>(())
    }));
    let end = async move { task.await.unwrap_or_else(|e| Err(Status::internal(e.to_string()))) };
    stream::poll_fn(move |context| announced.poll_recv(context))
        .flat_map(move |()| stream::iter(runs.pop().map(Ok)))
        .chain(stream::once(end).flat_map(|end| stream::iter(end.err().map(Err))))
        .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn batches_are_taken_while_no_acknowledgement_is_read() {
        let ack = |n: u64| Ack { epoch: Some(Epoch(n / 100)), sequence: Some(n) };
        let (ended, end) = tokio::sync::oneshot::channel();
        let refusal = stream::once(async move {
            ended.send(()).unwrap();
            Err(Status::aborted("end"))
        });
        let mut answers = buffered(stream::iter((1..1000).map(ack).map(Ok)).chain(refusal).boxed());
        end.await.unwrap();
        for n in 1..1000 {
            assert_eq!(answers.next().await.unwrap().unwrap(), ack(n).message());
        }
        assert_eq!(answers.next().await.unwrap().unwrap_err().message(), "end");
    }
}
