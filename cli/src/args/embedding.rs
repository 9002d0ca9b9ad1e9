//! Flags for programs that start `conveyorctl`. The hidden ones are private to the Python package.

use std::time::Duration;

use clap::{ArgMatches, Args as ClapArgs, Command, FromArgMatches as _};

use super::dlq::CorrectArgs;
use super::savepoint::FromSavepoint;

/// The options that [`Embedding::add_to`] adds to those of [`Args`](super::Args).
#[derive(Default)]
pub(crate) struct Embedding {
    pub(crate) process: ProcessArgs,
    pub(crate) frames: FrameArgs,
    pub(crate) wait: Option<Duration>,
    pub(crate) correction: CorrectArgs,
    pub(crate) savepoint: FromSavepoint,
    pub(crate) purge: bool,
    pub(crate) reset: bool,
    pub(crate) election_timeout: Option<Duration>,
}

#[derive(ClapArgs)]
struct ElectionArgs {
    /// Routers elect a new leader after two to four times this silence, and send three heartbeats within it. The default is 450ms.
    /// Raise it on all routers if they are short of CPU time, or far apart.
    #[arg(long, env = "RAFT_ELECTION_TIMEOUT", value_name = "DURATION", value_parser = super::parse_duration)]
    election_timeout: Option<Duration>,
}

#[derive(Default, ClapArgs)]
pub(crate) struct ProcessArgs {
    /// Writes messages, errors and progress on standard error as JSON events, one per line.
    #[arg(long, global = true)]
    pub(crate) events: bool,
    /// Exits as soon as this process is no longer its parent.
    #[arg(long, global = true, hide = true, value_name = "PID")]
    pub(crate) parent: Option<u32>,
}

#[derive(Default, ClapArgs)]
pub(crate) struct FrameArgs {
    /// Replaces a source or lookup with an Arrow IPC file.
    #[arg(long, hide = true, value_name = "NAME=FILE", value_parser = parse_pair)]
    pub(crate) frame_in: Vec<(String, String)>,
    /// The last of those files is empty, and this many rows arrive on standard input instead.
    #[arg(long, hide = true, value_name = "ROWS")]
    pub(crate) frame_rows: Option<u64>,
    /// Replaces a sink with a folder of Arrow IPC files.
    #[arg(long, hide = true, value_name = "NAME=DIR", value_parser = parse_pair)]
    pub(crate) frame_out: Vec<(String, String)>,
    /// The time zone of the frames' timestamps.
    #[arg(long, hide = true, value_name = "ZONE")]
    pub(crate) frame_zone: Option<String>,
}

impl FrameArgs {
    pub(crate) fn given(&self) -> Option<&Self> {
        (!self.frame_in.is_empty() || !self.frame_out.is_empty()).then_some(self)
    }
}

#[derive(ClapArgs)]
struct WaitArgs {
    /// First waits up to this long, as `apply --wait` does.
    #[arg(long, value_name = "DURATION", value_parser = super::parse_duration)]
    wait: Option<Duration>,
}

#[derive(ClapArgs)]
struct PurgeArgs {
    /// Also removes the pipeline's checkpoints, savepoints and state from the store, even if the pipeline was deleted earlier.
    #[arg(long)]
    purge: bool,
}

#[derive(ClapArgs)]
struct RemovalArgs {
    /// Lists what `--reset` would remove. Nothing is changed.
    #[arg(long, conflicts_with = "out")]
    reset: bool,
    /// Lists what `--from-savepoint` would remove or repeat. Nothing is changed.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["out", "reset"])]
    from_savepoint: Option<String>,
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, path)| (name.to_owned(), path.to_owned())).ok_or("write NAME=PATH")
}

impl Embedding {
    pub(crate) fn add_to(command: Command) -> Command {
        ProcessArgs::augment_args(command)
            .mut_subcommand("run", FrameArgs::augment_args)
            .mut_subcommand("plan", FrameArgs::augment_args)
            .mut_subcommand("plan", RemovalArgs::augment_args)
            .mut_subcommand("run", |run| {
                FromSavepoint::augment_args(run)
                    .mut_arg("from_savepoint", |flag| flag.conflicts_with_all(["dry_run", "restored"]))
            })
            .mut_subcommand("apply", FromSavepoint::augment_args)
            .mut_subcommand("router", |router| {
                let about = router.get_about().cloned().unwrap_or_default();
                ElectionArgs::augment_args(router).about(about)
            })
            .mut_subcommand("delete", PurgeArgs::augment_args)
            .mut_subcommand("describe", WaitArgs::augment_args)
            .mut_subcommand("dlq", |dlq| dlq.mut_subcommand("replay", CorrectArgs::augment_args))
    }

    pub(crate) fn of(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut all = Self { process: ProcessArgs::from_arg_matches(matches)?, ..Self::default() };
        match matches.subcommand() {
            Some(("run", of)) => {
                (all.frames, all.savepoint) =
                    (FrameArgs::from_arg_matches(of)?, FromSavepoint::from_arg_matches(of)?)
            }
            Some(("plan", of)) => {
                all.frames = FrameArgs::from_arg_matches(of)?;
                let RemovalArgs { reset, from_savepoint } = RemovalArgs::from_arg_matches(of)?;
                all.reset = reset;
                all.savepoint.from_savepoint = from_savepoint;
            }
            Some(("apply", of)) => all.savepoint = FromSavepoint::from_arg_matches(of)?,
            Some(("router", of)) => {
                all.election_timeout = ElectionArgs::from_arg_matches(of)?.election_timeout
            }
            Some(("delete", of)) => all.purge = PurgeArgs::from_arg_matches(of)?.purge,
            Some(("describe", of)) => all.wait = WaitArgs::from_arg_matches(of)?.wait,
            Some(("dlq", of)) if let Some(("replay", of)) = of.subcommand() => {
                all.correction = CorrectArgs::from_arg_matches(of)?
            }
            _ => {}
        }
        Ok(all)
    }
}
