//! Counts and logs the requests that get an error.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::Error;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Each code is logged at most this often, so that clients cannot flood the log.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The refused requests of one source.
pub(super) struct Refusals {
    source: Arc<str>,
    /// By code: how many there were, and when the next warning is due.
    codes: Mutex<BTreeMap<&'static str, (u64, Instant)>>,
}

impl Refusals {
    pub(super) fn new(source: Arc<str>) -> Self {
        Self { source, codes: Mutex::default() }
    }

    pub(super) fn record(&self, status: u16, error: &Error) {
        tracing::debug!(status, %error, "a request is refused");
        let (mut codes, now, code) = (self.codes.lock(), Instant::now(), error.code());
        let (count, due) = codes.entry(code).or_insert((0, now));
        *count += 1;
        if now >= *due {
            *due = now + WARN_EVERY;
            // Not the message, which may quote the body.
            let advice = error.help_text().unwrap_or_default();
            tracing::warn!(source = %self.source, status, code, total = *count, advice, "a request is refused");
        }
    }

    pub(super) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.codes.lock().iter().map(|(code, (count, _))| (*code, *count)).collect()
    }
}
