//! Code shared by the router and sidecar processes.

use conveyor_model::Result;
use tokio_util::sync::CancellationToken;

use crate::signals::Signals;

/// Two tokens: the first SIGTERM or Ctrl-C cancels one, and the second cancels the other.
///
/// # Errors
/// If signal handlers cannot be installed, since the process could then not be drained.
pub(crate) fn drain_then_stop() -> Result<(CancellationToken, CancellationToken)> {
    let mut signals = Signals::catch()?;
    let (drain, stop) = (CancellationToken::new(), CancellationToken::new());
    let (first, second) = (drain.clone(), stop.clone());
    tokio::spawn(async move {
        signals.next().await;
        first.cancel();
        signals.another().await;
        second.cancel();
    });
    Ok((drain, stop))
}
