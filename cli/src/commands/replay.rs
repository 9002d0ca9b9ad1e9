//! `dlq replay`: sends dead letters through the current steps into the sinks that lack them, each at most once.

mod again;
mod preview;

use conveyor_model::log::Phase;
use std::fmt;
use std::sync::Arc;

use conveyor_api::repair::Preview;
use conveyor_compile::folders::relative_outputs;
use conveyor_compile::migration::aligned;
use conveyor_compile::targets::Targets;
use conveyor_control::letters::ClusterStorage;
use conveyor_control::replay::Repair;
use conveyor_engine::{Metrics, Summary, SystemClock};
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::{Clock, Epoch, Error, Life, PipelineId, Result};
use conveyor_planner::Severity;
use conveyor_store::dlq::Era;
use futures::future::BoxFuture;

use self::again::Watcher;
use crate::args::{ClusterArgs, DataDir, Files, Global};
use crate::cluster::Client;
use crate::letters::cluster_of;
use crate::manifests::{self, Failure};
use crate::node::Node;
use crate::output::talk;
use crate::replay::{Checkpoint, LetterChoice, Observer, Replay};
use crate::{codes, exit, progress, summary};

/// Runs the replay.
pub(super) async fn run(
    global: &Global,
    files: &Files,
    data: &DataDir,
    cluster: &ClusterArgs,
    wanted: &LetterChoice<'_>,
    repair: &Repair,
    registry: &Registry,
) -> Result<(), Failure> {
    let loaded = match cluster_of(cluster, data)? {
        Some(target) => {
            let client = Client::new(&target)?;
            let documents = super::instances::read(&client, files, registry).await?;
            manifests::compile_for_cluster(
                &client,
                &documents,
                files,
                registry,
                Node::continued(data, registry).await,
            )
            .await
        }
        None => manifests::load_in(data, files, registry, false).await,
    };
    let loaded = loaded.map_err(|failure| match cluster_of(cluster, data) {
        Ok(Some(_)) => manifests::explain_missing(explain_unreachable(failure), how_to_fetch),
        _ => failure,
    })?;
    manifests::show_warnings(&loaded.skipped());
    if let Some(target) = cluster_of(cluster, data)? {
        let client = Client::new(&target)?;
        for compiled in &loaded.compiled {
            let plan = &compiled.plan;
            in_cluster(global, &client, data, plan, registry, wanted, repair)
                .await
                .map_err(|e| e.in_pipeline(&plan.pipeline))?;
        }
        return Ok(());
    }
    let node = match wanted.dry_run {
        true => Node::view(data).await?.ok_or_else(|| nothing_to_replay(data))?,
        false => Node::open(data).await.map_err(explain_lock)?,
    };
    let (mut outdated, mut end) = (Vec::new(), Ok(()));
    for compiled in &loaded.compiled {
        let (state, stored) = node.current(&compiled.plan.pipeline).await?;
        let plan = &aligned(stored.as_ref(), compiled.plan.clone());
        if state.committed.is_some() && !wanted.dry_run {
            let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
            let targets = Targets { registry, clock: &clock };
            targets.take_replay(plan, &state).await.map_err(|e| e.in_pipeline(&plan.pipeline))?;
        }
        let own = Era::own(&Life::from(&state), state.forgotten.unwrap_or(Epoch(0)));
        // A manifest that was edited only for the replay must not be applied to new input.
        let may_run = state.visible_phase() == Phase::Finished
            && conveyor_planner::diff(stored.as_ref(), plan, registry).is_empty();
        let observer = Watcher::new(global);
        let checkpoint = Checkpoint::Fixed(state.committed.map(|c| c.manifest));
        let replay = Replay { observer: &observer, node: &node, plan, registry, checkpoint, own };
        let condition = replay.condition(wanted.filter).await?;
        end = replay.repair(&condition, wanted, repair).await.map_err(|e| e.in_pipeline(&plan.pipeline));
        outdated.extend((may_run && observer.needs_run()).then(|| plan.pipeline.clone()));
        if end.is_err() {
            break;
        }
    }
    drop(node);
    for id in outdated {
        again::run(global, files, data, &id, registry).await;
    }
    Ok(end?)
}

