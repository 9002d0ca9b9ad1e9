//! Credit-based backpressure: how many bytes a sender may still put on a channel.
//!
//! Both sides keep cumulative counters since the start of `(incarnation, channel)`, never deltas, so a lost
//! or duplicated grant is harmless.

mod capacity;
mod compact;
mod cost;
mod used;

use std::time::Duration;

pub use capacity::Capacity;
pub use compact::{Held, TooMuch, compact, detached};
pub use cost::{column_cost, cost};

/// Largest window of one channel, in bytes.
pub const MAX_WINDOW: u64 = 64 << 20;
/// Lower bound on the time a receiver should need to drain a full window. Below it, per-batch overhead would
/// dominate and shrink windows and batches without end.
pub const MIN_DRAIN_TIME: Duration = Duration::from_millis(100);
/// Upper bound on the drain time; see [`MIN_DRAIN_TIME`].
pub const MAX_DRAIN_TIME: Duration = Duration::from_secs(1);
/// The largest window before the drain rate is known, in bytes. Senders of earlier releases start with it.
pub const FIRST_WINDOW: u64 = 64 << 10;
/// Receiver busy time before the first rate measurement.
const FIRST_RATE_AFTER_US: u64 = 5_000;
/// Busy time between later measurements: long enough to smooth out a receiver that buffers and works later.
const RATE_AFTER_US: u64 = 250_000;
/// Busy time over which the mean rate is averaged. Some receivers repeatedly accept a burst and process it
/// later; their latest rate alone would make them look fast.
const MEAN_OVER_US: f64 = 8e6;
/// Minimum cost of a batch: even an empty one takes a slot.
pub const MIN_COST: u64 = 64;

/// The sender's side of a channel: total credit granted and spent since it opened.
#[derive(Debug, Clone, Default)]
pub struct CreditLedger {
    granted: u64,
    spent: u64,
}

impl CreditLedger {
    /// Creates a ledger with an initial window.
    pub fn new(window: u64) -> Self {
        Self { granted: window, spent: 0 }
    }

    /// Records a cumulative grant; a stale or duplicate one has no effect.
    pub fn grant(&mut self, total: u64) {
        self.granted = self.granted.max(total);
    }

    /// Bytes that may be sent now.
    pub fn available(&self) -> u64 {
        self.granted.saturating_sub(self.spent)
    }

    /// Bytes sent so far.
    pub fn spent(&self) -> u64 {
        self.spent
    }

    /// Spends `cost` if credit allows. A batch larger than the window passes once nothing is in flight.
    pub fn try_spend(&mut self, cost: u64, in_flight: u64) -> bool {
        let ok = cost <= self.available() || in_flight == 0;
        if ok {
            self.spent += cost;
        }
        ok
    }
}

/// The maximum cost of a batch on a channel with this window; larger batches should be split.
///
/// Slightly under half, because every piece also pays the per-batch overhead.
pub fn half(window: u64) -> u64 {
    (window / 16 * 7).max(1)
}

/// The receiver's side of a channel: bytes drained, the drain rate, and the resulting grant.
///
/// The window follows the drain rate: `W = clamp(rate x drain time, 2 batches, limit)`. It never exceeds the
/// total drained so far, so it grows from its first size by doubling. Counts are cumulative costs.
#[derive(Debug, Clone)]
pub struct Window {
    limit: u64,
    first: u64,
    drain_time: Duration,
    /// The largest recent batch; decays by an eighth with each smaller one.
    batch: u64,
    granted: u64,
    refunded: u64,
    rate: DrainRate,
}

impl Window {
    /// Creates a window sized to drain in `drain_time`, capped at `limit` bytes but at least two batches.
    pub fn new(limit: u64, drain_time: Duration) -> Self {
        let limit = limit.min(MAX_WINDOW);
        let granted = FIRST_WINDOW.min(limit);
        Self { limit, first: granted, drain_time, batch: 0, granted, refunded: 0, rate: DrainRate::default() }
    }

    /// Starts with `first` bytes, if that is less than [`FIRST_WINDOW`].
    #[must_use]
    pub fn starting_at(self, first: u64) -> Self {
        let first = first.min(self.first);
        Self { first, granted: first, ..self }
    }

