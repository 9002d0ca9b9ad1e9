//! The task that talks to the broker. It keeps running under backpressure, when the source is not called.

use std::collections::VecDeque;
use std::sync::Arc;

use conveyor_model::Result;
use conveyor_model::plan::Mode;
use conveyor_model::source::Backlog;
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::broker::{Consumer, Depth, Guarantee, Start, Subscription};
use super::inbox::Shared;
use crate::backlog::PolledBacklog;
use crate::retry::Retry;

/// A job ends after this many empty receives, each followed by a count of zero. One proves nothing.
const EMPTY_RECEIVES: u32 = 3;

pub(super) struct Session<S: Subscription> {
    pub(super) settings: S,
    pub(super) mode: Mode,
    pub(super) has_event_time: bool,
    pub(super) shared: Arc<Shared>,
    pub(super) backlog: PolledBacklog,
    pub(super) retry: Arc<Mutex<Retry>>,
    /// Of the deliveries that are not acknowledged.
    pub(super) handles: Mutex<VecDeque<<S::Consumer as Consumer>::Handle>>,
}

impl<S: Subscription> Session<S> {
    pub(super) async fn connect(&self) -> Result<S::Consumer> {
        let after = self.shared.inbox.lock().last_id;
        self.settings.connect(Start { after, mode: self.mode }).await
    }

    /// Runs until it is aborted, or fails for good.
    pub(super) async fn run(self, first: S::Consumer) {
        let mut connected = Ok(first);
        loop {
            let ended = match connected {
                Ok(to) => tokio::try_join!(
                    self.receive(&to),
                    self.acknowledge(&to),
                    self.extend(&to),
                    self.count(&to)
                ),
                Err(error) => Err(error),
            };
            let Err(error) = ended else { return };
            self.shared.update(|inbox| {
                (inbox.failures, inbox.is_behind, inbox.is_receiving) = (inbox.failures + 1, true, false);
                if !S::Consumer::LASTING_HANDLES && !self.is_log() {
                    self.handles.lock().clear();
                    inbox.void();
                }
            });
            let delay = self.retry.lock().after(error);
            match delay {
                Ok(delay) => sleep(delay).await,
                Err(error) => return self.shared.update(|inbox| inbox.error = Some(error)),
            }
            connected = self.connect().await;
        }
    }

    fn is_log(&self) -> bool {
        self.settings.guarantee() == Guarantee::Position
    }

    /// Waits for the messages that an earlier connection holds, so that newer ones do not overtake them. A broker whose
    /// handles last keeps what order it has by itself, but the watermark would pass them.
    async fn await_leases(&self, consumer: &S::Consumer) -> Result<()> {
        let Some(lease) = consumer.lease().filter(|_| !S::Consumer::LASTING_HANDLES || self.has_event_time)
        else {
            return Ok(());
        };
        let held = self.handles.lock().len() as u64;
        if consumer.depth().await?.leased > held {
            tracing::info!(?lease, "waiting for the messages that an earlier connection holds");
            sleep(lease + lease / 8).await;
        }
        Ok(())
    }

    async fn receive(&self, consumer: &S::Consumer) -> Result<()> {
        let (limit, mut empty) = (self.settings.parts().2.max_unacknowledged, 0);
        self.await_leases(consumer).await?;
        while empty < EMPTY_RECEIVES {
            self.shared.until(|inbox| !inbox.is_closed && inbox.room(limit) > 0).await;
            let room = self.shared.inbox.lock().room(limit).max(1);
            self.shared.inbox.lock().is_receiving = true;
            let Some(deliveries) = consumer.receive(room).await? else { break };
            let may_end = self.mode == Mode::Job && deliveries.is_empty() && self.handles.lock().is_empty();
            let (messages, handles): (Vec<_>, Vec<_>) = deliveries.into_iter().unzip();
            let is_wanted = self.shared.update(|inbox| {
                if !inbox.is_closed {
                    messages.into_iter().for_each(|message| inbox.push(message));
                }
                if self.is_log() {
                    inbox.acknowledged = inbox.received;
                }
                !inbox.is_closed
            });
            match (self.is_log(), is_wanted) {
                (true, _) => {}
                (false, true) => self.handles.lock().extend(handles),
                (false, false) => consumer.release(&handles).await?,
            }
            self.shared.update(|inbox| inbox.is_receiving = false);
            empty = if may_end && consumer.depth().await? == Depth::default() { empty + 1 } else { 0 };
        }
        self.shared.update(|inbox| (inbox.is_closed, inbox.is_receiving) = (true, false));
        Ok(())
    }

    /// The handles of the deliveries before this one.
    fn before(&self, number: u64) -> Vec<<S::Consumer as Consumer>::Handle> {
        let count = number.saturating_sub(self.shared.inbox.lock().acknowledged);
        self.handles.lock().iter().take(count as usize).cloned().collect()
    }

    async fn acknowledge(&self, consumer: &S::Consumer) -> Result<()> {
        loop {
            self.shared.until(|inbox| inbox.committed > inbox.acknowledged).await;
            let committed = self.shared.inbox.lock().committed;
            let handles = self.before(committed);
            consumer.acknowledge(&handles).await?;
            self.handles.lock().drain(..handles.len());
            self.shared.update(|inbox| inbox.acknowledged = committed);
            self.retry.lock().done();
        }
    }

    /// Skips the messages that have arrived since the last round, so that a fast pipeline extends none.
    async fn extend(&self, consumer: &S::Consumer) -> Result<()> {
        let Some(lease) = consumer.lease().filter(|lease| lease.as_millis() > 0) else { return Ok(()) };
        let mut rounds = interval(lease / 4);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut old = self.shared.inbox.lock().received;
        loop {
            rounds.tick().await;
            let handles = self.before(old);
            old = self.shared.inbox.lock().received;
            consumer.extend(&handles).await?;
        }
    }

    async fn count(&self, consumer: &S::Consumer) -> Result<()> {
        let began = Instant::now();
        loop {
            let Depth { ready, leased } = consumer.depth().await?;
            self.backlog.set(Backlog { records: Some(ready), ..Backlog::default() });
            let held = self.handles.lock().len() as u64;
            self.shared.inbox.lock().is_behind = ready > 0 || leased > held;
            // A connection on which another call fails at once is no recovery.
            if began.elapsed() >= PolledBacklog::INTERVAL {
                self.retry.lock().done();
            }
            sleep(PolledBacklog::INTERVAL).await;
        }
    }
}
