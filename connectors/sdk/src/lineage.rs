//! Decides whether the result of a rebuild supersedes the rows of a table, so that they need no [trash](crate::trash) (ADR 55).
//!
//! A table has one ledger entry for this, whichever pipeline has replaced its rows last.

use conveyor_model::PipelineId;
use conveyor_model::hash::fnv1a;
use conveyor_model::rebuild::{InputGap, Rebuild, has_lost_many_rows};

use crate::staged::Entry;

/// Takes the place of the sink's name in that entry.
pub const SINK: &str = "#lineage";

/// Takes the place of the pipeline in that entry.
pub fn pipeline() -> PipelineId {
    PipelineId::new("#", "#")
}

/// What the rows of one run are the result of.
#[derive(Debug, Clone)]
pub struct Lineage {
    /// A hash of the pipeline, the sources and the values of parameters.
    selection: String,
    /// The same for a run that replaces only some partitions. Parameter values count only if they change a source.
    sources: String,
    input_gap: Option<InputGap>,
}

/// What a commit knows about the rows that it replaces.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Earlier {
    /// The table's entry, and the number of its rows. `None` if a sink with `existing` cannot have a ledger.
    pub recorded: Option<(Entry, u64)>,
    /// The new result has one of the table's columns.
    pub shares_a_column: bool,
    /// The run has read the table, so it cannot be repeated once the rows are replaced.
    pub is_input: bool,
}

impl Lineage {
    /// That of the current run of a pipeline.
    pub fn new(pipeline: &PipelineId, rebuild: &Rebuild) -> Self {
        let folder = std::env::current_dir().ok().filter(|_| rebuild.has_relative_input).unwrap_or_default();
        let hash = |input: u64| format!("{:016x}", fnv1a(format!("{pipeline} {input} {}", folder.display())));
        Self {
            selection: hash(rebuild.selection),
            sources: format!("partitions {}", hash(rebuild.sources)),
            input_gap: rebuild.input_gap(),
        }
    }

    /// The entry of a table in which this run has replaced some partitions. No result of the whole table supersedes it.
    pub fn entry_of_partitions(&self) -> Entry {
        Entry { life: self.sources.clone(), ..Entry::default() }
    }

    /// Whether a partition of this run takes the place of one with `earlier` rows. `recorded` is the table's entry, which tells only
    /// of its last rebuild. It is `None` if the sink cannot have a ledger.
    pub fn supersedes_partition(&self, rows: u64, earlier: u64, recorded: Option<&Entry>) -> bool {
        recorded.is_none_or(|entry| entry.life == self.sources) && rows >= earlier && self.input_gap.is_none()
    }

    /// The entry of a table that has this many rows of this run. An empty entry supersedes nothing.
    pub fn entry(&self, rows: u64) -> Entry {
        Entry { life: self.selection.clone(), start: rows.to_string(), ..Entry::default() }
    }

    /// Whether a result with this many rows takes the place of the earlier ones. A result that has lost many of its rows or all its
    /// columns more likely comes from a broken input.
    pub fn supersedes(&self, rows: u64, earlier: &Earlier) -> bool {
        let is_same_result = earlier.recorded.as_ref().is_none_or(|(entry, now)| {
            entry.life == self.selection && entry.start.parse().is_ok_and(|left: u64| *now <= left)
        });
        let has_shrunk = has_lost_many_rows(earlier.recorded.as_ref().map_or(0, |(_, now)| *now), rows);
        is_same_result
            && !has_shrunk
            && earlier.shares_a_column
            && !earlier.is_input
            && self.input_gap.is_none()
    }

    /// The end of the line that announces an entry of the trash.
    pub fn advice(&self) -> &'static str {
        self.input_gap.map_or("", InputGap::advice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lineage(selection: &str) -> Lineage {
        Lineage {
            selection: selection.to_owned(),
            sources: format!("partitions {selection}"),
            input_gap: None,
        }
    }

    #[test]
    fn only_a_result_of_the_same_selection_supersedes_another() {
        let monday = lineage("monday");
        let with = |recorded| Earlier { recorded, shares_a_column: true, is_input: false };
        let own = with(Some((monday.entry(5), 5)));
        assert!(monday.supersedes(1, &own));
        assert!(monday.supersedes(1, &with(None)), "`existing` without a ledger");
        assert!(!lineage("tuesday").supersedes(1, &own));
        assert!(!monday.supersedes(1, &with(Some((monday.entry(5), 6)))), "another writer has added a row");
        assert!(!monday.supersedes(1, &with(Some((Entry::default(), 5)))));
        assert!(!monday.supersedes(10, &with(Some((monday.entry(50), 50)))), "a truncated download");
        for earlier in [own, with(None)] {
            assert!(!monday.supersedes(0, &earlier));
            assert!(!monday.supersedes(1, &Earlier { shares_a_column: false, ..earlier.clone() }));
            assert!(!monday.supersedes(1, &Earlier { is_input: true, ..earlier.clone() }));
            assert!(
                !Lineage { input_gap: Some(InputGap::LostFiles), ..monday.clone() }.supersedes(1, &earlier)
            );
        }
    }

    #[test]
    fn only_a_run_with_the_same_sources_supersedes_a_partition() {
        let europe = lineage("europe");
        let own = europe.entry_of_partitions();
        assert!(europe.supersedes_partition(300, 300, Some(&own)));
        assert!(europe.supersedes_partition(300, 300, None), "without a ledger");
        assert!(!europe.supersedes_partition(299, 300, Some(&own)), "late rows");
        assert!(!lineage("asia").supersedes_partition(300, 300, Some(&own)));
        assert!(!europe.supersedes_partition(300, 300, Some(&Entry::default())));
        assert!(
            !europe.supersedes(
                300,
                &Earlier { recorded: Some((own, 0)), shares_a_column: true, is_input: false }
            )
        );
    }
}
