//! `savepoint`, and the options of other commands that name a savepoint.

use clap::{Args as ClapArgs, Subcommand};

use super::{DataDir, OnePipelineArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum SavepointCommand {
    /// Keeps the newest checkpoint of a pipeline as a savepoint.
    Create {
        #[command(flatten)]
        of: SavepointsOf,
        /// The savepoint's name; by default `epoch-N`.
        #[arg(value_name = "NAME")]
        savepoint: Option<String>,
    },
    /// Lists the savepoints of a pipeline.
    List(SavepointsOf),
    /// Deletes a savepoint.
    Delete {
        #[command(flatten)]
        of: SavepointsOf,
        /// Its name.
        #[arg(value_name = "NAME")]
        savepoint: String,
    },
}

#[derive(Debug, ClapArgs)]
pub(crate) struct SavepointsOf {
    #[command(flatten)]
    pub(crate) one: OnePipelineArgs,
    #[command(flatten)]
    pub(crate) data: DataDir,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct OffsetsArgs {
    #[command(flatten)]
    pub(crate) of: SavepointsOf,
    /// `earliest`, `latest`, a time, an age such as `-1h`, or offsets such as `orders/0=17,orders/1=5`.
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    pub(crate) to: String,
    /// The source, if the pipeline has several.
    #[arg(long, value_name = "NAME")]
    pub(crate) source: Option<String>,
    /// Sets the offsets. Without it, the command only shows what would be skipped or repeated.
    #[arg(long)]
    pub(crate) yes: bool,
}

#[derive(Debug, ClapArgs)]
pub(crate) struct ToSavepoint {
    /// Instead of `--to`: restores the plan, state and positions of this savepoint.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["to", "reset"])]
    pub(crate) savepoint: Option<String>,
    /// With `--savepoint`: continues even though a target gets rows a second time.
    #[arg(long, requires = "savepoint", conflicts_with_all = ["to", "reset"])]
    pub(crate) accept_duplicates: bool,
    #[command(flatten)]
    pub(crate) data: DataDir,
}

#[derive(Default, ClapArgs)]
pub(crate) struct FromSavepoint {
    /// Starts from the state and positions of a savepoint: `NAME`, or `PIPELINE/NAME` for that of another pipeline.
    #[arg(long, value_name = "NAME", conflicts_with = "reset")]
    pub(crate) from_savepoint: Option<String>,
    /// With `--from-savepoint`: continues even though a target gets rows a second time.
    #[arg(long, requires = "from_savepoint")]
    pub(crate) accept_duplicates: bool,
}
