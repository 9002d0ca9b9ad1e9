//! The global allocator. It exits with a clear message if memory runs out between two checks of the watchdog.

use std::alloc::{GlobalAlloc, Layout};
use std::io::Write as _;

use mimalloc::MiMalloc;

/// A larger request may come from a corrupt file, and its caller may handle the failure.
const ORDINARY_BYTES: usize = 512 << 20;
/// Blocks of this size get huge pages: otherwise the page faults for a long record cost more than reading it.
#[cfg(target_os = "linux")]
const LARGE_BYTES: usize = 8 << 20;
/// A constant, because nothing can be allocated to format it.
const SHORT: &str = "error: out of memory: the system refused an allocation [memory-short]; raise `ulimit -d` or `ulimit -v`, or \
 lower `--parallelism`; a pipeline resumes from its last committed epoch when it is run again\n";

pub(crate) struct Allocator;

#[inline]
fn granted(memory: *mut u8, bytes: usize) -> *mut u8 {
    if memory.is_null() && bytes <= ORDINARY_BYTES {
        end();
    }
    advise(memory, bytes, true);
    memory
}

/// Requests huge pages for a large block, or undoes that before small blocks reuse it. The OS may refuse.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "the standard library has no `madvise`")]
#[inline]
fn advise(memory: *mut u8, bytes: usize, huge: bool) {
    const PAGE: usize = 2 << 20;
    if bytes >= LARGE_BYTES && !memory.is_null() {
        let before = memory.align_offset(PAGE);
        let advice = if huge { libc::MADV_HUGEPAGE } else { libc::MADV_NOHUGEPAGE };
        // SAFETY: the range is within the block, and neither advice changes its content.
        unsafe { libc::madvise(memory.add(before).cast(), (bytes - before) / PAGE * PAGE, advice) };
    }
}

#[cfg(not(target_os = "linux"))]
fn advise(_memory: *mut u8, _bytes: usize, _huge: bool) {}

#[cold]
fn end() -> ! {
    // Keep the lock, so that only one thread prints the message.
    let mut out = std::io::stderr().lock();
    drop(out.write_all(SHORT.as_bytes()));
    std::process::exit(1)
}

// SAFETY: each call is forwarded to mimalloc with its arguments unchanged, and nothing unwinds.
#[allow(unsafe_code, reason = "stable Rust has no other way to learn of a failed allocation")]
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        granted(unsafe { MiMalloc.alloc(layout) }, layout.size())
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        granted(unsafe { MiMalloc.alloc_zeroed(layout) }, layout.size())
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        advise(memory, layout.size(), false);
        granted(unsafe { MiMalloc.realloc(memory, layout, bytes) }, bytes)
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        advise(memory, layout.size(), false);
        unsafe { MiMalloc.dealloc(memory, layout) }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Re-runs itself under a memory limit, and allocates there until memory runs out.
    #[test]
    fn a_refused_allocation_ends_with_a_sentence() {
        if std::env::var_os("CONVEYOR_TEST_GREEDY").is_some() {
            std::hint::black_box((0..64).map(|_| vec![1_u8; 32 << 20]).collect::<Vec<_>>());
            return;
        }
        let mut limited = Command::new("prlimit");
        limited.arg(format!("--data={}", 256 << 20)).arg(std::env::current_exe().unwrap());
        let ended = limited.arg("a_refused_allocation").env("CONVEYOR_TEST_GREEDY", "1").output().unwrap();
        assert_eq!((ended.status.code(), &*String::from_utf8_lossy(&ended.stderr)), (Some(1), SHORT));
    }
}
