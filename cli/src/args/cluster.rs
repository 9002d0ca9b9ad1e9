//! Cluster commands, and the options that select a cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args as ClapArgs, Subcommand};

use super::savepoint::ToSavepoint;
use super::{Files, Flags, Format, NAMESPACE, parse_duration};

/// Selects a cluster.
#[derive(Debug, Clone, Default, ClapArgs)]
pub(crate) struct ClusterArgs {
    /// The options that were given as flags.
    #[command(flatten)]
    pub flags: Flags,
    /// A context created with `context set`. Defaults to the current one.
    #[arg(long, env = "CONVEYOR_CONTEXT", value_name = "NAME")]
    pub context: Option<String>,
    /// Routers to use instead of a context: one or more `https://host:port`, separated by commas. `tap` also
    /// accepts the `grpc://host:port` of a `run`.
    #[arg(long, env = "CONVEYOR_ENDPOINT", value_name = "URL", value_delimiter = ',')]
    pub endpoint: Vec<String>,
    /// The cluster's CA certificate, PEM. Defaults to the system's CAs.
    #[arg(long, env = "CONVEYOR_CA", value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// File with a bearer token.
    #[arg(long, env = "CONVEYOR_TOKEN_FILE", value_name = "FILE")]
    pub token_file: Option<PathBuf>,
}

/// A pipeline, `name` or `namespace/name`.
#[derive(Debug, Clone, ClapArgs)]
pub(crate) struct PipelineArg {
    /// The pipeline, `name` or `namespace/name`.
    #[arg(value_name = "PIPELINE")]
    pub name: String,
    /// The pipeline's namespace, unless the name includes one.
    #[arg(short, long, default_value = NAMESPACE, value_name = "NAME")]
    pub namespace: String,
}

impl PipelineArg {
    /// The pipeline's id.
    pub(crate) fn id(&self) -> conveyor_model::PipelineId {
        pipeline_id(&self.name, &self.namespace)
    }
}

/// Resolves `name` within a namespace, or `namespace/name`.
pub(crate) fn pipeline_id(name: &str, namespace: &str) -> conveyor_model::PipelineId {
    match name.split_once('/') {
        Some((namespace, name)) => conveyor_model::PipelineId::new(namespace, name),
        None => conveyor_model::PipelineId::new(namespace, name),
    }
}

