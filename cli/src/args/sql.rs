//! Arguments of `sql`.

use std::path::PathBuf;

use clap::Args as ClapArgs;

use super::Values;

#[derive(Debug, ClapArgs)]
pub(crate) struct SqlArgs {
    /// A query or a whole script, or `-` to read it from standard input.
    #[arg(value_name = "SQL")]
    pub(crate) text: String,
    #[command(flatten)]
    pub(crate) values: Values,
    /// Makes this the child process of `sql`, which has saved the text in this temporary file.
    #[arg(long, hide = true, value_name = "FILE")]
    pub(crate) saved_as: Option<PathBuf>,
}
