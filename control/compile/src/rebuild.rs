//! Decides before each start of a rebuild whether it continues an interrupted run or starts from the beginning (ADR 46).

use conveyor_model::connector::Registry;
use conveyor_model::log::{Command, Log, Outcome, Phase, PipelineState};
use conveyor_model::manifest::{Manifest, Manifests};
use conveyor_model::plan::{Mode, Plan, SourcePlan};
use conveyor_model::rebuild::{can_take_back, is_rebuild};
use conveyor_model::runs::is_stateless;
use conveyor_model::source::{InputFiles, InputListing, Sampling};
use conveyor_model::state::StateStore as _;
use conveyor_model::transform::RemoteStep;
use conveyor_model::{Error, Kind, Result};
use conveyor_store::Store;

use crate::answer::{Answer, ask, if_usable};
use crate::codes;
use crate::targets::Targets;

/// Resets a rebuild unless it can continue, and returns whether it starts from the beginning. For a new run of any job, it records the time for `now()`,
/// and may retain the end of the last run.
///
/// # Errors
/// Those of the log and the store.
pub async fn prepare_start(
    log: &dyn Log,
    store: &Store,
    targets: Targets<'_>,
    plan: &Plan,
    version: u64,
) -> Result<bool> {
    let starts_over = start_over(log, store, targets, plan, version).await?;
    if plan.mode == Mode::Job && !is_rebuild(plan) {
        save_run_end(store, targets.registry, &conveyor_epoch::read(log, &plan.pipeline).await?, plan)
            .await?;
    }
    if plan.facts.uses_run_start {
        let id = &plan.pipeline;
        let state = conveyor_epoch::read(log, &plan.pipeline).await?;
        let resumes =
            interrupted(store, &state, plan).await?.is_some_and(|last| last.plan_version == version);
        if !resumes || store.run_start(id).await?.is_none() {
            store.put_run_start(id, targets.clock.wall_us()).await?;
        }
    }
    Ok(starts_over)
}

/// Before a run of an incremental job, retains the end of the last one if the correction of a file could return to it. The state of such a job is only its record of files.
async fn save_run_end(store: &Store, registry: &Registry, state: &PipelineState, plan: &Plan) -> Result<()> {
    let reads_files = plan.sources().any(|(_, source)| {
        registry.sources.get(source.connector.as_str()).is_some_and(|connector| {
            connector.descriptor().abilities.files.is_some() && !connector.may_repeat_rows(&source.config)
        })
    });
    let is_useful = reads_files && is_stateless(plan) && can_take_back(plan, registry);
    let Some(committed) = state.committed.as_ref().filter(|_| is_useful && state.is_settled()) else {
        return Ok(());
    };
    // The start reports a damaged checkpoint.
    let saved = async {
        let last = store.read(&plan.pipeline, &committed.manifest).await?;
        if last.finished {
            store.save_run_end(&plan.pipeline, &committed.manifest, &last).await
        } else {
            Ok(())
        }
    };
    if_usable(saved.await).map(drop)
}

async fn start_over(
    log: &dyn Log,
    store: &Store,
    targets: Targets<'_>,
    plan: &Plan,
    version: u64,
) -> Result<bool> {
    if !is_rebuild(plan) {
        return Ok(false);
    }
    let id = &plan.pipeline;
    let state = conveyor_epoch::read(log, id).await?;
    // Such a start only pauses the pipeline.
    if state.phase == Phase::Draining {
        return Ok(false);
    }
    // A folder keeps its own record of the input, which may be all that the next run has.
    let last = match writes_single_files(plan, targets.registry) {
        true => Some(store.input_files(id).await?),
        false => None,
    };
    let input =
        list_input(plan, targets.registry, last.as_ref().map_or(Sampling::All, Sampling::Changed)).await;
    if state.committed.is_some() {
        if let Some(input) = &input.version
            && let Some(checkpoint) = interrupted(store, &state, plan).await?
            && checkpoint.plan_version == version
            && store.has_input_version(id, input).await?
            && sinks_can_resume(targets, plan, &state, &checkpoint).await
        {
            return Ok(false);
        }
        let expect = state.incarnation;
        let at_us = targets.clock.wall_us();
        let reset = Command::Reset { pipeline: id.clone(), expect, expect_version: Some(version), at_us };
        if let Outcome::Refused(why) = log.propose(reset).await? {
            return Err(Error::fenced(codes::STALE_PLAN, "the pipeline was changed or started meanwhile")
                .because(why)
                .help("start it again"));
        }
    }
    // After the reset, so that an earlier checkpoint is never taken for one of this input.
    store.put_input_version(id, input.version).await?;
    let sinks = Vec::from_iter(plan.sinks().map(|(_, sink)| sink.name.as_str()));
    store.put_input_files(id, input.files, &sinks).await.map(|()| true)
}

