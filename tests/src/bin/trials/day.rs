//! Runs simulated user days: `day --seeds 1000 --from 0 --jobs 2`, or `day --seed 7` to shrink a failure.

use std::io::Write as _;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use conveyor_tests::day::{self, Day};

fn say(text: &str) -> Result<()> {
    writeln!(std::io::stdout().lock(), "{text}").context("cannot print")
}

pub(crate) fn run() -> Result<ExitCode> {
    let (mut seeds, mut from, mut jobs, mut one) = (100, 0, 2, None);
    let mut words = std::env::args().skip(2);
    while let Some(word) = words.next() {
        let value: u64 = words.next().with_context(|| format!("{word} needs a value"))?.parse()?;
        match word.as_str() {
            "--seeds" => seeds = value,
            "--from" => from = value,
            "--jobs" => jobs = value,
            "--seed" => one = Some(value),
            other => bail!("{other} is not known: --seeds N --from M --jobs J, or --seed N"),
        }
    }
    if let Some(seed) = one {
        let day = Day::of(seed);
        say(&day.to_string())?;
        let Err(failure) = day.live() else {
            say("every row is there once")?;
            return Ok(ExitCode::SUCCESS);
        };
        say(&format!("{failure:#}\n\nwithout what that does not need:"))?;
        let (day, failure) = day.shortened(failure);
        say(&format!("{day}{failure:#}"))?;
        return Ok(ExitCode::FAILURE);
    }
    let failed = day::all(from..from + seeds, jobs);
    for (seed, failure) in &failed {
        say(&format!("seed {seed} [{}]: {failure:#}", day::kind(failure)))?;
        say(&format!("    again: cargo run -p conveyor-tests --bin trials -- day --seed {seed}"))?;
    }
    say(&format!("{seeds} days, {} failed", failed.len()))?;
    Ok(if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
