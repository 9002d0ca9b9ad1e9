//! The command line.

mod backup;
mod cluster;
pub(crate) mod dlq;
pub(crate) mod embedding;
mod files;
mod flags;
pub(crate) mod help;
mod http;
mod new;
pub(crate) mod objects;
mod plan;
mod router;
pub(crate) mod savepoint;
mod schema;
mod security;
mod settings;
mod sidecar;
mod sql;
mod store;
mod test;
mod test_service;
pub(crate) mod trash;
mod verify;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args as ClapArgs, Parser, Subcommand, ValueEnum};

pub(crate) use self::backup::BackupCommand;
pub(crate) use self::cluster::{
    ActArgs, ApiArgs, ApplyArgs, ClusterArgs, ClusterCommand, ContextCommand, DeleteArgs, LogsArgs,
    OnePipelineArgs, OptionalFiles, PhaseArgs, RollbackArgs, TapArgs, TopArgs, is_manifest, pipeline_id,
};
pub(crate) use self::dlq::{DlqArgs, DlqCommand, Lives};
pub(crate) use self::files::{Files, Values};
pub(crate) use self::flags::Flags;
pub(crate) use self::new::{Language, NewArgs};
pub(crate) use self::plan::{
    DoctorArgs, GraphArgs, GraphFormat, LineageArgs, LineageFormat, PlanArgs, PlanFormat, ValidateArgs,
};
pub(crate) use self::router::RouterArgs;
use self::savepoint::{OffsetsArgs, SavepointCommand};
pub(crate) use self::schema::SchemaCommand;
pub(crate) use self::security::TlsArgs;
pub(crate) use self::settings::SettingsFile;
pub(crate) use self::sidecar::SidecarArgs;
pub(crate) use self::sql::SqlArgs;
use self::store::parse_store_setting;
pub(crate) use self::store::{StoreSetting, place};
pub(crate) use self::test::TestArgs;
pub(crate) use self::test_service::TestServiceArgs;
use self::trash::TrashCommand;
pub(crate) use self::verify::{CutoverArgs, VerifyArgs};

/// Moves rows between files, object stores, Kafka, databases, Iceberg, queues and HTTP, and keeps the rows that fail.
#[derive(Debug, Parser)]
#[command(name = "conveyorctl", version)]
pub(crate) struct Args {
    /// Options for all commands.
    #[command(flatten)]
    pub global: Global,
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
}

/// Options for all commands.
#[derive(Debug, Clone, ClapArgs)]
pub(crate) struct Global {
    /// Logs more on standard error (-v: info, -vv: debug). To filter the log, set `CONVEYOR_LOG` or `RUST_LOG`.
    #[arg(short, long, action = clap::ArgAction::Count, global = true)]
    pub verbose: u8,
    /// Hides progress and summaries. Errors, dead letters and warnings about the result are still printed.
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Writes log lines as JSON.
    #[arg(long, global = true)]
    pub log_json: bool,
    /// Disables colours, as the environment variable NO_COLOR does.
    #[arg(long, global = true)]
    pub no_color: bool,
}

/// Where this process keeps its log, manifests and state.
#[derive(Debug, Clone, ClapArgs)]
pub(crate) struct DataDir {
    /// The options that were given as flags.
    #[command(flatten)]
    pub flags: Flags,
    /// Directory for the log and, unless `--store` is given, for checkpoints and state.
    #[arg(long, env = "DATA_DIR", default_value = DataDir::USUAL, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Object store for manifests, state and dead letters: a directory or `s3://`, `gs://`, `az://`.
    #[arg(long, env = "CONVEYOR_STORE", value_name = "URL")]
    pub store: Option<String>,
    /// Object store settings, the same as in manifests: `KEY=VALUE`, separated by commas. Others are taken
    /// from the environment.
    #[arg(long, env = "CONVEYOR_STORE_SETTINGS", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_store_setting)]
    pub store_settings: Vec<StoreSetting>,
}

