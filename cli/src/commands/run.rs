//! `run`: pipelines in this process, on a single-voter log.

mod accept;
mod dashboard;
mod dry;
pub(super) mod failed_rows;
pub(super) mod frames;
mod host;
pub(super) mod open_files;
mod options;
mod outcome;
mod pipeline;
mod ports;
mod replan;
mod report;
mod restored;
mod windows;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use conveyor_compile::migration::Accept;
use conveyor_engine::state::MemoryBudget;
use conveyor_engine::{Shutdown, SystemClock};
use conveyor_model::connector::Registry;
use conveyor_model::plan::{NodeInput, NodeOutput};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::{Error, Result};
use conveyor_net::{Tls, Tokens};
use conveyor_planner::Compiled;
use conveyor_sidecar::{Clients, Listen};
use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use self::accept::Accepted;
pub(super) use self::options::{Input, Options};
pub(super) use self::outcome::Ending;
use self::outcome::{Outcome, PipelineOutcome};
use self::pipeline::{PipelineRun, Resources};
use crate::args::embedding::Embedding;
use crate::args::{Format, Global, RunArgs};
use crate::machine::{self, Machine};
use crate::manifests::{self, Failure, Loaded};
use crate::node::Node;
use crate::output::talk;
use crate::signals::Signals;
use crate::{codes, events, metrics_server, progress};

/// Default address for `flight` sources: the sidecars' port.
const FLIGHT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7070);

/// The `run` command.
pub(super) async fn run(
    global: &Global,
    args: &RunArgs,
    more: &Embedding,
    registry: &Registry,
) -> Result<(), Failure> {
    if args.dry_run {
        return dry::run(global, args, &more.frames, registry).await;
    }
    super::savepoint::before_run(global, args, &more.savepoint, registry).await?;
    let plain = if more.savepoint.from_savepoint.is_some() { Input::Restored } else { Input::Manifests };
    let input = more.frames.given().map_or(plain, Input::Frames);
    let outcome = run_job(Options { global, args, input }, registry).await?;
    Ok(outcome.report(global, args.output, registry)?)
}

