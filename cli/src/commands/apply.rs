//! `apply`: creates or updates a cluster's pipelines from manifests.

use conveyor_api::client::{ChangeOptions, ManifestOrigin as _, Typed};
use conveyor_api::open::{AppliedPipeline, Open};
use conveyor_api::views::ApplyBody;
use conveyor_model::connector::Registry;
use conveyor_model::log::Phase;
use conveyor_model::{Error, PipelineId};
use tokio::time::Instant;

use super::plan_file::{ApplySet, Candidate};
use super::wait::Until;
use crate::args::{ApplyArgs, Format, Global};
use crate::cluster::Client;
use crate::codes;
use crate::manifests::{self, Failure};
use crate::output::{self, talk};

/// Applies all pipelines, continuing after a failure, and returns the first error.
pub(super) async fn run(global: &Global, args: &ApplyArgs, registry: &Registry) -> Result<(), Failure> {
    let wanted = match args.named.as_slice() {
        [path] if args.files.files.is_empty() && ApplySet::is_in(path) => {
            if args.files.pipeline.is_some() || args.files.namespace.is_some() {
                let why = "a saved plan is applied as a whole, so `--pipeline` and `--namespace` cannot be used with it";
                return Err(Error::bad_input(codes::APPLY_FLAGS, why)
                    .in_split(path.display())
                    .help("plan only that pipeline")
                    .into());
            }
            ApplySet::read(path, registry)?
        }
        // Find errors that need no source access here, before using the network.
        named => ApplySet::of(manifests::checked(&args.files.files(named.to_vec()), registry)?),
    };
    let client = super::client(&args.cluster)?;
    let (mut documents, mut applied, mut first) = (Vec::new(), Vec::new(), None);
    let mut warnings = wanted.warnings;
    for pipeline in &wanted.pipelines {
        match apply(&client, args, pipeline).await {
            Ok(done) => {
                if args.output == Format::Text && !global.quiet {
                    talk(outcome(&pipeline.id, &done, args));
                }
                warnings.extend(pipeline.manifest.relevant_warnings(&done.warnings));
                documents.push(done.json);
                applied.push(pipeline.id.clone());
            }
            Err(failure) if first.is_none() => first = Some(failure),
            Err(failure) => drop(super::report(global, failure)),
        }
    }
    if !global.quiet {
        manifests::show_warnings(&warnings);
    }
    if let Some(within) = args.wait {
        // All were applied first, so they start concurrently.
        let end = Instant::now() + within;
        for id in applied {
            let left = end.saturating_duration_since(Instant::now());
            match super::wait::wait(&client, &id, Until::Done, left).await {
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

async fn apply(
    client: &Client,
    args: &ApplyArgs,
    wanted: &Candidate,
) -> Result<Typed<AppliedPipeline>, Failure> {
    let Candidate { id, manifest, seen } = wanted;
    let body = ApplyBody {
        manifest: manifest.text.clone(),
        accept_state_loss: args.accept_state_loss,
        reset: args.reset,
        plan_sha256: seen.as_ref().map(|seen| seen.plan_sha256.clone()),
    };
    let if_version = seen.as_ref().map(|seen| seen.from_version).or(args.if_version);
    let done = client.apply(id, &body, ChangeOptions { validate_only: args.validate_only, if_version }).await;
    done.map_err(|rejection| match manifest.locate(rejection) {
        Failure::Error(error) => super::with_flags(error).in_pipeline(id).into(),
        found => found,
    })
}

fn outcome(id: &PipelineId, done: &AppliedPipeline, args: &ApplyArgs) -> String {
    let dry = args.validate_only;
    let would = if dry { " (nothing was changed)" } else { "" };
    let (version, from) = (done.version, done.from_version);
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
    format!("{id}: version {version}{would}: {}{note}", super::plan::counts(done))
}
