//! One run of `conveyorctl`, with moments at which it is suspended, killed or drained.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::event::{End, Moment};
use crate::binary;
use crate::kill::{crash_points, now, wait_until};

/// Longest time that a process may take. A debug build on a busy machine reads some tens of files a second.
const PATIENCE: Duration = Duration::from_secs(300);

/// How it has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ended {
    /// With exit code 0.
    Well,
    /// It was killed.
    Killed,
    /// With another exit code.
    Refused {
        /// The code of its first error; empty if it gave none.
        code: String,
        /// Its complete output.
        said: String,
    },
}

/// A moment's crash point and pass, in the form that the process reads.
fn named(moment: Moment) -> Result<String> {
    static POINTS: std::sync::OnceLock<Vec<String>> = std::sync::OnceLock::new();
    let points = match POINTS.get() {
        Some(points) => points,
        None => {
            // The crash points of a replicated log do not occur in `run`.
            let all = crash_points()?.into_iter().filter(|name| !name.starts_with("raft-")).collect();
            POINTS.get_or_init(|| all)
        }
    };
    Ok(format!("{}:{}", points[moment.point % points.len()], moment.passing))
}

/// Runs `conveyorctl` with these arguments, calling `meanwhile` if and while it is suspended.
///
/// # Errors
/// When it cannot be started, hangs, or dies unexpectedly.
pub(super) fn run(
    folder: &Path,
    arguments: &[String],
    end: End,
    meanwhile: Option<(Moment, &mut dyn FnMut() -> Result<()>)>,
) -> Result<Ended> {
    let (log, stop) = (folder.join("said"), folder.join("stop"));
    let mut command = binary::command()?;
    // Often enough that a short run reaches every step of a snapshot.
    command.args(arguments).env("CONVEYOR_SNAPSHOT_EVERY", "4").env("TMPDIR", folder);
    if let End::Killed(moment) = end {
        command.env("CONVEYOR_CRASH_AT", named(moment)?);
    }
    type Stop<'a> = (Moment, Option<&'a mut dyn FnMut() -> Result<()>>);
    let mut stops: Vec<Stop> = Vec::new();
    stops.extend(meanwhile.map(|(moment, what)| (moment, Some(what))));
    if let End::Drained(moment) = end {
        stops.push((moment, None));
    }
    if !stops.is_empty() {
        command.env("CONVEYOR_STOP_FILE", &stop);
    }
    let file = File::create(&log).context("cannot create the log file")?;
    command.stdout(Stdio::null()).stderr(file);
    let mut told = stops.into_iter();
    let mut next = told.next();
    tell(&stop, next.as_ref().map(|(moment, _)| *moment))?;
    let mut child = command.spawn().context("cannot start conveyorctl")?;
    let deadline = now() + PATIENCE;
    let status = loop {
        let id = child.id();
        if let Some(status) = wait_until(&mut child, deadline, || stands_still(id))? {
            break status;
        }
        if now() >= deadline {
            drop((child.kill(), child.wait()));
            bail!("conveyorctl {} hangs; it had said:\n{}", arguments[0], std::fs::read_to_string(&log)?);
        }
        match next.take() {
            Some((_, Some(what))) => what()?,
            _ => signal(&child, "INT")?,
        }
        next = told.next();
        tell(&stop, next.as_ref().map(|(moment, _)| *moment))?;
        signal(&child, "CONT")?;
        wait_until(&mut child, deadline, || !stands_still(id))?;
    };
    drop(std::fs::remove_file(&stop));
    let said = std::fs::read_to_string(&log).context("its log is gone")?;
    if status.success() {
        return Ok(Ended::Well);
    }
    // Only `run` can drain, and one that is about to end treats the signal as a second one.
    let asked = matches!(end, End::Drained(_)) && (arguments[0] != "run" || said.contains("[stopped]"));
    if asked || status.code().is_none() {
        ensure!(asked || end != End::Whole, "conveyorctl {} ended with {status}:\n{said}", arguments[0]);
        return Ok(Ended::Killed);
    }
    ensure!(!said.contains("panicked"), "conveyorctl {} panicked:\n{said}", arguments[0]);
    let error = said.lines().skip_while(|line| !line.starts_with("error")).collect::<String>();
    let rest = error.strip_prefix("error[").or(error.split_once(" [").map(|(_, rest)| rest));
    let code = rest.and_then(|rest| rest.split_once(']')).map_or("", |(code, _)| code);
    Ok(Ended::Refused { code: code.to_owned(), said })
}

/// Sets where the process suspends itself next.
fn tell(file: &Path, moment: Option<Moment>) -> Result<()> {
    let Some(moment) = moment else { return Ok(()) };
    // It reads the file at any time, and must not see half of a line.
    let aside = file.with_extension("new");
    std::fs::write(&aside, named(moment)?).context("cannot write the stop file")?;
    std::fs::rename(aside, file).context("cannot write the stop file")
}

/// Whether the process was stopped by a signal.
fn stands_still(id: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T'))
}

fn signal(child: &Child, name: &str) -> Result<()> {
    let sent = Command::new("kill").args(["-s", name, &child.id().to_string()]).status()?;
    ensure!(sent.success(), "conveyorctl does not take the signal {name}");
    Ok(())
}
