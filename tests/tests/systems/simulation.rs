//! Simulated clusters: seeds must pass and be reproducible, and planted bugs must be found.

use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use conveyor_model::planted::BUGS;
use serde_json::Value;

/// Seeds within which every planted bug is found: some more than `tests/results/planted-bugs.md` says.
const ENOUGH: &str = "200";
/// Where the search begins for the bugs that the first seeds miss.
const LATE: [(&str, &str); 3] =
    [("resent-twice", "43"), ("abort-forgets", "11"), ("outage-skips-publishing", "62")];
/// Seeds of the ordinary run. `tests/suites --full` runs over twice as many as any planted bug needs.
const SEEDS: u64 = 20;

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

#[test]
fn whatever_fails_nothing_is_lost_or_written_twice() -> Result<()> {
    let seeds = std::env::var("SIMULATION_SEEDS").unwrap_or_else(|_| SEEDS.to_string());
    let output = simulate(&["--seeds", &seeds])?;
    ensure!(output.status.success(), "{}", text(&output));
    Ok(())
}

#[test]
fn planned_moves_under_faults_lose_and_repeat_nothing() -> Result<()> {
    let output = simulate(&["--from", "1000000", "--seeds", "20"])?;
    ensure!(output.status.success(), "{}", text(&output));
    Ok(())
}

#[test]
fn joins_and_windows_under_faults_lose_and_repeat_nothing() -> Result<()> {
    let output = simulate(&["--from", "2000000", "--seeds", "10"])?;
    ensure!(output.status.success(), "{}", text(&output));
    Ok(())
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
        let from = LATE.iter().find(|(name, _)| name == bug).map_or("0", |(_, seed)| seed);
        let output = simulate(&["--bug", bug, "--until-found", "--from", from, "--seeds", ENOUGH])?;
        ensure!(output.status.code() == Some(1), "{bug} ({what}): {}", text(&output));
    }
    Ok(())
}
