//! An in-process channel: a queue with byte-based credits and no serialization.
//!
//! Data frames wait only for credit; control frames never wait. The window follows the drain rate.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Poll, Waker};

use async_trait::async_trait;
use conveyor_epoch::GONE;
use conveyor_model::credit::{self, CreditLedger, Window};
use conveyor_model::edge::{Inlet, Meter, Outlet};
use conveyor_model::{Batch, Clock, Error, Frame, Result};
use parking_lot::Mutex;

use crate::metrics::ChannelMetrics;

/// The part of [`cost`] that a batch with this many columns has, however few its rows.
pub(crate) fn overhead(columns: usize) -> u64 {
    64 * (columns as u64 + 1)
}

/// The credit cost of a batch: its rows plus overhead.
pub(crate) fn cost(batch: &Batch) -> u64 {
    let listed = batch.origin().bytes() as u64;
    let marks = batch.origin().marks().map_or(0, |marks| 8 * marks.len() as u64);
    let sequence = batch.origin().sequence().map_or(0, |all| 8 * all.len() as u64);
    credit::cost(batch.rows()) + 64 * batch.rows().num_columns() as u64 + listed + marks + sequence
}

/// Two ends of a new channel with this window.
pub(crate) fn channel(
    window: Window,
    clock: Arc<dyn Clock>,
    metrics: Arc<ChannelMetrics>,
) -> (LocalOutlet, LocalInlet) {
    metrics.credits(window.granted(), 0);
    let state = State {
        queue: VecDeque::new(),
        ledger: CreditLedger::new(window.granted()),
        window,
        sender: None,
        receiver: None,
        sender_gone: false,
        receiver_gone: false,
    };
    let shared = Arc::new(Shared { state: Mutex::new(state), clock, metrics });
    (LocalOutlet(shared.clone()), LocalInlet(shared))
}

struct Shared {
    state: Mutex<State>,
    clock: Arc<dyn Clock>,
    metrics: Arc<ChannelMetrics>,
}

struct State {
    queue: VecDeque<Frame>,
    ledger: CreditLedger,
    window: Window,
    sender: Option<Waker>,
    receiver: Option<Waker>,
    sender_gone: bool,
    receiver_gone: bool,
}

impl State {
    fn in_flight(&self) -> u64 {
        self.ledger.spent() - self.window.refunded()
    }

    /// Pops the first frame and refunds its credit; also returns the sender to wake.
    fn take(&mut self, now_us: impl FnOnce() -> u64) -> (Option<Frame>, Option<Waker>) {
        let Some(frame) = self.queue.pop_front() else {
            self.window.rest(now_us());
            return (None, None);
        };
        let Frame::Data { cost, .. } = &frame else { return (Some(frame), None) };
        self.window.refund(*cost, now_us());
        self.ledger.grant(self.window.granted());
        (Some(frame), self.sender.take())
    }
}

/// Sending end. Dropping it without [`Frame::End`] tells the receiver that the sender is gone.
pub(crate) struct LocalOutlet(Arc<Shared>);

#[async_trait]
impl Outlet for LocalOutlet {
    async fn send(&mut self, frame: Frame) -> Result<()> {
        let mut frame = Some(frame);
        let mut waiting_since = None;
        let sent = std::future::poll_fn(|context| {
            let mut state = self.0.state.lock();
            if state.receiver_gone {
                return Poll::Ready(Err(gone()));
            }
            if let Some(Frame::Data { cost, .. }) = &frame {
                let in_flight = state.in_flight();
                if !state.ledger.try_spend(*cost, in_flight) {
                    state.sender = Some(context.waker().clone());
                    let since = *waiting_since.get_or_insert_with(|| self.0.clock.monotonic_us());
                    self.0.metrics.starving(since);
                    return Poll::Pending;
                }
            }
            state.queue.extend(frame.take());
            self.0.metrics.credits(state.ledger.available(), state.in_flight());
            let receiver = state.receiver.take();
            drop(state);
            receiver.into_iter().for_each(Waker::wake);
            Poll::Ready(Ok(()))
        })
        .await;
        if let Some(since) = waiting_since {
            self.0.metrics.starved(self.0.clock.monotonic_us().saturating_sub(since));
        }
        sent
    }

