//! Decides when a table has to be copied again, because its rows have changed in a way that the stream lacks.

use std::collections::BTreeSet;

use conveyor_model::hash::fnv1a;
use serde::{Deserialize, Serialize};

use super::Many;
use super::listing::Listed;
use crate::catalog::Table;
use crate::changes::pgoutput::Attribute;
use crate::changes::snapshot::{key_of, remaining};
use crate::changes::{Copied, Followed, Progress};
use crate::sql::names;
use crate::types::{Builtin, Type};

/// The low bits of a column's hash come from its type, and the 28 above them from its name.
const TYPE_BITS: u32 = 24;
/// Maximum names of former tables in a position.
const GONE: usize = 1000;

/// What a position keeps of a table's definition. Hashes keep it small.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(in crate::changes) struct Shape {
    /// By column number. A dropped column keeps its hash; one that was never seen has 0.
    columns: Vec<u64>,
    key: u32,
    /// The table's row in `pg_publication_rel`.
    member: Option<u32>,
    /// The number of attributes of each composite type, by object id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    attributes: Vec<(u32, usize)>,
}

fn hash(name: &str, kind: Type, generated: bool) -> u64 {
    // The length of a `varchar` changes no value.
    let modifier = if kind.oid == Builtin::VARCHAR.oid() { -1 } else { kind.modifier };
    let kind = fnv1a(format!("{} {modifier} {generated}", kind.oid));
    ((fnv1a(name) % (1 << 28)) << TYPE_BITS) | (kind % (1 << TYPE_BITS))
}

impl Shape {
    fn new(table: &Table, many: &Many, mut columns: Vec<u64>) -> Self {
        columns.resize(many.listing.tables[&table.oid].width, 0);
        for column in &table.columns {
            let number = column.number as usize;
            columns.resize(columns.len().max(number), 0);
            columns[number - 1] = hash(&column.name, column.declared, column.generated);
        }
        Self {
            columns,
            key: fnv1a(names(key_of(table))) as u32,
            member: table.published.member,
            attributes: many.described[&table.oid].attributes.clone(),
        }
    }

    /// Whether changes with these columns and this key can be delivered under the table's current definition.
    pub(in crate::changes) fn explains(
        &self,
        table: &Table,
        columns: &[Attribute],
        key: Option<&[usize]>,
    ) -> bool {
        // In order, because columns may have had each other's names.
        let mut known = self.columns.iter();
        let is_known = |Attribute { name, kind }: &Attribute| {
            let hashes = [false, true].map(|generated| hash(name, *kind, generated));
            known.any(|known| hashes.contains(known))
        };
        let sent: BTreeSet<_> = key.unwrap_or_default().iter().map(|at| &columns[*at].name).collect();
        let current: BTreeSet<_> = table.key().iter().collect();
        columns.iter().all(is_known) && (sent.is_empty() || current.is_empty() || sent == current)
    }

    /// Why the rows that were delivered with this shape may differ from the table's.
    fn difference(&self, now: &Self, table: &Table, listed: &Listed) -> Option<String> {
        let has_grown = |(oid, before): &(u32, usize)| {
            now.attributes.iter().any(|(of, count)| of == oid && count > before)
        };
        if self.attributes.iter().any(has_grown) {
            return Some("one of its composite types has a new attribute".to_owned());
        }
        let has_unseen = now.columns.iter().skip(self.columns.len()).any(|hash| *hash == 0);
        let column = table.replicated().find_map(|column| {
            let at = column.number as usize - 1;
            let has_its_name = |hash: &u64| hash >> TYPE_BITS == now.columns[at] >> TYPE_BITS;
            let what = match self.columns.get(at) {
                Some(before) if *before != now.columns[at] => "was renamed or has another type",
                None if column.has_default || column.not_null || listed.filled.contains(&column.number) => {
                    "was added with values"
                }
                None if has_unseen || self.columns.iter().any(has_its_name) => "may replace a dropped one",
                _ => return None,
            };
            Some(format!("its column `{}` {what}", column.name))
        });
        column.or_else(|| (self.key != now.key).then(|| "its key has changed".to_owned()))
    }
}

impl Followed {
    /// Has the table copied again: `after_changes` that are unread, if it was complete, or else in their place.
    pub(in crate::changes) fn copy_again(&mut self, table: &Table, why: &str, after_changes: bool) {
        self.truncation = None;
        if self.copied == Copied::Nothing {
            return;
        }
        tracing::warn!("the table `{}` is copied again, because {why}", table.name);
        if after_changes && self.copied == Copied::All {
            self.outdated = true;
        } else {
            self.discard();
        }
    }

    /// Discards the copied part. The next snapshot starts with a truncation.
    pub(in crate::changes) fn discard(&mut self) {
        (self.copied, self.again, self.outdated) = (Copied::Nothing, true, false);
    }
}

impl Progress {
    /// Remembers a table that is no longer read, because its targets still have its rows.
    pub(in crate::changes) fn leave(&mut self, name: String) {
        tracing::warn!(
            "the table `{name}` is no longer read: it was dropped, renamed or left out. Its targets keep their rows"
        );
        if self.gone.len() >= GONE {
            self.gone.remove(0);
        }
        self.gone.push(name);
    }
}

impl Many {
    /// Updates a table's position to the catalog.
    pub(in crate::changes) fn reconcile(&self, table: &Table, at: &mut Progress, has_phases: bool) {
        let (listed, name, gone) = (&self.listing.tables[&table.oid], table.name.to_string(), at.gone.len());
        if !at.tables.contains_key(&name) {
            at.gone.retain(|gone| *gone != name);
        }
        let returns = at.gone.len() < gone;
        let replaced =
            at.tables.get(&name).filter(|of| has_phases && of.oid != table.oid && of.copied == Copied::All);
        at.former.extend(replaced.map(|followed| (followed.oid, name)));
        let followed = at.of(table);
        followed.again |= returns;
        if let Some(before) = followed.shape.take() {
            let now = Shape::new(table, self, before.columns.clone());
            let why = if followed.oid != table.oid {
                Some("it was replaced".to_owned())
            } else if before.member != now.member || followed.limits != table.published.limits {
                Some("its publication or replica identity has changed".to_owned())
            } else if remaining(table, &followed.copied).is_err() {
                Some("it was altered during its snapshot".to_owned())
            } else {
                before.difference(&now, table, listed)
            };
            if let Some(why) = why {
                followed.copy_again(table, &why, has_phases && followed.oid == table.oid);
            }
            followed.shape = Some(now).filter(|_| followed.copied != Copied::Nothing && !followed.outdated);
        }
        followed.shape.get_or_insert_with(|| Shape::new(table, self, Vec::new()));
        (followed.oid, followed.limits) = (table.oid, table.published.limits.clone());
    }
}
