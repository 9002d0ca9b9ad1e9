//! Keeps the count of the rows that are left out of results (ADR 44).

use std::collections::BTreeMap;

use conveyor_model::facts::TaskCounts;
use conveyor_model::plan::Plan;
use conveyor_model::{TaskId, results};

/// See [`Manifest::missing_rows`](conveyor_model::manifest::Manifest::missing_rows).
type MissingRows = BTreeMap<String, u64>;

/// The counts after what the tasks have reported for an epoch.
pub(crate) fn add(before: MissingRows, plan: &Plan, counts: &BTreeMap<TaskId, TaskCounts>) -> MissingRows {
    let is_relevant =
        |counts: &TaskCounts| counts.left_out > 0 || counts.repaired > 0 || counts.is_recomputed;
    let reports = counts.iter().filter(|(_, counts)| is_relevant(counts)).filter_map(|(task, counts)| {
        Some((results::nearest(plan, plan.node(task.node))?.id.as_str(), counts))
    });
    updated(before, reports)
}

/// Each report has the id of a step, and the counts of one task.
fn updated<'a>(
    mut missing: MissingRows,
    reports: impl Iterator<Item = (&'a str, &'a TaskCounts)>,
) -> MissingRows {
    let mut changes = BTreeMap::<_, i64>::new();
    for (step, counts) in reports {
        if counts.is_recomputed {
            missing.clear();
        }
        *changes.entry(step).or_default() += counts.left_out as i64 - counts.repaired as i64;
    }
    for (step, change) in changes {
        let rows = missing.entry(step.to_owned()).or_default();
        // Releases before format level 6 have not counted their failed rows.
        *rows = rows.saturating_add_signed(change);
    }
    missing.retain(|_, rows| *rows > 0);
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(before: u64, reports: &[TaskCounts]) -> u64 {
        let missing = MissingRows::from([("step".to_owned(), before)]);
        updated(missing, reports.iter().map(|counts| ("step", counts))).values().sum()
    }

    #[test]
    fn the_order_of_the_tasks_does_not_matter() {
        let left_out = |left_out| TaskCounts { left_out, ..TaskCounts::default() };
        let repaired = |repaired| TaskCounts { repaired, ..TaskCounts::default() };
        let recomputed = TaskCounts { is_recomputed: true, ..TaskCounts::default() };
        assert_eq!(after(1, &[repaired(3), left_out(4)]), 2);
        assert_eq!(after(7, &[left_out(2), recomputed]), 2);
        assert_eq!(after(0, &[repaired(1)]), 0);
    }
}
