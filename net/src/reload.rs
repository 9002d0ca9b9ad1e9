//! Hot reloading: files are polled every second and applied if they are valid.
//!
//! Contents are compared, not times, since mounted secrets are swapped by symlink and copies keep times.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::Result;
use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

/// The polling interval.
pub const RELOAD_PERIOD: Duration = Duration::from_secs(1);

const DAY_SECONDS: i64 = 86_400;
/// From so many days before a certificate expires, there is a warning each day.
const WARN_DAYS: i64 = 30;
static SECONDS_LEFT: Mutex<Option<i64>> = Mutex::new(None);

/// The time until the first of the certificates that this process watches expires.
pub fn certificate_seconds_left() -> Option<i64> {
    *SECONDS_LEFT.lock()
}

/// Something that can be reloaded from files: [`crate::Tls`], [`crate::Tokens`].
pub trait Reload: Send + Sync + 'static {
    /// What it is, for the log.
    fn what(&self) -> &'static str;

    /// Rereads the files; returns true if they changed and are now in use. May block briefly.
    ///
    /// # Errors
    /// If the new content is invalid (reported once per content), or is unreadable or not yet valid (reported
    /// each time). The previous version stays in use.
    fn reload(&self) -> Result<bool>;

    /// The time until the version in use expires, if it does.
    fn seconds_left(&self) -> Option<i64> {
        None
    }
}

/// Polls the files of `all` until `stop`. Spawn it on the process's task tracker.
pub async fn watch(all: Vec<Arc<dyn Reload>>, period: Duration, stop: CancellationToken) {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The last error logged for each, so that a missing file is not logged every second.
    let mut said: Vec<Option<String>> = vec![None; all.len()];
    let mut warned_days = None;
    loop {
        // Both are cancel-safe: a tick that was not taken comes again.
        tokio::select! {
            () = stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        if let Some((left, what)) = all.iter().filter_map(|one| Some((one.seconds_left()?, one.what()))).min()
        {
            *SECONDS_LEFT.lock() = Some(left);
            let days = left.max(0) / DAY_SECONDS + 1;
            if warned_days.replace(days) != Some(days) && days <= WARN_DAYS {
                tracing::warn!(
                    "the {what} expires within {days} days: replace its files, as with `conveyorctl certs --renew`"
                );
            }
        }
        for (one, said) in all.iter().zip(&mut said) {
            let (what, one) = (one.what(), one.clone());
            match tokio::task::spawn_blocking(move || one.reload()).await {
                Ok(Ok(true)) => {
                    *said = None;
                    tracing::info!("the {what} was reloaded");
                }
                Ok(Ok(false)) => {}
                Ok(Err(error)) => {
                    let text = error.to_string();
                    if said.as_ref() != Some(&text) {
                        tracing::warn!("the {what} was not reloaded, the old one stays in use: {text}");
                    }
                    *said = Some(text);
                }
                Err(error) => tracing::error!("checking the files of the {what} failed: {error}"),
            }
        }
    }
}
