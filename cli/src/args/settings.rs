//! The settings file on the command line.

use std::path::PathBuf;

use clap::Args as ClapArgs;

/// The source of settings that neither a flag nor the environment gives.
#[derive(Debug, Clone, Default, ClapArgs)]
pub(crate) struct SettingsFile {
    /// YAML settings file, with the flags' names in camel case. Flags override the environment, which
    /// overrides the file.
    #[arg(long, env = "CONVEYOR_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
}