/// Runs all pipelines of the manifests and waits for their end. It shows warnings and progress, but not the outcome.
///
/// # Errors
/// If the run cannot start. The errors of pipelines that have started are part of the outcome.
pub(super) async fn run_job(options: Options<'_>, registry: &Registry) -> Result<Outcome, Failure> {
    let Options { global, args, input } = options;
    let given = options.frames();
    let loaded = load(options, registry).await?;
    let read_only = given.map(|given| frames::connectors(given, &loaded, registry)).transpose()?;
    let clients = serve_clients(args, &loaded.compiled).await?;
    let shutdown = Shutdown { drain: CancellationToken::new(), stop: CancellationToken::new() };
    let signals = Signals::catch().map(|caught| tokio::spawn(follow_signals(caught, shutdown.clone())));
    if let Err(error) = &signals {
        tracing::warn!("{error}; Ctrl-C ends the process without a drain");
    }
    let node = open_node(args, &loaded.compiled).await?;
    let port = dashboard::Port::bind(args).await?;
    let mut accepted = Vec::new();
    let accept = Accept { state_loss: args.accept_state_loss, reset: args.reset };
    for compiled in &loaded.compiled {
        if args.restored {
            restored::bring_up(&node, &compiled.plan).await?;
        }
        accepted.push(Accepted::check(&node, registry, compiled.plan.clone(), accept).await?);
    }
    let mut warnings = accept::check_identities(&node, &loaded, registry, accept).await?;
    options.hide_temporary_file(&mut warnings);
    // These warnings assume that another run may have read the same sources.
    if given.is_none_or(|given| given.frame_in.is_empty()) {
        manifests::show_warnings(&warnings);
    }
    let room = MemoryBudget::new(Machine::here().memory().bytes / 4, node.scratch());
    let mut running = Vec::new();
    // Changes start here, so all checks must come before this.
    for one in accepted {
        one.show_warnings();
        let (plan, version, effects) = one.register(&node, registry).await?;
        // Changed input may give the same manifest a new plan.
        if matches!(input, Input::Restored) {
            node.store.extend_restore(&plan.pipeline, version).await?;
        }
        running.push(PipelineRun::new(plan, version, effects));
    }
    let running: Arc<[PipelineRun]> = running.into();
    let measured = running.clone();
    let metrics = Arc::new(move || pipeline::metrics(&measured));
    metrics_server::export(metrics.clone());
    if let Some(address) = args.metrics {
        metrics_server::serve(address, args.insecure, metrics).await?;
    }
    let idle = args
        .drain_when_idle
        .map(|after| tokio::spawn(drain_when_idle(after, running.clone(), shutdown.drain.clone())));
    let close = if args.close_windows { shutdown.drain.clone() } else { CancellationToken::new() };
    let connectors = read_only.as_ref().unwrap_or(registry);
    let resources = Resources { node: &node, registry: connectors, clients: clients.as_ref(), room, close };
    let planner = replan::Replanner { args, objects: &loaded.objects };
    let ends = if let Some(port) = port {
        let dashboard = port.serve(args, &resources, &running, &loaded.objects).await?;
        join_all(running.iter().map(|one| dashboard.run(global, (one, &planner), &resources, &shutdown)))
            .await
    } else {
        let watched = match input {
            Input::Manifests | Input::Restored | Input::Frames(_) => {
                running.iter().map(PipelineRun::progress).collect()
            }
            Input::Query => Vec::new(),
        };
        let shown = progress::start(global, watched);
        let ends = join_all(running.iter().map(|one| planner.run(one, &resources, &shutdown))).await;
        shown.finish().await;
        ends
    };
    idle.iter().chain(&signals).for_each(tokio::task::JoinHandle::abort);
    if let Some(clients) = clients {
        clients.close().await;
    }
    let mut pipelines = Vec::new();
    for (pipeline, mut end) in running.iter().zip(ends) {
        if let Err(error) = end {
            end = Err(accept::with_advice(&node, registry, &pipeline.current().plan, error).await);
        }
        pipelines.push(PipelineOutcome::new(pipeline, end));
    }
    Ok(Outcome { pipelines })
}

/// Opens the data directory. Rebuilds keep nothing that others need, so they lock only their own names.
async fn open_node(args: &RunArgs, all: &[Compiled]) -> Result<Node> {
    // The dashboard can apply any pipeline.
    if args.dashboard.is_some() || args.restored || !all.iter().all(|compiled| is_rebuild(&compiled.plan)) {
        return Node::open(&args.data).await;
    }
    Node::open_for(&args.data, &Vec::from_iter(all.iter().map(|compiled| compiled.plan.pipeline.clone())))
}

/// Compiles the pipelines, shows their warnings, and checks that they can share this process.
async fn load(options: Options<'_>, registry: &Registry) -> Result<Loaded, Failure> {
    let Options { global, args, .. } = options;
    let mut loaded = if let Some(given) = options.frames() {
        frames::load(&args.files, &args.data, given, registry).await
    } else {
        manifests::load_in(&args.data, &args.files, registry, args.reset).await
    };
    match &mut loaded {
        Ok(loaded) => options.hide_temporary_file(&mut loaded.warnings),
        Err(Failure::Diagnostics(all) | Failure::Unreachable(all)) => options.hide_temporary_file(all),
        Err(Failure::Error(_)) => {}
    }
    let loaded = loaded?;
    super::validate::print(global, &loaded.warnings);
    if let Some(warning) =
        machine::warning(loaded.compiled.iter().map(|c| &c.plan), registry, &Machine::here())
    {
        talk(format_args!("warning: {warning}"));
    }
    check_streams(args, registry, &loaded.compiled)?;
    ports::check(registry, &loaded.compiled)?;
    Ok(loaded)
}

