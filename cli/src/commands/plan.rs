//! `plan`: what would run, and what happens to state.

mod next_run;

use std::collections::BTreeSet;
use std::sync::Arc;

use conveyor_api::client::{ChangeOptions, ManifestOrigin as _, Typed};
use conveyor_api::open::{AppliedPipeline, ObjectChange, Open};
use conveyor_api::removals::Removal;
use conveyor_api::views::{ApplyBody, ChangeAction, Changes, PlanBody};
use conveyor_compile::migration::Accept;
use conveyor_compile::start::{Caller, Checks};
use conveyor_compile::targets::Targets;

use conveyor_engine::SystemClock;
use conveyor_model::connector::Registry;
use conveyor_model::plan::Plan;
use conveyor_model::{Clock, Error, PipelineId};
use conveyor_store::Store;
use serde_json::{Value, json};

use self::next_run::Progress;
use super::plan_file::ApplySet;
use crate::args::embedding::Embedding;
use crate::args::{Global, PlanArgs, PlanFormat};
use crate::cluster::{Client, context};
use crate::machine::{self, Machine};
use crate::manifests::{self, Bundle, Failure};
use crate::node::{DataDirectory as _, Node};
use crate::{codes, exit, output, probes};

/// Shows plans. With `--detailed-exitcode`: 0 nothing to do, 1 error, 2 changes.
pub(super) async fn run(global: &Global, args: &PlanArgs, more: &Embedding, registry: &Registry) -> u8 {
    let shown = async {
        let changes = show(args, more, registry).await?;
        if args.check {
            check(args, registry).await?;
        }
        Ok(changes)
    };
    match shown.await {
        Ok(changes) if args.detailed_exitcode && changes => exit::CHANGES,
        Ok(_) => exit::OK,
        Err(failure) => {
            let code = super::report(global, failure);
            if args.detailed_exitcode { 1 } else { code }
        }
    }
}

/// Tests the connections. Results are printed with the plan, unless that is machine-readable.
async fn check(args: &PlanArgs, registry: &Registry) -> Result<(), Failure> {
    let loaded = manifests::load(&args.files, registry, true).await?;
    let tried = probes::try_all(&loaded, registry).await;
    match args.output.documents() {
        None => probes::show(&tried)?,
        Some(_) => tried.iter().for_each(|one| output::talk(probes::line(one))),
    }
    probes::conclude(tried)
}

/// What a cluster would change.
async fn remote(client: &Client, args: &PlanArgs, reset: bool, registry: &Registry) -> Result<bool, Failure> {
    if args.files.parallelism.is_some() {
        let why = "--parallelism applies to pipelines that run in this process: a cluster's routers have their own setting";
        return Err(Error::bad_input(codes::PLAN_PARALLELISM, why)
            .help("leave it out, or set `parallelism` in the manifest")
            .into());
    }
    let documents = super::instances::read(client, &args.files, registry).await?;
    let (checked, objects) = manifests::objects_of(&documents, &args.files, registry)?;
    if checked.pipelines.is_empty() {
        return stored(client, args, &Bundle::of(objects.values())).await;
    }
    let own: Vec<_> = checked.pipelines.keys().cloned().collect();
    // Objects shared by several pipelines are sent once.
    let pipelines = checked.pipelines;
    let manifest = Bundle::of(pipelines.values().flatten().collect::<BTreeSet<_>>());
    let planned = if reset {
        let mut all = Vec::new();
        for (id, parts) in &pipelines {
            all.push(remote_reset(client, id, &Bundle::of(parts)).await?);
        }
        all
    } else {
        let body = PlanBody { manifest: manifest.text.clone() };
        client.dry_run(&body).await.map_err(|rejection| manifest.locate(rejection))?
    };
    if let Some(path) = &args.out {
        ApplySet::write(path, &manifest.text, &planned, &own)?;
    }
    let (mut changes, mut warnings) = (false, checked.unused);
    for one in &planned {
        warnings.extend(manifest.relevant_warnings(&one.warnings));
        changes |= show_remote(one, args)?;
    }
    if let Some(format) = args.output.documents() {
        output::documents(planned.into_iter().map(|one| one.json).collect(), format)?;
    }
    manifests::show_warnings(&warnings);
    Ok(changes)
}

