//! Detects targets that lack committed rows, as after the output was restored from an older backup.

use std::collections::BTreeMap;

use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_model::{Epoch, Error, Kind, Result};
use conveyor_store::Store;
use futures::future::join_all;

use super::{Checks, Request};
use crate::answer::{Answer, ask, if_usable};
use crate::codes;

/// A target in which the pipeline has published rows, and to which it continues to write.
struct Facts<'a> {
    node: &'a Node,
    sink: &'a SinkPlan,
    /// The retained epochs that were published there, with their row counts, newest first.
    published: Vec<(Epoch, u64)>,
    ledger: Answer<Option<Ledger>>,
}

struct Ledger {
    newest: Epoch,
    place: Option<String>,
}

/// Refuses targets that were restored from an older copy, or describes them if that is accepted.
pub(super) async fn check(checks: &Checks<'_>, request: Request<'_>) -> Result<Vec<String>> {
    if request.is_running() {
        return Ok(Vec::new());
    }
    let (last, before) = match checks.checkpoint(request.state, request.old).await {
        Ok(Some(checkpoint)) => checkpoint,
        Err(error) if error.kind() != Kind::Corrupt => return Err(error),
        // The start reports a damaged checkpoint.
        Ok(None) | Err(_) => return Ok(Vec::new()),
    };
    let mut stale = Vec::new();
    for facts in gather(checks, request, &last, &before).await? {
        stale.extend(decide(request, facts)?);
    }
    Ok(stale)
}

/// Asks the targets at the same time, so that a slow one does not hide the answers of the others.
async fn gather<'a>(
    checks: &Checks<'_>,
    request: Request<'_>,
    last: &Manifest,
    before: &'a Plan,
) -> Result<Vec<Facts<'a>>> {
    let mut by_node = published(checks.store, last, request.state.is_settled()).await?;
    let mut targets = Vec::new();
    for (node, sink) in before.sinks() {
        let Some(published) = by_node.remove(&node.name) else { continue };
        let Some(now) = continuation(request, before, node, sink) else { continue };
        targets.push(async move {
            let needs_answer = needs_answer(request, sink);
            let is_edited = now.config != sink.config;
            let limit = checks.time_limit_unless(needs_answer && !is_edited);
            let ledger = match ask(limit, read_ledger(checks, request, before, (node, sink))).await {
                // The edit may have corrected the way to the target.
                Answer::Missing(why) if why.is_temporary() && needs_answer && is_edited => {
                    ask(None, read_ledger(checks, request, before, (node, now))).await
                }
                answer => answer,
            };
            Facts { node, sink, published, ledger }
        });
    }
    Ok(join_all(targets).await)
}

async fn read_ledger(
    checks: &Checks<'_>,
    request: Request<'_>,
    plan: &Plan,
    sink: (&Node, &SinkPlan),
) -> Result<Option<Ledger>> {
    let mut committer = checks.targets.open(plan, sink, request.state).await?;
    let newest = committer.ledger().await?;
    Ok(newest.map(|newest| Ledger { newest, place: committer.place() }))
}

/// Whether the task would miss a gap in the ledger, which its next commit then hides.
fn needs_answer(request: Request<'_>, sink: &SinkPlan) -> bool {
    request.needs_check_before_start(sink) && !request.accept.state_loss
}

/// The sink of the requested plan that adds to the rows that this sink of `before` has written.
fn continuation<'r>(
    request: Request<'r>,
    before: &Plan,
    node: &Node,
    sink: &SinkPlan,
) -> Option<&'r SinkPlan> {
    let Request { plan, registry, .. } = request;
    let (_, now) = plan.sinks().find(|(now, _)| now.name == node.name)?;
    let is_refilled = plan != before && conveyor_model::results::refilled(plan).contains(now.name.as_str());
    (!is_refilled && registry.same_target(now, sink)).then_some(now)
}

/// Returns what the target lacks, if the user has accepted that.
fn decide(
    request: Request<'_>,
    Facts { node, sink, published, ledger }: Facts<'_>,
) -> Result<Option<String>> {
    let Ledger { newest, place } = match ledger {
        Answer::Given(Some(ledger)) => ledger,
        Answer::Given(None) => return Ok(None),
        Answer::Missing(why) if why.is_temporary() && needs_answer(request, sink) => {
            let whether = "it still has the rows that were published there";
            return Err(why.refusal(&sink.name, whether, None));
        }
        // The task reads the ledger when it opens. A router may lack the credentials for that.
        Answer::Missing(_) => return Ok(None),
    };
    let missing: Vec<_> = published.iter().filter(|(epoch, _)| *epoch > newest).collect();
    let Some((last, _)) = missing.first() else { return Ok(None) };
    let rows: u64 = missing.iter().map(|(_, rows)| rows).sum();
    let place = place.map_or(String::new(), |place| format!(" ({place})"));
    let message = format!(
        "the output of {} is an older copy: its ledger{place} ends with epoch {newest}, but epoch {last} \
         was published there. At least {rows} rows are missing",
        node.name
    );
    if !request.accept.state_loss {
        return Err(Error::runtime(codes::OUTPUT_GONE, message).help(
            "restore the newest copy; or add `--reset`, which writes all rows again; --accept-state-loss \
             continues without the missing ones",
        ));
    }
    Ok(Some(message))
}

/// For each sink node, its epochs with their row counts, newest first. Excludes any that may be unpublished.
async fn published(
    store: &Store,
    committed: &Manifest,
    settled: bool,
) -> Result<BTreeMap<String, Vec<(Epoch, u64)>>> {
    let mut found = BTreeMap::<String, Vec<(Epoch, u64)>>::new();
    let mut manifest = committed.clone();
    let mut is_published = settled;
    loop {
        let mut rows = BTreeMap::<&str, u64>::new();
        for task in manifest.tasks.iter().filter(|task| is_published && !task.ack.staged.is_empty()) {
            *rows.entry(&task.node).or_default() +=
                task.ack.staged.iter().map(|object| object.rows).sum::<u64>();
        }
        for (name, rows) in rows {
            found.entry(name.to_owned()).or_default().push((manifest.epoch, rows));
        }
        // Older plans may have had other targets.
        let Some((_, parent)) = &manifest.parent else { return Ok(found) };
        match if_usable(store.read(&manifest.pipeline, parent).await)? {
            Some(earlier) if earlier.plan_version == committed.plan_version => {
                manifest = earlier;
                is_published = true;
            }
            _ => return Ok(found),
        }
    }
}
