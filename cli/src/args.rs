//! The command line.

mod backup;
mod cluster;
mod dlq;
mod flags;
pub mod help;
mod plan;
mod process;
mod router;
mod security;
mod settings;
mod sidecar;
mod store;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args as ClapArgs, Parser, Subcommand, ValueEnum};

pub use self::backup::BackupCommand;
pub use self::cluster::{
    ActArgs, ApiArgs, ApplyArgs, ClusterArgs, ClusterCommand, ContextCommand, DeleteArgs, LogsArgs,
    MembershipArgs, OnePipelineArgs, OptionalFiles, PhaseArgs, RollbackArgs, TapArgs, TopArgs, is_manifest,
    pipeline_id,
};
pub use self::dlq::{DlqArgs, DlqCommand, Lives};
pub use self::flags::Flags;
pub use self::plan::{DoctorArgs, GraphArgs, GraphFormat, PlanArgs, PlanFormat, ValidateArgs};
pub use self::process::ProcessArgs;
pub use self::router::RouterArgs;
pub use self::security::TlsArgs;
pub use self::settings::SettingsFile;
pub use self::sidecar::SidecarArgs;
use self::store::parse_store_setting;
pub use self::store::{StoreSetting, place};

/// Moves rows between files and object stores: exactly once, in bounded memory, with every failing row kept.
#[derive(Debug, Parser)]
#[command(name = "conveyorctl", version)]
pub struct Args {
    /// Options of all commands.
    #[command(flatten)]
    pub global: Global,
    /// The verb.
    #[command(subcommand)]
    pub command: Command,
}

/// Options of all commands.
#[derive(Debug, Clone, ClapArgs)]
pub struct Global {
    /// More messages on standard error (-v: info of all parts, -vv: debug). `CONVEYOR_LOG`, or else `RUST_LOG`, takes a filter.
    #[arg(short, long, action = clap::ArgAction::Count, global = true)]
    pub verbose: u8,
    /// Only errors on standard error.
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Log lines as JSON.
    #[arg(long, global = true)]
    pub log_json: bool,
    /// No colours; the environment variable NO_COLOR does the same.
    #[arg(long, global = true)]
    pub no_color: bool,
}

/// Where manifests come from.
#[derive(Debug, Clone, Default, ClapArgs)]
pub struct Files {
    /// A manifest file, a folder of them, or `-` for standard input. May be repeated.
    #[arg(short = 'f', long = "file", value_name = "FILE|DIR|-", required_unless_present = "named")]
    pub files: Vec<PathBuf>,
    /// The same without `-f`.
    #[arg(value_name = "MANIFEST")]
    pub named: Vec<PathBuf>,
    /// Only the pipeline of this name.
    #[arg(long, value_name = "NAME")]
    pub pipeline: Option<String>,
    /// Only pipelines of this namespace; with `--pipeline`, `default` by default.
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Subtasks a node where the manifest does not say; the number of processors by default.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256))]
    pub parallelism: Option<u32>,
}

impl Files {
    /// All that were named, with `-f` or without.
    pub fn all(&self) -> Vec<PathBuf> {
        self.files.iter().chain(&self.named).cloned().collect()
    }
}

/// Where this process keeps its log, manifests and state.
#[derive(Debug, Clone, ClapArgs)]
pub struct DataDir {
    /// What was given as a flag.
    #[command(flatten)]
    pub flags: Flags,
    /// Directory of the log and, unless `--store` is given, of epochs' manifests and state.
    #[arg(long, env = "DATA_DIR", default_value = DataDir::USUAL, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Object store for manifests, state and dead letters: a directory or `s3://`, `gs://`, `az://`.
    #[arg(long, env = "CONVEYOR_STORE", value_name = "URL")]
    pub store: Option<String>,
    /// How the object store is reached, `KEY=VALUE`, separated by commas: the settings that manifests have for object stores. What is not
    /// said comes from the environment.
    #[arg(long, env = "CONVEYOR_STORE_SETTINGS", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_store_setting)]
    pub store_settings: Vec<StoreSetting>,
}

impl DataDir {
    /// The directory where none is named.
    pub const USUAL: &str = ".conveyor";
}