/// Serves Arrow Flight if requested, or if a source requires it.
async fn serve_clients(args: &RunArgs, all: &[Compiled]) -> Result<Option<Clients>> {
    let fed = all.iter().any(|compiled| conveyor_sidecar::is_fed(&compiled.plan));
    let Some(address) = args.flight.or_else(|| fed.then_some(FLIGHT_ADDRESS)) else { return Ok(None) };
    let listen = Listen {
        address,
        tls: args.tls.settings()?.map(|tls| Tls::load(&tls).map(Arc::new)).transpose()?,
        tokens: args.tokens.clone().map(|path| Tokens::load(path).map(Arc::new)).transpose()?,
        insecure: args.insecure,
    };
    let plans = all.iter().map(|compiled| compiled.plan.clone()).collect();
    let clients = Clients::serve(listen, Arc::new(SystemClock::new()), plans).await.map_err(|e| {
        if e.code() == codes::LISTEN_BIND { e.help("give another address with --flight ADDR") } else { e }
    })?;
    tracing::info!("Arrow Flight at {}", clients.uri());
    events::emit("flight", serde_json::json!({"uri": clients.uri().to_string()}));
    Ok(Some(clients))
}

/// Standard input carries either manifests or rows, and standard output either a summary or rows.
fn check_streams(args: &RunArgs, registry: &Registry, all: &[Compiled]) -> Result<()> {
    let nodes = || all.iter().flat_map(|c| c.plan.nodes.iter().map(|n| (&c.plan.pipeline, n)));
    let reader = nodes().find_map(|(id, node)| match &node.input {
        NodeInput::Source(s) if registry.sources.get(s.connector.as_str())?.capabilities().reads_stdin => {
            Some((id, &s.name))
        }
        _ => None,
    });
    let manifest = args.files.all().iter().any(|f| f.as_os_str() == "-");
    if let Some((id, name)) = reader.filter(|_| manifest) {
        return Err(Error::bad_input(
            codes::STDIN_TAKEN,
            "the manifest is read from standard input, so no source can read from it",
        )
        .in_pipeline(id)
        .at(name)
        .help("give the manifest as a file: -f FILE"));
    }
    let writer = nodes().find_map(|(id, node)| match &node.output {
        NodeOutput::Sink(s) if registry.sinks.get(s.connector.as_str())?.takes_stdout() => {
            Some((id, &s.name))
        }
        _ => None,
    });
    match writer.filter(|_| args.output != Format::Text) {
        Some((id, name)) => Err(Error::bad_input(
            codes::STDOUT_TAKEN,
            "a sink writes to standard output, so the summary cannot go there",
        )
        .in_pipeline(id)
        .at(name)
        .help("leave out -o: the human-readable summary goes to standard error")),
        None => Ok(()),
    }
}

/// The first Ctrl-C or SIGTERM drains, the second stops at once.
async fn follow_signals(mut signals: Signals, shutdown: Shutdown) {
    signals.next().await;
    if !shutdown.drain.is_cancelled() {
        shutdown.drain.cancel();
        talk("draining: sources stop, what was read is committed; signal again to stop immediately");
        signals.another().await;
    }
    shutdown.stop.cancel();
}

/// Drains once every source of every pipeline has found nothing to read for `after`.
async fn drain_when_idle(after: Duration, all: Arc<[PipelineRun]>, drain: CancellationToken) {
    let look = || {
        let snapshots: Vec<_> = all.iter().map(|one| one.current().metrics.snapshot()).collect();
        let rows: u64 = snapshots.iter().map(|s| s.source_rows()).sum();
        // A source that has not polled yet is not idle: a slow start must not end a run before it reads.
        (snapshots.iter().all(|s| s.sources_idle()), rows)
    };
    let mut ticks =
        tokio::time::interval(after.min(Duration::from_millis(100)).max(Duration::from_millis(1)));
    let mut seen = look();
    let mut since = tokio::time::Instant::now();
    while !drain.is_cancelled() {
        ticks.tick().await;
        let now = look();
        if now != seen || !now.0 {
            seen = now;
            since = tokio::time::Instant::now();
        } else if since.elapsed() >= after {
            drain.cancel();
        }
    }
}
