//! Simulated clusters: seeds must pass and be reproducible, and planted bugs must be found.

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use conveyor_model::planted::BUGS;
use serde_json::Value;

/// Seeds within which every planted bug is found: some more than `tests/results/planted-bugs.md` says.
const ENOUGH: &str = "200";
/// The seed that last found each bug, unless it is 0. The search begins there, and `--nocapture` shows where it ends.
const KNOWN_SEEDS: &[(&str, &str)] = &[
    ("epoch-number-reused", "1"),
    ("ledger-unfenced", "1"),
    ("ledger-unread", "1"),
    ("credit-deltas", "5"),
    ("log-unsynced", "5"),
    ("dead-letters-unacked", "1"),
    ("resent-twice", "43"),
    ("abort-forgets", "11"),
    ("barrier-unaligned", "1"),
    ("ack-before-state", "1"),
    ("silence-holds-back", "5"),
    ("edit-drops-state", "1"),
    ("outage-skips-publishing", "62"),
];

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
    seeds_pass(0, 12)
}

#[test]
fn planned_moves_under_faults_lose_and_repeat_nothing() -> Result<()> {
    seeds_pass(1_000_000, 4)
}

#[test]
fn joins_and_windows_under_faults_lose_and_repeat_nothing() -> Result<()> {
    seeds_pass(2_000_000, 4)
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
    for (bug, what) in BUGS {
        let from = KNOWN_SEEDS.iter().find(|(name, _)| name == bug).map_or("0", |(_, seed)| seed);
        // A second job would simulate the next seed in vain.
        let output =
            simulate(&["--bug", bug, "--until-found", "--jobs", "1", "--from", from, "--seeds", ENOUGH])?;
        ensure!(output.status.code() == Some(1), "{bug} ({what}): {}", text(&output));
        println!("{bug}: {}", text(&output).lines().next().unwrap_or_default());
    }
    Ok(())
}
