//! Simulated machines: each runs one process at a time, on its own runtime with a manually advanced clock.
//!
//! A process can therefore be killed at any moment, or frozen: it does nothing, and resumes at a later time,
//! as after `SIGSTOP` and `SIGCONT`.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use conveyor_model::simulation;
use futures::future::BoxFuture;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::faults::Host;
use crate::net;

/// Step of the simulation.
pub(crate) const TICK: Duration = Duration::from_millis(10);

/// What a machine runs, from a start to its end.
pub(crate) type Software = Box<dyn Fn() -> BoxFuture<'static, ()>>;

struct Machine {
    software: Software,
    process: Option<Process>,
    frozen: bool,
}

struct Process {
    runtime: Runtime,
    /// The runtime's time and the simulation's time when it was created.
    began: (Instant, Duration),
    /// Its clock's speed factor, so that timers on different machines do not always fire together.
    speed: f64,
    /// The simulation time that it has reached.
    reached: Duration,
    task: tokio::task::JoinHandle<()>,
}

/// All machines, and the time.
#[derive(Default)]
pub(crate) struct Machines {
    all: BTreeMap<Host, Machine>,
    elapsed: Duration,
}

/// The simulation time; within a process, as far as it has advanced in its step.
pub(crate) fn now() -> Duration {
    let (before, since) = CLOCK.get();
    before + since.map_or(Duration::ZERO, |(since, speed)| since.elapsed().div_f64(speed))
}

thread_local! {
    /// The simulation time and, while a process runs, its own time and speed.
    static CLOCK: Cell<(Duration, Option<(Instant, f64)>)> = const { Cell::new((Duration::ZERO, None)) };
}

impl Machines {
    /// Adds a machine and starts its process.
    pub(crate) fn add(&mut self, host: Host, software: Software) {
        self.all.insert(host, Machine { software, process: None, frozen: false });
        self.start(host);
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.elapsed
    }

    pub(crate) fn runs(&self, host: Host) -> bool {
        self.all[&host].process.as_ref().is_some_and(|process| !process.task.is_finished())
    }

    /// Starts the process, unless it is running.
    pub(crate) fn start(&mut self, host: Host) {
        if self.runs(host) {
            return;
        }
        self.end(host, true);
        net::starts(host);
        let machine = self.all.get_mut(&host).expect("all machines are there from the start");
        machine.process = Some(Process::start(host, &machine.software, self.elapsed));
    }

    /// Kills the process as `kill -9` does. If the machine dies too, its peers are not notified.
    pub(crate) fn end(&mut self, host: Host, machine_lives: bool) {
        net::ends(host, machine_lives);
        let machine = self.all.get_mut(&host).expect("all machines are there from the start");
        machine.frozen = false;
        if let Some(process) = machine.process.take() {
            process.end(host);
        }
    }

    /// Freezes or resumes the process.
    pub(crate) fn freeze(&mut self, host: Host, frozen: bool) {
        self.all.get_mut(&host).expect("all machines are there from the start").frozen = frozen;
    }

    /// Advances all unfrozen processes by one [`TICK`], in random order.
    pub(crate) fn step(&mut self) {
        net::deliver(self.elapsed);
        let mut turns: Vec<Host> = self.all.keys().copied().collect();
        while !turns.is_empty() {
            let host = turns.swap_remove(simulation::below(turns.len() as u64) as usize);
            let machine = self.all.get_mut(&host).expect("the name is one of theirs");
            if let Some(process) = machine.process.as_mut().filter(|_| !machine.frozen) {
                process.go_on(host, self.elapsed + TICK);
            }
        }
        self.elapsed += TICK;
        CLOCK.set((self.elapsed, None));
    }
}

impl Process {
    fn start(host: Host, software: &Software, now: Duration) -> Self {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::ZERO)
            .on_thread_start(|| TURN.take())
            .on_thread_stop(|| TURN.give())
            .on_thread_park(|| TURN.give())
            .on_thread_unpark(|| TURN.take())
            .build()
            .expect("a runtime without threads can be made");
        let began = runtime.block_on(async {
            // Timers have millisecond resolution; this aligns them exactly with steps.
            tokio::time::sleep(Duration::from_millis(1)).await;
            Instant::now()
        });
        let _at = net::at(host);
        let _span = tracing::info_span!("node", name = host.name()).entered();
        let task = runtime.spawn(software());
        let speed = 0.99 + simulation::below(21) as f64 / 1_000.0;
        Self { runtime, began: (began, now), speed, reached: now, task }
    }

    /// Runs the process until this time. Time missed while frozen passes at once.
    fn go_on(&mut self, host: Host, until: Duration) {
        let _at = net::at(host);
        let _span = tracing::info_span!("node", name = host.name()).entered();
        let missed = (until - TICK).saturating_sub(self.reached);
        let (began, from) = self.began;
        CLOCK.set((from, Some((began, self.speed))));
        self.runtime.block_on(async {
            if !missed.is_zero() {
                tokio::time::advance(missed.mul_f64(self.speed)).await;
            }
            tokio::time::sleep_until(began + (until - from).mul_f64(self.speed)).await;
        });
        self.reached = until;
        CLOCK.set((until, None));
    }

    fn end(self, host: Host) {
        let _at = net::at(host);
        let _span = tracing::info_span!("node", name = host.name()).entered();
        // Wait for pending file operations: a system call completes fully or not at all.
        TURN.give();
        drop(self.runtime);
        TURN.take();
    }
}

/// Serializes file I/O threads with the simulation: they run only while it waits for them, so that the
/// outcome does not depend on which is faster.
struct Turn {
    taken: Mutex<bool>,
    free: Condvar,
}

static TURN: Turn = Turn { taken: Mutex::new(true), free: Condvar::new() };

impl Turn {
    fn take(&self) {
        let taken = self.taken.lock().unwrap_or_else(PoisonError::into_inner);
        let mut taken = self.free.wait_while(taken, |taken| *taken).unwrap_or_else(PoisonError::into_inner);
        *taken = true;
    }

    fn give(&self) {
        *self.taken.lock().unwrap_or_else(PoisonError::into_inner) = false;
        self.free.notify_one();
    }
}
