//! Chooses the targets that a reset clears: those of a lost data directory, and tables that hold only the job's earlier rows.

use conveyor_model::log::PipelineState;
use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_model::plan_options::PlanOption;
use conveyor_model::rebuild::{Clearable, Support, is_rebuild};
use conveyor_model::{Epoch, Error, NodeId, Result};

use super::only_copy::{missing_or_unknown, refusal};
use super::removals::Removals;
use super::{Caller, Checks};
use crate::codes;
use crate::migration::{Accept, can_commit};

/// The nodes of those sinks. The start refuses a target of another data directory that is not among them.
pub(super) async fn choose(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: Option<&Plan>,
    plan: &Plan,
    accept: Accept,
    removals: &Removals,
) -> Result<Vec<NodeId>> {
    let was_rebuild = old.is_some_and(is_rebuild);
    let (replaces, mut cleared) = (was_rebuild || PlanOption::ResetReplaces.is_set(plan), Vec::new());
    for (node, sink) in plan.sinks() {
        let replaces = replaces && Support::of(sink, checks.targets.registry).can_replace();
        let asked = async {
            let mut committer = checks.targets.open(plan, (node, sink), state).await?;
            // A file sink also checks its output here, which the later checks report.
            let epoch = committer.ledger().await.ok().flatten();
            let is_foreign = epoch > state.newest_published()
                || committer.owner().await?.is_some_and(|life| life != state.life);
            let rows = if is_foreign || replaces { committer.clearable().await? } else { None };
            Ok::<_, Error>((epoch, is_foreign, rows))
        };
        // If the target did not answer, the reset would double its rows.
        let found =
            if replaces { Some(asked.await?) } else { checks.in_time(asked).await.and_then(Result::ok) };
        match found {
            Some((_, true, Some(Clearable::Listed(0) | Clearable::Table(0)))) => {}
            _ if !removals.permitted.covers(sink, checks.targets.registry) => continue,
            Some((_, true, Some(Clearable::Listed(_)))) if accept.state_loss => {}
            Some((epoch, false, Some(Clearable::Table(rows @ 1..)))) => {
                let Some((earlier, written)) = written(checks, state, old, sink, epoch).await? else {
                    if epoch > Some(Epoch(0)) && PlanOption::ResetReplaces.is_set(plan) {
                        let why =
                            "the job wrote to it earlier, and its last checkpoint does not count those rows";
                        return Err(rows_again(why.to_owned()).at(&sink.name));
                    }
                    continue;
                };
                if checks.caller == Caller::Server && can_commit(state) || rows != written {
                    return Err(shared_table(rows, written).at(&sink.name));
                }
                if !accept.state_loss
                    && !was_rebuild
                    && let Some(why) = missing_or_unknown(checks, state, old, plan, &earlier).await
                {
                    return Err(refusal("the table", why).at(&sink.name));
                }
            }
            _ => continue,
        }
        cleared.push(node.id);
    }
    Ok(cleared)
}

/// The node that has written to the target of `sink` since the last reset, and the number of its rows there. `ledger` is the target's.
async fn written(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: Option<&Plan>,
    sink: &SinkPlan,
    ledger: Option<Epoch>,
) -> Result<Option<(Node, u64)>> {
    let Some((last, before)) = checks.checkpoint(state, old).await? else { return Ok(None) };
    let Some((node, _)) =
        before.sinks().find(|(_, earlier)| checks.targets.registry.same_target(earlier, sink))
    else {
        return Ok(None);
    };
    let total = last.totals.get(&node.name).map_or(0, |totals| totals.rows_out);
    let is_published = state.is_settled() || ledger >= Some(last.epoch);
    let pending: u64 =
        last.staged(&node.name).iter().filter(|_| !is_published).map(|object| object.rows).sum();
    Ok(Some((node.clone(), total.saturating_sub(pending))))
}

fn shared_table(rows: u64, written: u64) -> Error {
    rows_again(format!(
        "it has {rows} rows, and the job has written {written}. A reset empties a table only if the job is \
         stopped, and has written all its rows"
    ))
}

fn rows_again(why: String) -> Error {
    Error::bad_input(codes::ROWS_AGAIN, "starting over would write the job's rows to the table a second time")
        .because(why)
        .help("if no other writer needs its rows, empty the table and repeat this command. Otherwise delete the job's rows yourself, and set `onReset: keep` in the spec")
}