impl DataDir {
    /// The default directory.
    pub(crate) const USUAL: &str = ".conveyor";
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Writes a folder with a small example pipeline and its data, or with a service.
    New(NewArgs),
    /// Runs pipelines in this process until they end, or until you press Ctrl-C.
    #[command(override_usage = "conveyorctl run <MANIFEST>... [OPTIONS]")]
    Run(RunArgs),
    /// Checks manifests and reports all errors at once.
    #[command(override_usage = "conveyorctl validate <MANIFEST>... [OPTIONS]")]
    Validate(ValidateArgs),
    /// Runs pipelines on the input of their Test manifests, and checks the output.
    Test(TestArgs),
    /// Shows what would run: columns, pushed-down work, memory, and what happens to state.
    #[command(override_usage = "conveyorctl plan <MANIFEST>... [OPTIONS]")]
    Plan(PlanArgs),
    /// Tests the connection of every source, lookup and sink, and leaves nothing behind.
    #[command(override_usage = "conveyorctl doctor <MANIFEST>... [OPTIONS]")]
    Doctor(DoctorArgs),
    /// Verifies a copied database, and prepares it for writes.
    #[command(override_usage = "conveyorctl cutover <MANIFEST>... [OPTIONS]")]
    Cutover(CutoverArgs),
    /// Checks that a running service follows Conveyor's service protocol.
    TestService(TestServiceArgs),
    /// Draws a pipeline.
    #[command(override_usage = "conveyorctl graph <MANIFEST|PIPELINE> [OPTIONS]")]
    Graph(GraphArgs),
    /// Shows where each column of each sink comes from.
    #[command(override_usage = "conveyorctl lineage <MANIFEST|PIPELINE> [OPTIONS]")]
    Lineage(LineageArgs),
    /// Prints the JSON Schema of the manifests, or manages named schemas.
    Schema {
        /// Writes the reference pages for connectors, steps and objects to this folder instead.
        #[arg(long, value_name = "DIR")]
        pages: Option<PathBuf>,
    },
    /// A subcommand of `schema`. [`help::command`] adds these, so that [`Command::Schema`] keeps its released fields.
    #[command(skip)]
    Schemas(SchemaCommand),
    /// Lists, shows, queries, replays and deletes dead letters: rows that could not be processed.
    #[command(subcommand)]
    Dlq(DlqCommand),
    /// Lists pipelines and their state, or their sources, transforms, lookups or sinks.
    Get(GetArgs),
    /// Creates certificates, keys and tokens for a cluster.
    Certs(CertsArgs),
    /// Creates or changes pipelines.
    #[command(override_usage = "conveyorctl apply <MANIFEST|PLAN>... [OPTIONS]")]
    Apply(ApplyArgs),
    /// Shows the status, tasks, rows, edges and failures of a pipeline, or a stored object: `describe source NAME`.
    Describe(OnePipelineArgs),
    /// Drains and deletes a pipeline, or deletes a stored object. Published output is kept.
    Delete(DeleteArgs),
    /// Drains a pipeline and keeps it stopped until it is resumed.
    Pause(PhaseArgs),
    /// Resumes a paused pipeline.
    Resume(PhaseArgs),
    /// Lets a pipeline finish what it has read, then stops it.
    #[command(mut_arg("close_windows", |arg| arg.hide(false)))]
    Drain(PhaseArgs),
    /// Shows the plan versions and changes of a pipeline, or the versions of a stored object.
    History(OnePipelineArgs),
    /// Returns a pipeline to an earlier version or to a savepoint.
    Rollback(RollbackArgs),
    /// Shows recent log lines, optionally for one pipeline, step or process.
    Logs(LogsArgs),
    /// Shows how far behind pipelines are, and which edge is slow.
    Top(TopArgs),
    /// Shows the rows that pass between two parts of a pipeline, in a cluster or a `run`.
    Tap(TapArgs),
    /// Prints a link that opens the dashboard and signs you in. It works once, within an hour.
    Dashboard(ClusterArgs),
    /// Shows routers and sidecars, and adds or removes routers.
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Saves, lists and restores backups of a cluster's control state.
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Manages named clusters, and selects the one that commands use.
    #[command(subcommand)]
    Context(ContextCommand),
    /// Prints a response of the REST API.
    Api(ApiArgs),
    /// Runs a router: a process that controls a cluster.
    Router(RouterArgs),
    /// Prints a shell completion script.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Runs a sidecar: a process that moves a cluster's rows.
    Sidecar(SidecarArgs),
    /// Runs SQL over files, and prints a table on a terminal or CSV in a pipe.
    Sql(SqlArgs),
    /// Compares copied tables and results with their source, and names the keys that differ.
    #[command(override_usage = "conveyorctl verify <MANIFEST>... [OPTIONS]")]
    Verify(VerifyArgs),
    /// Prints the manifest for a pipeline file of Conduit or flow-pipe.
    Import {
        /// The file, a folder of such files, or `-` for standard input.
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Creates, lists and deletes checkpoints to which a pipeline can return.
    #[command(subcommand, arg_required_else_help = false)]
    Savepoint(SavepointCommand),
    /// Sets the Kafka offsets of a stopped pipeline, after a preview.
    Offsets(OffsetsArgs),
    /// Lists, restores and purges the output that rebuilds, resets and rollbacks have removed.
    #[command(subcommand, arg_required_else_help = false)]
    Trash(TrashCommand),
    /// Writes manual pages, one for each command.
    #[command(hide = true)]
    Man {
        /// The folder for `conveyorctl.1`, `conveyorctl-run.1` ….
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Lists the crash points of this build.
    #[command(hide = true)]
    Failpoints,
}

/// `run`.
#[derive(Debug, ClapArgs)]
pub(crate) struct RunArgs {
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
    /// Serves Arrow Flight on this address, for clients that watch edges or feed `flight` sources. Defaults
    /// to 127.0.0.1:7070 if there is such a source.
    #[arg(long, env = "FLIGHT_ADDRESS", value_name = "ADDR")]
    pub flight: Option<SocketAddr>,
    /// Serves the dashboard, REST and GraphQL on this address (127.0.0.1:7080 if none is given), and prints a sign-in link. The
    /// process then stays up until Ctrl-C, even if its pipelines finish or fail.
    #[arg(long, env = "DASHBOARD_ADDRESS", value_name = "ADDR", num_args = 0..=1, default_missing_value = "127.0.0.1:7080",
        value_parser = http::parse_dashboard)]
    pub dashboard: Option<SocketAddr>,
    /// The dashboard's path prefix and certificate.
    #[command(flatten)]
    pub http: http::HttpArgs,
    /// Certificates, for Arrow Flight and the dashboard.
    #[command(flatten)]
    pub tls: TlsArgs,
    /// File of the tokens accepted from Arrow Flight clients and by the dashboard.
    #[arg(long, env = "TOKENS_FILE", value_name = "FILE")]
    pub tokens: Option<PathBuf>,
    /// Allows non-loopback addresses without TLS and tokens.
    #[arg(long, env = "INSECURE")]
    pub insecure: bool,
    /// Drains a streaming pipeline once no source has had rows for this long, as Ctrl-C would.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub drain_when_idle: Option<Duration>,
    /// Closes all open windows when the run is drained, instead of keeping them for the next run.
    #[arg(long = "final")]
    pub close_windows: bool,
    /// Continues with a changed manifest even if that discards state. With `--reset` or a savepoint, it also moves output whose input is gone
    /// to the trash. It discards rows that a failing target has not taken. Without this flag, the error says what would be lost.
    #[arg(long)]
    pub accept_state_loss: bool,
    /// Discards positions and state, starts from the beginning, and may remove earlier output.
    #[arg(long, help = RESET_HELP)]
    pub reset: bool,
    /// For a data directory restored from a backup: resumes from the newest checkpoint in the store. No other
    /// process may still be running the pipelines.
    #[arg(long)]
    pub restored: bool,
    /// Prints the rows that each sink would get, and the dead letters. Writes, commits and changes nothing.
    #[arg(long, conflicts_with = "restored")]
    pub dry_run: bool,
    /// With `--dry-run`: reads at most this many records of each source; 1000 by default.
    #[arg(long, value_name = "N", requires = "dry_run")]
    pub limit: Option<std::num::NonZeroUsize>,
    /// Format of the final summary: text goes to standard error, the others to standard output.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// `get`.
#[derive(Debug, ClapArgs)]
pub(crate) struct GetArgs {
    /// A pipeline, `name` or `namespace/name`; or `pipelines`, `sources`, `transforms`, `lookups`, `sinks`, `services` or the stored
    /// `objects`, optionally followed by a name.
    #[arg(value_name = "KIND|PIPELINE", num_args = 0..=2)]
    pub what: Vec<String>,
    /// Only pipelines in this namespace.
    #[arg(short, long, value_name = "NAME", conflicts_with = "all_namespaces")]
    pub namespace: Option<String>,
    /// Lists all namespaces, which is the default.
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Data directory.
    #[command(flatten)]
    pub data: DataDir,
    /// Which cluster, instead of a data directory.
    #[command(flatten)]
    pub cluster: ClusterArgs,
    /// Keeps running, and shows a pipeline again when its phase, plan or reason changes. JSON is then one
    /// document per line.
    #[arg(short, long)]
    pub watch: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// Kinds of things that `get` lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Listed {
    /// Pipelines.
    Pipelines,
    /// The components of pipelines.
    Parts(conveyor_api::views::ObjectKind),
    /// The services that sidecars have found.
    Services,
    /// The objects that a cluster stores.
    Objects,
}

impl GetArgs {
    /// What to list, also accepting the names that other tools use.
    pub(crate) fn kind(&self) -> Option<Listed> {
        use conveyor_api::views::ObjectKind as Kind;
        Some(match self.what.first()?.as_str() {
            "pipelines" | "pipeline" => Listed::Pipelines,
            "sources" | "source" => Listed::Parts(Kind::Source),
            "transforms" | "transform" | "steps" => Listed::Parts(Kind::Step),
            "lookups" | "lookup" => Listed::Parts(Kind::Lookup),
            "services" | "service" => Listed::Services,
            "objects" | "object" => Listed::Objects,
            "sinks" | "sink" => Listed::Parts(Kind::Sink),
            _ => return None,
        })
    }

