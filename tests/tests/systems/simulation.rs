//! Simulated clusters: seeds must pass and be reproducible, and planted bugs must be found.

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use conveyor_model::planted::BUGS;
use serde_json::Value;

/// Seeds within which every planted bug is found: some more than `tests/results/planted-bugs.md` says.
const ENOUGH: &str = "200";
/// Bugs in the commit, the log and the sources that almost any seed finds. A full run plants all bugs.
const SAMPLE: &[&str] = &["commit-before-all-acks", "snapshot-unsynced", "positions-after-barrier"];

fn simulate(arguments: &[&str]) -> Result<Output> {
    // Its time is simulated, so it can yield to the tests beside it, which have real deadlines.
    Command::new("nice")
        .arg(env!("CARGO_BIN_EXE_simulate"))
        .args(arguments)
        .output()
        .context("cannot start `simulate`")
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Runs `sample` seeds, or `SIMULATION_SEEDS`. `tests/suites --full` sets that to more than any planted bug needs.
fn seeds_pass(from: u64, sample: u64) -> Result<()> {
    let seeds = std::env::var("SIMULATION_SEEDS").unwrap_or_else(|_| sample.to_string());
    let output = simulate(&["--from", &from.to_string(), "--seeds", &seeds])?;
    ensure!(output.status.success(), "{}", text(&output));
    Ok(())
}

#[test]
fn whatever_fails_nothing_is_lost_or_written_twice() -> Result<()> {
    seeds_pass(0, 4)
}

#[test]
fn planned_moves_under_faults_lose_and_repeat_nothing() -> Result<()> {
    seeds_pass(1_000_000, 2)
}

#[test]
fn joins_and_windows_under_faults_lose_and_repeat_nothing() -> Result<()> {
    seeds_pass(2_000_000, 2)
}

#[test]
fn keys_of_an_epoch_whose_output_could_not_be_staged_are_saved_with_the_next() -> Result<()> {
    for seed in ["4932", "5212"] {
        let output = simulate(&["--seed", seed])?;
        ensure!(output.status.success(), "{}", text(&output));
    }
    Ok(())
}

#[test]
fn a_start_goes_on_from_a_commit_that_came_just_before_its_fence() -> Result<()> {
    let output = simulate(&["--seed", "6482"])?;
    ensure!(output.status.success(), "{}", text(&output));
    Ok(())
}

#[test]
fn a_seed_repeats() -> Result<()> {
    for seed in ["3", "14"] {
        let run = || -> Result<Value> {
            let output = simulate(&["--seed", seed])?;
            serde_json::from_slice(&output.stdout).with_context(|| text(&output))
        };
        let (first, second) = (run()?, run()?);
        ensure!(first == second, "seed {seed} went so: {first}\nand so: {second}");
        ensure!(first["events"].as_u64() > Some(100), "the record is of something: {first}");
    }
    Ok(())
}

#[test]
fn planted_bugs_are_found() -> Result<()> {
    let all: Vec<&str> = BUGS.iter().map(|(bug, _)| *bug).collect();
    let bugs = if conveyor_tests::sample::is_full() { all.as_slice() } else { SAMPLE };
    for bug in bugs {
        ensure!(all.contains(bug), "there is no bug `{bug}`");
        // A second job would simulate the next seed in vain.
        let output = simulate(&["--bug", bug, "--until-found", "--jobs", "1", "--seeds", ENOUGH])?;
        ensure!(output.status.code() == Some(1), "{bug}: {}", text(&output));
        println!("{bug}: {}", text(&output).lines().next().unwrap_or_default());
    }
    Ok(())
}
