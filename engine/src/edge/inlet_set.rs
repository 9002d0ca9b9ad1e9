//! Merges a task's inputs: fair polling, barrier alignment and the minimum watermark.
//!
//! A channel that has delivered a barrier is blocked until all others have; an ended channel counts as
//! aligned. A barrier of a later epoch, or an abort, cancels the alignment in progress.
//!
//! Only rows, watermarks and idle frames affect a channel's idleness: barriers say nothing about event time.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll};

use conveyor_model::edge::Inlet;
use conveyor_model::plan::Port;
use conveyor_model::{Batch, Epoch, Error, Frame, Result, Watermark, planted};
use futures::stream::{BoxStream, StreamExt, unfold};

use super::watermarks::{InputWatermarks, Upstream};

#[derive(Debug)]
pub(crate) enum Arrival {
    /// Rows.
    Data(Port, Batch),
    /// All channels have delivered this barrier or have ended.
    Barrier(Epoch),
    /// The watermark over the channels has advanced.
    Watermark(Watermark),
    /// All channels are idle.
    Idle,
    /// A channel is active again.
    Awake,
    /// One input of a join is complete, and the other is not.
    InputEnd(Port),
    /// All channels have ended.
    End,
}

struct Channel {
    name: String,
    frames: BoxStream<'static, Frame>,
    held: bool,
    ended: bool,
    port: Port,
}

pub(crate) struct InletSet {
    channels: Vec<Channel>,
    times: InputWatermarks,
    next: usize,
    ready: VecDeque<Arrival>,
    aligning: Option<Epoch>,
    void: Epoch,
    watermark: Watermark,
    idle: bool,
}

impl InletSet {
    /// Merges named channels, each with the `upstream` at its index; `floor` is the lower bound for the watermark.
    pub(crate) fn new(
        inlets: impl IntoIterator<Item = (String, Box<dyn Inlet>)>,
        upstream: &[Upstream],
        floor: Watermark,
    ) -> Self {
        let channels: Vec<Channel> = inlets
            .into_iter()
            .zip(upstream)
            .map(|((name, inlet), upstream)| Channel {
                name,
                // A stream keeps its pending call across polls, so no frame or wake-up is lost.
                frames: unfold(inlet, |mut inlet| async move { inlet.next().await.map(|f| (f, inlet)) })
                    .boxed(),
                held: false,
                ended: false,
                port: upstream.port,
            })
            .collect();
        let mut ready = VecDeque::new();
        if channels.is_empty() {
            ready.push_back(Arrival::End);
        }
        let times = InputWatermarks::new(upstream);
        Self {
            channels,
            times,
            next: 0,
            ready,
            aligning: None,
            void: Epoch(0),
            watermark: floor,
            idle: false,
        }
    }

    /// The next arrival. Cancel-safe: what has been taken from a channel is kept.
    /// Fails if a sender is gone without an end.
    pub(crate) async fn next(&mut self) -> Result<Arrival> {
        poll_fn(|context| self.poll(context)).await
    }

    /// Whether the right input of a join has timed out, and no rows can wait behind a barrier.
    pub(crate) fn has_right_timed_out(&self) -> bool {
        self.aligning.is_none() && self.times.has_right_timed_out()
    }

