//! Finds the state that an edit may discard without a loss, because a table is read again or a target is filled again (ADR 50).

use std::collections::BTreeSet;

use conveyor_model::plan::{Plan, SourcePlan};
use conveyor_model::relational::is_keyed_result;
use conveyor_model::results::{SourceTable, can_repeat, consolidation, reloadable};

use super::{ObjectKind, StateChange, sinks, sources};
use crate::steps::StateVerdict::{Drop, Migrate, Rebuild};

const TABLE_READ_AGAIN: &str = "the table is read again, and the result is corrected in one commit";
const UNUSED: &str = "no result uses it any more";
const RESULT_WRITTEN_AGAIN: &str = "the whole result is written again";

/// Replaces the verdicts that would be losses.
pub(super) fn judge(states: &mut [StateChange], old: &Plan, new: &Plan) {
    if !can_repeat(new) {
        return;
    }
    let (before, after) = (reloadable(old), reloadable(new));
    let restarted = Vec::from_iter(
        states
            .iter()
            .filter(|of| (of.of, of.verdict) == (ObjectKind::Source, Drop))
            .map(|of| of.name.clone()),
    );
    let results = Vec::from_iter(sinks(new).into_values().filter(|(node, _)| is_keyed_result(&node.schema)));
    for state in states {
        let name = &state.name;
        let is_lost = matches!(state.verdict, Drop | Rebuild);
        let reason = match (state.of, after.get(name)) {
            (ObjectKind::Step, Some(source))
                if is_lost
                    || restarted.iter().any(|one| one == source)
                    || has_other_tables(old, new, source, name) =>
            {
                TABLE_READ_AGAIN
            }
            _ if !is_lost => continue,
            (ObjectKind::Step, _)
                if before.contains_key(name) && new.nodes.iter().all(|node| node.name != *name) =>
            {
                UNUSED
            }
            (ObjectKind::Source, _)
                if before.values().any(|source| source == name)
                    && !sources(new).contains_key(name.as_str()) =>
            {
                UNUSED
            }
            (ObjectKind::Step, _)
                if results
                    .iter()
                    .any(|(node, _)| consolidation(new, node).is_some_and(|step| step.id == *name)) =>
            {
                RESULT_WRITTEN_AGAIN
            }
            (ObjectKind::Sink, _) if results.iter().any(|(_, sink)| sink.name == *name) => {
                RESULT_WRITTEN_AGAIN
            }
            _ => continue,
        };
        state.verdict = Migrate;
        state.reason = reason.to_owned();
        state.is_discarded = true;
    }
}

/// Whether a step may get the rows of other tables than before. Earlier releases have not recorded them, so their settings decide.
fn has_other_tables(old: &Plan, new: &Plan, source: &str, step: &str) -> bool {
    let Some((was, now)) = sources(old).remove(source).zip(sources(new).remove(source)) else { return true };
    let names = |of: &SourcePlan| {
        BTreeSet::from_iter(
            SourceTable::all(&of.full_schema)
                .into_iter()
                .filter(|table| table.steps.contains(step))
                .map(|table| table.name),
        )
    };
    if names(was).is_empty() { was.config != now.config } else { names(was) != names(now) }
}
