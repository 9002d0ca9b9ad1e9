//! Crash points: a build with the feature `failpoints` can be made to die at a named place in the code.
//!
//! `CONVEYOR_CRASH_AT=name:3` aborts the process, as `kill -9` would, the third time that it passes `name`.
//! `CONVEYOR_STOP_FILE=FILE` suspends it (`SIGSTOP`) at the point named in the file, so that a test can act
//! at that moment. The file's line `name:3` is reread whenever it changes, and counts from then. The process
//! removes the file when it stops, so only the first of several processes that share the file stops.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use parking_lot::Mutex;

use crate::output::talk;

/// Names of all crash points of this build, in a fixed order; empty without the feature.
pub(crate) fn names() -> Vec<&'static str> {
    if !cfg!(feature = "failpoints") {
        return Vec::new();
    }
    [
        conveyor_epoch::FAILPOINTS,
        conveyor_engine::FAILPOINTS,
        &conveyor_connectors::failpoints(),
        conveyor_store::FAILPOINTS,
        conveyor_raft::FAILPOINTS,
    ]
    .concat()
}

/// `CONVEYOR_SNAPSHOT_EVERY=16` lets a short run reach the crash points of snapshots.
fn snapshot_every() -> Option<u64> {
    let asked = std::env::var("CONVEYOR_SNAPSHOT_EVERY").ok().filter(|_| cfg!(feature = "failpoints"))?;
    asked.parse().ok()
}

/// Settings of the log of `run`.
pub(crate) fn log_options() -> conveyor_raft::Options {
    let mut options = conveyor_raft::Options::default();
    options.snapshot_every = snapshot_every().unwrap_or(options.snapshot_every);
    options
}

/// Settings of the log of routers.
pub(crate) fn router_log_settings() -> conveyor_raft::Settings {
    let mut settings = conveyor_raft::Settings::default();
    if let Some(every) = snapshot_every() {
        settings.snapshot_every = every;
        settings.keep_entries = every / 4;
    }
    if let Some(version) = log_version() {
        settings.level = version;
    }
    settings
}

/// `CONVEYOR_LOG_VERSION=1` makes a router or sidecar appear to support only version 1 of stored formats.
pub(crate) fn log_version() -> Option<u32> {
    std::env::var("CONVEYOR_LOG_VERSION").ok().filter(|_| cfg!(feature = "failpoints"))?.parse().ok()
}

/// Arms the crash point named in the environment, if any.
pub(crate) fn arm_from_environment() {
    let (crash, stop) = (std::env::var("CONVEYOR_CRASH_AT"), std::env::var_os("CONVEYOR_STOP_FILE"));
    if (crash.is_ok() || stop.is_some()) && !cfg!(feature = "failpoints") {
        talk(format_args!(
            "error: CONVEYOR_CRASH_AT or CONVEYOR_STOP_FILE is set, but this build has no crash points (feature `failpoints`)"
        ));
        std::process::exit(i32::from(crate::exit::BAD_INPUT));
    }
    if let Some(file) = stop {
        arm_stop_file(Path::new(&file));
    }
    let Ok(spec) = crash else { return };
    let (name, count) = spec.rsplit_once(':').unwrap_or((spec.as_str(), "1"));
    let known = names().contains(&name);
    let count: u64 = match count.parse() {
        Ok(count) if known => count,
        _ => {
            talk(format_args!(
                "error: CONVEYOR_CRASH_AT=`{spec}` is not NAME:COUNT of a known crash point; see `conveyorctl failpoints`"
            ));
            std::process::exit(i32::from(crate::exit::BAD_INPUT));
        }
    };
    let passed = AtomicU64::new(0);
    arm(name, move || {
        if passed.fetch_add(1, SeqCst) + 1 == count {
            std::process::abort();
        }
    });
}

fn arm(name: &str, callback: impl Fn() + Send + Sync + 'static) {
    if let Err(error) = fail::cfg_callback(name, callback) {
        talk(format_args!("error: crash point `{name}` cannot be armed: {error}"));
        std::process::exit(1);
    }
}

/// The stop file's last content, and how often that point has been passed since.
#[derive(Default)]
struct StopState {
    line: String,
    passed: u64,
}

fn arm_stop_file(file: &Path) {
    let state = Arc::new(Mutex::new(StopState::default()));
    for name in names() {
        let (state, file): (Arc<Mutex<StopState>>, PathBuf) = (state.clone(), file.to_owned());
        arm(name, move || {
            if should_stop(&state, &file, name) {
                stop_self(name);
            }
        });
    }
}

/// Whether this is the pass at which the file wants the process to stop.
fn should_stop(state: &Mutex<StopState>, file: &Path, name: &str) -> bool {
    // A missing or incomplete file is ignored.
    let line = std::fs::read_to_string(file).unwrap_or_default();
    let mut state = state.lock();
    if state.line != line {
        *state = StopState { line, passed: 0 };
    }
    let Some((point, count)) = state.line.trim().split_once(':') else { return false };
    if point != name {
        return false;
    }
    let count = count.split(':').next().and_then(|n| n.parse().ok());
    state.passed += 1;
    Some(state.passed) == count && claim(file, &state.line)
}

/// Whether this process takes the file before any other does.
fn claim(file: &Path, line: &str) -> bool {
    let taken = file.with_extension(std::process::id().to_string());
    // If it was replaced since it was read, it refers to another moment and is put back.
    let ours = std::fs::rename(file, &taken).is_ok();
    let same = ours && std::fs::read_to_string(&taken).is_ok_and(|text| text == line);
    if ours && !same {
        // If this fails no process stops, which the test that wrote the file will notice.
        drop(std::fs::rename(&taken, file));
    }
    same
}

fn stop_self(name: &str) {
    talk(format_args!("stops at {name}"));
    let id = std::process::id().to_string();
    if let Err(error) = std::process::Command::new("kill").args(["-s", "STOP", &id]).status() {
        talk(format_args!("error: the process cannot stop itself: {error}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_file_counts_from_its_last_change() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("stop");
        let state = Mutex::default();
        assert!(!should_stop(&state, &file, "a"));
        std::fs::write(&file, "a:2:first").unwrap();
        let passes = |name| (0..3).map(|_| should_stop(&state, &file, name)).collect::<Vec<_>>();
        assert_eq!(passes("b"), [false; 3]);
        assert_eq!(passes("a"), [false, true, false]);
        std::fs::write(&file, "a:2:second").unwrap();
        assert_eq!(passes("a"), [false, true, false]);
    }

    #[test]
    fn of_several_processes_the_first_one_stops_alone() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("stop");
        std::fs::write(&file, "a:2").unwrap();
        let (one, other) = (Mutex::default(), Mutex::default());
        let stops = [&one, &other, &other, &one, &other].map(|state| should_stop(state, &file, "a"));
        assert_eq!(stops, [false, false, true, false, false]);
    }
}
