//! Stops the monotonic clock of the OS. Libraries that read it would make a seed depend on the machine's speed.
//!
//! The linker prefers this function to the C library's.

/// Reads a clock, as `clock_gettime(2)`.
///
/// # Safety
/// `time` can be written.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "there is no other way to replace the clock of libraries")]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    if clock != libc::CLOCK_MONOTONIC {
        // SAFETY: the arguments are passed on unchanged.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as libc::c_int };
    }
    // A time in the past, so that no timed wait lasts longer than it asked for.
    // SAFETY: the caller has given a place to write to.
    unsafe { time.write(libc::timespec { tv_sec: 1, tv_nsec: 0 }) };
    0
}
