//! `describe`: shows the details of a cluster's pipeline.

use conveyor_api::open::PipelineStatus;
use conveyor_api::removals::PipelineRemovals;
use conveyor_model::{Result, Watermark};

use crate::args::{Format, OnePipelineArgs};
use crate::manifests::Failure;
use crate::output;

/// Shows its status, then its tasks, nodes, dead letters and edges.
pub(super) async fn run(args: &OnePipelineArgs, wait: Option<std::time::Duration>) -> Result<(), Failure> {
    if let Some(key) = super::objects::key(&args.pipeline.name, &args.pipeline.namespace) {
        return super::objects::show(args, &key, false).await;
    }
    let client = super::client(&args.cluster)?;
    let id = args.pipeline.id();
    if let Some(within) = wait {
        super::wait::applied(&client, &id, within).await?;
    }
    let status = client.status(&id).await?;
    if args.output != Format::Text {
        output::documents(vec![status.json], args.output)?;
        return Ok(());
    }
    output::line(&id.to_string())?;
    // A pipeline that waits has no plan.
    let removals = client.removals(&id).await.map(|all| removal_facts(&all)).unwrap_or_default();
    for (label, text) in facts(&status).into_iter().chain(removals) {
        output::line(&format!("  {label:<16} {text}"))?;
    }
    let tasks = status.tasks.iter().map(|t| [format!("{}.{}", t.name, t.subtask), t.sidecar.clone()]);
    table(&["TASK", "SIDECAR"], tasks)?;
    let nodes = || status.live.nodes.iter();
    let counters = nodes().map(|n| {
        let c = n.counters;
        let filtered = c.filtered.saturating_sub(c.unmatched);
        let [read, written, filtered, unmatched, dead, bytes] =
            [c.rows_in, c.rows_out, filtered, c.unmatched, c.dead_letters, c.bytes].map(|n| n.to_string());
        [n.name.clone(), read, written, filtered, unmatched, dead, bytes]
    });
    table(&["NODE", "ROWS IN", "ROWS OUT", "FILTERED", "NO SINK", "DEAD", "BYTES"], counters)?;
    windows(&status)?;
    let notices =
        nodes().flat_map(|n| crate::summary::notices(&n.counters).map(|text| [n.name.clone(), text]));
    table(&["WARNING OF", "WHAT"], notices)?;
    let aside = nodes()
        .flat_map(|n| n.set_aside.newest.iter().map(|f| [&n.name, &f.name, &f.reason].map(String::clone)));
    table(&["SET ASIDE BY", "FILE", "WHY"], aside)?;
    let waits = nodes().filter_map(|n| {
        let wait = n.waits.as_ref()?;
        Some([n.name.clone(), format!("{:.0} s", wait.seconds), wait.reason.clone()])
    });
    table(&["WAITS", "FOR", "WHY"], waits)?;
    let letters = nodes()
        .flat_map(|n| n.rejected.iter().map(|(code, rows)| [n.name.clone(), code.clone(), rows.to_string()]));
    table(&["DEAD LETTERS OF", "CODE", "ROWS"], letters)?;
    let edges = status.live.edges.iter().map(|e| {
        let [rows, bytes, credit] = [e.rows, e.bytes, e.credits_available].map(|n| n.to_string());
        [e.name.clone(), rows, bytes, credit, format!("{:.1} s", e.starved_seconds)]
    });
    Ok(table(&["EDGE", "ROWS", "BYTES", "CREDIT", "STARVED"], edges)?)
}

/// Shows the state of each `aggregate`, `top` and `join`, and what its open windows wait for.
fn windows(status: &PipelineStatus) -> Result<()> {
    let steps = status.windows.iter().map(|step| {
        let node = status.live.nodes.iter().find(|node| node.name == step.step);
        let c = node.map(|node| node.counters).unwrap_or_default();
        let [folded, produced, late, open, bytes] =
            [c.folded, c.produced, c.late, step.open, step.state_bytes].map(|n| n.to_string());
        [step.step.clone(), folded, produced, late, open, bytes]
    });
    table(&["STEP", "FOLDED", "PRODUCED", "LATE", "OPEN WINDOWS", "STATE BYTES"], steps)?;
    if let Some(line) = crate::summary::incomplete_result(&status.summary.id(), &status.windows) {
        output::line(&line)?;
    }
    let close = format!("`conveyorctl drain {} --final` closes open windows now", status.summary.id());
    crate::summary::open_windows(&status.windows, &close).iter().try_for_each(|line| output::line(line))
}

