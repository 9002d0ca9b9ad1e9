//! A pipeline's samples: each one of the last five minutes, and means for the last day.

use std::collections::VecDeque;

use conveyor_api::activity::{Backlog, Sample};
use conveyor_api::timeline::{Checkpoint, Timeline, TimelinePoint};
use conveyor_epoch::CommittedEpoch;

use super::{HISTORY, push};

/// Periods of [`HISTORY`] samples in a day.
const DAY: usize = 288;

#[derive(Debug, Default)]
pub(crate) struct History {
    recent: VecDeque<TimelinePoint>,
    day: VecDeque<TimelinePoint>,
    /// How many of `recent` are not in `day` yet.
    pending: usize,
}

impl History {
    pub(super) fn add(&mut self, sample: Sample, backlog: Backlog) {
        let mut point = TimelinePoint::default();
        (point.sample, point.backlog) = (sample, backlog);
        push(&mut self.recent, point, HISTORY);
        self.pending += 1;
        if self.pending == HISTORY
            && let Some(mean) = self.mean()
        {
            push(&mut self.day, mean, DAY);
            self.pending = 0;
        }
    }

    /// Oldest first.
    pub(super) fn samples(&self) -> impl ExactSizeIterator<Item = Sample> {
        self.recent.iter().map(|point| point.sample)
    }

    /// Of the pending samples, at the time of the last.
    fn mean(&self) -> Option<TimelinePoint> {
        let mean = |figure: fn(Sample) -> Option<f64>| {
            let known =
                Vec::from_iter(self.samples().skip(self.recent.len() - self.pending).filter_map(figure));
            (!known.is_empty()).then(|| known.iter().sum::<f64>() / known.len() as f64)
        };
        let mut point = *self.recent.back().filter(|_| self.pending > 0)?;
        point.sample = Sample {
            at_us: point.sample.at_us,
            rows_in_per_second: mean(|sample| sample.rows_in_per_second),
            rows_out_per_second: mean(|sample| sample.rows_out_per_second),
            errors_per_second: mean(|sample| sample.errors_per_second),
            latency_seconds: mean(|sample| sample.latency_seconds),
        };
        Some(point)
    }

    pub(crate) fn timeline(&self, epochs: &[CommittedEpoch]) -> Timeline {
        let mut all = Timeline::default();
        all.recent.extend(&self.recent);
        all.day.extend(self.day.iter().copied().chain(self.mean()));
        for epoch in epochs {
            let mut one = Checkpoint::default();
            (one.epoch, one.at_us, one.duration_seconds) =
                (epoch.epoch, epoch.at_us, epoch.took_us as f64 / 1e6);
            (one.state_bytes, one.output_bytes) = (epoch.state_bytes, epoch.output_bytes);
            all.checkpoints.push(one);
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_has_the_means_of_the_known_samples() {
        let mut history = History::default();
        for at in 0..(DAY + 2) * HISTORY + 3 {
            let rows_in_per_second = [Some(0.0), None, Some(2.0 * (at / HISTORY) as f64)][at % 3];
            history.add(
                Sample { at_us: at as i64, rows_in_per_second, ..Sample::default() },
                Backlog::default(),
            );
        }
        let day = history
            .timeline(&[])
            .day
            .into_iter()
            .map(|point| (point.sample.rows_in_per_second, point.sample.latency_seconds));
        assert!(day.eq((2..=DAY + 2).map(|period| (Some(period as f64), None))));
    }
}
