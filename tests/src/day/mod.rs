//! A property test on real files that simulates a user's day with one pipeline: it is run, killed, drained
//! and edited, and its folders are moved, lost and restored, while rows arrive. In the end every row must be
//! in the output once. Any refused operation must give a reason and change nothing.
//!
//! A seed determines the day. A failing day is shrunk until no event can be removed.

mod event;
mod inbox;
mod manifest;
mod outputs;
mod person;
mod process;

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use event::Event;
use manifest::{Kind, Manifest};
use person::Person;

/// The share of days with a busy input folder, which holds up to thousands of files.
const BUSY: f64 = 0.2;

/// Seeds below this, which the test suite runs, have backlogs of a tenth of the size.
const SMALL_DAYS: u64 = 100;

/// A day.
#[derive(Debug, Clone)]
pub struct Day {
    seed: u64,
    start: Manifest,
    /// Whether the store is outside the data directory.
    store: bool,
    events: Vec<Event>,
}

impl Day {
    /// The day of a seed.
    pub fn of(seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let (mut start, store) = (Manifest::any(&mut random), random.random_bool(0.3));
        let n = random.random_range(4..12);
        let mut events = vec![Event::Write(random.random_range(1..120))];
        events.extend((0..n).map(|_| Event::any(&mut random, &start)));
        start.busy = start.kind != Kind::Follow && random.random_bool(BUSY);
        if start.busy {
            for nth in 0..random.random_range(4..10) {
                let event = if nth == 0 { Event::backlog(&mut random) } else { Event::in_inbox(&mut random) };
                let event = match event {
                    Event::Backlog(files) if seed < SMALL_DAYS => Event::Backlog(files / 10),
                    other => other,
                };
                events.insert(if nth == 0 { 1 } else { random.random_range(2..=events.len()) }, event);
            }
        }
        Self { seed, start, store, events }
    }

    /// Runs the day.
    ///
    /// # Errors
    /// The violation, and the event after which it occurred.
    pub fn live(&self) -> Result<()> {
        let folder = folder().context("cannot create a folder")?;
        let mut person = Person::new(folder.path(), self.start.clone(), self.store)?;
        for (at, event) in self.events.iter().enumerate() {
            person.live(event).with_context(|| format!("at event {} ({event:?})", at + 1))?;
        }
        person.conclude().context("in the end")
    }

    /// Shrinks the day to the events that its failure needs, and returns it with the failure.
    pub fn shortened(mut self, mut failure: anyhow::Error) -> (Self, anyhow::Error) {
        // Without the first rows there is nothing to see.
        for at in (1..self.events.len()).rev() {
            let mut shorter = self.clone();
            shorter.events.remove(at);
            if let Err(error) = shorter.live()
                && kind(&error) == kind(&failure)
            {
                (self, failure) = (shorter, error);
            }
        }
        (self, failure)
    }
}

/// Classifies a failure: by its error code, or else by its message without numbers.
pub fn kind(failure: &anyhow::Error) -> String {
    let text = failure.root_cause().to_string();
    let error = text.lines().find(|line| line.starts_with("error")).and_then(|line| line.split_once('['));
    match error.and_then(|(_, rest)| rest.split_once(']')) {
        Some((code, _)) => code.to_owned(),
        None => text.lines().next().unwrap_or_default().replace(|c: char| c.is_ascii_digit(), ""),
    }
}

/// A new folder, in memory if possible: a killed process loses no writes there either.
fn folder() -> std::io::Result<tempfile::TempDir> {
    let (memory, prefix) = (Path::new("/dev/shm"), "conveyor-day-");
    let mut folder = tempfile::Builder::new();
    folder.prefix(prefix);
    if memory.is_dir() { folder.tempdir_in(memory) } else { folder.tempdir() }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}: {:?}, store outside: {}", self.seed, self.start, self.store)?;
        self.events.iter().enumerate().try_for_each(|(at, event)| writeln!(f, "  {}. {event:?}", at + 1))
    }
}

/// Runs the days of these seeds in parallel. Returns the failures, in order.
pub fn all(seeds: Range<u64>, jobs: u64) -> Vec<(u64, anyhow::Error)> {
    let (next, failed) = (AtomicU64::new(seeds.start), Mutex::new(Vec::new()));
    let work = || loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        if seed >= seeds.end {
            return;
        }
        if let Err(failure) = Day::of(seed).live() {
            failed.lock().expect("nobody panics with it").push((seed, failure));
        }
    };
    std::thread::scope(|scope| (0..jobs.max(1)).for_each(|_| drop(scope.spawn(work))));
    let mut failed = failed.into_inner().expect("nobody panics with it");
    failed.sort_by_key(|(seed, _)| *seed);
    failed
}
