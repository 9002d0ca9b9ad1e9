//! A channel's receiver state: the next sequence number, the credit granted and the queue. Pure, apart from
//! the waker.

use std::collections::VecDeque;
use std::task::Waker;

use conveyor_model::Frame;
use conveyor_model::credit::Window;
use conveyor_model::planted;
use conveyor_proto::v1;

use crate::error::Failure;
use crate::frame::Item;

/// The urgency of a credit update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum News {
    /// Nothing has changed.
    Old,
    /// Not urgent.
    Later,
    /// Urgent: the sender may soon run out of credit.
    Now,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It is the next one.
    Take,
    /// It is a duplicate.
    Drop,
    /// Another stream has taken over.
    Stale,
}

#[derive(Debug)]
pub(crate) enum QueueHead {
    /// The next item.
    Item(Item),
    /// Nothing yet; the sender has been without a connection since then, in microseconds.
    Wait(Option<u64>),
    /// Nothing more.
    Over,
}

pub(crate) struct ReceiveState {
    queue: VecDeque<Item>,
    next: u64,
    received: u64,
    window: Window,
    announced: v1::EdgeCredit,
    pub(crate) pending: News,
    link: u64,
    lost_us: Option<u64>,
    last: bool,
    taken_last: bool,
    failure: Option<Failure>,
    pub(crate) reader: Option<Waker>,
}

impl ReceiveState {
    pub(crate) fn new(window: Window) -> Self {
        Self {
            queue: VecDeque::new(),
            next: 0,
            received: 0,
            window,
            announced: v1::EdgeCredit::default(),
            pending: News::Old,
            link: 0,
            lost_us: None,
            last: false,
            taken_last: false,
            failure: None,
            reader: None,
        }
    }

    /// A stream of the sender begins; older ones are over. Its number is returned.
    pub(crate) fn begin_link(&mut self, window_limit: u64) -> u64 {
        self.window.limit_to(window_limit);
        self.lost_us = None;
        self.link += 1;
        self.link
    }

    /// The stream is gone.
    pub(crate) fn end_link(&mut self, link: u64, now_us: u64) {
        if self.link == link {
            self.lost_us = Some(now_us);
        }
    }

    /// Whether a frame is to be read.
    ///
    /// # Errors
    /// On a protocol violation: a gap, a frame after the last one, or more than was granted.
    pub(crate) fn admit(&self, link: u64, sequence: u64, cost: u64) -> Result<Admission, Failure> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        if link != self.link {
            return Ok(Admission::Stale);
        }
        if sequence < self.next && !planted("resent-twice") {
            return Ok(Admission::Drop);
        }
        if sequence > self.next && !planted("resent-twice") {
            let what = format!("frame {sequence} came where {} was expected", self.next);
            return Err(Failure::Protocol(what));
        }
        if self.last {
            return Err(Failure::protocol("a frame arrived after the last one"));
        }
        let overrun = self.received.saturating_add(cost) > self.window.allowed();
        if overrun && cost > 0 && self.in_flight() > 0 {
            return Err(Failure::Protocol(format!(
                "the sender has spent {} bytes of {} granted",
                self.received.saturating_add(cost),
                self.window.granted()
            )));
        }
        Ok(Admission::Take)
    }

    /// Queues an admitted item; whether it was still wanted.
    pub(crate) fn push(&mut self, link: u64, item: Item) -> bool {
        if link != self.link || self.failure.is_some() {
            return false;
        }
        self.next += 1;
        self.received = self.received.saturating_add(item.cost());
        self.last |= item.is_last();
        self.queue.push_back(item);
        true
    }

    /// Takes what the reader gets next, and refunds it.
    pub(crate) fn take(&mut self, now_us: impl FnOnce() -> u64) -> QueueHead {
        if self.failure.is_some() || self.taken_last {
            return QueueHead::Over;
        }
        let Some(item) = self.queue.pop_front() else {
            self.window.rest(now_us());
            return QueueHead::Wait(self.lost_us.filter(|_| !self.last));
        };
        if let Item::Frame(Frame::Data { cost, .. }) = &item {
            self.window.refund(*cost, now_us());
        }
        self.taken_last = item.is_last();
        QueueHead::Item(item)
    }

    /// The receiver's credit state.
    pub(crate) fn credit(&self, key: u64) -> v1::EdgeCredit {
        v1::EdgeCredit {
            key,
            granted: self.window.granted(),
            refunded: self.window.refunded(),
            received_next: self.next,
        }
    }

    /// The receiver's current credit state, recorded as announced.
    pub(crate) fn announce(&mut self, key: u64) -> v1::EdgeCredit {
        self.announced = self.credit(key);
        self.pending = News::Old;
        self.announced
    }

    /// How urgently the sender needs a credit update.
    pub(crate) fn news(&self) -> News {
        let now = self.credit(self.announced.key);
        if now == self.announced {
            return News::Old;
        }
        let gained = now.granted - self.announced.granted;
        let window = now.granted - now.refunded;
        // Batches may be in flight, so estimate the sender's credit as what was announced minus what has
        // arrived.
        let known = self.announced.granted.saturating_sub(self.received);
        if gained > 0 && (gained >= window / 8 || known < 2 * self.window.batch()) {
            return News::Now;
        }
        News::Later
    }

    /// The channel is over. Returns whether that is new.
    pub(crate) fn fail(&mut self, failure: Failure) -> bool {
        let new = self.failure.is_none() && !self.taken_last;
        self.failure.get_or_insert(failure);
        self.queue.clear();
        new
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Whether all was received.
    pub(crate) fn is_complete(&self) -> bool {
        self.last
    }

    /// Bytes left of the grant, and bytes that wait for the reader.
    pub(crate) fn credits(&self) -> (u64, u64) {
        (self.window.granted().saturating_sub(self.received), self.in_flight())
    }

    fn in_flight(&self) -> u64 {
        self.received - self.window.refunded()
    }
}

#[cfg(test)]
mod tests {
    use conveyor_model::credit::{FIRST_WINDOW, MAX_DRAIN_TIME, MAX_WINDOW};

    use super::*;

    #[test]
    fn a_sender_of_an_earlier_release_may_spend_the_first_window_that_it_assumes() {
        let mut state = ReceiveState::new(Window::new(MAX_WINDOW, MAX_DRAIN_TIME).starting_at(100));
        let link = state.begin_link(MAX_WINDOW);
        assert_eq!(state.credit(1).granted, 100);
        state.received = 100;
        assert!(matches!(state.admit(link, 0, FIRST_WINDOW - 100), Ok(Admission::Take)));
        assert!(state.admit(link, 0, FIRST_WINDOW).is_err());
    }
}