    /// Applies the sender's own limit.
    pub fn limit_to(&mut self, limit: u64) {
        self.limit = self.limit.min(limit);
    }

    /// Records that the receiver took a batch of `cost`.
    pub fn refund(&mut self, cost: u64, now_us: u64) {
        self.refunded += cost;
        self.batch = cost.max(self.batch - self.batch / 8);
        self.rate.begin(cost, now_us);
        let drained = |rate| (rate * self.drain_time.as_secs_f64()) as u64;
        let window = self.rate.bytes_per_second().map_or(FIRST_WINDOW, drained);
        // Early measurements can be far too high: a rate-limited sink accepts its first batch immediately.
        let window = window.min(self.refunded.max(self.first));
        let window = window.min(self.limit).max(2 * self.batch);
        self.granted = self.granted.max(self.refunded + window);
    }

    /// Records that the receiver has processed everything and is idle.
    pub fn rest(&mut self, now_us: u64) {
        self.rate.rest(now_us);
    }

    /// Total credit granted to the sender.
    pub fn granted(&self) -> u64 {
        self.granted
    }

    /// The most that a correct sender can have spent: the grant, or what an earlier release starts with.
    pub fn allowed(&self) -> u64 {
        self.granted.max(FIRST_WINDOW.min(self.limit))
    }

    /// Total cost of the batches that the receiver has taken.
    pub fn refunded(&self) -> u64 {
        self.refunded
    }

    /// The cost of a recent batch.
    pub fn batch(&self) -> u64 {
        self.batch
    }
}

/// The receiver's processing rate. Idle time is excluded, so that a quiet channel does not look slow.
#[derive(Debug, Clone, Default)]
struct DrainRate {
    /// Bytes taken and busy time since the last measurement.
    bytes: u64,
    busy_us: u64,
    busy_since_us: Option<u64>,
    /// Bytes and time of earlier measurements, with older ones weighted less.
    mean: (f64, f64),
    /// `None` until the first measurement.
    last: Option<f64>,
}

impl DrainRate {
    fn begin(&mut self, bytes: u64, now_us: u64) {
        self.rest(now_us);
        if self.busy_us >= self.last.map_or(FIRST_RATE_AFTER_US, |_| RATE_AFTER_US) {
            let (bytes, busy_us) = (self.bytes as f64, self.busy_us as f64);
            let now = bytes * 1e6 / busy_us;
            self.last = Some(self.last.map_or(now, |before| (before + now) / 2.0));
            let (all, time_us) = (self.mean.0 + bytes, self.mean.1 + busy_us);
            let kept = (MEAN_OVER_US / time_us).min(1.0);
            self.mean = (all * kept, time_us * kept);
            (self.bytes, self.busy_us) = (0, 0);
        }
        self.bytes += bytes;
        self.busy_since_us = Some(now_us);
    }

    /// The lower of the recent and mean rates: the first catches a slowdown, the second intermittent stalls.
    fn bytes_per_second(&self) -> Option<f64> {
        let (bytes, busy_us) = self.mean;
        self.last.map(|last| last.min(bytes * 1e6 / busy_us))
    }

