//! `completion`: a script for bash, zsh, fish and others; and manual pages.

use std::path::Path;

use conveyor_model::Error;

use crate::args::help;
use crate::manifests::Failure;
use crate::{codes, output};

/// Prints the script.
pub(super) fn run(shell: clap_complete::Shell) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut help::command(), "conveyorctl", &mut script);
    output::line(String::from_utf8_lossy(&script).trim_end())?;
    Ok(())
}

/// Writes a manual page for each command into a folder.
pub(super) fn man(folder: &Path) -> Result<(), Failure> {
    let written =
        std::fs::create_dir_all(folder).and_then(|()| clap_mangen::generate_to(help::command(), folder));
    let failed = |e| {
        Error::runtime(codes::MAN, "the manual pages cannot be written").in_split(folder.display()).because(e)
    };
    Ok(written.map_err(failed)?)
}
