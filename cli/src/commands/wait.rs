//! `--wait`: a change is done once the cluster has done it, not once it was taken.

use std::time::Duration;

use conveyor_model::{Error, PipelineId};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::cluster::Client;
use crate::manifests::Failure;
use crate::output;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// How long a pipeline without rows has to stay well. A source may rest before a sink on another sidecar has said that it cannot be opened.
const IDLE_FOR: Duration = Duration::from_secs(3);

/// What is waited for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Until {
    /// It runs under its newest version, or has finished; a job has finished.
    Done,
    /// It is paused, and its targets have all that is committed.
    Paused,
}

/// Waits until a pipeline is as was asked for.
///
/// # Errors
/// `pipeline-stopped` with the reason, `not-there-yet` if `within` does not suffice, or that the cluster does not answer.
pub(super) async fn wait(
    client: &Client,
    id: &PipelineId,
    until: Until,
    within: Duration,
) -> Result<(), Failure> {
    let end = Instant::now() + within;
    let path = super::pipeline_path(id);
    let is_job = client.get(&format!("{path}/plan")).await?["plan"]["mode"] == "job";
    // The epoch that was committed when the newest version was first seen to run.
    let mut first: Option<(u64, u64)> = None;
    let mut idle_since = None;
    let mut ran = false;
    loop {
        let now = client.get(&format!("{path}/status")).await?;
        let phase = now["phase"].as_str().unwrap_or_default();
        let reason = now["reason"].as_str().unwrap_or("no reason is known");
        // What was paused before stays so, whatever is applied.
        if phase == "failed" || (phase == "paused" && until == Until::Done && ran) {
            let why = format!("the pipeline has stopped and is {phase}: {reason}");
            return Err(Error::runtime("pipeline-stopped", why).in_pipeline(id).into());
        }
        if matches!(phase, "finished" | "paused") {
            return Ok(());
        }
        if matches!(phase, "running" | "degraded") && until == Until::Done && !is_job {
            if first.is_none() && runs_newest(&client.get(&format!("{path}/history")).await?, &now) {
                first = Some((number(&now["incarnation"]), number(&now["epoch"])));
            }
            let is_idle = first.is_some_and(|(incarnation, _)| is_idle(incarnation, &now));
            idle_since = is_idle.then(|| idle_since.unwrap_or_else(Instant::now));
            let is_settled =
                |since: Instant| since.elapsed() >= IDLE_FOR || Instant::now() + LOOK_EVERY > end;
            if first.is_some_and(|(_, epoch)| number(&now["epoch"]) > epoch)
                || idle_since.is_some_and(is_settled)
            {
                return Ok(());
            }
        }
        ran = true;
        if Instant::now() + LOOK_EVERY > end {
            let reason = now["reason"].as_str().map_or(String::new(), |reason| format!(": {reason}"));
            let so_far =
                if is_job && until == Until::Done { "the job has not finished" } else { "it is not done" };
            let why = format!(
                "{so_far} after {}, the pipeline is {phase}{reason}",
                output::span(within.as_secs_f64())
            );
            return Err(Error::runtime("not-there-yet", why)
                .in_pipeline(id)
                .help("the change was taken and goes on; `conveyorctl describe` shows how far it is")
                .into());
        }
        sleep(LOOK_EVERY).await;
    }
}

/// Whether the incarnation that runs was started with the newest version: until then the one before it is being left.
fn runs_newest(history: &Value, now: &Value) -> bool {
    let started = |change: &&Value| change["what"] == "start";
    let last = history["changes"].as_array().and_then(|changes| changes.iter().rev().find(started));
    // What is not remembered any more was long ago.
    last.is_none_or(|last| last["incarnation"] == now["incarnation"] && last["version"] == now["version"])
}

/// Whether this incarnation has read all that there is.
fn is_idle(incarnation: u64, now: &Value) -> bool {
    let nodes = now["nodes"].as_array().map(Vec::as_slice).unwrap_or_default();
    number(&now["incarnation"]) == incarnation && nodes.iter().any(|node| node["idle"] == true)
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_still_runs_of_the_version_before_is_not_waited_for() {
        let start = |incarnation: u64, version: u64| json!({"what": "start", "incarnation": incarnation, "version": version});
        let plan = json!({"what": "plan", "incarnation": 1, "version": 2});
        let now = |incarnation: u64| json!({"incarnation": incarnation, "version": 2});
        assert!(!runs_newest(&json!({"changes": [start(1, 1), plan]}), &now(1)));
        assert!(
            !runs_newest(&json!({"changes": [start(1, 1), plan, start(2, 2)]}), &now(1)),
            "read before it started"
        );
        assert!(runs_newest(&json!({"changes": [start(1, 1), plan, start(2, 2)]}), &now(2)));
        assert!(runs_newest(&json!({"changes": []}), &now(2)));
    }

    #[test]
    fn a_pipeline_is_idle_once_it_has_nothing_to_read() {
        let now = |idle: bool| json!({"incarnation": 2, "nodes": [{"idle": idle}, {"idle": false}]});
        assert!(!is_idle(2, &now(false)));
        assert!(is_idle(2, &now(true)));
        assert!(!is_idle(1, &now(true)), "another start: nobody knows what it found");
    }
}
