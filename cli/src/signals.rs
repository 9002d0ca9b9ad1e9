//! Ctrl-C and SIGTERM handling for long-running processes.

use std::time::Duration;

use conveyor_model::{Error, Result};
use futures::FutureExt as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::codes;

/// Signals within this time count as one: `timeout` and supervisors signal a process, then its group.
const MOMENT: Duration = Duration::from_millis(250);

/// A stream of Ctrl-C and SIGTERM signals.
pub(crate) struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

impl Signals {
    /// Installs the handlers, after which signals are queued here.
    ///
    /// # Errors
    /// If they cannot be installed; Ctrl-C then ends the process at once.
    pub(crate) fn catch() -> Result<Self> {
        let caught = |kind| {
            signal(kind).map_err(|e| Error::runtime(codes::SIGNALS, "signals cannot be caught").because(e))
        };
        Ok(Self { interrupt: caught(SignalKind::interrupt())?, terminate: caught(SignalKind::terminate())? })
    }

    /// Waits for the next signal. Cancel-safe: one that arrives in between is kept for the next call.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }

    /// Waits for a signal that is not a duplicate of the last one.
    pub(crate) async fn another(&mut self) {
        tokio::time::sleep(MOMENT).await;
        while self.next().now_or_never().is_some() {}
        self.next().await;
    }
}

/// A token that the first Ctrl-C or SIGTERM cancels. A second one ends the process at once, as by default.
pub(crate) fn shutdown() -> CancellationToken {
    let token = CancellationToken::new();
    match Signals::catch() {
        Ok(mut signals) => {
            let told = token.clone();
            tokio::spawn(async move {
                signals.next().await;
                told.cancel();
                signals.another().await;
                std::process::exit(1);
            });
        }
        Err(error) => tracing::warn!("{error}; Ctrl-C ends the process immediately"),
    }
    token
}
