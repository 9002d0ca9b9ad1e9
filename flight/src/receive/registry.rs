//! All channels that this process receives, and which incarnations are fenced.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use conveyor_model::edge::{ChannelId, ChannelSpec};
use conveyor_model::{Clock, Incarnation, PipelineId};
use parking_lot::Mutex;
use tonic::Status;

use super::channel::Channel;
use super::session::Session;
use crate::error::{Failure, not_yet};

pub(crate) struct Registry {
    clock: Arc<dyn Clock>,
    /// A pipeline without channels is forgotten after this time, which must far exceed any sender's retry
    /// time.
    forget_after: Duration,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    pipelines: HashMap<PipelineId, Known>,
    sessions: HashMap<String, Weak<Session>>,
}

#[derive(Default)]
struct Known {
    /// The newest incarnation: older ones are over.
    newest: Incarnation,
    /// The id of its start; empty if unknown.
    start: String,
    channels: HashMap<ChannelId, Arc<Channel>>,
    /// Channels of that incarnation whose inlets are gone.
    gone: HashSet<ChannelId>,
    /// When an incarnation began or a channel went, in microseconds of the monotonic clock.
    heard_us: u64,
}

impl Inner {
    /// Records an incarnation and returns the channels of older ones.
    fn raise(
        &mut self,
        pipeline: &PipelineId,
        to: Incarnation,
        now_us: u64,
    ) -> Result<Vec<Arc<Channel>>, Failure> {
        let known = self.pipelines.entry(pipeline.clone()).or_default();
        if known.newest > to {
            return Err(fenced(to, known.newest));
        }
        if known.newest == to {
            return Ok(Vec::new());
        }
        *known = Known {
            newest: to,
            channels: std::mem::take(&mut known.channels),
            heard_us: now_us,
            ..Known::default()
        };
        Ok(known.channels.drain().map(|(_, channel)| channel).collect())
    }
}

impl Registry {
    pub(crate) fn new(clock: Arc<dyn Clock>, forget_after: Duration) -> Self {
        Self { clock, forget_after, inner: Mutex::default() }
    }

    /// Records an incarnation and fails the channels of older ones.
    /// Fails with `Fenced` if there is a newer one.
    pub(crate) fn raise(&self, pipeline: &PipelineId, to: Incarnation) -> Result<(), Failure> {
        let now_us = self.clock.monotonic_us();
        let old = {
            let mut inner = self.inner.lock();
            let forgotten = |known: &Known| {
                let quiet = Duration::from_micros(now_us.saturating_sub(known.heard_us));
                known.channels.is_empty() && quiet >= self.forget_after
            };
            let is_new = inner.pipelines.get(pipeline).is_none_or(|known| known.newest < to);
            if is_new {
                inner.pipelines.retain(|id, known| id == pipeline || !forgotten(known));
            }
            inner.raise(pipeline, to, now_us)?
        };
        old.iter().for_each(|channel| channel.fail(fenced(channel.spec.id.incarnation, to)));
        Ok(())
    }

    /// Records the id of an incarnation's start, unless it is over.
    pub(crate) fn set_start(&self, pipeline: &PipelineId, of: Incarnation, start: &str) {
        if let Some(known) = self.inner.lock().pipelines.get_mut(pipeline).filter(|known| known.newest == of)
        {
            start.clone_into(&mut known.start);
        }
    }

    /// The id of an incarnation's start; empty if unknown.
    pub(crate) fn start(&self, pipeline: &PipelineId, of: Incarnation) -> String {
        let inner = self.inner.lock();
        let known = inner.pipelines.get(pipeline).filter(|known| known.newest == of);
        known.map(|known| known.start.clone()).unwrap_or_default()
    }

    /// Forgets all pipelines, and returns them.
    pub(crate) fn forget_all(&self) -> Vec<PipelineId> {
        self.inner.lock().pipelines.drain().map(|(id, _)| id).collect()
    }

    /// Makes a channel of this process.
    /// Fails with `Fenced` if it is there already, or one of a newer incarnation.
    pub(crate) fn add(&self, spec: ChannelSpec, clock: Arc<dyn Clock>) -> Result<Arc<Channel>, Failure> {
        self.raise(&spec.id.pipeline, spec.id.incarnation)?;
        let id = spec.id.clone();
        let channel = Arc::new(Channel::new(spec, clock));
        let mut inner = self.inner.lock();
        let known = inner.pipelines.entry(id.pipeline.clone()).or_default();
        // A newer incarnation may have come between the two steps.
        if known.newest > id.incarnation {
            return Err(fenced(id.incarnation, known.newest));
        }
        if known.channels.contains_key(&id) {
            return Err(Failure::Fenced("this process already has the channel".into()));
        }
        known.gone.remove(&id);
        known.channels.insert(id, channel.clone());
        Ok(channel)
    }

