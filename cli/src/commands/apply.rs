//! `apply`: creates or updates a cluster's pipelines and stored objects from manifests.

use std::collections::BTreeSet;
use std::time::Duration;

use conveyor_api::apply::{ApplyAllBody, ExpectedPlan};
use conveyor_api::client::{ChangeOptions, ManifestOrigin as _, Typed};
use conveyor_api::open::{AppliedPipeline, Open};
use conveyor_api::views::ApplyBody;
use conveyor_compile::start::RUN_UNFINISHED;
use conveyor_model::codes::STALE_PLAN;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::connector::Registry;
use conveyor_model::log::Phase;
use conveyor_model::{Error, PipelineId};
use conveyor_planner::Diagnostic;
use serde_json::Value;
use tokio::time::Instant;

use super::objects;
use super::plan_file::{ApplySet, Candidate};
use crate::args::{ApplyArgs, Format, Global};
use crate::cluster::Client;
use crate::codes;
use crate::manifests::{self, Bundle, Failure, ObjectTexts};
use crate::output::{self, talk};

/// The time between two attempts to apply a manifest that waits for another run.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Applies all pipelines or none.
pub(super) async fn run(global: &Global, args: &ApplyArgs, registry: &Registry) -> Result<(), Failure> {
    let (wanted, texts) = match args.named.as_slice() {
        [path] if args.files.files.is_empty() && ApplySet::is_in(path) => {
            if args.files.pipeline.is_some() || args.files.namespace.is_some() {
                let why = "a saved plan is applied as a whole, so `--pipeline` and `--namespace` cannot be used with it";
                return Err(Error::bad_input(codes::APPLY_FLAGS, why)
                    .in_split(path.display())
                    .help("plan only that pipeline")
                    .into());
            }
            args.files.values.refuse_for("a saved plan")?;
            (ApplySet::read(path, registry)?, ObjectTexts::default())
        }
        // Find errors that need no source access here, before using the network.
        named => {
            let (checked, texts) = manifests::with_objects(&args.files.files(named.to_vec()), registry)?;
            (ApplySet::of(checked), texts)
        }
    };
    let client = super::client(&args.cluster)?;
    let done = match apply_together(global, args, &wanted, &texts).await.transpose() {
        Some(done) => done,
        None => apply_in_turn(global, args, &wanted, &texts).await,
    };
    let (Done { documents, applied, mut warnings }, mut first) = match done {
        Ok(done) => (done, None),
        Err(failure) => (Done::default(), Some(failure)),
    };
    warnings.splice(0..0, wanted.warnings);
    if !global.quiet {
        manifests::show_warnings(&warnings);
    }
    if let Some(within) = args.wait {
        // All were applied first, so they start concurrently.
        let end = Instant::now() + within;
        for (id, version) in applied {
            let left = end.saturating_duration_since(Instant::now());
            match super::wait::run(&client, &id, version, left).await {
                Ok(()) => {}
                Err(failure) if first.is_none() => first = Some(failure),
                Err(failure) => drop(super::report(global, failure)),
            }
        }
    }
    if args.output != Format::Text {
        output::documents(documents, args.output)?;
    }
    first.map_or(Ok(()), Err)
}

/// What has been applied so far.
#[derive(Default)]
struct Done {
    documents: Vec<Value>,
    /// Each with its version.
    applied: Vec<(PipelineId, u64)>,
    warnings: Vec<Diagnostic>,
}

impl Done {
    fn add(&mut self, global: &Global, args: &ApplyArgs, manifest: &Bundle, pipeline: &AppliedPipeline) {
        let id = PipelineId::new(&pipeline.namespace, &pipeline.name);
        if args.output == Format::Text && !global.quiet {
            talk(outcome(&id, pipeline, args));
        }
        self.warnings.extend(manifest.relevant_warnings(&pipeline.warnings));
        self.applied.push((id, pipeline.version));
    }
}

