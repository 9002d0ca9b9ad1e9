//! `savepoint`, `offsets`, `rollback --savepoint` and `--from-savepoint`, in a cluster or in a data directory.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conveyor_api::client::{ChangeOptions, ManifestOrigin as _};
use conveyor_api::savepoints::{NewPositions, RewindBody, Rewound, SavepointInfo};
use conveyor_compile::start::savepoint::{self, Restore};
use conveyor_compile::start::{Caller, Checks};
use conveyor_compile::targets::Targets;
use conveyor_control::node::Node;
use conveyor_engine::SystemClock;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::{Clock, Error, PipelineId, Result, Watermark};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::plan_file::{ApplySet, Candidate};
use super::run::open_files;
use crate::args::savepoint::{FromSavepoint, OffsetsArgs, SavepointCommand};
use crate::args::{ApplyArgs, ClusterArgs, DataDir, Format, Global, PlanArgs, RollbackArgs, RunArgs};
use crate::cluster::{Client, context};
use crate::letters::cluster_of;
use crate::manifests::Failure;
use crate::output::talk;
use crate::{codes, manifests, output};

/// The code of a request that the router has not answered in time.
const TOO_SLOW: &str = "too-slow";
/// How long a rollback waits for rows to be published that it may also discard.
const OPTIONAL_DRAIN: Duration = Duration::from_secs(20);

/// Where a pipeline is.
enum Home {
    Cluster(Box<Client>),
    Local(Box<Node>),
}

impl Home {
    /// A data directory is opened without its lock, so it may be in use.
    async fn of(cluster: &ClusterArgs, data: &DataDir) -> Result<Self> {
        if cluster_of(cluster, data)?.is_none()
            && let Some(node) = Node::view(data).await?
        {
            return Ok(Self::Local(node.into()));
        }
        let client = super::client(cluster).map_err(|e| {
            if e.code() == codes::NO_CLUSTER {
                e.help("give --endpoint or --context, or the --data-dir of a `run`")
            } else {
                e
            }
        });
        Ok(Self::Cluster(client?.into()))
    }

    async fn list(&self, id: &PipelineId) -> Result<Vec<SavepointInfo>> {
        match self {
            Self::Cluster(client) => {
                Ok(client.savepoints(id).await?.into_iter().map(|one| one.value).collect())
            }
            Self::Local(node) => {
                conveyor_epoch::read(node.log.as_ref(), id).await.map_err(|e| e.in_pipeline(id))?;
                Ok(node
                    .store
                    .savepoints(id)
                    .await?
                    .iter()
                    .map(|one| SavepointInfo::of(&one.name, &one.manifest))
                    .collect())
            }
        }
    }

    async fn create(&self, id: &PipelineId, name: Option<&str>) -> Result<SavepointInfo> {
        match self {
            Self::Cluster(client) => Ok(client.create_savepoint(id, name).await?.value),
            Self::Local(node) => savepoint::create(node.log.as_ref(), &node.store, id, name, false).await,
        }
    }

    async fn delete(&self, id: &PipelineId, name: &str) -> Result<()> {
        match self {
            Self::Cluster(client) => client.delete_savepoint(id, name).await,
            Self::Local(node) => {
                node.store.delete_savepoint(id, &node.store.savepoint(id, name).await?.name).await
            }
        }
    }
}

pub(super) async fn run(global: &Global, command: &SavepointCommand) -> Result<()> {
    let (SavepointCommand::Create { of, .. }
    | SavepointCommand::List(of)
    | SavepointCommand::Delete { of, .. }) = command;
    let (id, home) = (of.one.pipeline.id(), Home::of(&of.one.cluster, &of.data).await?);
    let all = match command {
        SavepointCommand::Create { savepoint, .. } => vec![home.create(&id, savepoint.as_deref()).await?],
        SavepointCommand::List(_) => home.list(&id).await?,
        SavepointCommand::Delete { savepoint, .. } => {
            home.delete(&id, savepoint).await?;
            if !global.quiet {
                talk(format_args!("{id}: the savepoint {savepoint} is deleted"));
            }
            return Ok(());
        }
    };
    if of.one.output != Format::Text {
        return output::documents(all.iter().map(|one| json!(one)).collect(), of.one.output);
    }
    let row = |one: SavepointInfo| {
        [
            one.name,
            Watermark(one.at_us).to_string(),
            one.version.to_string(),
            one.epoch.to_string(),
            one.state_bytes.to_string(),
        ]
    };
    output::table(&["NAME", "TIME", "VERSION", "EPOCH", "STATE BYTES"], all.into_iter().map(row))
}