    /// The inlet of this channel is gone.
    pub(crate) fn remove(&self, channel: &Arc<Channel>) {
        let (id, now_us) = (&channel.spec.id, self.clock.monotonic_us());
        let mut inner = self.inner.lock();
        let Some(known) = inner.pipelines.get_mut(&id.pipeline) else { return };
        if known.channels.get(id).is_some_and(|c| Arc::ptr_eq(c, channel)) {
            known.channels.remove(id);
            known.gone.insert(id.clone());
            known.heard_us = now_us;
        }
    }

    /// The channel that a sender opens.
    ///
    /// # Errors
    /// That it is over, or not there yet.
    pub(crate) fn find(&self, id: &ChannelId) -> Result<Arc<Channel>, Status> {
        let inner = self.inner.lock();
        let known = inner.pipelines.get(&id.pipeline).ok_or_else(not_yet)?;
        if known.newest > id.incarnation {
            return Err(fenced(id.incarnation, known.newest).to_status());
        }
        if known.gone.contains(id) {
            return Err(gone().to_status());
        }
        known.channels.get(id).cloned().ok_or_else(not_yet)
    }

    /// The sending process `boot`.
    pub(crate) fn session(&self, boot: &str) -> Arc<Session> {
        let mut inner = self.inner.lock();
        if let Some(session) = inner.sessions.get(boot).and_then(Weak::upgrade) {
            return session;
        }
        inner.sessions.retain(|_, session| session.strong_count() > 0);
        let session = Arc::new(Session::default());
        inner.sessions.insert(boot.to_owned(), Arc::downgrade(&session));
        session
    }

    pub(crate) fn close(&self) {
        let all: Vec<Arc<Channel>> = self
            .inner
            .lock()
            .pipelines
            .values_mut()
            .flat_map(|known| known.channels.drain())
            .map(|(_, c)| c)
            .collect();
        all.iter()
            .for_each(|channel| channel.fail(Failure::Closed("the receiving process is stopping".into())));
    }
}

/// The failure reported to a sender after the inlet was dropped.
pub(super) fn gone() -> Failure {
    Failure::Closed("the receiving task is gone".into())
}

pub(crate) fn fenced(old: Incarnation, new: Incarnation) -> Failure {
    Failure::Fenced(format!("incarnation {old} is over: incarnation {new} is known here"))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use arrow_schema::Schema;
    use conveyor_model::credit::MAX_DRAIN_TIME;
    use conveyor_model::edge::Meter;

    use super::*;

    #[derive(Default)]
    struct Hand(AtomicU64);

    impl Clock for Hand {
        fn wall_us(&self) -> i64 {
            0
        }

        fn monotonic_us(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    struct Nobody;

    impl Meter for Nobody {
        fn credits(&self, _: u64, _: u64) {}
        fn starving(&self, _: u64) {}
        fn starved(&self, _: u64) {}
    }

    fn spec(pipeline: &str, incarnation: u64) -> ChannelSpec {
        let pipeline = PipelineId::new("default", pipeline);
        let id = ChannelId { pipeline, incarnation: Incarnation(incarnation), edge: 0, from: 0, to: 0 };
        ChannelSpec {
            id,
            schema: Arc::new(Schema::empty()),
            window_bytes: 1,
            first_window: 1,
            drain_time: MAX_DRAIN_TIME,
            meter: Arc::new(Nobody),
        }
    }

    #[test]
    fn pipelines_that_are_gone_for_long_are_forgotten_and_others_are_not() {
        let clock = Arc::new(Hand::default());
        let registry = Registry::new(clock.clone(), Duration::from_micros(100));
        let add = |name: &str, incarnation| {
            registry.add(spec(name, incarnation), clock.clone()).expect("it is new")
        };
        let lasting = add("lasting", 3);
        for n in 0..1000 {
            clock.0.store(10 * n, Ordering::Relaxed);
            let one = add(&format!("job-{n}"), 7);
            registry.remove(&one);
            // Senders that come too late hear that it is over, those of older incarnations as well.
            for incarnation in [6, 7] {
                let late =
                    registry.find(&spec(&format!("job-{n}"), incarnation).id).err().expect("it is over");
                assert_ne!(late.code(), not_yet().code());
            }
        }
        assert!(registry.inner.lock().pipelines.len() < 20);
        assert!(Arc::ptr_eq(&registry.find(&lasting.spec.id).expect("it is there"), &lasting));
        assert!(registry.raise(&lasting.spec.id.pipeline, Incarnation(2)).is_err());
        registry.raise(&lasting.spec.id.pipeline, Incarnation(4)).expect("it is newer");
        assert!(lasting.failure().is_some(), "an older incarnation is over");
    }
}