/// Applies several pipelines and their stored objects as one change. `None` for fewer, or if the server cannot do that.
async fn apply_together(
    global: &Global,
    args: &ApplyArgs,
    wanted: &ApplySet,
    texts: &ObjectTexts,
) -> Result<Option<Done>, Failure> {
    if wanted.pipelines.len() < 2 {
        return Ok(None);
    }
    let manifest = Bundle::of(wanted.parts.iter().chain(texts.values()).collect::<BTreeSet<_>>());
    let mut body = ApplyAllBody::default();
    (body.manifest, body.accept_state_loss, body.reset) =
        (manifest.text.clone(), args.accept_state_loss, args.reset);
    body.expect.extend(wanted.pipelines.iter().filter_map(|Candidate { id, seen, .. }| {
        let version = seen.as_ref().map(|seen| seen.from_version).or(args.if_version)?;
        Some(ExpectedPlan::new(id.clone(), version, seen.as_ref().map(|seen| seen.plan_sha256.clone())))
    }));
    let answer = super::client(&args.cluster)?.apply_all(&body, args.validate_only).await;
    let stored = match answer.map_err(|rejection| manifest.locate(rejection)) {
        // `run` takes one pipeline at a time.
        Err(Failure::Error(error)) if error.code() == codes::NOT_A_CLUSTER => return Ok(None),
        Err(Failure::Error(error)) => return Err(super::with_flags(error).into()),
        answer => answer?,
    };
    let (talks, mut done) = (args.output == Format::Text && !global.quiet, Done::default());
    stored.objects.iter().filter(|_| talks).for_each(|one| talk(objects::outcome(one, args.validate_only)));
    stored.pipelines.iter().for_each(|pipeline| done.add(global, args, &manifest, pipeline));
    // The pipelines of the manifests come before other users of their objects.
    done.documents.extend((0..wanted.pipelines.len()).map(|at| stored.json["pipelines"][at].clone()));
    done.documents
        .cold_sort_by_key(|one| ["namespace", "name"].map(|key| one[key].as_str().map(str::to_owned)));
    Ok(Some(done))
}

/// Applies pipelines one by one, after the server has validated all of them.
async fn apply_in_turn(
    global: &Global,
    args: &ApplyArgs,
    wanted: &ApplySet,
    texts: &ObjectTexts,
) -> Result<Done, Failure> {
    let client = super::client(&args.cluster)?;
    let mut done = apply_objects(global, args, wanted, texts).await?;
    if wanted.pipelines.len() > 1 && !args.validate_only {
        for pipeline in &wanted.pipelines {
            apply(&client, args, pipeline, true, None).await?;
        }
    }
    for pipeline in &wanted.pipelines {
        let may_queue = !args.validate_only && args.if_version.is_none() && !args.files.values.is_empty();
        let applied = match args.wait.filter(|_| may_queue) {
            Some(within) => apply_after_other_runs(global, &client, args, pipeline, within).await?,
            None => apply(&client, args, pipeline, args.validate_only, None).await?,
        };
        done.add(global, args, &pipeline.manifest, &applied);
        done.documents.push(applied.json);
    }
    Ok(done)
}

/// Stores the objects of manifests without pipelines. With pipelines, updates stored objects first where applying the pipelines one by one
/// would not: objects that none of them uses, and objects that have to change together with several of them.
async fn apply_objects(
    global: &Global,
    args: &ApplyArgs,
    wanted: &ApplySet,
    texts: &ObjectTexts,
) -> Result<Done, Failure> {
    let client = super::client(&args.cluster)?;
    let (alone, mut done) = (wanted.pipelines.is_empty(), Done::default());
    if alone && args.reset {
        let why = "--reset applies to pipelines, and the manifests contain none";
        return Err(Error::bad_input(codes::APPLY_FLAGS, why).help("apply the pipeline with --reset").into());
    }
    if !alone {
        let shared =
            texts.iter().filter(|(_, text)| wanted.pipelines.len() > 1 || !wanted.parts.contains(*text));
        let shared: Vec<_> = shared.map(|(key, _)| key.clone()).collect();
        let one_by_one = args.reset || args.if_version.is_some() || shared.is_empty();
        if one_by_one || !objects::any_is_stored(&client, &shared).await? {
            return Ok(done);
        }
    }
    let manifest = Bundle::of(wanted.parts.iter().chain(texts.values()).collect::<BTreeSet<_>>());
    let options = ChangeOptions { validate_only: args.validate_only, if_version: args.if_version };
    let stored = objects::apply(&client, &manifest, args.accept_state_loss, options).await?;
    let talks = args.output == Format::Text && !global.quiet;
    stored.objects.iter().filter(|_| talks).for_each(|one| talk(objects::outcome(one, args.validate_only)));
    stored.pipelines.iter().for_each(|pipeline| done.add(global, args, &manifest, pipeline));
    if alone {
        done.warnings.extend(manifest.relevant_warnings(&stored.warnings));
        done.documents.push(stored.json);
    }
    Ok(done)
}