/// The last checkpoint, unless it ends a run or is damaged. A run that was interrupted while it published is done again.
pub(crate) async fn interrupted(
    store: &Store,
    state: &PipelineState,
    plan: &Plan,
) -> Result<Option<Manifest>> {
    let Some(committed) = &state.committed else { return Ok(None) };
    match store.read(&plan.pipeline, &committed.manifest).await {
        Err(error) if error.kind() == Kind::Corrupt => Ok(None),
        read => Ok(Some(read?).filter(|checkpoint| !checkpoint.finished)),
    }
}

fn writes_single_files(plan: &Plan, registry: &Registry) -> bool {
    plan.sinks().all(|(node, sink)| {
        let connector = registry.sinks.get(sink.connector.as_str());
        connector
            .and_then(|of| of.output_info(&sink.config, &node.schema, plan.mode).product)
            .is_some_and(|of| of.only)
    })
}

/// The files of all sources, and one version for all sources and lookups. Users' code has no version.
async fn list_input(plan: &Plan, registry: &Registry, sampling: Sampling<'_>) -> InputListing {
    let mut files = InputFiles::default();
    let mut versions = Vec::new();
    // A table has a source for each scan.
    let mut listed: Vec<(&SourcePlan, Option<String>)> = Vec::new();
    for (_, source) in plan.sources() {
        let is_same =
            |other: &SourcePlan| (&other.connector, &other.config) == (&source.connector, &source.config);
        if let Some((_, version)) = listed.iter().find(|(other, _)| is_same(other)) {
            versions.push(version.clone());
            continue;
        }
        let listing = listing_of(registry, &source.connector, &source.config, sampling).await;
        listed.push((source, listing.version.clone()));
        versions.push(listing.version);
        // A frame has a new path in each run.
        if !plan.facts.reads_frames {
            files.merge(listing.files);
        }
    }
    for lookup in plan.lookups.values() {
        versions.push(listing_of(registry, &lookup.connector, &lookup.config, sampling).await.version);
    }
    let mut steps = plan.nodes.iter().flat_map(|node| &node.steps);
    let has_users_code = steps.any(|step| step.op.keyword() == RemoteStep::KEYWORD);
    let versions = versions.into_iter().collect::<Option<Vec<_>>>().filter(|_| !has_users_code);
    InputListing::new(versions.map(|versions| versions.join("\n")), files)
}

async fn listing_of(
    registry: &Registry,
    connector: &str,
    config: &serde_json::Value,
    sampling: Sampling<'_>,
) -> InputListing {
    match registry.sources.get(connector) {
        Some(connector) => connector.input_listing(config, sampling).await,
        None => InputListing::default(),
    }
}

async fn sinks_can_resume(
    targets: Targets<'_>,
    plan: &Plan,
    state: &PipelineState,
    checkpoint: &Manifest,
) -> bool {
    for (node, sink) in plan.sinks() {
        let question = async {
            let mut committer = targets.open(plan, (node, sink), state).await?;
            match committer.as_rebuildable() {
                Some(target) => target.can_resume(&checkpoint.staged(&node.name)).await,
                None => Ok(false),
            }
        };
        match ask(None, question).await {
            Answer::Given(true) => {}
            // Starting from the beginning costs only time.
            Answer::Given(false) | Answer::Missing(_) => return false,
        }
    }
    true
}
