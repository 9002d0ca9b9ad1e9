//! `apply`: makes or changes the pipelines of a cluster as manifests say.

use conveyor_model::connector::Registry;
use conveyor_model::{Error, PipelineId};
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::saved::{Candidate, Saved};
use super::wait::Until;
use crate::args::{ApplyArgs, Format, Global};
use crate::cluster::Client;
use crate::manifests::{self, Failure};
use crate::output::{self, talk};

/// Applies all pipelines; one that fails does not keep the others back, and the first failure is the outcome.
pub(super) async fn run(global: &Global, args: &ApplyArgs, registry: &Registry) -> Result<(), Failure> {
    let wanted = match args.named.as_slice() {
        [path] if args.files.files.is_empty() && Saved::is_in(path) => {
            if args.files.pipeline.is_some() || args.files.namespace.is_some() {
                let why = "a plan is applied whole, so `--pipeline` and `--namespace` do not go with it";
                return Err(Error::bad_input("apply-flags", why)
                    .in_split(path.display())
                    .help("plan that pipeline alone")
                    .into());
            }
            Saved::read(path, registry)?
        }
        // Mistakes that need no look at the sources are found here, before any network.
        named => Saved::of(manifests::checked(&args.files.files(named.to_vec()), registry)?),
    };
    let client = super::client(&args.cluster)?;
    let (mut documents, mut applied, mut first) = (Vec::new(), Vec::new(), None);
    let mut warnings = wanted.warnings;
    for pipeline in &wanted.pipelines {
        match one(&client, args, pipeline).await {
            Ok(done) => {
                if args.output == Format::Text && !global.quiet {
                    talk(sentence(&pipeline.id, &done, args));
                }
                warnings.extend(pipeline.manifest.warnings(&done));
                documents.push(done);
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
        // All were applied before, so they have come up side by side.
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

async fn one(client: &Client, args: &ApplyArgs, wanted: &Candidate) -> Result<Value, Failure> {
    let Candidate { id, manifest, seen } = wanted;
    let mut body =
        json!({"manifest": manifest.text, "acceptStateLoss": args.accept_state_loss, "reset": args.reset});
    if let Some(seen) = seen {
        body["planSha256"] = json!(seen.sha256);
    }
    let expect = seen.as_ref().map(|seen| seen.version).or(args.if_version);
    let query = if args.validate_only { "?validate_only=true" } else { "" };
    let path = format!("{}{query}", super::pipeline_path(id));
    let done = client.send_manifest(Method::PUT, &path, &body, expect, manifest).await;
    done.map(|reply| reply.body).map_err(|failure| match failure {
        Failure::Error(error) => super::with_flags(error).in_pipeline(id).into(),
        found => found,
    })
}

fn sentence(id: &PipelineId, done: &Value, args: &ApplyArgs) -> String {
    let dry = args.validate_only;
    let count = |name: &str| done["changes"][name].as_u64().unwrap_or_default();
    let would = if dry { " (nothing was changed)" } else { "" };
    let version = done["version"].as_u64().unwrap_or_default();
    let from = done["fromVersion"].as_u64().unwrap_or_default();
    let stands = match done["phase"].as_str() {
        Some("paused" | "draining") => format!("; it stays paused until `conveyorctl resume {id}`"),
        Some("finished") if version == from => {
            format!("; it has finished, and `conveyorctl resume {id}` reads what is new since")
        }
        _ => String::new(),
    };
    if version == from && !dry {
        if args.reset {
            return format!("{id}: version {version} begins again{stands}");
        }
        return format!("{id}: unchanged, version {version}{stands}");
    }
    format!(
        "{id}: version {version}{would}: {} to add, {} to change, {} to destroy{stands}",
        count("toAdd"),
        count("toChange"),
        count("toDestroy")
    )
}
