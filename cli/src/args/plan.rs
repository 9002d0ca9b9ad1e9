//! Arguments of the commands that only inspect manifests: `validate`, `plan`, `doctor`, `graph`.

use std::path::PathBuf;

use clap::{Args as ClapArgs, ValueEnum};

use super::{ClusterArgs, DataDir, Files, Format, OptionalFiles};

/// `validate`.
#[derive(Debug, ClapArgs)]
pub(crate) struct ValidateArgs {
    /// Manifests.
    #[command(flatten)]
    pub files: Files,
    /// Checks without accessing the sources. Schemas are not inferred, so only declared columns are known.
    #[arg(long)]
    pub offline: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// `plan`.
#[derive(Debug, ClapArgs)]
pub(crate) struct PlanArgs {
    /// Manifests.
    #[command(flatten)]
    pub files: Files,
    /// Data directory whose plan this one is compared with, if no cluster is given.
    #[command(flatten)]
    pub data: DataDir,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Writes the plan to a file for `apply FILE`. Requires a cluster.
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Also tests the connection of every source, lookup and sink from this machine, as `doctor` does.
    #[arg(long)]
    pub check: bool,
    /// Exits with 0 for no changes, 1 for an error, and 2 for changes.
    #[arg(long)]
    pub detailed_exitcode: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = PlanFormat::Text)]
    pub output: PlanFormat,
}

/// `doctor`.
#[derive(Debug, ClapArgs)]
pub(crate) struct DoctorArgs {
    /// Manifests.
    #[command(flatten)]
    pub files: Files,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// `graph`.
#[derive(Debug, ClapArgs)]
pub(crate) struct GraphArgs {
    /// A manifest as with `-f`, or a pipeline of a cluster, `name` or `namespace/name`.
    #[arg(value_name = "MANIFEST|PIPELINE", conflicts_with = "files", required_unless_present = "files")]
    pub of: Option<String>,
    /// Manifests.
    #[command(flatten)]
    pub files: OptionalFiles,
    /// Number of parallel subtasks for each part of a pipeline, unless the manifest sets it. Defaults to the number of processors.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256))]
    pub parallelism: Option<u32>,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Diagram format.
    #[arg(long, value_enum, default_value_t = GraphFormat::Ascii)]
    pub format: GraphFormat,
}

/// `lineage`.
#[derive(Debug, ClapArgs)]
pub(crate) struct LineageArgs {
    /// A manifest as with `-f`, or a pipeline of a cluster, `name` or `namespace/name`.
    #[arg(value_name = "MANIFEST|PIPELINE", conflicts_with = "files", required_unless_present = "files")]
    pub of: Option<String>,
    /// Manifests.
    #[command(flatten)]
    pub files: OptionalFiles,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = LineageFormat::Text)]
    pub output: LineageFormat,
}

/// The output format of lineage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LineageFormat {
    /// A list of columns for each sink.
    Text,
    /// One array with an object for each pipeline.
    Json,
    /// One OpenLineage job event per line.
    Openlineage,
}

/// A diagram format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum GraphFormat {
    /// Graphviz.
    Dot,
    /// Mermaid.
    Mermaid,
    /// Plain text.
    Ascii,
}

/// The output format of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum PlanFormat {
    /// Text that shows what each step does to the columns.
    Text,
    /// Text that shows all schemas in full.
    Wide,
    /// One JSON document, in a stable format.
    Json,
    /// One JSON object a line.
    Ndjson,
}

impl PlanFormat {
    /// The machine-readable format, if this is one.
    pub(crate) fn documents(self) -> Option<Format> {
        match self {
            Self::Text | Self::Wide => None,
            Self::Json => Some(Format::Json),
            Self::Ndjson => Some(Format::Ndjson),
        }
    }
}
