//! Frames: the messages sent on an edge.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Batch, Epoch};

/// A promise that no row with an earlier event time follows, in microseconds since 1970-01-01T00:00:00Z.
///
/// `Watermark::MAX` is sent at the end of a bounded input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Watermark(pub i64);

impl Watermark {
    /// Before all event times.
    pub const MIN: Watermark = Watermark(i64::MIN);
    /// After all event times.
    pub const MAX: Watermark = Watermark(i64::MAX);

    /// Combines the watermarks of several inputs, each with a flag that says whether it is active (neither
    /// idle nor ended). The result is the minimum over the active inputs. If none is active it is the maximum
    /// over all, so that it does not depend on which went idle first.
    pub fn of_all(inputs: impl IntoIterator<Item = (Watermark, bool)>) -> Watermark {
        let (mut least, mut greatest) = (None::<Watermark>, Watermark::MIN);
        for (watermark, holds) in inputs {
            greatest = greatest.max(watermark);
            if holds {
                least = Some(least.map_or(watermark, |l| l.min(watermark)));
            }
        }
        least.unwrap_or(greatest)
    }
}

impl fmt::Display for Watermark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Watermark::MIN => f.write_str("none"),
            Watermark::MAX => f.write_str("end"),
            Watermark(micros) => match arrow_array::temporal_conversions::timestamp_us_to_datetime(micros) {
                Some(t) => write!(f, "{}Z", t.format("%Y-%m-%dT%H:%M:%S%.3f")),
                None => write!(f, "{micros}us"),
            },
        }
    }
}

/// A message on a channel. Control frames stay in order with the channel's data and cost no credit.
#[derive(Debug, Clone)]
pub enum Frame {
    /// Rows. The sender computes the cost once, and the receiver refunds exactly that amount.
    Data {
        /// The rows.
        batch: Batch,
        /// Bytes of credit spent on them.
        cost: u64,
    },
    /// Everything before belongs to this epoch or an earlier one.
    Barrier(Epoch),
    /// Event time has advanced on this channel.
    Watermark(Watermark),
    /// The channel has no rows for now and must not hold back the receiver's watermark until its next frame.
    Idle,
    /// End of stream; only bounded inputs send it.
    End,
}
