//! `run --dashboard`: serves the dashboard and the APIs, and runs the pipelines under their control.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use conveyor_control::node::DataDirectory as _;
use conveyor_engine::{Shutdown, Summary, SystemClock};
use conveyor_model::{Error, Result};
use conveyor_net::{Callers, Exposure, Guard, Listener, RELOAD_PERIOD, Reload, Tls, Tokens, serve_http};
use conveyor_planner::Objects;
use conveyor_router::Control;
use conveyor_router::rest::{self, PathPrefix};
use conveyor_router::standalone::{self, Attempt, Components};
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::Instrument as _;

use super::host::Process;
use super::pipeline::{PipelineRun, Resources};
use super::replan::Replanner;
use crate::args::{Global, RunArgs};
use crate::machine::Machine;
use crate::output::talk;
use crate::{codes, progress};

/// The file in the data directory with the token of a run that was given none.
const TOKEN_FILE: &str = "dashboard-token";

/// The bound HTTP port.
pub(super) struct Port {
    listener: Listener,
    prefix: PathPrefix,
    tls: Option<Arc<Tls>>,
    tokens: Arc<Tokens>,
    /// The token that was made for this run.
    token: Option<String>,
}

/// The running server. It stops when it is dropped.
pub(super) struct Dashboard {
    control: Control,
    _stop: DropGuard,
}

impl Port {
    /// Binds the address of `--dashboard`, if there is one. A token is always required, as an edit can start programs.
    pub(super) async fn bind(args: &RunArgs) -> Result<Option<Self>> {
        let Some(address) = args.dashboard else { return Ok(None) };
        let http = args.http.settings()?;
        let tls = match http.tls()? {
            None => args.tls.settings()?.as_ref().map(Tls::load).transpose()?.map(Arc::new),
            own => own,
        };
        let (tokens, token) = match &args.tokens {
            Some(path) => (Tokens::load(path)?, None),
            None => Tokens::temporary(standalone::NAME).map(|(tokens, token)| (tokens, Some(token)))?,
        };
        let insecure = args.insecure;
        let exposure =
            Exposure { what: "the dashboard", address, callers: Callers::Rest, tokens: true, insecure };
        let listener = Listener::bind(&exposure, tls.clone()).await.map_err(|e| match e.code() {
            codes::LISTEN_BIND => e.help("give another address; `--dashboard 127.0.0.1:0` takes a free port"),
            _ => e,
        })?;
        Ok(Some(Self { listener, prefix: http.prefix, tls, tokens: Arc::new(tokens), token }))
    }

    /// Serves these pipelines, which were compiled from `objects`, and prints the link.
    pub(super) async fn serve(
        self,
        args: &RunArgs,
        resources: &Resources<'_>,
        pipelines: &Arc<[PipelineRun]>,
        objects: &Objects,
    ) -> Result<Dashboard> {
        let components = Components {
            pipelines: pipelines.iter().map(|one| one.id.clone()).collect(),
            log: resources.node.log.clone(),
            store: resources.node.store.clone(),
            place: args.data.store_place()?,
            registry: resources.registry.clone(),
            parallelism: args.files.parallelism.unwrap_or_else(|| Machine::here().parallelism()),
            clock: Arc::new(SystemClock::new()),
            journal: crate::logging::journal(),
            host: Arc::new(Process::new(pipelines.clone(), args.data.clone(), resources)),
        };
        let stop = CancellationToken::new();
        let control = Control::standalone(components, stop.clone());
        let parts = objects.parts();
        for one in pipelines.iter() {
            let documents: Vec<_> = parts[&one.id]
                .iter()
                .map(|part| format!("{}\n", part.text.trim_matches(['\r', '\n'])))
                .collect();
            control
                .record_version(
                    &one.id,
                    one.current().version,
                    Some("conveyorctl run"),
                    Some(documents.join("---\n")),
                )
                .await;
        }
        let guard = Guard::new(false, Some(self.tokens.clone()));
        let mut link = url(self.listener.local_address()?, self.tls.is_some());
        let mut reloaded: Vec<Arc<dyn Reload>> = self.tls.into_iter().map(|tls| tls as _).collect();
        match &self.token {
            Some(token) => {
                save_token(&args.data.data_dir.join(TOKEN_FILE), token)?;
                link += &format!("#/sign-in/{}", rest::sign_in_code(&control, &guard, token).await?);
            }
            None => reloaded.push(self.tokens),
        }
        tokio::spawn(conveyor_net::watch(reloaded, RELOAD_PERIOD, stop.clone()));
        tokio::spawn(serve_http(
            self.listener,
            self.prefix.serve(rest::router(control.clone(), guard)),
            stop.clone(),
        ));
        talk(format_args!("dashboard: {link}"));
        Ok(Dashboard { control, _stop: stop.drop_guard() })
    }
}

impl Dashboard {
    /// Runs a pipeline, and again after each resume or edit, until the process is drained. Returns the last result.
    pub(super) async fn run(
        &self,
        global: &Global,
        (one, planner): (&PipelineRun, &Replanner<'_>),
        resources: &Resources<'_>,
        shutdown: &Shutdown,
    ) -> Result<Summary> {
        let is_edited = AtomicBool::new(false);
        let run = async |Attempt { plan, version, drain, stop }| {
            if version != one.current().version {
                is_edited.store(true, Relaxed);
                tracing::warn!(
                    "version {version} is not saved to a file: copy its manifest from the dashboard, or the next run undoes the edit"
                );
            }
            tracing::info!(version, "starting the pipeline");
            one.prepare(plan, version);
            let shown = progress::start(global, vec![one.progress()]);
            let own = Shutdown { drain: drain.clone(), stop };
            // Planning the files again would undo an edit.
            let ended = if is_edited.load(Relaxed) {
                one.run(resources, own).await
            } else {
                planner.run(one, resources, &own).await
            };
            shown.finish().await;

            if let Some(error) = ended.as_ref().ok().and_then(|done| one.current().ratio_error(done)) {
                self.control.record_failure(&one.id, &error).await;
            }
            match &ended {
                _ if shutdown.drain.is_cancelled() => {}
                Ok(_) if global.quiet => {}
                Ok(done) => talk(one.current().summary(done) + &one.current().windows.text()),
                Err(error) => tracing::error!("{error}"),
            }
            if !drain.is_cancelled() && !global.quiet {
                talk("the dashboard stays open; Ctrl-C ends it");
            }
            ended
        };
        let supervised = async {
            let tokens = (&shutdown.drain, &shutdown.stop);
            let ended = self.control.supervise(&one.id, tokens, &run).await?;
            if ended.drained && resources.close.is_cancelled() {
                // A pipeline that was paused earlier still has its windows.
                self.control.drain_final(&one.id, "conveyorctl run", None).await?;
                if self.control.known_of(&one.id).await?.closing.is_some() {
                    return self.control.supervise(&one.id, tokens, &run).await;
                }
            }
            Ok(ended)
        };
        supervised.instrument(tracing::error_span!("run", pipeline = %one.id)).await
    }
}

fn url(mut address: SocketAddr, tls: bool) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    format!("{}://{address}/", if tls { "https" } else { "http" })
}

fn save_token(path: &Path, token: &str) -> Result<()> {
    // An existing file would keep its permissions. If it cannot be removed, creating it fails.
    drop(std::fs::remove_file(path));
    let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|mut file| writeln!(file, "{token}")).map_err(|e| {
        Error::bad_input(codes::DASHBOARD_TOKEN, "the dashboard's token cannot be saved")
            .in_split(path.display())
            .because(e)
            .help("make the data directory writable, or give a file of tokens with --tokens")
    })
}
