//! `--wait`: waits until the cluster has carried out a change, not just accepted it.

use std::time::Duration;

use conveyor_api::objects::Waiting;
use conveyor_api::open::{History, Open, PipelineStatus, PipelineSummary};
use conveyor_api::views::PlanDocument;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Phase, What};
use conveyor_model::{Error, PipelineId};
use tokio::time::{Instant, sleep};

use crate::cluster::Client;
use crate::manifests::Failure;
use crate::{codes, output};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long an idle pipeline must stay healthy: a source may idle before a remote sink fails to open.
const IDLE_FOR: Duration = Duration::from_secs(3);

/// What is waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    /// It runs its newest version or has finished; a job must have finished.
    Done,
    /// It is paused, and everything committed is published.
    Paused,
}

/// The same as [`applied`] for the run of one version of a rebuild with parameters. A run with other values does not count for it.
///
/// # Errors
/// `run-replaced` if such a run has taken its place before it finished.
pub(super) async fn run(
    client: &Client,
    id: &PipelineId,
    version: u64,
    within: Duration,
) -> Result<(), Failure> {
    let values = |plan: &PlanDocument| {
        conveyor_store::plan_from_json(plan.plan.clone()).ok().and_then(|plan| plan.facts.parameters)
    };
    let first = client.plan(id).await.ok().filter(|plan| version > 0 && values(plan).is_some());
    let Some(first) = first else { return applied(client, id, within).await };
    let own = values(&first).filter(|_| first.version == version);
    let outcome = async {
        loop {
            if let Ok(now) = client.plan(id).await
                && now.version != version
                && values(&now) != own
            {
                return has_finished(&client.history(id).await?.value, version).then_some(()).ok_or_else(|| {
                    Error::runtime(codes::RUN_REPLACED, "a run with other values has replaced this one before it finished")
                        .in_pipeline(id)
                        .help("repeat the command; give --wait to all commands, so that each waits for the run before it")
                });
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::pin!(outcome);
    let waited = tokio::select! {
        outcome = &mut outcome => return Ok(outcome?),
        waited = applied(client, id, within) => waited,
    };
    // What has ended may have been a later run.
    let now = client.plan(id).await?;
    if now.version != version && values(&now) != own { Ok(outcome.await?) } else { waited }
}

/// Whether the job has started with this version, and has finished.
fn has_finished(history: &History, version: u64) -> bool {
    let mut since_start = history
        .changes
        .iter()
        .filter(|change| change.version == version)
        .skip_while(|change| change.what != What::Start);
    since_start.any(|change| change.phase == Phase::Finished)
}

/// Whether the router is still restoring a savepoint.
pub(super) fn is_restoring(now: &PipelineSummary) -> bool {
    matches!(StopCause::from_reason(now.reason.as_deref().unwrap_or_default()), StopCause::Restoring { .. })
}

/// Waits until the manifest that was applied has a plan, and then as for [`Until::Done`]. A disabled pipeline is not waited for.
pub(super) async fn applied(client: &Client, id: &PipelineId, within: Duration) -> Result<(), Failure> {
    let began = Instant::now();
    let mut waited = Duration::ZERO;
    while let Some(Waiting { cause, reason }) = client.pipeline(id).await?.value.waiting {
        match cause.as_str() {
            Waiting::DISABLED => return Ok(()),
            Waiting::FAILED => {
                return Err(Error::runtime(codes::PIPELINE_STOPPED, reason).in_pipeline(id).into());
            }
            _ if waited + POLL_INTERVAL > within => {
                let why = format!(
                    "the manifest has no plan after {}: {reason}",
                    output::span(within.as_secs_f64())
                );
                return Err(Error::runtime(codes::NOT_THERE_YET, why).in_pipeline(id).into());
            }
            _ => sleep(POLL_INTERVAL).await,
        }
        waited = began.elapsed();
    }
    wait(client, id, Until::Done, within.saturating_sub(waited)).await
}

/// Waits until a pipeline reaches the requested state.
///
/// # Errors
/// `pipeline-stopped` with the reason, `not-there-yet` after `within`, or if the cluster is unavailable.
pub(super) async fn wait(
    client: &Client,
    id: &PipelineId,
    until: Until,
    within: Duration,
) -> Result<(), Failure> {
    let end = Instant::now() + within;
    let is_job = client.plan(id).await?.is_job();
    // The epoch that was committed when the newest version was first seen to run.
    let mut first: Option<(u64, u64)> = None;
    let mut idle_since = None;
    let mut ran = false;
    loop {
        let now = client.status(id).await?;
        let PipelineSummary { phase, reason, incarnation, .. } = &now.summary;
        let epoch = now.summary.epoch.unwrap_or_default();
        // A paused pipeline stays paused, whatever is applied.
        let is_restoring = is_restoring(&now.summary) && until == Until::Done;
        if *phase == Phase::Failed
            || (*phase == Phase::Paused && until == Until::Done && ran && !is_restoring)
        {
            let reason = reason.as_deref().unwrap_or("no reason is known");
            let why = format!("the pipeline has stopped and is {phase}: {reason}");
            return Err(Error::runtime(codes::PIPELINE_STOPPED, why).in_pipeline(id).into());
        }
        if matches!(phase, Open::Known(Phase::Finished | Phase::Paused)) && !is_restoring {
            return Ok(());
        }
        if matches!(phase, Open::Known(Phase::Running | Phase::Degraded)) && until == Until::Done && !is_job {
            if first.is_none() && runs_newest(&client.history(id).await?.value, &now.summary) {
                first = Some((*incarnation, epoch));
            }
            let is_idle = first.is_some_and(|(incarnation, _)| is_idle(incarnation, &now));
            idle_since = is_idle.then(|| idle_since.unwrap_or_else(Instant::now));
            let is_settled =
                |since: Instant| since.elapsed() >= IDLE_FOR || Instant::now() + POLL_INTERVAL > end;
            if first.is_some_and(|(_, before)| epoch > before) || idle_since.is_some_and(is_settled) {
                return Ok(());
            }
        }
        ran = true;
        if Instant::now() + POLL_INTERVAL > end {
            let reason = reason.as_ref().map_or(String::new(), |reason| format!(": {reason}"));
            let so_far =
                if is_job && until == Until::Done { "the job has not finished" } else { "it is not done" };
            let why = format!(
                "{so_far} after {}, the pipeline is {phase}{reason}",
                output::span(within.as_secs_f64())
            );
            return Err(Error::runtime(codes::NOT_THERE_YET, why)
                .in_pipeline(id)
                .help("the change was accepted and is still in progress; `conveyorctl describe` shows its status")
                .into());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Whether the running incarnation was started with the newest version, rather than being replaced.
fn runs_newest(history: &History, now: &PipelineSummary) -> bool {
    let last = history.changes.iter().rfind(|change| change.what == What::Start);
    // A change that is no longer in the history happened long ago.
    last.is_none_or(|last| last.incarnation == now.incarnation && last.version == now.version)
}

/// Whether this incarnation has read all available input.
fn is_idle(incarnation: u64, now: &PipelineStatus) -> bool {
    now.summary.incarnation == incarnation && now.live.nodes.iter().any(|node| node.idle)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::testing::{status, typed};

    #[test]
    fn what_still_runs_of_the_version_before_is_not_waited_for() {
        let change = |what: &str, incarnation: u64, version: u64| json!({"what": what, "incarnation": incarnation, "version": version, "atUs": 0, "phase": "running", "reason": ""});
        let changes = [change("start", 1, 1), change("plan", 1, 2), change("start", 2, 2)];
        let history = |first: usize| typed(json!({"changes": changes[..first], "versions": []})).value;
        let now = |incarnation: u64| status(json!({"incarnation": incarnation, "version": 2})).summary;
        assert!(!runs_newest(&history(2), &now(1)));
        assert!(!runs_newest(&history(3), &now(1)), "read before it started");
        assert!(runs_newest(&history(3), &now(2)));
        assert!(runs_newest(&history(0), &now(2)));
    }

    #[test]
    fn a_run_has_finished_only_after_its_own_start() {
        let change = |what: &str, version: u64, phase: &str| json!({"what": what, "incarnation": 1, "version": version, "atUs": 0, "phase": phase, "reason": ""});
        let changes =
            [change("plan", 2, "finished"), change("start", 2, "running"), change("phase", 2, "finished")];
        let history = |first: usize| typed(json!({"changes": changes[..first], "versions": []})).value;
        assert!(!has_finished(&history(1), 2) && !has_finished(&history(2), 2));
        assert!(has_finished(&history(3), 2) && !has_finished(&history(3), 1));
    }

    #[test]
    fn a_pipeline_is_idle_once_it_has_nothing_to_read() {
        let node = |idle: bool| json!({"name": "", "counters": {}, "rejected": {}, "idle": idle});
        let now = |idle: bool| status(json!({"incarnation": 2, "nodes": [node(idle), node(false)]}));
        assert!(!is_idle(2, &now(false)));
        assert!(is_idle(2, &now(true)));
        assert!(!is_idle(1, &now(true)), "another start: nobody knows what it found");
    }
}