    /// Cancels the alignment of `epoch` and all earlier epochs.
    pub(crate) fn abort(&mut self, epoch: Epoch) {
        self.void = self.void.max(epoch);
        if self.aligning.is_some_and(|e| e <= epoch) {
            self.release();
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<Arrival>> {
        loop {
            if let Some(arrival) = self.ready.pop_front() {
                return Poll::Ready(Ok(arrival));
            }
            match self.poll_channels(context) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    /// Polls the channels round-robin for one frame.
    fn poll_channels(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        let n = self.channels.len();
        for at in (self.next..n).chain(0..self.next) {
            let channel = &mut self.channels[at];
            if (channel.held && !planted("barrier-unaligned")) || channel.ended {
                continue;
            }
            match channel.frames.poll_next_unpin(context) {
                Poll::Pending => {}
                Poll::Ready(Some(frame)) => {
                    self.next = (at + 1) % n;
                    self.take(at, frame);
                    return Poll::Ready(Ok(()));
                }
                Poll::Ready(None) => {
                    return Poll::Ready(Err(Error::runtime(
                        conveyor_epoch::GONE,
                        format!("the sending task of {} is gone", channel.name),
                    )));
                }
            }
        }
        Poll::Pending
    }

    fn take(&mut self, at: usize, frame: Frame) {
        let channel = &mut self.times.channels[at];
        match frame {
            Frame::Data { batch, .. } => {
                if std::mem::take(&mut channel.idle) {
                    self.advance();
                }
                self.ready.push_back(Arrival::Data(self.channels[at].port, batch));
            }
            Frame::Barrier(epoch) => self.barrier(at, epoch),
            Frame::Watermark(watermark) => {
                channel.idle = false;
                if watermark == Watermark::MAX {
                    channel.over = true;
                } else {
                    channel.watermark = channel.watermark.max(watermark);
                }
                self.advance();
            }
            Frame::Idle => {
                channel.idle = true;
                self.advance();
            }
            Frame::End => {
                self.channels[at].ended = true;
                self.align();
                if self.channels.iter().all(|c| c.ended) {
                    self.ready.push_back(Arrival::End);
                } else if self.is_complete_join_input(self.channels[at].port) {
                    self.ready.push_back(Arrival::InputEnd(self.channels[at].port));
                }
            }
        }
    }

    fn is_complete_join_input(&self, port: Port) -> bool {
        let mut all = self.channels.iter().zip(&self.times.channels);
        all.all(|(channel, time)| channel.port != port || channel.ended && time.over)
            && self.channels.iter().any(|c| c.port == Port::Right)
    }

    fn barrier(&mut self, at: usize, epoch: Epoch) {
        if epoch <= self.void || self.aligning.is_some_and(|current| epoch < current) {
            return;
        }
        if self.aligning.is_some_and(|current| epoch > current) {
            self.release();
        }
        self.aligning = Some(epoch);
        self.channels[at].held = true;
        self.align();
    }

    fn align(&mut self) {
        let Some(epoch) = self.aligning else { return };
        if self.channels.iter().all(|c| c.held || c.ended) {
            self.release();
            self.void = epoch;
            self.ready.push_back(Arrival::Barrier(epoch));
        }
    }

    fn release(&mut self) {
        self.aligning = None;
        self.channels.iter_mut().for_each(|c| c.held = false);
    }

    /// Emits any change in the combined watermark.
    fn advance(&mut self) {
        let (watermark, holds) = self.times.combined();
        if watermark > self.watermark {
            self.watermark = watermark;
            self.ready.push_back(Arrival::Watermark(watermark));
        }
        let over = self.times.channels.iter().all(|c| c.over);
        let idle = !over && !holds;
        if idle != std::mem::replace(&mut self.idle, idle) {
            self.ready.push_back(if idle { Arrival::Idle } else { Arrival::Awake });
        }
        if over {
            self.ready.push_back(Arrival::Watermark(Watermark::MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use conveyor_model::credit::{MAX_DRAIN_TIME, Window};
    use conveyor_model::edge::Outlet;
    use futures::FutureExt;

    use super::*;
    use crate::edge::local::{LocalOutlet, channel};
    use crate::metrics::ChannelMetrics;
    use crate::testing::{ManualClock, numbers};

    fn open(n: usize) -> (Vec<LocalOutlet>, InletSet) {
        let (outlets, inlets): (Vec<_>, Vec<_>) = (0..n)
            .map(|i| {
                let window = Window::new(1 << 20, MAX_DRAIN_TIME);
                let (outlet, inlet) =
                    channel(window, Arc::new(ManualClock::default()), Arc::new(ChannelMetrics::default()));
                (outlet, (format!("c{i}"), Box::new(inlet) as Box<dyn Inlet>))
            })
            .unzip();
        let alone = Upstream { port: Port::Main, sources: [].into(), holds_when_idle: false };
        (outlets, InletSet::new(inlets, &vec![alone; n], Watermark::MIN))
    }

    fn send(outlet: &mut LocalOutlet, frame: Frame) {
        outlet.send(frame).now_or_never().unwrap().unwrap();
    }

    fn rows(split: &str) -> Frame {
        Frame::Data { batch: numbers("s", split, 0..1), cost: 64 }
    }

    fn arrivals(set: &mut InletSet) -> Vec<String> {
        let mut all = Vec::new();
        while let Some(arrival) = set.next().now_or_never() {
            all.push(match arrival {
                Ok(Arrival::Data(_, batch)) => format!("data {}", batch.origin().get(0).split),
                Ok(Arrival::Barrier(epoch)) => format!("barrier {epoch}"),
                Ok(Arrival::Watermark(mark)) => format!("watermark {}", mark.0),
                Ok(Arrival::Idle) => "idle".into(),
                Ok(Arrival::Awake) => "awake".into(),
                Ok(Arrival::End) => "end".into(),
                Ok(Arrival::InputEnd(port)) => format!("end of {port:?}"),
                Err(error) => {
                    all.push(error.code().into());
                    return all;
                }
            });
        }
        all
    }

    #[test]
    fn a_channel_waits_behind_its_barrier_for_the_others() {
        let (mut out, mut set) = open(2);
        send(&mut out[0], Frame::Barrier(Epoch(1)));
        send(&mut out[0], rows("after"));
        send(&mut out[1], rows("before"));
        assert_eq!(arrivals(&mut set), ["data before"]);
        send(&mut out[1], Frame::Barrier(Epoch(1)));
        assert_eq!(arrivals(&mut set), ["barrier 1", "data after"]);
    }

    #[test]
    fn an_end_aligns_and_the_last_one_ends_the_set() {
        let (mut out, mut set) = open(2);
        send(&mut out[0], Frame::Barrier(Epoch(3)));
        send(&mut out[1], Frame::End);
        assert_eq!(arrivals(&mut set), ["barrier 3"]);
        send(&mut out[0], Frame::End);
        assert_eq!(arrivals(&mut set), ["end"]);
    }

    #[test]
    fn an_abort_or_a_later_barrier_gives_up_the_alignment() {
        let (mut out, mut set) = open(2);
        send(&mut out[0], Frame::Barrier(Epoch(1)));
        send(&mut out[0], rows("a"));
        assert_eq!(arrivals(&mut set), Vec::<String>::new());
        set.abort(Epoch(1));
        assert_eq!(arrivals(&mut set), ["data a"]);
        send(&mut out[1], Frame::Barrier(Epoch(1)));
        send(&mut out[1], rows("b"));
        assert_eq!(arrivals(&mut set), ["data b"], "the aborted barrier holds nothing back");
        send(&mut out[0], Frame::Barrier(Epoch(2)));
        send(&mut out[0], rows("c"));
        assert_eq!(arrivals(&mut set), Vec::<String>::new());
        send(&mut out[1], Frame::Barrier(Epoch(3)));
        assert_eq!(arrivals(&mut set), ["data c"]);
        send(&mut out[0], Frame::Barrier(Epoch(3)));
        assert_eq!(arrivals(&mut set), ["barrier 3"]);
    }

    #[test]
    fn the_watermark_is_the_minimum_over_channels_that_are_not_idle() {
        let (mut out, mut set) = open(2);
        send(&mut out[0], Frame::Watermark(Watermark(10)));
        assert_eq!(arrivals(&mut set), Vec::<String>::new());
        send(&mut out[1], Frame::Idle);
        assert_eq!(arrivals(&mut set), ["watermark 10"]);
        send(&mut out[1], Frame::Watermark(Watermark(5)));
        assert_eq!(arrivals(&mut set), Vec::<String>::new(), "never back");
        send(&mut out[0], Frame::Idle);
        send(&mut out[1], Frame::Idle);
        assert_eq!(arrivals(&mut set), ["idle"]);
        send(&mut out[0], Frame::Watermark(Watermark::MAX));
        send(&mut out[0], Frame::End);
        send(&mut out[1], Frame::Watermark(Watermark(7)));
        assert_eq!(arrivals(&mut set), ["awake"], "an ended channel does not speak for the others");
        send(&mut out[1], Frame::Watermark(Watermark(70)));
        assert_eq!(arrivals(&mut set), ["watermark 70"]);
    }

    #[test]
    fn a_barrier_wakes_no_idle_channel() {
        let (mut out, mut set) = open(2);
        send(&mut out[0], Frame::Idle);
        out.iter_mut().for_each(|out| send(out, Frame::Barrier(Epoch(1))));
        send(&mut out[1], Frame::Watermark(Watermark(10)));
        assert_eq!(arrivals(&mut set), ["barrier 1", "watermark 10"]);
    }

    #[test]
    fn where_all_channels_rest_the_greatest_counts_whichever_rested_first() {
        for (order, end) in [([0, 1], false), ([1, 0], false), ([0, 1], true), ([1, 0], true)] {
            let (mut out, mut set) = open(2);
            send(&mut out[0], Frame::Watermark(Watermark(50)));
            send(&mut out[1], Frame::Watermark(Watermark(100)));
            let rest = if end { Frame::Watermark(Watermark::MAX) } else { Frame::Idle };
            order.into_iter().for_each(|at| send(&mut out[at], rest.clone()));
            let end = if end { format!("watermark {}", i64::MAX) } else { "idle".into() };
            assert_eq!(arrivals(&mut set), ["watermark 50", "watermark 100", &end]);
        }
    }

    #[test]
    fn channels_take_turns() {
        let (mut out, mut set) = open(2);
        for _ in 0..2 {
            send(&mut out[0], rows("a"));
            send(&mut out[1], rows("b"));
        }
        assert_eq!(arrivals(&mut set), ["data a", "data b", "data a", "data b"]);
    }

    #[test]
    fn a_lost_sender_is_an_error() {
        let (mut out, mut set) = open(2);
        out.pop();
        assert_eq!(arrivals(&mut set), [conveyor_epoch::GONE]);
    }
}
