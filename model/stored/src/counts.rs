//! The counts of a task's report on the wire, where they share one map with the error codes of its dead letters.

use std::collections::BTreeMap;

use conveyor_model::facts::TaskCounts;

const REACHED: &str = "#reached ";
const FAILED: &str = "#failed ";
const LEFT_OUT: &str = "#left-out";
const REPAIRED: &str = "#repaired";
const RECOMPUTED: &str = "#recomputed";

/// The numbers of dead letters by error code.
type Codes = BTreeMap<String, u64>;

/// The map with both the codes and the counts.
pub fn join(codes: &Codes, counts: &TaskCounts) -> Codes {
    let mut joined = codes.clone();
    joined.extend(counts.reached.iter().map(|(step, rows)| (format!("{REACHED}{step}"), *rows)));
    joined.extend(counts.failed.iter().map(|(step, rows)| (format!("{FAILED}{step}"), *rows)));
    let of_results =
        [(LEFT_OUT, counts.left_out), (REPAIRED, counts.repaired), (RECOMPUTED, counts.is_recomputed.into())];
    joined.extend(
        of_results.into_iter().filter(|(_, rows)| *rows > 0).map(|(key, rows)| (key.to_owned(), rows)),
    );
    joined
}

/// The codes and the counts of such a map.
pub fn split(joined: impl IntoIterator<Item = (String, u64)>) -> (Codes, TaskCounts) {
    let mut codes = Codes::new();
    let mut counts = TaskCounts::default();
    for (key, rows) in joined {
        if let Some(step) = key.strip_prefix(REACHED) {
            counts.reached.insert(step.to_owned(), rows);
        } else if let Some(step) = key.strip_prefix(FAILED) {
            counts.failed.insert(step.to_owned(), rows);
        } else {
            match key.as_str() {
                LEFT_OUT => counts.left_out = rows,
                REPAIRED => counts.repaired = rows,
                RECOMPUTED => counts.is_recomputed = true,
                _ => drop(codes.insert(key, rows)),
            }
        }
    }
    (codes, counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_their_released_forms() {
        let released = [
            ("late", 1),
            ("#reached check", 9),
            ("#failed check", 4),
            ("#left-out", 3),
            ("#repaired", 2),
            ("#recomputed", 1),
        ];
        let released: Codes = released.into_iter().map(|(key, rows)| (key.to_owned(), rows)).collect();
        let codes = Codes::from([("late".to_owned(), 1)]);
        let mut counts =
            TaskCounts { left_out: 3, repaired: 2, is_recomputed: true, ..TaskCounts::default() };
        counts.reached.insert("check".to_owned(), 9);
        counts.failed.insert("check".to_owned(), 4);
        assert_eq!(join(&codes, &counts), released);
        assert_eq!(split(released), (codes, counts));
    }
}
