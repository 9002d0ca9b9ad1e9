//! A watchdog that exits with a clear message when the process is about to run out of memory or threads.
//!
//! A failed allocation aborts the program, and the OS kills one that exceeds its cgroup. Both are safe, like
//! any crash, but neither explains the cause. So if there is a limit, a thread monitors the remaining memory.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::{Error, Result};
use parking_lot::Mutex;

use super::{Bound, Machine};
use crate::{codes, exit};

/// Time between two samples.
const EVERY: Duration = Duration::from_millis(20);
/// Address space that the allocator may ask for at once.
const PIECE: u64 = 48 << 20;
/// Memory that it may ask for at once.
const LITTLE: u64 = 12 << 20;
/// Stack of the thread that plans expressions.
const PLANNING_STACK: usize = 64 << 20;
/// Threads that every command may start at once, in addition to those of tasks.
const FEW: usize = 8;

/// Allocator settings: take memory in small pieces, and reserve little address space.
const SPARING: [(&str, &str); 4] = [
    ("MIMALLOC_ARENA_RESERVE", "65536"),
    ("MIMALLOC_ARENA_EAGER_COMMIT", "0"),
    ("MIMALLOC_EAGER_COMMIT", "0"),
    ("MALLOC_ARENA_MAX", "1"),
];

/// Re-executes the program with frugal allocator settings, which are read before `main`, if its address space
/// or data is limited. Otherwise the allocators reserve over 1 GiB that is never used.
pub(crate) fn spare(machine: &Machine) {
    use std::os::unix::process::CommandExt as _;
    let limited = [("address space", "ulimit -v"), ("data size", "ulimit -d")];
    let limited = limited.iter().any(|(name, by)| machine.limit(name, by).is_some());
    if !limited || std::env::var_os(SPARING[0].0).is_some() {
        return;
    }
    let Ok(program) = std::env::current_exe() else { return };
    let mut args = std::env::args_os();
    let mut command = std::process::Command::new(program);
    if let Some(name) = args.next() {
        command.arg0(name);
    }
    // Only returns if it fails; then the program runs as it is.
    drop(command.args(args).envs(SPARING).exec());
}

/// One limit, and the line of `proc/self/status` that counts towards it.
struct WatchedLimit {
    counts: &'static str,
    bound: Bound,
    left: u64,
}

/// Starts monitoring this process's memory, if it is limited.
pub(crate) fn watch(machine: &Machine) {
    let limit = |counts, bound: Option<Bound>, left| bound.map(|bound| WatchedLimit { counts, bound, left });
    let group = machine.group_memory();
    let little = group.as_ref().map_or(0, |bound| bound.bytes / 64);
    let watched: Arc<[WatchedLimit]> = [
        limit("VmSize:", machine.limit("address space", "ulimit -v"), PIECE),
        limit("VmData:", machine.limit("data size", "ulimit -d"), LITTLE),
        limit("RssAnon:", group, little),
    ]
    .into_iter()
    .flatten()
    .collect();
    if watched.is_empty() {
        return;
    }
    let probed = watched.clone();
    conveyor_model::memory::set_probe(move || available(&probed).unwrap_or(0));
    // The program also works without the thread.
    drop(std::thread::Builder::new().name("memory".to_owned()).stack_size(256 << 10).spawn(move || {
        loop {
            if let Err(error) = available(&watched) {
                std::process::exit(i32::from(exit::report(&error)));
            }
            std::thread::sleep(EVERY);
        }
    }));
}

/// The bytes that are left under the nearest limit, or the error of a limit that is reached.
fn available(watched: &[WatchedLimit]) -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    watched.iter().try_fold(u64::MAX, |least, WatchedLimit { counts, bound, left }| {
        let line = status.lines().find_map(|l| l.strip_prefix(counts));
        let used = line.and_then(|l| l.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0) * 1024;
        let available = bound.bytes.checked_sub(used + left).ok_or_else(|| out_of_memory(used, bound))?;
        Ok(least.min(available))
    })
}

fn out_of_memory(used: u64, bound: &Bound) -> Error {
    let why = format!(
        "not enough memory: {} MiB are in use, and {} allows {} MiB",
        used >> 20,
        bound.by,
        bound.bytes >> 20
    );
    Error::exhausted(codes::MEMORY_SHORT, why).help(
        "raise that limit, or lower `--parallelism`; a pipeline resumes from its last committed epoch when it is run again",
    )
}

/// Checks up front that a run's threads can be started, since a later failure could not be reported.
///
/// # Errors
/// `threads-short`, with the number available.
pub(crate) fn check_threads(machine: &Machine, tasks: usize) -> Result<()> {
    let count = tasks + FEW;
    let gate = Arc::new(Mutex::new(()));
    let closed = gate.lock();
    let mut started = Vec::new();
    let stack = |nth: usize| if nth == 0 { PLANNING_STACK } else { 64 << 10 };
    for nth in 0..count {
        let wait = gate.clone();
        // All threads must exist at the same time.
        let thread = std::thread::Builder::new().stack_size(stack(nth)).spawn(move || drop(wait.lock()));
        match thread {
            Ok(thread) => started.push(thread),
            Err(cause) => return Err(no_thread(machine, &cause.to_string(), started.len(), count)),
        }
    }
    drop(closed);
    started.into_iter().for_each(|thread| drop(thread.join()));
    Ok(())
}

/// The error for a thread that the system does not start.
pub(crate) fn no_thread(machine: &Machine, cause: &str, there: usize, needed: usize) -> Error {
    let limits = [
        machine
            .limit("processes", "ulimit -u")
            .map(|b| format!("{} allows {} processes and threads of this user", b.by, b.bytes)),
        machine.limit("address space", "ulimit -v").map(|b| format!("{} allows {} MiB", b.by, b.bytes >> 20)),
        machine.limit("data size", "ulimit -d").map(|b| format!("{} allows {} MiB", b.by, b.bytes >> 20)),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    let why = match needed {
        0 => format!("not enough threads: {cause}"),
        _ => {
            format!("not enough threads: {needed} are required, but the system started only {there}: {cause}")
        }
    };
    let help = match limits.is_empty() {
        true => "stop other programs, or lower `--parallelism`".to_owned(),
        false => format!("raise the limit that was reached, or lower `--parallelism`; {}", limits.join(", ")),
    };
    Error::exhausted(codes::THREADS_SHORT, why).help(help)
}