pub(super) async fn rollback(
    global: &Global,
    RollbackArgs { act, rewind: to, accept_state_loss, .. }: &RollbackArgs,
    registry: &Registry,
) -> Result<()> {
    let (id, request) =
        (act.pipeline.id(), request(to.savepoint.as_ref(), to.accept_duplicates, *accept_state_loss));
    let report = match Home::of(&act.cluster, &to.data).await? {
        Home::Cluster(client) => {
            client
                .rewind(
                    &id,
                    &request,
                    ChangeOptions { validate_only: act.validate_only, if_version: act.if_version },
                )
                .await?
                .value
        }
        Home::Local(view) => {
            let node = if act.validate_only { *view } else { Node::open(&to.data).await? };
            let mut report = restore(&node, registry, (&id, None), &request, act.validate_only).await?;
            report.effects.push("the next `run` does this; undo the edit in its manifest first".to_owned());
            report
        }
    };
    show(global, &id, &report, act.validate_only, act.output)
}

pub(super) async fn offsets(
    OffsetsArgs { of, to, source, yes }: &OffsetsArgs,
    registry: &Registry,
) -> Result<()> {
    let (id, mut request, mut positions) =
        (of.one.pipeline.id(), request(None, true, true), NewPositions::default());
    positions.to.clone_from(to);
    positions.source.clone_from(source);
    request.positions = Some(positions);
    let report = match Home::of(&of.one.cluster, &of.data).await? {
        Home::Cluster(client) => {
            client.rewind(&id, &request, ChangeOptions { validate_only: !yes, if_version: None }).await?.value
        }
        Home::Local(view) => {
            let node = if *yes { Node::open(&of.data).await? } else { *view };
            restore(&node, registry, (&id, None), &request, !yes).await?
        }
    };
    if of.one.output != Format::Text {
        return output::documents(vec![json!(report)], of.one.output);
    }
    let lines = report.missing_input.iter().chain(&report.duplicates).chain(&report.effects);
    lines.into_iter().try_for_each(|line| output::line(line))?;
    match yes {
        true => talk(format_args!("{id}: the offsets are set; `resume` or `run` continues there")),
        false => talk(format_args!("{id}: nothing was changed; `--yes` sets these offsets")),
    }
    Ok(())
}

pub(super) async fn apply(
    global: &Global,
    args: &ApplyArgs,
    from: &FromSavepoint,
    registry: &Registry,
) -> Result<(), Failure> {
    let wanted = ApplySet::of(manifests::with_objects(&args.files.files(args.named.clone()), registry)?.0);
    let Candidate { id, manifest, .. } = only(&wanted.pipelines)?;
    let (client, mut request) = (
        super::client(&args.cluster)?,
        request(from.from_savepoint.as_ref(), from.accept_duplicates, args.accept_state_loss),
    );
    request.manifest = Some(manifest.text.clone());
    let options = ChangeOptions { validate_only: args.validate_only, if_version: args.if_version };
    match client.rewind(id, &request, options).await {
        Ok(report) => show(global, id, &report, args.validate_only, args.output)?,
        Err(rejection) if rejection.error.code() == TOO_SLOW && is_restoring(&client, id).await => {
            talk(format_args!(
                "{id}: the router copies the state in the background; the pipeline starts after that"
            ));
        }
        Err(rejection) => return Err(manifest.locate(rejection)),
    }
    match args.wait {
        Some(within) => super::wait::applied(&client, id, within).await,
        None => Ok(()),
    }
}

async fn is_restoring(client: &Client, id: &PipelineId) -> bool {
    client.pipeline(id).await.is_ok_and(|now| super::wait::is_restoring(&now.value))
}

/// Restores the savepoint of `run --from-savepoint`, if that is given and is not the pipeline's last restore.
pub(super) async fn before_run(
    global: &Global,
    args: &RunArgs,
    from: &FromSavepoint,
    registry: &Registry,
) -> Result<(), Failure> {
    if from.from_savepoint.is_none() {
        return Ok(());
    }
    let loaded = manifests::load_in(&args.data, &args.files, registry, false).await?;
    let (plan, node) = (&only(&loaded.compiled)?.plan, Node::open(&args.data).await?);
    let mut request = request(from.from_savepoint.as_ref(), from.accept_duplicates, args.accept_state_loss);
    let documents = manifests::read_with_values(&args.files, registry)?;
    request.manifest = Some(documents.into_iter().map(|document| document.text).collect());
    let report = restore(&node, registry, (&plan.pipeline, Some(plan.clone())), &request, false)
        .await
        .map_err(super::with_flags)?;
    Ok(show(global, &plan.pipeline, &report, false, Format::Text)?)
}