/// The verbs.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Writes a folder with a small example pipeline and its data.
    New {
        /// Name of the folder and of the pipeline.
        name: String,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Format::Text)]
        output: Format,
    },
    /// Runs pipelines in this process until they end, or until Ctrl-C drains them.
    #[command(override_usage = "conveyorctl run -f <FILE|DIR|->... [OPTIONS]")]
    Run(RunArgs),
    /// Checks manifests and reports every mistake at once.
    #[command(override_usage = "conveyorctl validate -f <FILE|DIR|->... [OPTIONS]")]
    Validate(ValidateArgs),
    /// Shows what would run: columns, pushed-down work, memory, and what happens to state.
    #[command(override_usage = "conveyorctl plan -f <FILE|DIR|->... [OPTIONS]")]
    Plan(PlanArgs),
    /// Tries the connection of every source, lookup and sink, and leaves nothing behind.
    #[command(override_usage = "conveyorctl doctor -f <FILE|DIR|->... [OPTIONS]")]
    Doctor(DoctorArgs),
    /// Draws a pipeline.
    #[command(
        override_usage = "conveyorctl graph -f <FILE|DIR|->... [OPTIONS]\n       conveyorctl graph <MANIFEST|PIPELINE> [OPTIONS]"
    )]
    Graph(GraphArgs),
    /// Prints the JSON Schema of the manifests.
    Schema {
        /// Writes the manual's pages on connectors, steps and objects into this folder instead.
        #[arg(long, value_name = "DIR")]
        pages: Option<PathBuf>,
    },
    /// Lists, shows, queries, replays and deletes dead letters: rows that could not be processed.
    #[command(subcommand)]
    Dlq(DlqCommand),
    /// Lists pipelines and their state, or their sources, transforms, lookups or sinks.
    Get(GetArgs),
    /// Makes certificates, keys and tokens for a cluster.
    Certs(CertsArgs),
    /// Creates or changes pipelines.
    #[command(
        override_usage = "conveyorctl apply -f <FILE|DIR|->... [OPTIONS]\n       conveyorctl apply <MANIFEST|PLAN> [OPTIONS]"
    )]
    Apply(ApplyArgs),
    /// Shows the status, tasks, rows, edges and failures of a pipeline.
    Describe(OnePipelineArgs),
    /// Drains and deletes a pipeline. Published output stays.
    Delete(DeleteArgs),
    /// Drains a pipeline and keeps it stopped until it is resumed.
    Pause(PhaseArgs),
    /// Lets a pipeline run again.
    Resume(PhaseArgs),
    /// Lets a pipeline finish what it has read, then stops it.
    Drain(PhaseArgs),
    /// Shows the plan versions and changes of a pipeline.
    History(OnePipelineArgs),
    /// Makes an older plan of a pipeline the newest one.
    Rollback(RollbackArgs),
    /// Shows recent log lines, also of one pipeline, step or process.
    Logs(LogsArgs),
    /// Shows how far pipelines are behind, and which edge is slow.
    Top(TopArgs),
    /// Shows the rows that pass on an edge of a pipeline, also of a `run`.
    Tap(TapArgs),
    /// Shows routers and sidecars, adds and removes routers.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Saves, lists and restores the control state.
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Names clusters, and chooses the one that commands use.
    #[command(subcommand)]
    Context(ContextCommand),
    /// Prints a document of the REST API.
    Api(ApiArgs),
    /// Runs a router: a process that controls a cluster.
    Router(RouterArgs),
    /// Prints a shell completion script.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Runs a sidecar: a process that moves the rows of a cluster.
    Sidecar(SidecarArgs),
    /// Writes manual pages, one for each command.
    #[command(hide = true)]
    Man {
        /// The folder for `conveyorctl.1`, `conveyorctl-run.1` ….
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Lists the crash points that this build can be told to die at.
    #[command(hide = true)]
    Failpoints,
}

