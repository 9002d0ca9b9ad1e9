//! An injectable clock, so that tests can control time.

/// Wall and monotonic time.
pub trait Clock: Send + Sync {
    /// Microseconds since 1970-01-01T00:00:00Z; for records and file names, never for leases or fencing.
    fn wall_us(&self) -> i64;
    /// Microseconds since an arbitrary fixed point; never decreases.
    fn monotonic_us(&self) -> u64;
}