/// `plan --from-savepoint`. What a restore would be refused for is shown as a warning.
pub(super) async fn plan(args: &PlanArgs, savepoint: &str, registry: &Registry) -> Result<(), Failure> {
    let mut request = request(Some(&savepoint.to_owned()), true, true);
    let (id, report) = if let Some(target) = context::target_unless(&args.data, &args.cluster)? {
        let wanted = ApplySet::of(manifests::with_objects(&args.files, registry)?.0);
        let Candidate { id, manifest, .. } = only(&wanted.pipelines)?;
        request.manifest = Some(manifest.text.clone());
        let options = ChangeOptions { validate_only: true, if_version: None };
        let report = Client::new(&target)?.rewind(id, &request, options).await;
        (id.clone(), report.map_err(|rejection| manifest.locate(rejection))?.value)
    } else {
        let node = Node::view(&args.data).await?.ok_or_else(|| {
            Error::bad_input(codes::NO_DATA_DIR, "there is no data directory with a savepoint")
                .in_split(args.data.data_dir.display())
                .help("give the --data-dir of a `run`, or --endpoint or --context")
        })?;
        let loaded = manifests::load_in(&args.data, &args.files, registry, false).await?;
        let plan = &only(&loaded.compiled)?.plan;
        let report = restore(&node, registry, (&plan.pipeline, Some(plan.clone())), &request, true).await?;
        (plan.pipeline.clone(), report)
    };
    if let Some(format) = args.output.documents() {
        return Ok(output::documents(vec![json!(report)], format)?);
    }
    output::line(&effects(&id, &report, true).join("\n"))?;
    show_warnings(&report);
    Ok(())
}

async fn restore(
    node: &Node,
    registry: &Registry,
    (id, plan): (&PipelineId, Option<Plan>),
    request: &RewindBody,
    validate_only: bool,
) -> Result<Rewound> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let checks = Checks::new(&node.store, Targets { registry, clock: &clock }, Caller::Run);
    if let Some(report) = checks.repeated_restore(node.log.as_ref(), id, request).await? {
        return Ok(report);
    }
    let mut restore = checks.restore(node.log.as_ref(), id, plan.clone(), request).await?;
    if validate_only {
        return Ok(restore.report);
    }
    let drained = match restore.must_drain(&checks).await? {
        true => drain(node, registry, &checks, &restore).await,
        false => Ok(()),
    };
    restore = restore.after_drain(&checks, node.log.as_ref(), plan, request, drained).await?;
    restore.apply(&checks, node.log.as_ref()).await?;
    Ok(restore.report)
}

/// Publishes all that a stopped pipeline has committed.
async fn drain(node: &Node, registry: &Registry, checks: &Checks<'_>, restore: &Restore) -> Result<()> {
    let (state, Some(stored)) = node.current(&restore.plan.pipeline).await? else { return Ok(()) };
    // A start would wait for it without end.
    if checks.has_dead_target(&state, &stored).await {
        return Err(Error::unavailable(codes::SAVEPOINT_REFUSED, "a target does not answer"));
    }
    let stop = CancellationToken::new();
    let mut draining = pin!(open_files::drain(node, registry, &stored, state.version, stop.clone()));
    if !restore.must_keep_rows() {
        match tokio::time::timeout(OPTIONAL_DRAIN, &mut draining).await {
            Ok(drained) => return drained,
            Err(_) => stop.cancel(),
        }
    }
    draining.await
}

fn request(savepoint: Option<&String>, accept_duplicates: bool, accept_state_loss: bool) -> RewindBody {
    let mut body = RewindBody::default();
    (body.savepoint, body.accept_duplicates, body.accept_state_loss) =
        (savepoint.cloned().unwrap_or_default(), accept_duplicates, accept_state_loss);
    body
}

fn only<T>(pipelines: &[T]) -> Result<&T> {
    pipelines.first().filter(|_| pipelines.len() == 1).ok_or_else(|| {
        Error::bad_input(
            codes::SAVEPOINT_REFUSED,
            format!("a savepoint is for one pipeline, and the manifests have {}", pipelines.len()),
        )
        .help("select one with --pipeline")
    })
}

fn show(
    global: &Global,
    id: &PipelineId,
    report: &Rewound,
    validate_only: bool,
    format: Format,
) -> Result<()> {
    if format != Format::Text {
        return output::documents(vec![json!(report)], format);
    }
    if !global.quiet {
        effects(id, report, validate_only).iter().for_each(talk);
    }
    show_warnings(report);
    Ok(())
}

/// The lines that say what a restore does.
fn effects(id: &PipelineId, report: &Rewound, validate_only: bool) -> Vec<String> {
    let SavepointInfo { name, at_us, .. } = &report.savepoint;
    if report.is_repeated {
        let again = format!("`conveyorctl rollback {id} --savepoint {name}` returns to it again");
        return vec![format!(
            "{id}: it has already continued from the savepoint {name}, so nothing is restored; {again}"
        )];
    }
    let dry = if validate_only { " (nothing was changed)" } else { "" };
    let first = format!(
        "{id}: version {} continues from the savepoint {name} of {}{dry}",
        report.version,
        Watermark(*at_us)
    );
    [first].into_iter().chain(report.effects.iter().map(|effect| format!("  {effect}"))).collect()
}

fn show_warnings(report: &Rewound) {
    for what in report.duplicates.iter().chain(&report.missing_input) {
        talk(format_args!("  warning: {what}"));
    }
}
