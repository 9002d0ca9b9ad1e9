//! Stops the clocks of the OS. Libraries that read them would make a seed depend on the machine's speed.
//!
//! The linker prefers this function to the C library's.

use conveyor_model::simulation;

/// Reads a clock, as `clock_gettime(2)`.
///
/// # Safety
/// `time` can be written.
#[unsafe(no_mangle)]
#[allow(unsafe_code, reason = "there is no other way to replace the clock of libraries")]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    let seconds = match clock {
        // A time in the past, so that no timed wait lasts longer than it asked for.
        libc::CLOCK_MONOTONIC => 1,
        // Libraries read it too, for example for the `date` header of HTTP responses.
        libc::CLOCK_REALTIME if simulation::on() => 1_800_000_000,
        // SAFETY: the arguments are passed on unchanged.
        _ => return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as libc::c_int },
    };
    // SAFETY: the caller has given a place to write to.
    unsafe { time.write(libc::timespec { tv_sec: seconds, tv_nsec: 0 }) };
    0
}
