//! Upgrades a cluster of the previous release process by process under load, in each order, and compares what its pipelines wrote.
//!
//! `upgrade --old PROGRAM [--order NAME]`; prints how long pipelines paused at each step. Input and output of an order that failed are kept.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use conveyor_tests::upgrade::{ORDERS, Old, upgrade};

pub(crate) fn run() -> Result<()> {
    let (mut old, mut only) = (None, None);
    let mut arguments = std::env::args().skip(2);
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().with_context(|| format!("{argument} needs a value"));
        match argument.as_str() {
            "--old" => old = Some(PathBuf::from(value()?)),
            "--order" => only = Some(value()?),
            other => bail!("unknown option {other}; known: --old PROGRAM --order NAME"),
        }
    }
    let old = Old::Program(old.context("--old names the program of the previous release")?);
    say("| order | step | longest pause between two commits |\n|---|---|---|");
    for (name, steps) in ORDERS.iter().filter(|(name, _)| only.as_ref().is_none_or(|o| o == name)) {
        let folder = tempfile::tempdir().context("cannot create a folder")?;
        let done = match upgrade(&old, steps, folder.path()) {
            Ok(done) => done,
            Err(error) => bail!(
                "order {name}: {error:#}\nwhat the pipelines wrote is kept in {}",
                folder.keep().display()
            ),
        };
        for seen in done {
            let led = if seen.led { ", which led" } else { "" };
            say(&format!("| {name} | {:?}{led} | {:.1} s |", seen.step, seen.pause.as_secs_f64()));
        }
    }
    Ok(())
}

#[allow(clippy::print_stdout, reason = "the table is this program's output")]
fn say(line: &str) {
    println!("{line}");
}
