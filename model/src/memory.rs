//! How much memory this process has left. The program's watchdog measures it, if the process has a limit.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

static AVAILABLE: AtomicU64 = AtomicU64::new(u64::MAX);

/// Records a measurement.
pub fn set_available(bytes: u64) {
    AVAILABLE.store(bytes, Relaxed);
}

/// The bytes that were left at the last measurement; `None` without a limit.
pub fn available() -> Option<u64> {
    Some(AVAILABLE.load(Relaxed)).filter(|bytes| *bytes < u64::MAX)
}
