//! A receiver's session with one sending process: its channels, and which of them have credit updates
//! pending.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use conveyor_proto::v1;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::channel::Channel;
use super::state::News;

#[derive(Default)]
pub(crate) struct Session {
    inner: Mutex<Inner>,
    /// Something has become due.
    changed: Notify,
}

#[derive(Default)]
struct Inner {
    channels: HashMap<u64, Weak<Channel>>,
    dirty: BTreeSet<u64>,
    due: Option<News>,
    stream: CancellationToken,
}

impl Session {
    /// A channel of this sender.
    pub(crate) fn join(&self, key: u64, channel: &Arc<Channel>) {
        let mut inner = self.inner.lock();
        inner.channels.retain(|_, c| c.strong_count() > 0);
        inner.channels.insert(key, Arc::downgrade(channel));
        // These are not drained while the sender has no credit stream.
        let Inner { channels, dirty, .. } = &mut *inner;
        dirty.retain(|key| channels.contains_key(key));
    }

    /// Marks a channel as having a credit update for the sender.
    pub(crate) fn mark(&self, key: u64, news: News) {
        let mut inner = self.inner.lock();
        inner.dirty.insert(key);
        let changed = inner.due < Some(news);
        inner.due = inner.due.max(Some(news));
        drop(inner);
        if changed {
            self.changed.notify_one();
        }
    }

    /// Starts a credit stream, ending older ones and resending all credits.
    pub(crate) fn begin_stream(&self) -> CancellationToken {
        let stop = CancellationToken::new();
        let mut inner = self.inner.lock();
        std::mem::replace(&mut inner.stream, stop.clone()).cancel();
        inner.dirty = inner.channels.keys().copied().collect();
        inner.due = Some(News::Now);
        drop(inner);
        self.changed.notify_one();
        stop
    }

    /// Waits for credit updates and returns them. Non-urgent ones are delayed by at most `delay`.
    ///
    /// Cancel-safe: updates are taken only at the end.
    pub(crate) async fn news(&self, delay: Duration) -> Vec<v1::EdgeCredit> {
        loop {
            let due = self.inner.lock().due;
            match due {
                Some(News::Now) => {}
                Some(_) => {
                    tokio::select! {
                        () = tokio::time::sleep(delay) => {}
                        () = self.changed.notified() => continue,
                    }
                }
                None => {
                    self.changed.notified().await;
                    continue;
                }
            }
            let credits = self.take();
            if !credits.is_empty() {
                return credits;
            }
        }
    }

    fn take(&self) -> Vec<v1::EdgeCredit> {
        let channels: Vec<Arc<Channel>> = {
            let mut inner = self.inner.lock();
            inner.due = None;
            let dirty = std::mem::take(&mut inner.dirty);
            dirty.iter().filter_map(|key| inner.channels.get(key)?.upgrade()).collect()
        };
        channels.iter().map(|channel| channel.announce()).collect()
    }
}