    /// The requested name.
    pub(crate) fn name(&self) -> Option<&str> {
        let at = usize::from(self.kind().is_some());
        self.what.get(at).map(String::as_str)
    }

    /// Whether this pipeline is selected.
    pub(crate) fn means(&self, id: &conveyor_model::PipelineId) -> bool {
        match (self.one(), &self.namespace) {
            (Some(one), _) => one == *id,
            (None, namespace) => namespace.as_ref().is_none_or(|namespace| *namespace == id.namespace),
        }
    }

    /// The selected pipeline, if one is named.
    pub(crate) fn one(&self) -> Option<conveyor_model::PipelineId> {
        let namespace = self.namespace.as_deref().unwrap_or(NAMESPACE);
        self.name().map(|name| pipeline_id(name, namespace))
    }
}

/// `certs`.
#[derive(Debug, ClapArgs)]
pub(crate) struct CertsArgs {
    /// The folder for `ca.crt`, `ca.key`, `router-1.crt`, `router-1.key` …, `tokens` and `admin.token` …
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// Number of routers, named `1` to N.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(0..=1000))]
    pub routers: u32,
    /// Number of sidecars, named `sidecar-1` to `sidecar-N`.
    #[arg(long, value_name = "N", default_value_t = 2, value_parser = clap::value_parser!(u32).range(0..=1000))]
    pub sidecars: u32,
    /// An additional sidecar with this name. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub sidecar: Vec<String>,
    /// Also issues `routers.crt` and `sidecars.crt`, which any router and any sidecar may use.
    #[arg(long)]
    pub pools: bool,
    /// A client to issue a certificate for. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub client: Vec<String>,
    /// A host name or address of routers and sidecars, in addition to localhost. May be repeated.
    #[arg(long, value_name = "NAME")]
    pub host: Vec<String>,
    /// Days for which the certificates are valid. The CA is valid for ten years.
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    pub days: u32,
    /// Issues new certificates from the existing CA, and keeps the tokens.
    #[arg(long, conflicts_with = "force")]
    pub renew: bool,
    /// Overwrites existing files, including the CA and the tokens.
    #[arg(long)]
    pub force: bool,
    /// Does nothing if a CA already exists.
    #[arg(long, conflicts_with_all = ["force", "renew"])]
    pub if_missing: bool,
}

/// The help of `--reset`, for all commands that start a pipeline.
const RESET_HELP: &str = "Discards positions and state, and starts from the beginning. In a job without `onReset: keep`, or with \
    `existing: replace`, it also removes the files and rows that the pipeline has appended. They are deleted if the sources \
    provably still have their input, and otherwise go to the trash. If input is known to be missing, the reset also needs \
    `--accept-state-loss`. `plan --reset` lists what would be removed";

/// The default namespace.
pub(crate) const NAMESPACE: &str = conveyor_compile::manifests::NAMESPACE;

/// Format of standard output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text.
    Text,
    /// One JSON document, in a stable format.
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
            assert!(said.contains(&format!("Usage: {} <MANIFEST", verb.join(" "))), "{said}");
            assert!(!said.contains("--file"), "{said}");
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
    fn a_rollback_names_either_a_version_or_a_savepoint() {
        let target = |options: &str| {
            let line = ["conveyorctl", "rollback", "orders"].into_iter().chain(options.split_whitespace());
            match Args::try_parse_from(line).ok()?.command {
                Command::Rollback(args) => Some((args.to, args.rewind.savepoint)),
                _ => panic!("not a rollback"),
            }
        };
        assert_eq!(target("--to 2 --reset"), Some((Some(2), None)));
        assert_eq!(target("--savepoint a --accept-duplicates"), Some((None, Some("a".into()))));
        for wrong in
            ["", "--reset", "--to 2 --savepoint a", "--accept-duplicates", "--accept-duplicates --reset"]
        {
            assert_eq!(target(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn only_a_query_prints_dead_letters_as_csv() {
        let parse = |line: &str| Args::try_parse_from(line.split(' ')).map(|args| args.command);
        for (format, expected) in [("csv", (true, Format::Text)), ("json", (false, Format::Json))] {
            let parsed = parse(&format!("conveyorctl dlq query SQL -o {format}"));
            let Ok(Command::Dlq(DlqCommand::Query { csv, dlq, .. })) = parsed else { panic!("{parsed:?}") };
            assert_eq!((csv.is_chosen, dlq.output), expected);
        }
        assert!(parse("conveyorctl dlq ls -o csv").is_err());
    }

    #[test]
    fn durations_have_units() {
        assert_eq!(parse_duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(parse_duration("1.5s"), Ok(Duration::from_millis(1500)));
        assert!(parse_duration("3 days").is_err());
        assert!(parse_duration("-1s").is_err());
    }
}
