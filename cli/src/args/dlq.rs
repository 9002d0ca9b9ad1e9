//! Arguments of `dlq`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, Subcommand};
pub use conveyor_control::letters::Lives;

use super::{ClusterArgs, DataDir, Files, Format};

/// `dlq …`.
#[derive(Debug, Subcommand)]
pub enum DlqCommand {
    /// Counts dead letters by pipeline, step and code.
    Ls(DlqArgs),
    /// Shows the dead letters that wait for a repair, newest first.
    Show {
        /// Which.
        #[command(flatten)]
        dlq: DlqArgs,
        /// Only those for which this SQL condition holds.
        #[arg(long = "where", value_name = "SQL")]
        filter: Option<String>,
        /// Also those that were replayed, and those of before the last reset.
        #[arg(long)]
        all: bool,
        /// At most so many; 20 as text, otherwise all.
        #[arg(long)]
        limit: Option<usize>,
    },
    /// Runs a SQL query over the table `dead_letters`.
    Query {
        /// The query.
        sql: String,
        /// Which.
        #[command(flatten)]
        dlq: DlqArgs,
    },
    /// Sends dead letters through the failed step again, under the current manifest, into the same sinks.
    #[command(override_usage = "conveyorctl dlq replay -f <FILE|DIR|->... [OPTIONS]")]
    Replay {
        /// Manifests: the plan that the rows re-enter.
        #[command(flatten)]
        files: Files,
        /// Data directory; with a cluster, where the replay's own log is kept.
        #[command(flatten)]
        data: DataDir,
        /// Which cluster, instead of a data directory.
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Those of another life of the pipeline, that is of another log: the id that `dlq ls` shows or its first characters, `none` for
        /// those that name no life, `all` for all of them together with its own.
        #[arg(long, value_name = "ID")]
        life: Option<Lives>,
        /// Only those for which this SQL condition holds.
        #[arg(long = "where", value_name = "SQL")]
        filter: Option<String>,
        /// Only the letters in this file, as they stand there: lines of `dlq show -o ndjson` in which `raw` or `row_json` was corrected.
        #[arg(long, value_name = "FILE")]
        from: Option<PathBuf>,
        /// Says what would be replayed and changes nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Deletes dead letters for good.
    Purge {
        /// Which.
        #[command(flatten)]
        dlq: DlqArgs,
        /// Only those for which this SQL condition holds; without it, all of the pipeline.
        #[arg(long = "where", value_name = "SQL")]
        filter: Option<String>,
        /// Does it without asking.
        #[arg(long)]
        yes: bool,
    },
}

/// Which dead letters.
#[derive(Debug, Clone, ClapArgs)]
pub struct DlqArgs {
    /// The pipeline; all of the data directory by default.
    #[arg(long, value_name = "NAME")]
    pub pipeline: Option<String>,
    /// Only pipelines of this namespace; with `--pipeline`, `default` by default.
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Folder or object-store URL of the dead letters, instead of the one in the data directory's plan.
    #[arg(long, value_name = "URL")]
    pub path: Option<String>,
    /// Only those of this life of a pipeline: the id that `dlq ls` shows or its first characters, `none` for those that name no life.
    #[arg(long, value_name = "ID")]
    pub life: Option<Lives>,
    /// Data directory.
    #[command(flatten)]
    pub data: DataDir,
    /// Which cluster, instead of a data directory.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Form of the rows.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}
