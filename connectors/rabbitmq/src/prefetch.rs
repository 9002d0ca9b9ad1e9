//! Bounds in bytes what the broker pushes. Its prefetch counts only messages, and the client buffers whatever comes.

use std::sync::Arc;

use conveyor_model::Result;
use futures::StreamExt as _;
use lapin::Channel;
use lapin::message::Delivery;
use lapin::options::BasicNackOptions;
use lapin::types::{AMQPValue, FieldTable};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::task::AbortOnDropHandle;

use crate::server::{failure, in_time, unavailable};

const BUFFER_BYTES: usize = 64 << 20;

type Item = Result<(Delivery, OwnedSemaphorePermit)>;

pub(crate) struct Deliveries {
    pub(crate) buffered: mpsc::UnboundedReceiver<Item>,
    _task: AbortOnDropHandle<()>,
}

pub(crate) fn consume(channel: Channel, queue: String, most: usize) -> Deliveries {
    let (out, buffered) = mpsc::unbounded_channel();
    let mut pump =
        Pump { last_tag: 0, channel, queue, most, out, room: Arc::new(Semaphore::new(BUFFER_BYTES)) };
    let task = tokio::spawn(async move {
        let mut prefetch = Ok(most);
        while let Ok(count) = prefetch {
            prefetch = pump.subscribe(count).await;
        }
        if let Err(error) = prefetch {
            drop(pump.out.send(Err(error)));
        }
    });
    Deliveries { buffered, _task: AbortOnDropHandle::new(task) }
}

struct Pump {
    channel: Channel,
    queue: String,
    most: usize,
    last_tag: u64,
    out: mpsc::UnboundedSender<Item>,
    room: Arc<Semaphore>,
}

impl Pump {
    /// Consumes until the sizes of messages call for another prefetch, and returns that.
    async fn subscribe(&mut self, prefetch: usize) -> Result<usize> {
        drop(self.room.acquire_many(BUFFER_BYTES as u32).await);
        in_time(self.channel.basic_qos(prefetch as u16, Default::default())).await?;
        // This is the default of queues, and a stream refuses it. A stream does not redeliver, so a restart would lose messages.
        let mut arguments = FieldTable::default();
        arguments.insert("x-priority".into(), AMQPValue::LongInt(0));
        let mut consumer = in_time(self.channel.basic_consume(
            self.queue.as_str().into(),
            "".into(),
            Default::default(),
            arguments,
        ))
        .await?;
        let (mut count, mut bytes, mut surplus, mut cancelling) = (0, 0, Vec::new(), None);
        while let Some(delivery) = consumer.next().await.transpose().map_err(failure)? {
            // Acknowledging a later message would also remove one that the client has dropped.
            self.last_tag += 1;
            if delivery.delivery_tag != self.last_tag {
                return Err(unavailable("a delivery was lost on its way"));
            }
            let size = delivery.data.len().clamp(1, BUFFER_BYTES);
            match self.room.clone().try_acquire_many_owned(size as u32) {
                Ok(permit) if surplus.is_empty() => drop(self.out.send(Ok((delivery, permit)))),
                _ => surplus.push(delivery.delivery_tag),
            }
            (count, bytes) = if count == prefetch { (1, size) } else { (count + 1, bytes + size) };
            let next = match surplus.is_empty() {
                false => (BUFFER_BYTES / 2 / size).min(prefetch / 2).max(1),
                true if count == prefetch && bytes < BUFFER_BYTES / 8 => (4 * prefetch).min(self.most),
                true => prefetch,
            };
            if cancelling.is_none() && (next != prefetch || !surplus.is_empty()) {
                let (channel, tag) = (self.channel.clone(), consumer.tag());
                let cancel = tokio::spawn(async move { channel.basic_cancel(tag, Default::default()).await });
                cancelling = Some((next, AbortOnDropHandle::new(cancel)));
            }
        }
        let (next, cancel) =
            cancelling.ok_or_else(|| unavailable("the server has cancelled the consumer"))?;
        cancel.await.map_err(|error| unavailable(&error.to_string()))?.map_err(failure)?;
        for tag in surplus {
            in_time(self.channel.basic_nack(tag, BasicNackOptions { multiple: false, requeue: true }))
                .await?;
        }
        Ok(next)
    }
}
