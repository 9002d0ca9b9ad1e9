//! The long runs of tests that are started by hand, and the engine that oracles drive, in one program so that it is linked once.

mod day;
mod fault_matrix;
mod kill_matrix;
mod partitions;
mod scripted;
mod upgrade;

use std::process::ExitCode;

fn main() -> anyhow::Result<ExitCode> {
    match std::env::args().nth(1).as_deref() {
        Some("day") => return day::run(),
        Some("fault-matrix") => fault_matrix::run()?,
        Some("kill-matrix") => kill_matrix::run()?,
        Some("partitions") => partitions::run()?,
        Some("scripted") => scripted::run()?,
        Some("upgrade") => upgrade::run()?,
        _ => anyhow::bail!("name one of day, fault-matrix, kill-matrix, partitions, scripted, upgrade"),
    }
    Ok(ExitCode::SUCCESS)
}