    fn rest(&mut self, now_us: u64) {
        if let Some(since_us) = self.busy_since_us.take() {
            self.busy_us += now_us.saturating_sub(since_us);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_and_old_grants_do_no_harm() {
        let mut ledger = CreditLedger::new(100);
        assert!(ledger.try_spend(80, 0));
        assert!(!ledger.try_spend(40, 80));
        ledger.grant(180);
        ledger.grant(120);
        ledger.grant(180);
        assert_eq!(ledger.available(), 100);
        assert!(ledger.try_spend(40, 80));
        assert_eq!(ledger.spent(), 120);
    }

    #[test]
    fn an_oversized_batch_goes_alone() {
        let mut ledger = CreditLedger::new(10);
        assert!(!ledger.try_spend(50, 1));
        assert!(ledger.try_spend(50, 0));
    }

    /// The window after 1000 batches of `cost` that take `busy_us` each and arrive every `every_us`.
    fn settled(limit: u64, cost: u64, busy_us: u64, every_us: u64) -> u64 {
        let mut window = Window::new(limit, MAX_DRAIN_TIME);
        for n in 0..=1000 {
            window.refund(cost, n * every_us);
            if busy_us < every_us {
                window.rest(n * every_us + busy_us);
            }
        }
        window.granted() - window.refunded()
    }

    #[test]
    fn the_window_follows_the_rate_between_two_batches_and_the_limit() {
        assert_eq!(settled(MAX_WINDOW, 1_000_000, 2_000_000, 2_000_000), 2_000_000, "slow: two batches");
        assert_eq!(settled(MAX_WINDOW, 100_000, 10_000, 10_000), 10_000_000, "what is drained in a second");
        assert_eq!(settled(MAX_WINDOW, 100_000, 10_000, 500_000), 10_000_000, "however seldom rows come");
        assert_eq!(settled(5_000_000, 100_000, 10_000, 10_000), 5_000_000, "more than the limit");
        assert_eq!(settled(MAX_WINDOW, 10_000_000, 10_000, 10_000), MAX_WINDOW, "more than any window");
        assert_eq!(settled(1, 1000, 10_000, 10_000), 2000, "less than two batches");
    }

    #[test]
    fn batches_that_are_split_by_the_window_bring_it_down_to_what_is_drained_in_a_second() {
        let mut window = Window::new(MAX_WINDOW, MAX_DRAIN_TIME);
        let (mut now_us, mut cost) = (0, 8_000_000);
        for _ in 0..40 {
            window.refund(cost, now_us);
            // A byte takes a microsecond.
            now_us += cost;
            cost = cost.min(half(window.granted() - window.refunded()));
        }
        let window = window.granted() - window.refunded();
        assert!((990_000..=1_010_000).contains(&window), "{window}");
    }

    #[test]
    fn a_sink_that_takes_its_first_batches_at_once_is_not_taken_for_a_fast_one() {
        let mut window = Window::new(MAX_WINDOW, MAX_DRAIN_TIME);
        let (mut now_us, mut most) = (0, 0);
        for n in 0..400 {
            let cost = half(window.granted() - window.refunded()).min(10_000);
            window.refund(cost, now_us);
            now_us += if n < 2 { 10 } else { cost };
            most = most.max(window.granted() - window.refunded());
        }
        assert!((990_000..=1_200_000).contains(&most), "{most}");
    }

    #[test]
    fn a_reader_that_takes_much_at_once_and_pays_for_it_later_is_as_slow_as_it_is_in_the_mean() {
        let mut window = Window::new(MAX_WINDOW, MAX_DRAIN_TIME);
        let (mut now_us, mut most) = (0, 0);
        for round in 0..20 {
            // 4 MB at once, then 4 seconds of work on them.
            for n in 0..40 {
                window.refund(100_000, now_us);
                now_us += if n == 39 { 4_000_000 } else { 10_000 };
                most = if round < 3 { 0 } else { most.max(window.granted() - window.refunded()) };
            }
        }
        assert!((900_000..2_000_000).contains(&most), "{most}");
    }

    #[test]
    fn a_small_first_window_grows_only_for_a_fast_receiver() {
        let after = |batches, us_per_byte: f64| {
            let mut window = Window::new(8 << 20, MAX_DRAIN_TIME).starting_at(MIN_COST);
            assert_eq!((window.granted(), window.allowed()), (MIN_COST, FIRST_WINDOW));
            let mut now_us = 0;
            for _ in 0..batches {
                let cost = half(window.granted() - window.refunded()).max(200);
                window.refund(cost, now_us);
                now_us += 100 + (cost as f64 * us_per_byte) as u64;
            }
            (window.granted() - window.refunded(), now_us)
        };
        let (fast, took_us) = after(55, 0.001);
        assert!(fast == 8 << 20 && took_us < 50_000, "{fast} bytes after {took_us} us");
        assert_eq!(after(40, 10_000.0).0, 400, "two batches");
    }

    #[test]
    fn what_was_granted_is_never_taken_back() {
        let mut window = Window::new(MAX_WINDOW, MAX_DRAIN_TIME);
        assert_eq!(window.granted(), FIRST_WINDOW);
        window.refund(10, 1_000_000);
        assert_eq!(window.granted(), FIRST_WINDOW + 10);
        window.refund(10, 9_000_000);
        assert_eq!(window.granted(), FIRST_WINDOW + 10);
    }
}
