//! Runs cells of the fault matrix, records the results, and writes `tests/results/fault-matrix.md`.
//!
//! `fault-matrix [--seeds N] [--first-seed N] [--role NAME] [--phase NAME] [--kills-only] [--jobs N]` runs N
//! clusters at a time. `--record FILE` skips recorded cells; `--again` also reruns those that failed, were
//! late or missed their moment. `fault-matrix --table --record FILE` only writes the table.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail};
use conveyor_tests::matrix::{Cell, Fault, Matrix, PHASES, ROLES, Record, Seen};

/// The command line arguments.
struct Asked {
    seeds: std::ops::Range<u64>,
    role: Option<String>,
    phase: Option<String>,
    faults: Vec<Fault>,
    jobs: usize,
    record: Option<PathBuf>,
    again: bool,
    table: bool,
}

fn asked() -> Result<Asked> {
    let (mut first, mut seeds) = (1, 3);
    let faults = vec![Fault::Kill, Fault::Zombie];
    let mut asked = Asked {
        seeds: 0..0,
        role: None,
        phase: None,
        faults,
        jobs: 1,
        record: None,
        again: false,
        table: false,
    };
    let mut arguments = std::env::args().skip(2);
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().with_context(|| format!("{argument} needs a value"));
        match argument.as_str() {
            "--seeds" => seeds = value()?.parse().context("--seeds takes a number")?,
            "--first-seed" => first = value()?.parse().context("--first-seed takes a number")?,
            "--role" => asked.role = Some(value()?),
            "--phase" => asked.phase = Some(value()?),
            "--kills-only" => asked.faults = vec![Fault::Kill],
            "--jobs" => asked.jobs = value()?.parse().context("--jobs takes a number")?,
            "--record" => asked.record = Some(value()?.into()),
            "--again" => asked.again = true,
            "--table" => asked.table = true,
            other => bail!("unknown option {other}"),
        }
    }
    asked.seeds = first..first + seeds;
    Ok(asked)
}

impl Asked {
    /// All requested cells, seed by seed.
    fn cells(&self) -> Vec<Cell> {
        let mut all = Vec::new();
        for seed in self.seeds.clone() {
            for phase in PHASES.iter().filter(|p| self.phase.as_deref().is_none_or(|n| n == p.name)) {
                for role in ROLES.iter().filter(|r| self.role.as_deref().is_none_or(|n| n == r.name())) {
                    for fault in &self.faults {
                        all.push(Cell { role: *role, phase, fault: *fault, seed });
                    }
                }
            }
        }
        all
    }
}

pub(crate) fn run() -> Result<()> {
    let asked = asked()?;
    let mut record = Record::open(asked.record.as_deref())?;
    if !asked.table {
        try_cells(&asked, &mut record)?;
    }
    say(&record.table());
    say(&format!("{}.", record.sum()));
    match record.failed() {
        0 => Ok(()),
        failed => bail!("{failed} cells failed or were late"),
    }
}

/// Runs the remaining cells, with the requested number of clusters at a time.
fn try_cells(asked: &Asked, record: &mut Record) -> Result<()> {
    let left: VecDeque<Cell> = asked.cells().into_iter().filter(|c| !record.has(c, !asked.again)).collect();
    let shared = Shared { asked, left: Mutex::new(left), record: Mutex::new(record) };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..asked.jobs).map(|_| scope.spawn(|| shared.work())).collect();
        workers.into_iter().try_for_each(|w| w.join().unwrap_or_else(|_| bail!("a worker has panicked")))
    })
}

/// What the workers share.
struct Shared<'a> {
    asked: &'a Asked,
    left: Mutex<VecDeque<Cell>>,
    record: Mutex<&'a mut Record>,
}

impl Shared<'_> {
    /// Runs cells one after another on its own cluster.
    fn work(&self) -> Result<()> {
        let mut current: Option<(u64, Matrix)> = None;
        loop {
            let next = self.left.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
            let Some(cell) = next else { return Ok(()) };
            let mut matrix = match current.take() {
                Some((seed, matrix)) if seed == cell.seed && matrix.can_try(cell.phase) => matrix,
                _ => Matrix::new(cell.seed, conveyor_tests::matrix::ROWS)?,
            };
            let came = matrix.try_cell(&cell).map_err(|error| format!("{error:#}"));
            self.tell(&cell, &came, &matrix)?;
            // What is left of a failed cell must not disturb the next one.
            current = came.is_ok().then_some((cell.seed, matrix));
            self.record.lock().unwrap_or_else(PoisonError::into_inner).note(&cell, came)?;
        }
    }

    /// Reports a cell's result, and keeps the logs if it failed.
    fn tell(&self, cell: &Cell, came: &Result<Seen, String>, matrix: &Matrix) -> Result<()> {
        match came {
            Ok(seen) if seen.happened => eprintln!("{cell}: {:.1} s", seen.recovered.as_secs_f64()),
            Ok(_) => eprintln!("{cell}: the moment did not come"),
            Err(why) => {
                eprintln!("{cell}: FAILED: {}", why.lines().next().unwrap_or_default());
                if let Some(file) = &self.asked.record {
                    let name: String =
                        cell.to_string().chars().map(|c| if c.is_alphanumeric() { c } else { '-' }).collect();
                    matrix.keep_logs(&file.with_extension("failures").join(name))?;
                }
            }
        }
        Ok(())
    }
}

#[allow(clippy::print_stdout, reason = "the table is this program's output")]
fn say(line: &str) {
    println!("{line}");
}