/// Validates a reset of one pipeline. A loss of state is shown, not refused.
async fn remote_reset(
    client: &Client,
    id: &PipelineId,
    manifest: &Bundle,
) -> Result<Typed<AppliedPipeline>, Failure> {
    let body = ApplyBody {
        manifest: manifest.text.clone(),
        accept_state_loss: true,
        reset: true,
        plan_sha256: None,
    };
    let options = ChangeOptions { validate_only: true, if_version: None };
    client.apply(id, &body, options).await.map_err(|rejection| manifest.locate(rejection))
}

/// What the next run in this process may remove.
async fn removals(
    node: Option<&Node>,
    plan: &Plan,
    reset: bool,
    args: &PlanArgs,
    registry: &Registry,
) -> Result<Vec<Removal>, Error> {
    let (state, old) = match node {
        Some(node) => node.known(plan, reset).await?,
        None => Default::default(),
    };
    let store = match node {
        Some(node) => node.store.clone(),
        None => Arc::new(Store::open_existing(args.data.store_place()?)?),
    };
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let checks = Checks::new(&store, Targets { registry, clock: &clock }, Caller::Run);
    checks.removals(&state, old.as_ref(), plan, Accept { reset, state_loss: false }).await
}

/// What a cluster would change for manifests without pipelines.
async fn stored(client: &Client, args: &PlanArgs, manifest: &Bundle) -> Result<bool, Failure> {
    if args.out.is_some() {
        return Err(Error::bad_input(
            codes::PLAN_OUT,
            "--out saves plans of pipelines, and the manifests contain none",
        )
        .help("leave it out")
        .into());
    }
    // A loss of state is shown, not refused.
    let options = ChangeOptions { validate_only: true, if_version: None };
    let planned = super::objects::apply(client, manifest, true, options).await?;
    let mut changes = planned.objects.iter().any(|object| object.version != object.from_version);
    let mut warnings = manifest.relevant_warnings(&planned.warnings);
    for object in planned.objects.iter().filter(|_| args.output.documents().is_none()) {
        output::line(&super::objects::outcome(object, true))?;
    }
    for one in &planned.pipelines {
        warnings.extend(manifest.relevant_warnings(&one.warnings));
        changes |= show_remote(one, args)?;
    }
    if let Some(format) = args.output.documents() {
        output::documents(vec![planned.json], format)?;
    }
    manifests::show_warnings(&warnings);
    Ok(changes)
}

/// Shows a router's plan if the output is text. Returns whether the pipeline would change.
fn show_remote(one: &AppliedPipeline, args: &PlanArgs) -> Result<bool, Failure> {
    let is_text = args.output.documents().is_none();
    if let Some(waits) = one.waiting.as_ref().filter(|_| is_text) {
        output::line(&format!("{}/{}: no plan yet; {}", one.namespace, one.name, waits.reason))?;
    } else if is_text {
        let summarized = args.output == PlanFormat::Text && !one.summary.is_empty();
        output::line(if summarized { &one.summary } else { &one.explanation }.trim_end())?;
        output::line("")?;
        one.changes.objects.iter().try_for_each(|object| output::line(&change(object)))?;
        for state in &one.changes.state {
            let why = if state.reason.is_empty() { String::new() } else { format!(" ({})", state.reason) };
            output::line(&format!("  state: {}: {}{why}", state.what, state.verdict))?;
        }
        output::line(&counts(one))?;
    }
    Ok(one.waiting.is_some() || !one.changes.objects.is_empty())
}

/// `1 to add, 0 to change, 0 to destroy`.
pub(super) fn counts(planned: &AppliedPipeline) -> String {
    let Changes { to_add, to_change, to_destroy, .. } = planned.changes;
    format!("{to_add} to add, {to_change} to change, {to_destroy} to destroy")
}

/// One changed object, `~ sink late`, and each of its fields before and after.
fn change(object: &ObjectChange) -> String {
    let sign = match object.action {
        Open::Known(ChangeAction::Add) => "+",
        Open::Known(ChangeAction::Change) => "~",
        Open::Known(ChangeAction::Destroy) => "-",
        Open::Known(ChangeAction::Replace) | Open::Unknown(_) => "-/+",
    };
    let mut text = format!("{sign} {} {}", object.kind, object.name);
    for field in &object.fields {
        let show = |value: &Option<Value>| value.as_ref().map_or("(none)".to_owned(), Value::to_string);
        text.push_str(&format!("\n    {}: {} -> {}", field.path, show(&field.before), show(&field.after)));
    }
    text
}

