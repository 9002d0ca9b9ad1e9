//! `backup …`.

use clap::{Args as ClapArgs, Subcommand};

use super::{ClusterArgs, Format};

/// `backup …`.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Backs up the control state of a running cluster.
    Create {
        /// Where backups are kept.
        #[command(flatten)]
        place: BackupPlace,
        /// Which cluster.
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Name of the backup. Defaults to the cluster's name and the time.
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
    /// Lists backups, and whether each is complete. Needs no cluster.
    List {
        /// Where backups are kept.
        #[command(flatten)]
        place: BackupPlace,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
    /// Restores a backup into a new, empty cluster on the same object store. Fails if a sink's destination is
    /// ahead of the backup.
    Restore {
        /// The backup's name, as `list` shows it.
        #[arg(value_name = "NAME")]
        name: String,
        /// Where backups are kept.
        #[command(flatten)]
        place: BackupPlace,
        /// Which cluster.
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Restores all pipelines except this one, `name` or `namespace/name`. May be repeated.
        #[arg(long, value_name = "PIPELINE")]
        except: Vec<String>,
        /// Restores only this pipeline, even one that was excluded earlier. May be repeated.
        #[arg(long, value_name = "PIPELINE")]
        only: Vec<String>,
        /// Runs all checks without changing anything.
        #[arg(long)]
        validate_only: bool,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
}

/// Where backups are kept.
#[derive(Debug, Clone, ClapArgs)]
pub(crate) struct BackupPlace {
    /// Where backups are kept: a directory or `s3://`, `gs://`, `az://`.
    #[arg(long = "at", aliases = ["dest", "source"], env = "CONVEYOR_BACKUPS", value_name = "URL")]
    pub location: String,
}
