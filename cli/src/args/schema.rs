//! `schema …`.

use std::path::PathBuf;

use clap::Subcommand;

use super::{ClusterArgs, Format};

/// `schema …`.
#[derive(Debug, Subcommand)]
pub(crate) enum SchemaCommand {
    /// Lists a cluster's schemas, or the versions of one.
    Ls {
        /// The schema whose versions are listed.
        #[arg(value_name = "NAME")]
        name: Option<String>,
        /// Which cluster.
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
    /// Registers the Schema documents of manifests in a cluster.
    #[command(override_usage = "conveyorctl schema register <MANIFEST>... [OPTIONS]")]
    Register {
        /// A manifest file, a folder of them, or `-` for standard input. May be repeated.
        #[arg(short = 'f', long = "file", value_name = "FILE|DIR|-", required_unless_present = "named")]
        files: Vec<PathBuf>,
        /// Manifests, as with `-f`.
        #[arg(value_name = "MANIFEST")]
        named: Vec<PathBuf>,
        /// Which cluster.
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Runs all checks without changing anything.
        #[arg(long)]
        validate_only: bool,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
    /// Compares two versions of a schema, and says how compatible they are.
    Diff {
        /// The schema.
        #[arg(value_name = "NAME")]
        name: String,
        /// The old version; 0 is the active one. Defaults to the one before the new.
        #[arg(value_name = "FROM")]
        from: Option<u64>,
        /// The new version. Defaults to the active one.
        #[arg(value_name = "TO")]
        to: Option<u64>,
        /// Takes the new version from the Schema document in this manifest file or folder.
        #[arg(short = 'f', long = "file", value_name = "FILE|DIR|-", conflicts_with = "to")]
        file: Option<PathBuf>,
        /// Which cluster.
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
}
