//! The subcommands, one module each.

mod api;
mod apply;
mod backup;
mod certs;
mod cluster;
mod completion;
mod context;
mod cutover;
mod dashboard;
mod describe;
mod dlq;
mod doctor;
mod get;
mod graph;
mod import;
mod instances;
mod lineage;
mod logs;
mod new;
mod objects;
mod plan;
mod plan_file;
mod remote;
mod replay;
mod router;
mod run;
mod savepoint;
mod schema;
mod sidecar;
mod sql;
mod tap;
mod test;
mod test_service;
#[cfg(test)]
mod testing;
mod top;
mod trash;
mod validate;
mod verify;
mod wait;

use std::path::Path;
use std::sync::Arc;

use conveyor_api::client::Action;
use conveyor_compile::targets::Targets;
use conveyor_engine::SystemClock;
use conveyor_model::connector::Registry;
use conveyor_model::{Clock, Error, Result};
use conveyor_planner::Diagnostic;
use conveyor_telemetry::Telemetry;

use crate::args::embedding::Embedding;
use crate::args::{Args, ClusterArgs, Command, Global, SqlArgs};
use crate::cluster::{Client, context as contexts};
use crate::manifests::{Failure, Loaded};
use crate::node::Node;
use crate::{codes, crash, events, exit, output};

/// Runs the command with these connectors and returns the process's exit code.
pub(crate) async fn execute(args: Args, more: Embedding, registry: &Registry) -> u8 {
    let global = &args.global;
    let telemetry = telemetry(&args.command);
    let is_run = is_run(&args.command);
    let done = match args.command {
        Command::New(args) => new::run(global, &args).map_err(Failure::from),
        Command::Run(args) => run::run(global, &args, &more, registry).await,
        Command::Validate(args) => validate::run(global, &args, registry).await,
        Command::Test(args) => test::run(global, args, registry).await,
        Command::Plan(args) => return plan::run(global, &args, &more, registry).await,
        Command::Doctor(args) => doctor::run(&args, registry).await,
        Command::Cutover(args) => cutover::run(&args, registry).await,
        Command::TestService(args) => test_service::run(args).await.map_err(Failure::from),
        Command::Graph(args) => graph::run(&args, registry).await,
        Command::Lineage(args) => lineage::run(&args, registry).await,
        Command::Schema { pages } => schema(registry, pages.as_deref()),
        Command::Schemas(command) => schema::run(global, command, registry).await,
        Command::Dlq(command) => dlq::run(global, command, &more.correction.correct, registry).await,
        Command::Get(args) => get::run(&args).await,
        Command::Certs(args) => certs::run(global, args),
        Command::Apply(args) if more.savepoint.from_savepoint.is_some() => {
            savepoint::apply(global, &args, &more.savepoint, registry).await
        }
        Command::Apply(args) => apply::run(global, &args, registry).await,
        Command::Describe(args) => describe::run(&args, more.wait).await,
        Command::Delete(args) => remote::delete(global, &args, more.purge, registry).await,
        Command::Pause(args) => remote::act(global, &args, Action::Pause).await,
        Command::Resume(args) => remote::act(global, &args, Action::Resume).await,
        Command::Drain(args) => remote::act(global, &args, Action::Drain).await,
        Command::History(args) => remote::history(&args).await,
        Command::Rollback(args) => match args.to {
            Some(version) => remote::rollback(global, &args, version).await,
            None => savepoint::rollback(global, &args, registry).await.map_err(Failure::from),
        },
        Command::Logs(args) => logs::run(&args).await,
        Command::Top(args) => top::run(&args).await,
        Command::Tap(args) => tap::run(global, &args).await,
        Command::Dashboard(args) => dashboard::run(&args).await,
        Command::Cluster(command) => cluster::run(global, &command).await,
        Command::Backup(command) => backup::run(global, &command).await,
        Command::Context(command) => context::run(global, &command),
        Command::Api(args) => api::run(&args).await,
        Command::Completion { shell } => completion::run(shell),
        Command::Man { out } => completion::man(&out),
        Command::Router(args) => router::run(&args, more.election_timeout, registry).await,
        Command::Sidecar(args) => sidecar::run(&args, registry).await,
        Command::Sql(SqlArgs { saved_as: Some(script), values, .. }) => {
            Box::pin(sql::job::run(global, &script, values, registry)).await
        }
        Command::Sql(args) => {
            return sql::run(global, args).await.unwrap_or_else(|error| exit::report(&error));
        }
        Command::Verify(args) => verify::run(&args, registry).await,
        Command::Import { file } => import::run(file, global.quiet),
        Command::Savepoint(command) => savepoint::run(global, &command).await.map_err(Failure::from),
        Command::Offsets(args) => savepoint::offsets(&args, registry).await.map_err(Failure::from),
        Command::Trash(command) => trash::run(global, &command, registry).await,
        Command::Failpoints => failpoints(),
    };
    if let Some(telemetry) = telemetry {
        telemetry.finish().await;
    }
    match done {
        Ok(()) => exit::OK,
        Err(Failure::Error(error)) if is_run => exit::report_in_lines(&error),
        Err(failure) => report(global, failure),
    }
}

