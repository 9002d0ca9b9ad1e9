//! What a split has delivered, so that a source that starts over instead of resuming doubles no rows.

use conveyor_formats::digest::row_hashes;
use conveyor_model::hash::mix64;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::split::Chunk;
use crate::codes;

/// The stored position of a split. The counts give each row its identity.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct SplitPosition {
    /// The service's own position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) at: Option<Value>,
    pub(super) rows: u64,
    pub(super) rejected: u64,
    /// The service's position after the first records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first: Option<Value>,
    /// The sum of the rows' hashes; absent if a release without it has read some.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    checksum: Option<u32>,
    /// The split has been exhausted at least once.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) ended: bool,
    #[serde(skip)]
    pub(super) done: bool,
}

impl SplitPosition {
    pub(super) fn advance(&mut self, chunk: &Chunk) {
        if self.is_at_start() && !chunk.is_empty() {
            (self.first, self.checksum) = (chunk.position.clone(), Some(0));
        }
        for rows in &chunk.rows {
            let add = |sum: u32, hash: u64| sum.wrapping_add(mix64(hash) as u32);
            self.checksum = self.checksum.map(|sum| row_hashes(rows).into_iter().fold(sum, add));
            self.rows += rows.num_rows() as u64;
        }
        self.rejected += chunk.rejected.len() as u64;
        // Last rows without a position can only be found again from the beginning.
        if chunk.position.is_some() || !chunk.is_empty() {
            self.at.clone_from(&chunk.position);
        }
        self.done = chunk.done;
        self.ended |= chunk.done;
    }

    fn is_at_start(&self) -> bool {
        self.rows == 0 && self.rejected == 0
    }
}

/// How far a call is known to continue after the stored position.
pub(super) enum Resumption {
    /// It has sent no records yet. It was asked to continue from this position.
    Unknown(Option<Value>),
    /// It has started over, and has come this far.
    Repeating(Box<SplitPosition>),
    Resumed,
}

impl Resumption {
    /// The part of a chunk that follows `place`; `None` while the call only repeats.
    /// Fails if it has started over with other rows, so that the new ones cannot be told from the old.
    pub(super) fn new_part(&mut self, place: &SplitPosition, mut chunk: Chunk) -> Result<Option<Chunk>> {
        if let Self::Unknown(asked) = self
            && !chunk.is_empty()
        {
            let is_known = chunk.position.is_some() && [&*asked, &place.first].contains(&&chunk.position);
            let repeats = !place.is_at_start() && (asked.is_none() || is_known || chunk.ignores_position);
            *self = if repeats { Self::Repeating(Box::default()) } else { Self::Resumed };
        }
        let Self::Repeating(seen) = self else { return Ok(Some(chunk)) };
        seen.advance(&chunk.split_off_first(place.rows - seen.rows, place.rejected - seen.rejected));
        let caught_up = (seen.rows, seen.rejected) == (place.rows, place.rejected);
        if caught_up && seen.checksum == place.checksum {
            *self = Self::Resumed;
            return Ok(Some(chunk));
        }
        // Without a checksum only the counts can be compared, so nothing new is taken.
        if !chunk.is_empty() || caught_up && place.checksum.is_some() || chunk.done && !caught_up {
            return Err(position_ignored(place.rows));
        }
        Ok(chunk.done.then_some(chunk))
    }
}

fn position_ignored(rows: u64) -> Error {
    let message = format!(
        "the source does not continue after its position, and its rows cannot be matched with the {rows} that it sent before"
    );
    Error::bad_input(codes::SERVICE_POSITION_IGNORED, message).help(
        "send only the rows after the position (`read.position` in Python), each chunk with a new position; or read everything again with `--reset`, after removing what was written",
    )
}
