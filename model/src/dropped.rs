//! Values in a source's records for which the planned schema has no place.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::connector::Registry;
use crate::plan::{Mode, SourcePlan};

/// Counts the values that a read left out because the source's full schema lacks them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Unplanned {
    /// Values of keys or columns.
    pub columns: u64,
    /// Values of members, by the name of their nested column.
    pub members: BTreeMap<String, u64>,
}

impl Unplanned {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.columns == 0 && self.members.is_empty()
    }

    /// Counts values of members of one column.
    pub fn add_members(&mut self, column: &str, values: u64) {
        if values > 0 {
            *self.members.entry(column.to_owned()).or_default() += values;
        }
    }

    /// Adds the counts of another read.
    pub fn add(&mut self, other: &Self) {
        self.columns += other.columns;
        other.members.iter().for_each(|(column, values)| self.add_members(column, *values));
    }

    /// The number of values that were lost: those that the manifest does not leave out on purpose.
    pub fn dropped(&self, omitted: &Omitted) -> u64 {
        let members = self.members.iter().filter(|(column, _)| !omitted.members_of.contains(*column));
        members.map(|(_, values)| values).sum::<u64>() + if omitted.columns { 0 } else { self.columns }
    }
}

/// The unplanned values of a source that its manifest leaves out on purpose.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Omitted {
    /// Further keys and columns: the manifest declares all columns, or selects some by name.
    pub columns: bool,
    /// Further members of these columns: their types are declared, or only named members are used.
    pub members_of: BTreeSet<String>,
    /// The planner has listed all that no sink needs. Otherwise a stream only counts the values that it drops.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_complete: bool,
}

impl Omitted {
    /// Whether nothing is left out on purpose.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Tells the decoders of a source that unplanned values must not be dropped.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Required {
    /// Those that may.
    pub except: Omitted,
    /// A decoder that can rejects the record. The source stops at any value that is only counted.
    pub rejects: bool,
}

impl Required {
    /// `None` if a source may drop them all.
    pub fn of(source: &SourcePlan, mode: Mode, registry: &Registry) -> Option<Self> {
        let connector = registry.sources.get(source.connector.as_str())?;
        let is_known = mode == Mode::Job || source.omitted.is_complete;
        // A change that is replayed later has lost its place in the order.
        let has_changes =
            connector.replica_support().is_some_and(|replica| replica.reads_changes(&source.config));
        (is_known && connector.must_keep_unplanned(&source.config)).then(|| Self {
            except: source.omitted.clone(),
            rejects: mode == Mode::Streaming && !has_changes,
        })
    }
}
