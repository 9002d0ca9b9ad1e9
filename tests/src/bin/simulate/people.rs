//! Simulated users who change pipelines during faults. They call any router, and retry without a response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::PipelineId;
use conveyor_model::log::Log as _;
use conveyor_model::plan::Plan;
use conveyor_raft::ReplicatedLog;
use conveyor_router::Control;
use conveyor_router::control::Accept;

use crate::machines::now;
use crate::world::{record, violation, with};

/// Timeout after which another router is tried, because the first has ended or is frozen.
const PATIENCE: Duration = Duration::from_secs(25);
/// Interval at which a router polls for user requests.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// A user's request for a pipeline.
#[derive(Debug, Clone)]
pub(crate) enum Wish {
    /// Run this plan.
    Apply(Arc<Plan>),
    /// Pause it.
    Pause,
    /// It resumes.
    Resume,
    /// Delete it.
    Delete,
}

/// A pending request.
struct Open {
    wish: Wish,
    /// Since when a router has been handling it.
    asked: Option<Duration>,
    number: u64,
}

/// All pending requests, one per pipeline.
#[derive(Default)]
pub(crate) struct Wishes {
    open: BTreeMap<PipelineId, Open>,
    number: u64,
}

/// Submits a request for a pipeline that has none pending.
pub(crate) fn wish(id: &PipelineId, wish: Wish) {
    record(&format!("somebody wants of {id}: {}", said(&wish)));
    with(|world| {
        world.wishes.number += 1;
        let number = world.wishes.number;
        world.wishes.open.insert(id.clone(), Open { wish, asked: None, number });
    });
}

/// Whether a pipeline has no pending request.
pub(crate) fn is_content(id: &PipelineId) -> bool {
    with(|world| !world.wishes.open.contains_key(id))
}

fn said(wish: &Wish) -> String {
    match wish {
        Wish::Apply(plan) => {
            let tasks: Vec<u32> = plan.nodes.iter().map(|node| node.parallelism).collect();
            format!("a plan with {tasks:?} tasks, {} ms between epochs", plan.checkpoint_interval_ms)
        }
        other => format!("{other:?}"),
    }
}

/// Serves user requests for as long as the router lives.
pub(crate) async fn serve(control: Control, log: Arc<ReplicatedLog>) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some((id, number, wish)) = take() else { continue };
        let done = ask(&control, &log, &id, &wish).await;
        let (what, error) = (said(&wish), done.as_ref().err().map(ToString::to_string));
        record(&format!("{id}, {what}: {}", error.as_deref().unwrap_or("done")));
        let fulfilled = match done {
            Ok(()) => true,
            Err(error) => is_pointless(&wish, error.code()),
        };
        if error.is_some_and(|error| error.contains("state-would-be-lost")) {
            violation(format!("{id} cannot be changed without a loss: {what}"));
        }
        with(|world| {
            let Some(open) = world.wishes.open.get_mut(&id).filter(|open| open.number == number) else {
                return;
            };
            open.asked = None;
            if fulfilled {
                world.wishes.open.remove(&id);
            }
        });
    }
}

/// Takes a request that no router is handling.
fn take() -> Option<(PipelineId, u64, Wish)> {
    let now = now();
    with(|world| {
        let free = |open: &Open| open.asked.is_none_or(|since| now > since + PATIENCE);
        let (id, open) = world.wishes.open.iter_mut().find(|(_, open)| free(open))?;
        open.asked = Some(now);
        Some((id.clone(), open.number, open.wish.clone()))
    })
}

async fn ask(
    control: &Control,
    log: &ReplicatedLog,
    id: &PipelineId,
    wish: &Wish,
) -> conveyor_model::Result<()> {
    let state = log.read(id).await?.unwrap_or_default();
    let version = if state.plan.is_some() { state.version } else { 0 };
    match wish {
        Wish::Apply(plan) => {
            control.put(Plan::clone(plan), version, Accept::default(), false).await.map(drop)
        }
        Wish::Pause => control.pause(id, "somebody", Some(version)).await,
        Wish::Resume => control.resume(id, "somebody", Some(version)).await,
        Wish::Delete => {
            let deleted = control.delete(id, Some(version), false).await;
            if deleted.as_ref().is_err_and(|error| error.code() == "not-published") {
                // What a paused pipeline has committed is published when it runs again.
                control.resume(id, "somebody", Some(version)).await?;
            }
            deleted
        }
    }
}

/// Whether the error means that there is nothing left to do.
fn is_pointless(wish: &Wish, code: &str) -> bool {
    match wish {
        Wish::Apply(_) => false,
        Wish::Pause => ["not-running", "unknown-pipeline"].contains(&code),
        Wish::Resume | Wish::Delete => code == "unknown-pipeline",
    }
}
