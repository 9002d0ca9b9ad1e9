//! `trash`.

use clap::{Args as ClapArgs, Subcommand};

use super::{ClusterArgs, DataDir, Format, OptionalFiles};

#[derive(Debug, Subcommand)]
pub(crate) enum TrashCommand {
    /// Lists the entries in the trash of output folders, databases and dead-letter locations.
    List {
        #[command(flatten)]
        of: TrashOf,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
    /// Copies the files of an entry to a new folder, or prints the SQL that returns its rows. The entry, the output and the pipeline stay as they are.
    Restore {
        /// The entry, as `trash list` shows it.
        #[arg(value_name = "ID")]
        id: String,
        /// For files: a folder that is new or empty.
        #[arg(long, value_name = "FOLDER")]
        to: Option<String>,
        #[command(flatten)]
        of: TrashOf,
    },
    /// Deletes entries permanently.
    Purge {
        /// The entries, as `trash list` shows them.
        #[arg(value_name = "ID", required = true)]
        ids: Vec<String>,
        #[command(flatten)]
        of: TrashOf,
    },
}

// Selects targets: the folder that is named, those of manifests, or else those of the pipelines in a cluster or a data directory.
#[derive(Debug, ClapArgs)]
pub(crate) struct TrashOf {
    /// The output folder, as a local path or a URL. It needs neither a manifest nor a data directory.
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["files", "pipeline", "namespace"])]
    pub(crate) path: Option<String>,
    #[command(flatten)]
    pub(crate) manifests: OptionalFiles,
    #[command(flatten)]
    pub(crate) data: DataDir,
    #[command(flatten)]
    pub(crate) cluster: ClusterArgs,
}
