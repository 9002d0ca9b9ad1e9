//! Tracks which options were given on the command line itself.

use std::collections::BTreeSet;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

/// The options given as flags, rather than by the environment or a settings file. It must be declared before
/// the options that it tracks, because parsing consumes them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Flags(BTreeSet<String>);

impl Flags {
    /// Whether an option was given, by the name of its field.
    pub(crate) fn has(&self, option: &str) -> bool {
        self.0.contains(option)
    }
}

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_flag = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
        Ok(Self(matches.ids().map(|id| id.as_str()).filter(|id| is_flag(id)).map(str::to_owned).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Flags {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