/// `run`.
#[derive(Debug, ClapArgs)]
pub struct RunArgs {
    /// Settings file.
    #[command(flatten)]
    pub file: SettingsFile,
    /// Manifests.
    #[command(flatten)]
    pub files: Files,
    /// Data directory.
    #[command(flatten)]
    pub data: DataDir,
    /// Serves Prometheus metrics on this address (loopback only, unless `--insecure`).
    #[arg(long, env = "METRICS_ADDRESS", value_name = "ADDR")]
    pub metrics: Option<SocketAddr>,
    /// Serves Arrow Flight on this address: clients watch edges and feed `flight` sources. With such a source 127.0.0.1:7070 by
    /// default.
    #[arg(long, env = "FLIGHT_ADDRESS", value_name = "ADDR")]
    pub flight: Option<SocketAddr>,
    /// Certificates, for Arrow Flight.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// File of the tokens that Arrow Flight clients show.
    #[arg(long, env = "TOKENS_FILE", value_name = "FILE")]
    pub tokens: Option<PathBuf>,
    /// Allows addresses that are not loopback, without TLS and tokens.
    #[arg(long, env = "INSECURE")]
    pub insecure: bool,
    /// Drains a streaming pipeline once no source has had rows for this long, as Ctrl-C would.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub drain_when_idle: Option<Duration>,
    /// Goes on with a changed manifest although the named state is lost.
    #[arg(long)]
    pub accept_state_loss: bool,
    /// Forgets positions and state and starts from the beginning. What sinks have published stays.
    #[arg(long)]
    pub reset: bool,
    /// For a data directory from a backup: goes on from the newest epoch that the store has, where no other process runs the pipelines any more.
    #[arg(long, conflicts_with = "reset")]
    pub restored: bool,
    /// Form of the closing summary: text goes to standard error, the others to standard output.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// `get`.
#[derive(Debug, ClapArgs)]
pub struct GetArgs {
    /// Only this pipeline, `name` or `namespace/name`; or `pipelines`, `sources`, `transforms`, `lookups` or `sinks`, and then maybe a name.
    #[arg(value_name = "KIND|PIPELINE", num_args = 0..=2)]
    pub what: Vec<String>,
    /// Only pipelines of this namespace.
    #[arg(short, long, value_name = "NAME", conflicts_with = "all_namespaces")]
    pub namespace: Option<String>,
    /// Those of all namespaces, as without it.
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Data directory.
    #[command(flatten)]
    pub data: DataDir,
    /// Which cluster, instead of a data directory.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Goes on, and shows each pipeline again whose phase, plan or reason has changed. JSON is one document a line then.
    #[arg(short, long)]
    pub watch: bool,
    /// Form of the list.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// Kinds of things that `get` lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listed {
    /// Pipelines.
    Pipelines,
    /// What pipelines are made of.
    Parts(conveyor_api::views::ObjectKind),
}

impl GetArgs {
    /// What is to be listed, by the words that other tools have for it too.
    pub fn kind(&self) -> Option<Listed> {
        use conveyor_api::views::ObjectKind as Kind;
        Some(match self.what.first()?.as_str() {
            "pipelines" | "pipeline" => Listed::Pipelines,
            "sources" | "source" => Listed::Parts(Kind::Source),
            "transforms" | "transform" | "steps" => Listed::Parts(Kind::Step),
            "lookups" | "lookup" => Listed::Parts(Kind::Lookup),
            "sinks" | "sink" => Listed::Parts(Kind::Sink),
            _ => return None,
        })
    }

    /// The name that is asked for.
    pub fn name(&self) -> Option<&str> {
        let at = usize::from(self.kind().is_some());
        self.what.get(at).map(String::as_str)
    }

    /// Whether this pipeline is wanted.
    pub fn means(&self, id: &conveyor_model::PipelineId) -> bool {
        match (self.one(), &self.namespace) {
            (Some(one), _) => one == *id,
            (None, namespace) => namespace.as_ref().is_none_or(|namespace| *namespace == id.namespace),
        }
    }