/// Only a cluster knows stored objects, and `plan` uses none unless it is told to.
fn suggest_cluster(failure: Failure) -> Failure {
    const HOW: &str =
        "give --context or --endpoint (`--endpoint http://127.0.0.1:8080` for a router without settings)";
    match failure {
        Failure::Error(error) if error.code() == codes::NO_PIPELINE => {
            let usual = error.help_text().map(|help| format!("{help}; ")).unwrap_or_default();
            error.help(format!("{usual}to plan a change of objects that a cluster stores, {HOW}")).into()
        }
        other => manifests::explain_missing(other, |_| format!("if a cluster stores it, {HOW}")),
    }
}

async fn show(args: &PlanArgs, more: &Embedding, registry: &Registry) -> Result<bool, Failure> {
    if let Some(savepoint) = &more.savepoint.from_savepoint {
        return super::savepoint::plan(args, savepoint, registry).await.map(|()| true);
    }
    if let Some(target) = context::target_unless(&args.data, &args.cluster)? {
        return remote(&Client::new(&target)?, args, more.reset, registry).await;
    }
    if args.out.is_some() {
        return Err(Error::bad_input(codes::PLAN_OUT, "--out requires a cluster to plan for")
            .help("give --endpoint or --context")
            .into());
    }
    let loaded = match more.frames.given() {
        Some(frames) => super::run::frames::load(&args.files, &args.data, frames, registry).await?,
        None => manifests::load_in(&args.data, &args.files, registry, more.reset)
            .await
            .map_err(suggest_cluster)?,
    };
    let node = Node::view(&args.data).await?;
    let (mut changes, mut documents) = (false, Vec::new());
    for compiled in &loaded.compiled {
        let plan = &compiled.plan;
        let (diff, progress) = match &node {
            Some(node) => {
                let (state, old) = node.known(plan, false).await?;
                let diff =
                    conveyor_compile::migration::diff(&node.store, registry, &state, old.as_ref(), plan)
                        .await?;
                let progress = Progress::of(&state, old.as_ref(), !diff.is_empty());
                (diff, if more.reset { Progress::None } else { progress })
            }
            None => (conveyor_planner::diff(None, plan, registry), Progress::None),
        };
        changes |= !diff.is_empty();
        let removals = removals(node.as_ref(), plan, more.reset, args, registry).await?;
        if args.output.documents().is_none() {
            output::line(&next_run::describe(plan, progress, &removals, registry))?;
            let words = match args.output {
                PlanFormat::Wide => conveyor_planner::explain(compiled),
                _ => conveyor_planner::summarize(compiled),
            };
            output::line((words + &Removal::section(&removals)).trim_end())?;
            output::line("")?;
            if let Some(manifest) = loaded.objects.manifest_of_script(plan) {
                output::line(&format!("# The same job as a manifest:\n{manifest}"))?;
            }
            output::line(diff.to_string().trim_end())?;
        } else {
            let plan = serde_json::to_value(plan)
                .map_err(|e| Error::runtime(codes::PLAN_JSON, "the plan cannot be shown").because(e))?;
            documents.push(json!({"plan": plan, "changes": !diff.is_empty(), "diff": diff.to_string(), "removals": removals}));
        }
    }
    if let Some(format) = args.output.documents() {
        output::documents(documents, format)?;
    }
    manifests::show_warnings(&loaded.warnings);
    for compiled in &loaded.compiled {
        probes::warn_of_guarantees(&compiled.plan, registry).await;
    }
    manifests::show_warnings(&super::renamed(node.as_ref(), &loaded, registry).await);
    if let Some(warning) =
        machine::warning(loaded.compiled.iter().map(|c| &c.plan), registry, &Machine::here())
    {
        output::talk(format_args!("warning: {warning}"));
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_without_a_pipeline_are_pointed_to_a_cluster() {
        let failure = suggest_cluster(Error::bad_input(codes::NO_PIPELINE, "none").into());
        assert!(matches!(failure, Failure::Error(error) if error.to_string().contains("--endpoint")));
    }

    #[test]
    fn a_change_says_what_was_there_and_what_comes() {
        let fields =
            json!([{"path": "config.path", "before": "a", "after": "b"}, {"path": "retry", "after": 3}]);
        let object = json!({"action": "change", "kind": "sink", "name": "late", "fields": fields});
        assert_eq!(
            change(&crate::commands::testing::typed(object).value),
            "~ sink late\n    config.path: \"a\" -> \"b\"\n    retry: (none) -> 3"
        );
    }
}
