//! Commands on one pipeline of a cluster: delete, pause, resume, drain, rollback, history.

use std::path::PathBuf;

use conveyor_api::client::{Action, ChangeOptions, Typed};
use conveyor_api::open::PipelineSummary;
use conveyor_api::views::RollbackBody;
use conveyor_model::connector::Registry;
use conveyor_model::{Error, Watermark};

use super::wait::Until;
use crate::args::{
    ActArgs, DeleteArgs, Files, Format, Global, NAMESPACE, OnePipelineArgs, PhaseArgs, RollbackArgs,
    is_manifest, pipeline_id,
};
use crate::codes;
use crate::manifests::{self, Failure};
use crate::output::{self, talk};

/// `pause`, `resume` or `drain`.
pub(super) async fn act(global: &Global, args: &PhaseArgs, action: Action) -> Result<(), Failure> {
    let PhaseArgs { act: args, wait, close_windows } = args;
    if *close_windows && action != Action::Drain {
        let error =
            Error::bad_input(codes::FINAL_WITHOUT_DRAIN, format!("`{}` closes no windows", action.name()));
        return Err(error.help("use `conveyorctl drain --final`").into());
    }
    let client = super::client(&args.cluster)?;
    let id = args.pipeline.id();
    let mut done = match close_windows {
        true => client.drain_final(&id, options(args)).await?,
        false => client.act(&id, action, options(args)).await?,
    };
    if let Some(within) = wait {
        let until = if action == Action::Resume { Until::Done } else { Until::Paused };
        super::wait::wait(&client, &id, until, *within).await?;
        done = client.pipeline(&id).await?;
        if *close_windows && client.status(&id).await?.windows.iter().any(|step| step.open > 0) {
            let error = Error::runtime(codes::PIPELINE_STOPPED, "the pipeline has stopped with open windows");
            let error = error.in_pipeline(&id).because(done.reason.clone().unwrap_or_default());
            return Err(error.help("fix the cause, and drain it again with --final").into());
        }
    }
    show(global, args, action.name(), done)
}

/// `delete`. Continues after a failure, and returns the first error.
pub(super) async fn delete(
    global: &Global,
    args: &DeleteArgs,
    purge: bool,
    registry: &Registry,
) -> Result<(), Failure> {
    let namespace = args.namespace.as_deref().unwrap_or(NAMESPACE);
    let object = args.name.as_deref().and_then(|name| super::objects::key(name, namespace));
    let (meant, objects) = match (&args.name, object) {
        (_, Some(key)) => (Vec::new(), vec![key]),
        (Some(name), None) if !is_manifest(name) => {
            args.values.refuse_for(name)?;
            (vec![pipeline_id(name, namespace)], Vec::new())
        }
        (named, None) => {
            let files = args.files.iter().cloned().chain(named.iter().map(PathBuf::from)).collect();
            let files = Files {
                files,
                namespace: args.namespace.clone(),
                values: args.values.clone(),
                ..Files::default()
            };
            let documents = super::instances::read(&super::client(&args.cluster)?, &files, registry).await?;
            let (found, mut objects) = manifests::objects_of(&documents, &files, registry)?;
            objects.retain(|_, _| found.pipelines.is_empty());
            (found.pipelines.into_keys().collect(), objects.into_keys().collect())
        }
    };
    let client = super::client(&args.cluster)?;
    let options = ChangeOptions { validate_only: args.validate_only, if_version: args.if_version };
    let mut first = None;
    for key in objects {
        match super::objects::delete(global, &client, &key, options).await {
            Ok(()) => {}
            Err(failure) if first.is_none() => first = Some(failure),
            Err(failure) => drop(super::report(global, failure)),
        }
    }
    let purged = if purge { " with its state and savepoints" } else { "" };
    for id in meant {
        let mut done = client.delete(&id, args.force, options).await;
        if purge && done.as_ref().err().is_none_or(|error| error.code() == codes::UNKNOWN_PIPELINE) {
            done = if args.validate_only {
                client.savepoints(&id).await.map(drop)
            } else {
                client.purge_state(&id).await
            };
        }
        match done.map_err(Failure::from) {
            Ok(()) if global.quiet => {}
            Ok(()) if args.validate_only => {
                talk(format_args!("{id}: delete is possible, and nothing was changed"));
            }
            Ok(()) => talk(format_args!(
                "{id}: deleted{purged}; what it has published stays. Applied again, it reads its sources from the start and writes all \
                 rows once more"
            )),
            Err(failure) if first.is_none() => first = Some(failure),
            Err(failure) => drop(super::report(global, failure)),
        }
    }
    first.map_or(Ok(()), Err)
}

/// `rollback`.
pub(super) async fn rollback(global: &Global, args: &RollbackArgs, version: u64) -> Result<(), Failure> {
    let client = super::client(&args.act.cluster)?;
    let body = RollbackBody { version, accept_state_loss: args.accept_state_loss, reset: args.reset };
    let id = args.act.pipeline.id();
    // Earlier releases have no such route, and the rollback reports any other error.
    let diff = async { client.diff(&id, client.status(&id).await?.summary.version, version).await }.await;
    let done = client.rollback(&id, &body, options(&args.act)).await;
    show(global, &args.act, "rollback", done.map_err(super::with_flags)?)?;
    let states = diff.iter().filter(|_| !args.reset && !global.quiet).flat_map(|diff| &diff.changes.state);
    for state in states.filter(|state| state.kind == "step" && !state.reason.is_empty()) {
        talk(format_args!("warning: {id}: {}: {}", state.what, state.reason));
    }
    Ok(())
}

fn options(args: &ActArgs) -> ChangeOptions {
    ChangeOptions { validate_only: args.validate_only, if_version: args.if_version }
}

fn show(global: &Global, args: &ActArgs, verb: &str, done: Typed<PipelineSummary>) -> Result<(), Failure> {
    if args.output != Format::Text {
        output::documents(vec![done.json], args.output)?;
    } else if !global.quiet {
        let dry = if args.validate_only {
            format!("{verb} is possible, and nothing was changed: ")
        } else {
            String::new()
        };
        talk(format_args!("{}: {dry}{} (version {})", args.pipeline.id(), done.phase, done.version));
    }
    Ok(())
}

/// `history`: versions and changes of a pipeline.
pub(super) async fn history(args: &OnePipelineArgs) -> Result<(), Failure> {
    if let Some(key) = super::objects::key(&args.pipeline.name, &args.pipeline.namespace) {
        return super::objects::show(args, &key, true).await;
    }
    let client = super::client(&args.cluster)?;
    let history = client.history(&args.pipeline.id()).await?;
    if args.output != Format::Text {
        output::documents(vec![history.json], args.output)?;
        return Ok(());
    }
    let rows = history.value.changes.into_iter().map(|c| {
        let [version, incarnation] = [c.version, c.incarnation].map(|n| n.to_string());
        [
            Watermark(c.at_us).to_string(),
            c.what.to_string(),
            version,
            incarnation,
            c.phase.to_string(),
            c.reason,
        ]
    });
    output::table(&["TIME", "WHAT", "VERSION", "INCARNATION", "PHASE", "REASON"], rows)?;
    Ok(())
}
