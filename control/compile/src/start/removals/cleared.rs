//! Chooses the targets that a reset clears: those of a lost data directory, and tables that hold only the job's earlier rows.

use std::collections::BTreeSet;

use conveyor_model::plan::{Node, SinkPlan};
use conveyor_model::rebuild::Clearable;
use conveyor_model::{Epoch, Error, NodeId, Result};

use super::{Orders, outcome};
use crate::answer::{Answer, ask, if_usable};
use crate::codes;
use crate::start::{Checks, Request, input};

/// What a target has.
enum Content {
    /// The output of another data directory.
    Foreign(Clearable),
    /// A table with rows, in which the reset is to replace those of the job.
    Table {
        rows: u64,
        ledger: Ledger,
    },
    NothingToClear,
}

/// What the ledger of a table says.
#[derive(Clone, Copy)]
struct Ledger {
    /// The newest epoch that is complete in the table.
    epoch: Option<Epoch>,
    /// The table may have any part of the next epoch.
    has_partial_commit: bool,
}

/// What the job has written to a table since its last reset.
struct Written {
    node: Node,
    rows: u64,
    /// Further rows, which an interrupted commit may or may not have added.
    rows_in_doubt: u64,
}

struct Facts {
    /// The reset holds for this target.
    is_permitted: bool,
    content: Answer<Content>,
    /// Only for a [`Content::Table`] that the last checkpoint counts.
    written: Option<Written>,
}

enum Decision {
    Leave,
    Clear,
    /// The sources of this node must still have their rows.
    ClearIfReadable(Node),
}

/// The nodes of their sinks. The start refuses a target of another data directory that is not among them.
pub(super) async fn choose(
    checks: &Checks<'_>,
    request: Request<'_>,
    orders: &Orders,
) -> Result<BTreeSet<NodeId>> {
    let mut cleared = BTreeSet::new();
    for (node, sink) in request.plan.sinks() {
        let facts = gather(checks, request, (node, sink), orders).await?;
        match decide(request, sink, facts)? {
            Decision::Leave => continue,
            Decision::Clear => {}
            Decision::ClearIfReadable(writer) => {
                outcome::decide(request, sink, "the table", &input::verify(checks, request, &writer).await)?;
            }
        }
        cleared.insert(node.id);
    }
    Ok(cleared)
}

/// Whether the reset is to replace the earlier rows of this sink.
fn replaces(request: Request<'_>, sink: &SinkPlan) -> bool {
    (request.was_rebuild() || request.reset_replaces()) && request.can_replace(sink)
}

async fn gather(
    checks: &Checks<'_>,
    request: Request<'_>,
    (node, sink): (&Node, &SinkPlan),
    orders: &Orders,
) -> Result<Facts> {
    let state = request.state;
    let replaces = replaces(request, sink);
    let question = async {
        let mut committer = checks.targets.open(request.plan, (node, sink), state).await?;
        // A file sink also checks its output here, which the later checks report.
        let epoch = if_usable(committer.ledger().await)?.flatten();
        let has_partial_commit = committer.as_resettable().is_some_and(|target| target.has_partial_commit());
        let ledger = Ledger { epoch, has_partial_commit };
        let is_foreign = epoch > state.newest_published()
            || committer.owner().await?.is_some_and(|life| life != state.life);
        let clearable = if is_foreign || replaces { committer.clearable().await? } else { None };
        Ok(match clearable {
            Some(rows) if is_foreign => Content::Foreign(rows),
            Some(Clearable::Table(rows @ 1..)) => Content::Table { rows, ledger },
            _ => Content::NothingToClear,
        })
    };
    let content = ask(checks.time_limit_unless(replaces), question).await;
    let is_permitted = orders.permitted.covers(sink, request.registry);
    let written = match content {
        Answer::Given(Content::Table { ledger, .. }) if is_permitted => {
            written(checks, request, sink, ledger).await?
        }
        _ => None,
    };
    Ok(Facts { is_permitted, content, written })
}

async fn written(
    checks: &Checks<'_>,
    request: Request<'_>,
    sink: &SinkPlan,
    ledger: Ledger,
) -> Result<Option<Written>> {
    let Request { state, old, registry, .. } = request;
    let Some((last, before)) = checks.checkpoint(state, old).await? else { return Ok(None) };
    let Some((node, _)) = before.sinks().find(|(_, earlier)| registry.same_target(earlier, sink)) else {
        return Ok(None);
    };
    let total = last.totals.get(&node.name).map_or(0, |totals| totals.rows_out);
    let is_published = state.is_settled() || ledger.epoch >= Some(last.epoch);
    let pending: u64 =
        last.staged(&node.name).iter().filter(|_| !is_published).map(|object| object.rows).sum();
    let rows_in_doubt = if ledger.has_partial_commit { pending } else { 0 };
    Ok(Some(Written { node: node.clone(), rows: total.saturating_sub(pending), rows_in_doubt }))
}

fn decide(request: Request<'_>, sink: &SinkPlan, facts: Facts) -> Result<Decision> {
    let content = match facts.content {
        Answer::Given(content) => content,
        // The rows are to stay, and the task refuses a target of another data directory.
        Answer::Missing(_) if !replaces(request, sink) => return Ok(Decision::Leave),
        // No task clears a table, so the reset would double its rows.
        Answer::Missing(why) => return Err(why.into_error(&sink.name, "it has rows to replace")),
    };
    match content {
        Content::Foreign(Clearable::Listed(0) | Clearable::Table(0)) => Ok(Decision::Clear),
        _ if !facts.is_permitted => Ok(Decision::Leave),
        Content::Foreign(Clearable::Listed(_)) if request.accept.state_loss => Ok(Decision::Clear),
        Content::Foreign(_) | Content::NothingToClear => Ok(Decision::Leave),
        Content::Table { rows, ledger } => {
            decide_table(request, rows, ledger.epoch, facts.written).map_err(|error| error.at(&sink.name))
        }
    }
}

fn decide_table(
    request: Request<'_>,
    rows: u64,
    ledger: Option<Epoch>,
    written: Option<Written>,
) -> Result<Decision> {
    let Some(written) = written else {
        if ledger > Some(Epoch(0)) && request.reset_replaces() {
            let why = "the job wrote to it earlier, and its last checkpoint does not count those rows";
            return Err(rows_again(why.to_owned()));
        }
        return Ok(Decision::Leave);
    };
    if request.is_running() || !(written.rows..=written.rows + written.rows_in_doubt).contains(&rows) {
        return Err(shared_table(rows, written.rows));
    }
    if request.accept.state_loss || request.was_rebuild() {
        return Ok(Decision::Clear);
    }
    Ok(Decision::ClearIfReadable(written.node))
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
        .help(
            "if no other writer needs its rows, empty the table and repeat this command. Otherwise \
             delete the job's rows yourself, and set `onReset: keep` in the spec. With that setting, you must delete \
             them before each later reset too. Rows whose input is gone \
             do not come back, so copy the table first",
        )
}