/// A table, unless it is empty.
fn table<const N: usize>(header: &[&'static str; N], rows: impl Iterator<Item = [String; N]>) -> Result<()> {
    let mut rows = rows.peekable();
    if rows.peek().is_none() { Ok(()) } else { output::table(header, rows) }
}

/// The facts shown on one line each.
fn facts(status: &PipelineStatus) -> Vec<(&'static str, String)> {
    let PipelineStatus { summary, live, .. } = status;
    let fields = [
        ("phase", Some(summary.phase.to_string())),
        ("reason", summary.reason.clone()),
        ("plan version", Some(summary.version.to_string())),
        ("incarnation", Some(summary.incarnation.to_string())),
        ("committed epoch", summary.epoch.map(|epoch| epoch.to_string())),
        ("pending epoch", status.pending_epoch.map(|epoch| epoch.to_string())),
    ];
    let mut all: Vec<_> = fields.into_iter().filter_map(|(label, text)| Some((label, text?))).collect();
    let in_a_row = live.failures;
    if in_a_row > 0 {
        all.push(("failures", format!("{in_a_row} since the last commit")));
    }
    // After a permanent failure, the reason already includes it.
    if let Some(last) = live.last_failure.as_ref().filter(|_| live.last_failure != summary.reason) {
        let healed = if in_a_row == 0 { "; it has recovered since" } else { "" };
        all.push(("last failure", format!("{last}{healed}")));
    }
    if let Some(watermark) = summary.watermark_us.map(Watermark) {
        let lag = summary.watermark_lag_seconds;
        let lag = lag.map_or(String::new(), |lag| format!(", {} behind", output::span(lag)));
        all.push(("watermark", format!("{watermark}{lag}")));
    }
    all.extend(last_commit(status).map(|when| ("last commit", when)));
    if status.tasks.is_empty() && !live.nodes.is_empty() {
        all.push(("rows below", "totals of all committed epochs: nothing is running now".to_owned()));
    }
    all
}

/// What the next start may remove, and the size of the trash.
fn removal_facts(all: &PipelineRemovals) -> Vec<(&'static str, String)> {
    let trash = all.trash.filter(|size| size.entries > 0);
    let trash = trash.map(|size| ("trash", format!("{size}; `conveyorctl trash list` shows the entries")));
    all.removals.iter().map(|removal| ("may remove", removal.to_string())).chain(trash).collect()
}

/// How long ago a running pipeline last committed an epoch.
pub(super) fn last_commit(status: &PipelineStatus) -> Option<String> {
    let epochs = status.live.epochs.as_ref()?;
    if status.summary.epoch.is_none() {
        return Some("never".to_owned());
    }
    let age = output::span(epochs.age_seconds);
    // If the current leader has not seen a commit, the age counts from its start.
    Some(if epochs.commits == 0 { format!("over {age} ago") } else { format!("{age} ago") })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::commands::testing::{epochs, status};

    #[test]
    fn a_commit_that_never_was_has_no_age() {
        let at = |epoch: Value, commits: u64| {
            last_commit(&status(json!({"epoch": epoch, "epochs": epochs(6.3, commits)})))
        };
        assert_eq!(at(Value::Null, 0).as_deref(), Some("never"));
        assert_eq!(at(json!(7), 0).as_deref(), Some("over 6.3 s ago"));
        assert_eq!(at(json!(7), 2).as_deref(), Some("6.3 s ago"));
        assert_eq!(last_commit(&status(json!({"epoch": 7}))), None, "nothing runs");
    }

    #[test]
    fn failures_are_told_with_what_became_of_them() {
        let said = |fields: Value| {
            facts(&status(fields)).into_iter().map(|(k, v)| format!("{k}: {v}")).collect::<Vec<_>>()
        };
        assert_eq!(
            said(json!({"phase": "running", "failures": 0, "lastFailure": "a is gone"})),
            [
                "phase: running",
                "plan version: 1",
                "incarnation: 1",
                "last failure: a is gone; it has recovered since"
            ]
        );
        assert_eq!(
            said(
                json!({"phase": "failed", "reason": "no column", "failures": 1, "lastFailure": "no column"})
            ),
            [
                "phase: failed",
                "reason: no column",
                "plan version: 1",
                "incarnation: 1",
                "failures: 1 since the last commit"
            ]
        );
    }
}
