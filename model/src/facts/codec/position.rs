//! Stores facts in the positions of sources.

use std::fmt;

use super::markers;
use crate::Position;
use crate::facts::RecordsSplit;

impl Position {
    /// Whether the checkpoint has messages that have left their queue, which a reset would lose.
    pub fn holds_messages(&self) -> bool {
        self.0[markers::HOLDS_MESSAGES] == true
    }

    /// Sets [`Self::holds_messages`] in a position that is a JSON object. `false` leaves only the connector's own keys.
    #[must_use]
    pub fn with_held_messages(mut self, holds_messages: bool) -> Self {
        if let Some(fields) = self.0.as_object_mut() {
            fields.retain(|key, _| key != markers::HOLDS_MESSAGES);
            if holds_messages {
                fields.insert(markers::HOLDS_MESSAGES.to_owned(), true.into());
            }
        }
        self
    }
}

impl RecordsSplit {
    /// `None` for the id of an ordinary split.
    pub fn parse(split: &str) -> Option<Self> {
        let subtask = split.strip_prefix(markers::RECORDS_POSITION)?;
        Some(Self::new(subtask.parse().unwrap_or(0)))
    }
}

impl fmt::Display for RecordsSplit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", markers::RECORDS_POSITION, self.subtask)
    }
}