/// Replays a cluster pipeline's dead letters from this process into the same sinks. The replay has its own
/// log in the data directory, and uses the cluster's storage for everything else.
async fn in_cluster(
    global: &Global,
    client: &Client,
    data: &DataDir,
    plan: &Plan,
    registry: &Registry,
    wanted: &LetterChoice<'_>,
    repair: &Repair,
) -> Result<()> {
    let storage = ClusterStorage::of(client, &plan.pipeline).await?;
    storage.check_store()?;
    check_folder(&storage, plan, registry)?;
    let stored = conveyor_store::plan_from_json(client.plan(&plan.pipeline).await?.value.plan).ok();
    let mut plan = aligned(stored.as_ref(), plan.clone());
    // The cluster may have processes that read no newer format.
    plan.format = stored.map_or(plan.format, |stored| stored.format);
    let plan = &plan;
    let name = client.cluster().await?.value.cluster;
    let folder: String = name.chars().map(|c| if c.is_alphanumeric() { c } else { '_' }).collect();
    let own = storage.own();
    let data = DataDir {
        data_dir: data.data_dir.join(format!("replays-{folder}")),
        store: Some(storage.store),
        store_settings: data.store_settings.clone(),
        flags: data.flags.clone(),
    };
    let node = Node::open(&data).await.map_err(explain_lock)?;
    let checkpoint = Checkpoint::Latest(client);
    let (observer, has_finished) = (Watcher::new(global), again::has_finished(client, &plan.pipeline).await?);
    let replay = Replay { observer: &observer, node: &node, plan, registry, checkpoint, own };
    let end = replay.repair(&replay.condition(wanted.filter).await?, wanted, repair).await;
    if has_finished && observer.needs_run() {
        again::resume(client, &plan.pipeline).await;
    }
    end
}

/// Advice for an object that the manifests lack.
fn how_to_fetch(kind: &str) -> String {
    format!(
        "a replay does not read stored objects: if the cluster stores it, save it with \
         `conveyorctl describe {kind} NAME > NAME.yaml` and add `-f NAME.yaml`"
    )
}

/// The cluster may reach a system that this process cannot, such as a service on a sidecar's loopback.
fn explain_unreachable(mut failure: Failure) -> Failure {
    if let Failure::Unreachable(all) = &mut failure {
        for found in all.iter_mut().filter(|found| found.severity == Severity::Error) {
            let here = "a replay runs in this process, not in the cluster: run it on a machine that reaches this \
                        system, or give it a manifest with an address that works here";
            found.help =
                Some(found.help.take().map_or_else(|| here.to_owned(), |help| format!("{help}; {here}")));
        }
    }
    failure
}

/// From a different folder than the cluster's, rows would go to another target but count as replayed.
fn check_folder(storage: &ClusterStorage, plan: &Plan, registry: &Registry) -> Result<()> {
    let here = std::env::current_dir().ok();
    let Some(there) = storage.folder.as_ref().filter(|there| Some(*there) != here.as_ref()) else {
        return Ok(());
    };
    let Some(path) = relative_outputs(plan, registry).into_iter().next() else { return Ok(()) };
    let why = format!("`{path}` is relative, and the cluster resolves it against {}", there.display());
    Err(Error::bad_input(codes::REPLAY_FOLDER, why).help(
        "nothing was replayed: run the command in that folder, or give it a manifest with absolute paths",
    ))
}

fn nothing_to_replay(data: &DataDir) -> Error {
    Error::bad_input(codes::NO_DATA_DIR, "there is no data directory with a log")
        .in_split(data.data_dir.display())
        .help("give the run's data directory with --data-dir")
}

/// A replay runs sinks and commits epochs, which only one process at a time may do.
fn explain_lock(error: Error) -> Error {
    match error.code() {
        codes::DATA_DIR_LOCKED => {
            Error::new(error.kind(), codes::DATA_DIR_LOCKED, "a replay cannot run while another process uses its data directory")
                .because(error.message().to_owned())
                .in_split(error.place().split.clone().unwrap_or_default())
                .help("wait if it is another replay; otherwise drain that run (Ctrl-C or SIGTERM), replay, and start it \
                 again: it resumes where it stopped; `--dry-run` works meanwhile")
        }
        _ => error,
    }
}

/// Shows the progress of a replay on standard error.
impl Observer for Global {
    fn notice(&self, text: fmt::Arguments<'_>) {
        talk(text);
    }

    fn previewed(&self, found: Preview) {
        talk(preview::text(&found));
    }

    fn recovery_failed(&self, error: &Error) {
        exit::report(error);
    }

    fn started(&self, id: &PipelineId, metrics: Arc<Metrics>) -> BoxFuture<'static, ()> {
        Box::pin(progress::start(self, vec![(id.clone(), Box::new(move || metrics.clone()))]).finish())
    }

    fn finished(&self, plan: &Plan, end: &Summary) {
        crate::events::emit("replayed", summary::json(&plan.pipeline, end));
        if !self.quiet {
            talk(summary::text(plan, end));
        }
    }
}