/// Applies a manifest once no run with other values is under way, so that overlapping commands of a scheduler all get their output.
async fn apply_after_other_runs(
    global: &Global,
    client: &Client,
    args: &ApplyArgs,
    wanted: &Candidate,
    within: Duration,
) -> Result<Typed<AppliedPipeline>, Failure> {
    let (id, end, mut has_told) = (&wanted.id, Instant::now() + within, global.quiet);
    loop {
        let seen = client.pipeline(id).await.ok().map(|now| now.value);
        let is_active = seen.as_ref().is_some_and(|now| {
            matches!(now.phase, Open::Known(Phase::Pending | Phase::Running | Phase::Degraded))
        });
        let is_taken = is_active
            && client.plan(id).await.is_ok_and(|plan| plan.is_job())
            && apply(client, args, wanted, true, None)
                .await?
                .warnings
                .iter()
                .any(|one| one.code == RUN_UNFINISHED);
        if !is_taken {
            match apply(client, args, wanted, false, Some(seen.map_or(0, |now| now.version))).await {
                Err(Failure::Error(error)) if error.code() == STALE_PLAN && Instant::now() < end => {}
                done => return done,
            }
        } else if Instant::now() > end {
            let why = "a run with other values has not finished in time, so this one has not started";
            let help = "repeat the command later; without --wait, it replaces that run";
            return Err(Error::runtime(codes::NOT_THERE_YET, why).in_pipeline(id).help(help).into());
        } else if !std::mem::replace(&mut has_told, true) {
            talk(format_args!("{id}: waiting for a run with other values"));
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// `expect` is the version to replace, unless the command names one.
async fn apply(
    client: &Client,
    args: &ApplyArgs,
    wanted: &Candidate,
    validate_only: bool,
    expect: Option<u64>,
) -> Result<Typed<AppliedPipeline>, Failure> {
    let Candidate { id, manifest, seen } = wanted;
    let body = ApplyBody {
        manifest: manifest.text.clone(),
        accept_state_loss: args.accept_state_loss,
        reset: args.reset,
        plan_sha256: seen.as_ref().map(|seen| seen.plan_sha256.clone()),
    };
    let if_version = seen.as_ref().map(|seen| seen.from_version).or(args.if_version).or(expect);
    let done = client.apply(id, &body, ChangeOptions { validate_only, if_version }).await;
    done.map_err(|rejection| match manifest.locate(rejection) {
        Failure::Error(error) => super::with_flags(error).in_pipeline(id).into(),
        found => found,
    })
}

fn outcome(id: &PipelineId, done: &AppliedPipeline, args: &ApplyArgs) -> String {
    let dry = args.validate_only;
    let would = if dry { " (nothing was changed)" } else { "" };
    let (version, from) = (done.version, done.from_version);
    if let Some(waits) = &done.waiting {
        let stays =
            if version > 0 { format!(", and version {version} stays its plan") } else { String::new() };
        return format!("{id}: accepted{would}{stays}; {}", waits.reason);
    }
    let note = match done.phase {
        Some(Open::Known(Phase::Paused | Phase::Draining)) => {
            format!("; it stays paused until `conveyorctl resume {id}`")
        }
        Some(Open::Known(Phase::Finished)) if version == from => {
            format!("; it has finished, and `conveyorctl resume {id}` reads what is new since")
        }
        _ => String::new(),
    };
    if version == from && !dry {
        if args.reset {
            return format!("{id}: version {version} begins again{note}");
        }
        return format!("{id}: unchanged, version {version}{note}");
    }
    let changed =
        done.changes.state.iter().filter(|s| !args.reset && s.kind == "step" && !s.reason.is_empty());
    let warnings: String = changed.map(|s| format!("\nwarning: {id}: {}: {}", s.what, s.reason)).collect();
    format!("{id}: version {version}{would}: {}{note}{warnings}", super::plan::counts(done))
}