    /// The one pipeline that is wanted, where one is named.
    pub fn one(&self) -> Option<conveyor_model::PipelineId> {
        let namespace = self.namespace.as_deref().unwrap_or(NAMESPACE);
        self.name().map(|name| pipeline_id(name, namespace))
    }
}

/// `certs`.
#[derive(Debug, ClapArgs)]
pub struct CertsArgs {
    /// The folder for `ca.crt`, `ca.key`, `router-1.crt`, `router-1.key` …, `tokens` and `admin.token` …
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// Routers, called `1` to N.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(0..=1000))]
    pub routers: u32,
    /// Sidecars, called `sidecar-1` to `sidecar-N`.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u32).range(0..=1000))]
    pub sidecars: u32,
    /// A sidecar of another name. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub sidecar: Vec<String>,
    /// A client that shows a certificate. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub client: Vec<String>,
    /// A host name or address at which routers and sidecars are reached, besides localhost. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub host: Vec<String>,
    /// Days for which the certificates hold; the authority holds for ten years.
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub days: u32,
    /// Makes new certificates under the existing authority, and keeps the tokens.
    #[arg(long, conflicts_with = "force")]
    pub renew: bool,
    /// Overwrites what is there, the authority and the tokens as well.
    #[arg(long)]
    pub force: bool,
    /// Does nothing where there is an authority already.
    #[arg(long, conflicts_with_all = ["force", "renew"])]
    pub if_missing: bool,
}

/// The namespace of a pipeline that is named without one.
pub const NAMESPACE: &str = conveyor_router::manifests::NAMESPACE;

/// Form of what goes to standard output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people.
    Text,
    /// One JSON document; stable.
    Json,
    /// One JSON object a line.
    Ndjson,
}

/// `250ms`, `10s`, `5m`, `1h`.
fn parse_duration(text: &str) -> Result<Duration, String> {
    conveyor_model::units::duration(text)
        .ok_or_else(|| format!("`{text}` is not a duration; write 250ms, 10s, 5m, 1h or 2d"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory;
        Args::command().debug_assert();
    }

    #[test]
    fn whoever_names_no_manifest_is_told_how() {
        for line in
            [&["run"][..], &["validate"], &["plan"], &["doctor"], &["graph"], &["apply"], &["dlq", "replay"]]
        {
            let line = std::iter::once("conveyorctl").chain(line.iter().copied());
            let said = Args::try_parse_from(line.clone()).expect_err("something is missing").to_string();
            let verb: Vec<&str> = line.collect();
            assert!(said.contains(&format!("Usage: {} -f <FILE|DIR|->", verb.join(" "))), "{said}");
        }
    }

    #[test]
    fn a_manifest_may_be_named_without_a_flag() {
        let parsed = Args::try_parse_from(["conveyorctl", "run", "a.yaml", "-f", "b.yaml"]).expect("a run");
        let Command::Run(run) = parsed.command else { panic!("not a run") };
        assert_eq!(run.files.all(), [PathBuf::from("b.yaml"), PathBuf::from("a.yaml")]);
    }

    #[test]
    fn what_can_only_be_a_manifest_is_told_from_a_pipeline() {
        for word in ["a.yaml", "-", "./orders", "/tmp/x", "examples/", "a/b/c"] {
            assert!(is_manifest(word), "{word}");
        }
        assert!(!is_manifest("orders") && !is_manifest("shop/orders"));
    }

    #[test]
    fn get_takes_kinds_and_names() {
        let get = |words: &[&str]| {
            let line = ["conveyorctl", "get"].iter().chain(words).copied();
            match Args::try_parse_from(line).expect("a list").command {
                Command::Get(args) => (args.kind().is_some(), args.one().map(|one| one.to_string())),
                _ => panic!("not a list"),
            }
        };
        assert_eq!(get(&["pipelines", "-A"]), (true, None));
        assert_eq!(get(&["sources", "--all-namespaces"]), (true, None));
        assert_eq!(get(&["pipelines", "a/b"]), (true, Some("a/b".into())));
        assert_eq!(get(&["orders"]), (false, Some("default/orders".into())));
    }

    #[test]
    fn durations_have_units() {
        assert_eq!(parse_duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(parse_duration("1.5s"), Ok(Duration::from_millis(1500)));
        assert!(parse_duration("3 days").is_err());
        assert!(parse_duration("-1s").is_err());
    }
}
