//! Runs a finished job again after a replay, so that its report includes the replayed rows.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conveyor_api::client::{Action, ChangeOptions};
use conveyor_api::open::Open;
use conveyor_model::connector::Registry;
use conveyor_model::log::Phase;
use conveyor_model::plan::Plan;
use conveyor_model::{Error, PipelineId, Result};
use futures::future::BoxFuture;

use super::{Client, Metrics, Observer, Preview, Summary};
use crate::args::{DataDir, Files, Global, RunArgs};
use crate::commands::run::{Input, Options, run_job};
use crate::output::talk;

/// The replay is complete in any case, so a failure here does not change its exit code.
pub(super) async fn run(
    global: &Global,
    files: &Files,
    data: &DataDir,
    id: &PipelineId,
    registry: &Registry,
) {
    // Standard input has been read already.
    if files.all().iter().any(|file| file.as_os_str() == "-") {
        return;
    }
    talk(format_args!("{id}: the job runs again to update its result"));
    let files =
        Files { pipeline: Some(id.name.clone()), namespace: Some(id.namespace.clone()), ..files.clone() };
    let args = RunArgs::plain(files, data.clone());
    let outcome = Box::pin(run_job(Options { global, args: &args, input: Input::Manifests }, registry)).await;
    let reported = outcome.and_then(|outcome| Ok(outcome.report(global, args.output, registry)?));
    if let Err(failure) = reported {
        crate::commands::report(global, failure);
        talk(format_args!(
            "warning: {id}: the rows are replayed, but the job's result lacks them until it has run"
        ));
    }
}

pub(super) async fn has_finished(client: &Client, id: &PipelineId) -> Result<bool> {
    Ok(client.pipeline(id).await?.value.phase == Open::Known(Phase::Finished))
}

pub(super) async fn resume(client: &Client, id: &PipelineId) {
    match client.act(id, Action::Resume, ChangeOptions::default()).await {
        Ok(_) => talk(format_args!("{id}: {}", conveyor_api::rows::RUNS_AGAIN)),
        Err(why) => {
            talk(format_args!("warning: {id}: the job's result lacks these rows until it is resumed: {why}"))
        }
    }
}

/// Shows the progress, and notices rows that wait for a run.
pub(super) struct Watcher<'a> {
    shown: &'a Global,
    awaits_run: AtomicBool,
}

impl<'a> Watcher<'a> {
    pub(super) fn new(shown: &'a Global) -> Self {
        Self { shown, awaits_run: AtomicBool::new(false) }
    }

    pub(super) fn needs_run(&self) -> bool {
        self.awaits_run.load(Ordering::Relaxed)
    }
}

impl Observer for Watcher<'_> {
    fn awaits_run(&self) {
        self.awaits_run.store(true, Ordering::Relaxed);
    }

    fn notice(&self, text: fmt::Arguments<'_>) {
        self.shown.notice(text);
    }

    fn previewed(&self, found: Preview) {
        self.shown.previewed(found);
    }

    fn recovery_failed(&self, error: &Error) {
        self.shown.recovery_failed(error);
    }

    fn started(&self, id: &PipelineId, metrics: Arc<Metrics>) -> BoxFuture<'static, ()> {
        self.shown.started(id, metrics)
    }

    fn finished(&self, plan: &Plan, end: &Summary) {
        self.shown.finished(plan, end);
    }
}
