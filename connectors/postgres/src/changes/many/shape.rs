//! Decides when a table has to be copied again, because its rows have changed in a way that the stream lacks.

use std::collections::BTreeSet;

use conveyor_model::changes::Migration;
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
    /// The number and an earlier hash of each column that was altered in place, while unread changes may have that hash.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former: Vec<(i16, u64)>,
    /// The generated columns, whose values are not sent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    generated: Vec<i16>,
    /// The columns that were added in place with a value, while the targets or unread changes may lack it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    filled: Vec<i16>,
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
            former: Vec::new(),
            generated: table
                .columns
                .iter()
                .filter(|column| column.generated)
                .map(|column| column.number)
                .collect(),
            filled: Vec::new(),
            attributes: many.described[&table.oid].attributes.clone(),
        }
    }

    /// Records that the targets have the definition, and that no unread change is older.
    pub(in crate::changes) fn settle(&mut self) {
        (self.former, self.filled) = Default::default();
    }

    /// Gives the columns of changes the names and types that they have got in place since.
    pub(in crate::changes) fn update(&self, table: &Table, columns: &mut [Attribute]) {
        for sent in columns {
            let number = self
                .former
                .iter()
                .find(|(_, old)| *old == hash(&sent.name, sent.kind, false))
                .map(|(number, _)| *number);
            if let Some(now) = table.columns.iter().find(|now| Some(now.number) == number) {
                *sent = Attribute { name: now.name.clone(), kind: now.declared };
            }
        }
    }

    /// Whether no other column has had the name of this one.
    fn is_free(&self, number: i16, hash: u64) -> bool {
        let mut all = (1..).zip(self.columns.iter().copied()).chain(self.former.iter().copied());
        all.all(|(other, known)| other == number || known >> TYPE_BITS != hash >> TYPE_BITS)
    }

    /// This shape after the changes towards `now` that PostgreSQL makes in its catalog alone. The fingerprint shows if it has rewritten rows.
    fn altered_in_place(&self, now: &Self, table: &Table, listed: &Listed) -> Self {
        let mut shape = self.clone();
        for column in &table.columns {
            let (number, at) = (column.number, column.number as usize - 1);
            let (new, is_wide) = (
                now.columns[at],
                [Builtin::TEXT, Builtin::VARCHAR, Builtin::NUMERIC].contains(&column.declared.builtin()),
            );
            let has_its_type = |old: u64| (old ^ new).trailing_zeros() >= TYPE_BITS;
            match self.columns.get(at) {
                _ if !self.is_free(number, new) => {}
                Some(&old)
                    if old != new
                        && self.is_free(number, old)
                        && (has_its_type(old) || is_wide && !self.generated.contains(&number)) =>
                {
                    shape.former.push((number, old));
                    shape.columns[at] = new;
                }
                // Partitions can have different initial values.
                None if at == shape.columns.len() && !table.partitioned => {
                    shape.columns.push(new);
                    shape.filled.extend(listed.filled.contains(&number).then_some(number));
                }
                _ => {}
            }
        }
        shape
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

            let what = match self.columns.get(at) {
                Some(before) if *before != now.columns[at] => "was renamed or has another type",
                Some(_)
                    if self.filled.contains(&column.number) && !listed.filled.contains(&column.number) =>
                {
                    "was added with values"
                }
                None if column.has_default || column.not_null || listed.filled.contains(&column.number) => {
                    "was added with values"
                }
                None if has_unseen || !self.is_free(column.number, now.columns[at]) => {
                    "may replace a dropped one"
                }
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
        (self.truncation, self.upserts) = (None, false);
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
    pub(in crate::changes) fn reconcile(&self, table: &Table, at: &mut Progress, migration: Migration) {
        let (listed, name, gone) = (&self.listing.tables[&table.oid], table.name.to_string(), at.gone.len());
        if !at.tables.contains_key(&name) {
            at.gone.retain(|gone| *gone != name);
        }
        let returns = at.gone.len() < gone;
        let replaced = at.tables.get(&name).filter(|of| of.oid != table.oid && of.copied == Copied::All);
        at.former.extend(replaced.map(|followed| (followed.oid, name)));
        let followed = at.of(table);
        followed.again |= returns;
        if let Some(before) = followed.shape.take() {
            let mut now = Shape::new(table, self, before.columns.clone());
            let (in_place, mut upserts) = (before.altered_in_place(&now, table, listed), false);
            let why = if followed.oid != table.oid {
                Some("it was replaced".to_owned())
            } else if before.member != now.member || followed.limits != table.published.limits {
                Some("its publication or replica identity has changed".to_owned())
            } else if remaining(table, &followed.copied).is_err() {
                Some("it was altered during its snapshot".to_owned())
            } else if migration == Migration::Alter && !followed.needs_snapshot() {
                (now.former, now.filled) = (in_place.former.clone(), in_place.filled.clone());
                in_place.difference(&now, table, listed)
            } else {
                let gets_deletes = !table.partitioned && !table.key().is_empty() && self.has_identity(table);
                upserts = migration == Migration::Upsert
                    && gets_deletes
                    && followed.copied == Copied::All
                    && (followed.upserts || !followed.outdated)
                    && in_place.difference(&now, table, listed).is_none();
                before.difference(&now, table, listed)
            };
            if let Some(why) = why {
                followed.copy_again(table, &why, followed.oid == table.oid);
                followed.upserts = upserts;
            }
            followed.shape = (followed.copied != Copied::Nothing && !followed.outdated).then_some(now);
        }
        followed.shape.get_or_insert_with(|| Shape::new(table, self, Vec::new()));
        (followed.oid, followed.limits) = (table.oid, table.published.limits.clone());
    }
}
