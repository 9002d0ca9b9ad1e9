//! Keeps the count of the rows that are left out of results (ADR 44).

use std::collections::BTreeMap;

use conveyor_model::facts::{MissingRows, TaskCount};
use conveyor_model::plan::Plan;
use conveyor_model::{RowCounters, TaskId, results};

/// Applies what the tasks have reported for an epoch.
pub(crate) fn add(
    totals: &mut BTreeMap<String, RowCounters>,
    plan: &Plan,
    codes: &BTreeMap<TaskId, BTreeMap<String, u64>>,
) {
    let reports = codes.iter().filter(|(_, counts)| !counts.is_empty()).filter_map(|(task, counts)| {
        Some((results::nearest(plan, plan.node(task.node))?.id.as_str(), counts))
    });
    updated(MissingRows::of(totals), reports).store(totals);
}

/// Each report has the id of a step, and the counts of one task.
fn updated<'a>(
    mut missing: MissingRows,
    reports: impl Iterator<Item = (&'a str, &'a BTreeMap<String, u64>)>,
) -> MissingRows {
    let mut changes = BTreeMap::<_, i64>::new();
    for (step, counts) in reports {
        for (key, rows) in counts {
            match TaskCount::parse(key) {
                TaskCount::Recomputed => missing.steps.clear(),
                TaskCount::LeftOut => *changes.entry(step).or_default() += *rows as i64,
                TaskCount::Repaired => *changes.entry(step).or_default() -= *rows as i64,
                _ => {}
            }
        }
    }
    for (step, change) in changes {
        let rows = missing.steps.entry(step.to_owned()).or_default();
        // Releases before format level 6 have not counted their failed rows.
        *rows = rows.saturating_add_signed(change);
    }
    missing
}

#[cfg(test)]
mod tests {
    use TaskCount::{Code, LeftOut, Recomputed, Repaired};

    use super::*;

    fn after(before: u64, reports: &[(TaskCount<'_>, u64)]) -> u64 {
        let mut missing = MissingRows::default();
        missing.steps.insert("step".to_owned(), before);
        let reports =
            Vec::from_iter(reports.iter().map(|(count, rows)| BTreeMap::from([(count.to_string(), *rows)])));
        let mut totals = BTreeMap::new();
        updated(missing, reports.iter().map(|counts| ("step", counts))).store(&mut totals);
        MissingRows::of(&totals).steps.values().sum()
    }

    #[test]
    fn the_order_of_the_tasks_does_not_matter() {
        assert_eq!(after(1, &[(Repaired, 3), (LeftOut, 4), (Code("cast-failed"), 4)]), 2);
        assert_eq!(after(7, &[(LeftOut, 2), (Recomputed, 1)]), 2);
        assert_eq!(after(0, &[(Repaired, 1)]), 0);
    }
}
