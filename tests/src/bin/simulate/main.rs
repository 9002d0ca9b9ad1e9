//! Simulates clusters: `simulate --seeds 300 --from 0` (a process each), or `simulate --seed 7 --verbose`.
//!
//! The seed determines everything: the pipeline, the order of events, randomness in all libraries, and the
//! faults. A failing seed always fails in the same way.

mod chance;
mod cluster;
mod faults;
mod files;
mod log;
mod machines;
mod many;
mod net;
mod people;
mod plan;
mod real_time;
mod rows;
mod run;
mod source;
mod streams;
mod tale;
mod target;
mod watch;
mod windows;
mod world;

use std::process::ExitCode;

use anyhow::{Context, Result, bail};

use crate::many::Wanted;

/// The command line arguments.
#[derive(Default)]
struct Arguments {
    seed: Option<u64>,
    verbose: bool,
    table: bool,
    wanted: Wanted,
}

fn arguments() -> Result<Arguments> {
    let mut found = Arguments::default();
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let mut value = || words.next().with_context(|| format!("{word} needs a value"));
        match word.as_str() {
            "--seed" => found.seed = Some(value()?.parse()?),
            "--seeds" => found.wanted.seeds = value()?.parse()?,
            "--from" => found.wanted.from = value()?.parse()?,
            "--jobs" => found.wanted.jobs = value()?.parse()?,
            "--bug" => found.wanted.bug = Some(value()?),
            "--until-found" => found.wanted.until_found = true,
            "--verbose" => found.verbose = true,
            "--table" => found.table = true,
            other => bail!(
                "{other} is not known: --seeds N --from M --jobs J --bug NAME, or --seed N --verbose, or --table"
            ),
        }
    }
    Ok(found)
}

fn main() -> Result<ExitCode> {
    let arguments = arguments()?;
    if let Some(seed) = arguments.seed {
        return one(seed, &arguments);
    }
    if arguments.table {
        return many::table(&arguments.wanted);
    }
    many::run(&arguments.wanted)
}

/// Runs one seed in this process and prints its report as JSON.
fn one(seed: u64, arguments: &Arguments) -> Result<ExitCode> {
    if let Some(bug) = &arguments.wanted.bug
        && let Err(name) = conveyor_model::planted::plant(bug)
    {
        bail!("there is no planted bug {name}");
    }
    conveyor_model::simulation::enter(seed);
    let log = log::install();
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        before(info);
        let payload = info.payload();
        let text = payload.downcast_ref::<String>().map(String::as_str);
        world::panicked(text.or(payload.downcast_ref::<&str>().copied()).unwrap_or_default());
    }));
    let report = run::run(seed, arguments.verbose);
    drop(log);
    let text = serde_json::to_string(&report)?;
    let mut out = std::io::stdout().lock();
    std::io::Write::write_all(&mut out, format!("{text}\n").as_bytes())?;
    // The threads and tasks of a simulation end with the process.
    std::process::exit(i32::from(!report.violations.is_empty()));
}
