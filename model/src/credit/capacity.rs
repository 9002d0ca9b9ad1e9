//! A user's limit on the queue before a step.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::units::show_size;

/// The most that a queue holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Capacity {
    /// In rows.
    Rows(u64),
    /// In bytes.
    Bytes(u64),
}

impl Capacity {
    /// The share of one among several channels.
    #[must_use]
    pub fn divided(self, channels: u64) -> Self {
        match self {
            Self::Rows(all) => Self::Rows((all / channels.max(1)).max(1)),
            Self::Bytes(all) => Self::Bytes((all / channels.max(1)).max(1)),
        }
    }
}

impl fmt::Display for Capacity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rows(rows) => write!(f, "{rows} rows"),
            Self::Bytes(bytes) => f.write_str(&show_size(*bytes)),
        }
    }
}