/// Whether the command runs pipelines in this process.
fn is_run(command: &Command) -> bool {
    matches!(command, Command::Run(_) | Command::Sql(SqlArgs { saved_as: Some(_), .. }))
}

/// Starts the export over OTLP, for the commands that have metrics.
fn telemetry(command: &Command) -> Option<Telemetry> {
    let service = match command {
        _ if is_run(command) => "conveyor-run",
        Command::Router(_) => "conveyor-router",
        Command::Sidecar(_) => "conveyor-sidecar",
        _ => return None,
    };
    Telemetry::start(service, Arc::new(SystemClock::new()))
}

/// A client for the selected cluster.
fn client(args: &ClusterArgs) -> Result<Client> {
    let target = contexts::target(args)?.or_else(contexts::local).ok_or_else(|| {
        Error::bad_input(codes::NO_CLUSTER, "no cluster is specified")
            .help("give --endpoint or --context, or choose one with `conveyorctl context use`")
    })?;
    events::emit("cluster", serde_json::json!(target));
    Client::new(&target)
}

/// Warnings about new pipelines that would repeat the output of others.
async fn renamed(node: Option<&Node>, loaded: &Loaded, registry: &Registry) -> Vec<Diagnostic> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let targets = Targets { registry, clock: &clock };
    let known = node.map(|node| (node.log.as_ref(), node.store.as_ref()));
    let mut all = Vec::new();
    for compiled in &loaded.compiled {
        all.extend(
            conveyor_compile::renamed::warnings(&targets, known, &loaded.objects, &compiled.plan).await,
        );
    }
    all
}

/// The hint on how to accept a loss of state.
const LOSS_FLAGS: &str = "if this is a new pipeline, give it another name and its own target, because it then writes all rows from the start; \
 otherwise --accept-state-loss continues without that state, and --reset starts from the beginning. \
 For a trial that leaves this pipeline alone, use `run` with another --data-dir and another target";

/// Adds the relevant flags to an error in which a router asks for consent.
fn with_flags(error: Error) -> Error {
    if error.code() == codes::STATE_WOULD_BE_LOST { error.help(LOSS_FLAGS) } else { error }
}

/// Shows what went wrong and returns the exit code.
fn report(global: &Global, failure: Failure) -> u8 {
    match failure {
        Failure::Error(error) => exit::report(&error),
        Failure::Diagnostics(diagnostics) => {
            validate::print(global, &diagnostics);
            exit::BAD_INPUT
        }
        Failure::Unreachable(diagnostics) => {
            validate::print(global, &diagnostics);
            exit::UNREACHABLE
        }
    }
}

fn schema(registry: &Registry, pages: Option<&Path>) -> Result<(), Failure> {
    let Some(folder) = pages else { return Ok(output::json(&conveyor_planner::json_schema(registry))?) };
    for page in conveyor_planner::reference(registry) {
        let path = folder.join(page.name).with_extension("md");
        let parent = path.parent().unwrap_or(folder);
        std::fs::create_dir_all(parent).and_then(|()| std::fs::write(&path, page.text)).map_err(|e| {
            Error::bad_input(codes::UNWRITABLE_PAGE, "a reference page cannot be written")
                .in_split(path.display())
                .because(e)
        })?;
    }
    Ok(())
}

fn failpoints() -> Result<(), Failure> {
    for name in crash::names() {
        output::line(name)?;
    }
    Ok(())
}