/// `apply`.
#[derive(Debug, ClapArgs)]
pub(crate) struct ApplyArgs {
    /// Manifests as with `-f`, or a plan from `plan --out`. A plan is applied exactly, or refused if the
    /// cluster has changed since.
    #[arg(value_name = "MANIFEST|PLAN", required_unless_present = "files")]
    pub named: Vec<PathBuf>,
    /// Manifests.
    #[command(flatten)]
    pub files: OptionalFiles,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Shows what would change, without changing anything.
    #[arg(long)]
    pub validate_only: bool,
    /// Fails unless the pipeline has this version.
    #[arg(long, value_name = "N")]
    pub if_version: Option<u64>,
    /// Continues with a changed manifest even if that discards state. With `--reset` or a savepoint, it also moves output whose input is gone
    /// to the trash. It discards rows that a failing target has not taken. Without this flag, the error says what would be lost.
    #[arg(long)]
    pub accept_state_loss: bool,
    /// Discards positions and state, starts from the beginning, and may remove earlier output.
    #[arg(long, help = super::RESET_HELP)]
    pub reset: bool,
    /// Waits up to this long until a job has finished, or any other pipeline is running and has committed or
    /// caught up.
    #[arg(long, value_name = "DURATION", value_parser = parse_pause, conflicts_with = "validate_only")]
    pub wait: Option<Duration>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// Manifests, for commands where they are optional.
#[derive(Debug, Clone, ClapArgs)]
pub(crate) struct OptionalFiles {
    /// A manifest file, a folder of them, or `-` for standard input. May be repeated.
    #[arg(short = 'f', long = "file", value_name = "FILE|DIR|-")]
    pub files: Vec<PathBuf>,
    /// Only the pipeline with this name.
    #[arg(long, value_name = "NAME")]
    pub pipeline: Option<String>,
    /// Only pipelines in this namespace. With `--pipeline` it defaults to `default`.
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Values of parameters.
    #[command(flatten)]
    pub values: super::Values,
}

impl OptionalFiles {
    /// Converts to the form that other commands use, adding the paths `named` without `-f`.
    pub(crate) fn files(&self, named: Vec<PathBuf>) -> Files {
        Files {
            files: self.files.clone(),
            named,
            pipeline: self.pipeline.clone(),
            namespace: self.namespace.clone(),
            parallelism: None,
            values: self.values.clone(),
        }
    }
}

/// Whether an argument must be a manifest path: pipeline names have no dots, and at most one slash.
pub(crate) fn is_manifest(word: &str) -> bool {
    let file = [".yaml", ".yml"].iter().any(|ending| word.ends_with(ending));
    file || word == "-"
        || word.starts_with(['.', '/'])
        || word.ends_with('/')
        || word.matches('/').count() > 1
}

/// Arguments of a command that changes one pipeline.
#[derive(Debug, ClapArgs)]
pub(crate) struct ActArgs {
    /// Which.
    #[command(flatten)]
    pub pipeline: PipelineArg,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Checks whether it would succeed, without changing anything.
    #[arg(long)]
    pub validate_only: bool,
    /// Fails unless the pipeline has this version.
    #[arg(long, value_name = "N")]
    pub if_version: Option<u64>,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// Arguments of a command that starts or stops a pipeline.
#[derive(Debug, ClapArgs)]
pub(crate) struct PhaseArgs {
    /// Which, and how.
    #[command(flatten)]
    pub act: ActArgs,
    /// Waits up to this long until the pipeline is paused, or runs again and has committed or caught up.
    #[arg(long, value_name = "DURATION", value_parser = parse_pause, conflicts_with = "validate_only")]
    pub wait: Option<Duration>,
    /// Also closes all open windows and writes their results, even if the pipeline is paused.
    #[arg(long = "final", hide = true)]
    pub close_windows: bool,
}

/// `delete`.
#[derive(Debug, ClapArgs)]
pub(crate) struct DeleteArgs {
    /// The pipeline, `name` or `namespace/name`, a stored object such as `Source/name`, or a manifest as with `-f`.
    #[arg(value_name = "PIPELINE|MANIFEST", conflicts_with = "files", required_unless_present = "files")]
    pub name: Option<String>,
    /// Deletes the pipelines in these manifests instead or, if there are none, the stored objects. May be repeated.
    #[arg(short = 'f', long = "file", value_name = "FILE|DIR|-")]
    pub files: Vec<PathBuf>,
    /// Its namespace, `default` by default. With `-f`, only pipelines in this namespace.
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Checks whether it would succeed, without changing anything.
    #[arg(long)]
    pub validate_only: bool,
    /// Fails unless the pipeline has this version.
    #[arg(long, value_name = "N", conflicts_with = "files")]
    pub if_version: Option<u64>,
    /// Drains the pipeline only to publish open files. Open windows are lost. So are other committed rows that a target has not taken, and open files whose target fails.
    #[arg(long)]
    pub force: bool,
    /// Values of parameters.
    #[command(flatten)]
    pub values: super::Values,
}

/// `rollback`.
#[derive(Debug, ClapArgs)]
pub(crate) struct RollbackArgs {
    /// Which pipeline.
    #[command(flatten)]
    pub act: ActArgs,
    /// The version to roll back to, as listed by `history`.
    #[arg(long, value_name = "N", required = true, value_parser = clap::value_parser!(u64).range(1..))]
    pub to: Option<u64>,
    /// Continues even if that discards state. With `--reset` or a savepoint, it also moves output whose input is gone
    /// to the trash. It discards rows that a failing target has not taken. Without this flag, the error says what would be lost.
    #[arg(long)]
    pub accept_state_loss: bool,
    /// Discards positions and state, starts from the beginning, and may remove earlier output.
    #[arg(long, help = super::RESET_HELP)]
    pub reset: bool,
    /// A savepoint, which takes the place of `to`.
    #[command(flatten)]
    pub rewind: ToSavepoint,
}

/// Arguments of a command that inspects one pipeline.
#[derive(Debug, ClapArgs)]
pub(crate) struct OnePipelineArgs {
    /// Which.
    #[command(flatten)]
    pub pipeline: PipelineArg,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// `top`.
#[derive(Debug, ClapArgs)]
pub(crate) struct TopArgs {
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Time between two samples.
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = parse_pause)]
    pub every: Duration,
    /// Number of updates to show.
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub count: u64,
    /// Output format. With `--count`, JSON is one document per line for each update.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// `logs`.
#[derive(Debug, ClapArgs)]
pub(crate) struct LogsArgs {
    /// Only lines about this pipeline, `name` or `namespace/name`.
    #[arg(value_name = "PIPELINE")]
    pub name: Option<String>,
    /// The pipeline's namespace, unless the name includes one.
    #[arg(short, long, value_name = "NAME", requires = "name")]
    pub namespace: Option<String>,
    /// Only lines about this node of its plan, as named by `describe`.
    #[arg(long, value_name = "NODE", requires = "name")]
    pub step: Option<String>,
    /// Only lines from this process: a sidecar's name, or `router N`.
    #[arg(long, value_name = "NAME")]
    pub process: Option<String>,
    /// Shows at most this many of the newest lines.
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: u32,
    /// Keeps showing new lines until Ctrl-C.
    #[arg(long)]
    pub follow: bool,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// `tap`.
#[derive(Debug, ClapArgs)]
pub(crate) struct TapArgs {
    /// Which pipeline.
    #[command(flatten)]
    pub pipeline: PipelineArg,
    /// The edge, as `describe` and `top` name it: `orders->prices`.
    #[arg(value_name = "EDGE")]
    pub edge: String,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Only these columns, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub columns: Vec<String>,
    /// Only rows that match this SQL condition. It is evaluated where the edge starts.
    #[arg(long = "where", value_name = "SQL")]
    pub filter: Option<String>,
    /// Gets samples from the routers, without first trying to connect to the sidecars.
    #[arg(long)]
    pub via_router: bool,
    /// Stops after this many rows.
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
    /// Output format: a table per batch, one JSON document (with `--limit`), or one JSON object per line.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// `cluster …`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Shows routers, sidecars and the leader.
    Status {
        /// Which cluster.
        #[command(flatten)]
        cluster: ClusterArgs,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
    /// Adds a router that was started with a new number and an empty data directory. It catches up, then
    /// becomes a voter.
    Add(AddRouterArgs),
    /// Removes a router. Its number can be used again only with the same data directory.
    Remove(RemoveRouterArgs),
}

/// `cluster add`.
#[derive(Debug, ClapArgs)]
pub(crate) struct AddRouterArgs {
    /// The router's `--node-id`. It must never have been used with another data directory.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    pub id: u64,
    /// `host:port` of its gRPC service.
    #[arg(value_name = "HOST:PORT", value_parser = parse_address)]
    pub address: String,
    /// How the change is made.
    #[command(flatten)]
    pub change: MembershipArgs,
}

/// `host:port`.
pub(super) fn parse_address(text: &str) -> Result<String, String> {
    let checked = conveyor_net::check_address(text).map(|()| text.to_owned());
    checked.map_err(|e| e.help_text().unwrap_or(e.message()).to_owned())
}

/// A duration that is not zero.
fn parse_pause(text: &str) -> Result<Duration, String> {
    let pause = parse_duration(text)?;
    if pause.is_zero() { Err("it must be greater than zero".to_owned()) } else { Ok(pause) }
}

/// `cluster remove`.
#[derive(Debug, ClapArgs)]
pub(crate) struct RemoveRouterArgs {
    /// The router's `--node-id`.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    pub id: u64,
    /// How the change is made.
    #[command(flatten)]
    pub change: MembershipArgs,
}

/// Options for a membership change.
#[derive(Debug, ClapArgs)]
pub(crate) struct MembershipArgs {
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Checks whether it would succeed, without changing anything.
    #[arg(long)]
    pub validate_only: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// `context …`.
#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// Lists contexts; a star marks the current one.
    Ls {
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
    /// Makes a context the current one.
    Use {
        /// Its name.
        name: String,
    },
    /// Creates or changes a context. The first one becomes the current one.
    Set {
        /// Its name.
        name: String,
        /// How the cluster is reached.
        #[command(flatten)]
        cluster: ClusterArgs,
    },
    /// Deletes a context.
    Delete {
        /// Its name.
        name: String,
    },
}

/// `api`.
#[derive(Debug, ClapArgs)]
pub(crate) struct ApiArgs {
    /// The path with its query, `/v1/pipelines`.
    #[arg(value_name = "PATH")]
    pub path: String,
    /// Which cluster.
    #[command(flatten)]
    pub cluster: ClusterArgs,
}
