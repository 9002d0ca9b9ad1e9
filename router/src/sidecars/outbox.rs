//! A sidecar's outgoing messages, coalesced to the newest per pipeline however slowly it reads.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use conveyor_model::{Incarnation, PipelineId};
use conveyor_proto::v1;
use conveyor_proto::v1::router_message::Message;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::Status;

/// The newest message for a pipeline.
#[derive(Debug, Clone)]
enum Instruction {
    Deploy(Box<v1::Deploy>),
    Update(v1::Update),
    Stop(Incarnation),
}

#[derive(Debug, Default)]
struct Pending {
    welcome: Option<v1::Welcome>,
    pong: Option<u64>,
    words: BTreeMap<PipelineId, Instruction>,
    /// The pipelines with pending messages, in sending order.
    order: VecDeque<PipelineId>,
    /// The control loop limits their number.
    inquiries: VecDeque<v1::Inquiry>,
    drained: bool,
    closed: bool,
    refused: Option<String>,
}

/// Pending messages for one sidecar: at most one per pipeline, because only the newest matters.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    waiting: Mutex<Pending>,
    notify: Notify,
}

impl Outbox {
    pub(crate) fn welcome(&self, welcome: v1::Welcome) {
        self.change(|w| w.welcome = Some(welcome));
    }

    pub(crate) fn pong(&self, sequence: u64) {
        self.change(|w| w.pong = Some(sequence));
    }

    pub(crate) fn drained(&self) {
        self.change(|w| w.drained = true);
    }

    pub(crate) fn inquire(&self, inquiry: v1::Inquiry) {
        self.change(|w| w.inquiries.push_back(inquiry));
    }

    /// Queues a deployment, replacing any pending message for the pipeline.
    pub(crate) fn deploy(&self, pipeline: &PipelineId, deploy: v1::Deploy) {
        self.put(pipeline, Instruction::Deploy(Box::new(deploy)));
    }

    /// Queues a progress update, merging it into a pending deployment.
    pub(crate) fn update(
        &self,
        pipeline: &PipelineId,
        incarnation: Incarnation,
        progress: v1::ProgressUpdate,
    ) {
        self.change(|w| {
            match w.words.get_mut(pipeline) {
                Some(Instruction::Deploy(deploy)) if deploy.incarnation == incarnation.0 => {
                    deploy.progress = Some(progress);
                    return;
                }
                Some(Instruction::Deploy(deploy)) if deploy.incarnation > incarnation.0 => return,
                // A member that is being stopped needs no updates, and older ones stop with it.
                Some(Instruction::Stop(stop)) if *stop >= incarnation => return,
                _ => {}
            }
            let update = v1::Update {
                pipeline: Some(pipeline.into()),
                incarnation: incarnation.0,
                progress: Some(progress),
            };
            w.put(pipeline, Instruction::Update(update));
        });
    }

    /// Queues a stop for a member and those of older incarnations.
    pub(crate) fn stop(&self, pipeline: &PipelineId, incarnation: Incarnation) {
        self.change(|w| match w.words.get(pipeline) {
            Some(Instruction::Deploy(deploy)) if deploy.incarnation > incarnation.0 => {}
            Some(Instruction::Update(update)) if update.incarnation > incarnation.0 => {}
            _ => w.put(pipeline, Instruction::Stop(incarnation)),
        });
    }

    /// Ends the stream.
    pub(crate) fn close(&self) {
        self.change(|w| w.closed = true);
    }

    /// Rejects the sidecar with a reason.
    pub(crate) fn refuse(&self, why: String) {
        self.change(|w| w.refused = Some(why));
    }

    /// The next message, or the refusal; `None` when the outbox is closed. Cancel-safe.
    pub(crate) async fn next(&self) -> Option<Result<Message, Status>> {
        loop {
            let notified = self.notify.notified();
            {
                let mut waiting = self.waiting.lock();
                if let Some(why) = waiting.refused.take() {
                    waiting.closed = true;
                    return Some(Err(Status::already_exists(why)));
                }
                if waiting.closed {
                    return None;
                }
                if let Some(message) = waiting.take() {
                    return Some(Ok(message));
                }
            }
            notified.await;
        }
    }

    fn put(&self, pipeline: &PipelineId, word: Instruction) {
        self.change(|w| w.put(pipeline, word));
    }

    fn change(&self, change: impl FnOnce(&mut Pending)) {
        change(&mut self.waiting.lock());
        self.notify.notify_one();
    }
}

impl Pending {
    fn put(&mut self, pipeline: &PipelineId, word: Instruction) {
        if self.words.insert(pipeline.clone(), word).is_none() {
            self.order.push_back(pipeline.clone());
        }
    }