    fn window(&self) -> u64 {
        let state = self.0.state.lock();
        state.window.granted() - state.window.refunded()
    }
}

impl Drop for LocalOutlet {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.sender_gone = true;
        let receiver = state.receiver.take();
        drop(state);
        receiver.into_iter().for_each(Waker::wake);
    }
}

pub(crate) struct LocalInlet(Arc<Shared>);

#[async_trait]
impl Inlet for LocalInlet {
    async fn next(&mut self) -> Option<Frame> {
        std::future::poll_fn(|context| {
            let mut state = self.0.state.lock();
            let (frame, sender) = state.take(|| self.0.clock.monotonic_us());
            if frame.is_none() && !state.sender_gone {
                state.receiver = Some(context.waker().clone());
                return Poll::Pending;
            }
            self.0.metrics.credits(state.ledger.available(), state.in_flight());
            drop(state);
            sender.into_iter().for_each(Waker::wake);
            Poll::Ready(frame)
        })
        .await
    }
}

impl Drop for LocalInlet {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.receiver_gone = true;
        state.queue.clear();
        let sender = state.sender.take();
        drop(state);
        sender.into_iter().for_each(Waker::wake);
    }
}

fn gone() -> Error {
    Error::runtime(GONE, "the receiving task is gone")
}

#[cfg(test)]
mod tests {
    use conveyor_model::Epoch;
    use conveyor_model::credit::MAX_DRAIN_TIME;
    use futures::FutureExt;

    use super::*;
    use crate::testing::{ManualClock, numbers};

    fn open(window: u64) -> (LocalOutlet, LocalInlet, Arc<ManualClock>, Arc<ChannelMetrics>) {
        let clock = Arc::new(ManualClock::default());
        let metrics = Arc::new(ChannelMetrics::default());
        let (outlet, inlet) = channel(Window::new(window, MAX_DRAIN_TIME), clock.clone(), metrics.clone());
        (outlet, inlet, clock, metrics)
    }

    fn data(cost: u64) -> Frame {
        Frame::Data { batch: numbers("s", "a", 0..1), cost }
    }

    #[test]
    fn data_waits_for_credit_and_control_does_not() {
        let (mut outlet, mut inlet, clock, metrics) = open(100);
        outlet.send(data(60)).now_or_never().unwrap().unwrap();
        {
            let mut blocked = Box::pin(outlet.send(data(60)));
            assert!(blocked.as_mut().now_or_never().is_none());
            clock.advance(5_000);
            assert!(matches!(inlet.next().now_or_never(), Some(Some(Frame::Data { cost: 60, .. }))));
            blocked.now_or_never().expect("taking a frame refunds its credit").unwrap();
        }
        assert_eq!(metrics.starved_us(clock.monotonic_us()), 5_000);
        outlet.send(Frame::Barrier(Epoch(1))).now_or_never().expect("control frames do not wait").unwrap();
        assert!(matches!(inlet.next().now_or_never(), Some(Some(Frame::Data { .. }))));
        assert!(matches!(inlet.next().now_or_never(), Some(Some(Frame::Barrier(Epoch(1))))));
        assert!(inlet.next().now_or_never().is_none());
    }

    #[test]
    fn each_end_learns_that_the_other_is_gone() {
        let (mut outlet, inlet, ..) = open(100);
        drop(inlet);
        assert_eq!(outlet.send(data(1)).now_or_never().unwrap().unwrap_err().code(), GONE);
        let (mut outlet, mut inlet, ..) = open(100);
        outlet.send(data(1)).now_or_never().unwrap().unwrap();
        drop(outlet);
        assert!(matches!(inlet.next().now_or_never(), Some(Some(_))), "what was sent arrives");
        assert!(matches!(inlet.next().now_or_never(), Some(None)));
    }

    #[test]
    fn the_window_grows_with_the_rate_up_to_its_limit() {
        let (mut outlet, mut inlet, clock, metrics) = open(8 << 20);
        for _ in 0..10 {
            outlet.send(data(500_000)).now_or_never().unwrap().unwrap();
            clock.advance(60_000);
            inlet.next().now_or_never().unwrap().unwrap();
        }
        let (available, _) = metrics.credit();
        assert!(available > 4 << 20 && available <= 8 << 20, "{available}");
    }
}
