//! `aggregate`, `top` and `join`: their laws against DuckDB, the bounds of their state, and edits. The tests are in `tests/oracle/windows`.
//!
//! `WINDOWS_SEEDS=10000 cargo test -p conveyor-tests --test it windows::laws -- --nocapture` runs more seeds, and
//! `WINDOWS_FIRST=123 WINDOWS_SEEDS=1` repeats one.

use std::path::Path;

use anyhow::Result;
use conveyor_tests::{binary, oracle};

const SCRIPTED: &str = env!("CARGO_BIN_EXE_trials");

fn check<const N: usize>(script: &str, arguments: [&str; N]) -> Result<()> {
    println!("{}", oracle::judge(&format!("windows/{script}"), &arguments.map(Path::new))?);
    Ok(())
}

#[test]
fn laws_hold_for_random_pipelines_rows_and_schedules() -> Result<()> {
    let (seeds, first) = (std::env::var("WINDOWS_SEEDS"), std::env::var("WINDOWS_FIRST"));
    check("window_laws.py", [SCRIPTED, seeds.as_deref().unwrap_or("sample"), first.as_deref().unwrap_or("0")])
}

#[test]
fn state_stops_growing_under_a_moving_watermark() -> Result<()> {
    check("state_bounds.py", [SCRIPTED, "flat"])
}

#[test]
fn an_epoch_writes_only_what_has_changed() -> Result<()> {
    check("state_bounds.py", [SCRIPTED, "incremental"])
}

#[test]
fn edits_keep_migrate_or_drop_state_as_the_plan_says() -> Result<()> {
    check("state_edits.py", [&binary::conveyorctl()?.to_string_lossy()])
}