    fn take(&mut self) -> Option<Message> {
        if let Some(welcome) = self.welcome.take() {
            return Some(Message::Welcome(welcome));
        }
        // Sent first, because the sidecar's lease depends on it.
        if let Some(sequence) = self.pong.take() {
            return Some(Message::Pong(v1::Pong { sequence, routers: Vec::new() }));
        }
        if let Some(inquiry) = self.inquiries.pop_front() {
            return Some(Message::Inquiry(inquiry));
        }
        if let Some(id) = self.order.pop_front() {
            let word = self.words.remove(&id).expect("what has an order has a word");
            return Some(match word {
                Instruction::Deploy(deploy) => Message::Deploy(*deploy),
                Instruction::Update(update) => Message::Update(update),
                Instruction::Stop(incarnation) => {
                    Message::Stop(v1::Stop { pipeline: Some((&id).into()), incarnation: incarnation.0 })
                }
            });
        }
        std::mem::take(&mut self.drained).then_some(Message::Drained(v1::Done {}))
    }
}

/// The outboxes of all sidecars that are attached, by sidecar.
#[derive(Clone, Default)]
pub(crate) struct Outboxes(Arc<Mutex<BTreeMap<String, Arc<Outbox>>>>);

impl Outboxes {
    /// Puts a sidecar's outbox in the place of the one of its earlier stream, which ends.
    pub(crate) fn insert(&self, sidecar: &str, outbox: Arc<Outbox>) {
        if let Some(old) = self.0.lock().insert(sidecar.to_owned(), outbox) {
            old.close();
        }
    }

    pub(crate) fn get(&self, sidecar: &str) -> Option<Arc<Outbox>> {
        self.0.lock().get(sidecar).cloned()
    }

    pub(crate) fn remove(&self, sidecar: &str) {
        if let Some(old) = self.0.lock().remove(sidecar) {
            old.close();
        }
    }

    /// Ends all streams.
    pub(crate) fn close(&self) {
        for outbox in std::mem::take(&mut *self.0.lock()).into_values() {
            outbox.close();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deploy(incarnation: u64) -> v1::Deploy {
        v1::Deploy { incarnation, ..v1::Deploy::default() }
    }

    fn progress(inject: u64) -> v1::ProgressUpdate {
        v1::ProgressUpdate { inject, ..v1::ProgressUpdate::default() }
    }

    fn all(outbox: &Outbox) -> Vec<Message> {
        std::iter::from_fn(|| outbox.waiting.lock().take()).collect()
    }

    #[test]
    fn only_the_newest_word_waits() {
        let outbox = Outbox::default();
        let id = PipelineId::new("default", "p");
        outbox.pong(1);
        outbox.pong(2);
        outbox.deploy(&id, deploy(3));
        outbox.update(&id, Incarnation(3), progress(7));
        let told = all(&outbox);
        assert!(matches!(&told[0], Message::Pong(v1::Pong { sequence: 2, .. })));
        let Message::Deploy(one) = &told[1] else { panic!("{told:?}") };
        assert_eq!((one.progress.as_ref().map(|p| p.inject), told.len()), (Some(7), 2));

        outbox.update(&id, Incarnation(3), progress(8));
        outbox.update(&id, Incarnation(3), progress(9));
        outbox.stop(&id, Incarnation(3));
        outbox.update(&id, Incarnation(3), progress(10));
        assert!(matches!(&all(&outbox)[..], [Message::Stop(v1::Stop { incarnation: 3, .. })]));

        // An older stop does not undo a newer start.
        outbox.deploy(&id, deploy(4));
        outbox.stop(&id, Incarnation(3));
        outbox.update(&id, Incarnation(3), progress(11));
        let told = all(&outbox);
        assert!(matches!(&told[..], [Message::Deploy(d)] if d.incarnation == 4 && d.progress.is_none()));
    }

    #[tokio::test]
    async fn a_closed_outbox_ends_the_stream() {
        let boxes = Outboxes::default();
        let (old, new) = (Arc::new(Outbox::default()), Arc::new(Outbox::default()));
        boxes.insert("a", old.clone());
        boxes.insert("a", new.clone());
        assert!(old.next().await.is_none(), "the earlier stream has ended");
        new.drained();
        assert!(matches!(new.next().await, Some(Ok(Message::Drained(_)))));
        boxes.close();
        assert!(new.next().await.is_none());
        let refused = Outbox::default();
        refused.refuse("another has this name".into());
        assert!(refused.next().await.is_some_and(|said| said.is_err()));
        assert!(refused.next().await.is_none());
    }
}
