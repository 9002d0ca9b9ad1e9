//! Detects statements that change a table's rows without sending changes, by their traces in the catalog.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::Result;
use serde::{Deserialize, Serialize};

use super::{SchemaChanges, Session};
use crate::catalog::Table;
use crate::sql::any_of;
use crate::types::Builtin;

/// The versions of the enum labels and composite types that the table `c` uses, at any depth.
const TYPES: &str = "
    WITH RECURSIVE used (type) AS (
        SELECT atttypid FROM pg_attribute WHERE attrelid = c.oid AND atttypid >= 16384 AND {used}
        UNION SELECT needed FROM used, LATERAL (SELECT * FROM pg_type WHERE oid = type OFFSET 0) t,
            unnest(ARRAY[typelem, typbasetype] || ARRAY(SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid)) needed
        WHERE needed >= 16384)
    SELECT coalesce(json_object_agg(id, version), '{}') FROM used, LATERAL (
        SELECT oid, xmin::text::int8 FROM pg_enum WHERE enumtypid = type
        UNION ALL SELECT oid, hashtext(ARRAY(SELECT attnum FROM pg_attribute WHERE attrelid = typrelid AND NOT attisdropped ORDER BY 1)::text)
        FROM pg_type WHERE oid = type AND typtype = 'c' OFFSET 0) versions (id, version)";

/// Those traces of one table, as a position records them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Fingerprint {
    /// Its file, which a rewrite or a truncation replaces. `None` after a truncation that the stream has delivered.
    pub(super) file: Option<u32>,
    /// Its TOAST table, if it has one. `ALTER TABLE` replaces that in a rewrite; `TRUNCATE` and `VACUUM FULL` do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    toast: Option<u32>,
    /// The transaction that last gave that TOAST table a file, or altered it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    swap: Option<u32>,
    /// The object id of its primary key's constraint, which `REINDEX` keeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<u32>,
    /// The numbers of that key's columns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    keyed: Option<BTreeSet<i16>>,
    /// By column number: the transaction that last altered it, and its type.
    pub(super) columns: BTreeMap<i16, (u32, u32)>,
    /// The columns in which existing rows may have got values when they were added.
    #[serde(default, skip_serializing)]
    filled: Vec<i16>,
    /// The result of [`TYPES`], by object id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    types: BTreeMap<u32, i64>,
    /// The server's count of its updates and deletes, if those cannot be published.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unsent: Option<u64>,
}

impl Fingerprint {
    /// Those of all tables, by object id.
    pub(super) async fn read(session: &Session<'_>) -> Result<BTreeMap<u32, Self>> {
        #[derive(Deserialize)]
        struct Found {
            oid: u32,
            fingerprint: Fingerprint,
        }
        // Such a table may be copied often, which readers of the copy must not notice.
        let many = session.many.as_ref().filter(|_| session.settings.publication.is_none());
        let keyless =
            session.tables.iter().filter(|table| many.is_some_and(|many| !many.has_identity(table)));
        let columns = session.tables.iter().flat_map(|table| {
            table.columns.iter().map(|column| format!("({}, {})", table.oid, column.number))
        });
        let used = if session.reload.is_some() {
            format!("(attrelid, attnum) IN ({})", crate::sql::list(columns))
        } else {
            "true".to_owned()
        };
        let types = TYPES.replace("{used}", &used);
        let query = format!(
            "SELECT c.oid::int8, json_build_object('file', relfilenode::int8, 'toast', nullif(reltoastrelid, 0)::int8, 'types', ({types}),
                'key', (SELECT oid::int8 FROM pg_constraint WHERE conrelid = c.oid AND contype = 'p'),
                'keyed', (SELECT conkey FROM pg_constraint WHERE conrelid = c.oid AND contype = 'p'),
                'swap', (SELECT xmin::text::int8 FROM pg_class WHERE oid = c.reltoastrelid),
                'columns', (SELECT coalesce(json_object_agg(attnum, ARRAY[xmin::text::int8, atttypid::int8]), '{{}}')
                    FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped),
                'filled', ARRAY(SELECT attnum FROM pg_attribute WHERE {} AND attrelid = c.oid AND attnum > 0
                    AND (atthasmissing OR atthasdef OR attnotnull OR relkind = 'p')),
                'unsent', (SELECT sum(pg_stat_get_tuples_updated(part) + pg_stat_get_tuples_deleted(part))
                    FROM (SELECT c.oid UNION SELECT relid::oid FROM pg_partition_tree(c.oid) WHERE relkind = 'p') tree (part)
                    WHERE c.oid = {})) AS fingerprint
            FROM pg_class c WHERE c.oid = {}",
            session.refreshes(),
            any_of(keyless.map(|table| table.oid)),
            any_of(session.tables.iter().map(|table| table.oid))
        );
        let found: Vec<Found> = session.connection.records(&query).await?;
        Ok(found.into_iter().map(|found| (found.oid, found.fingerprint)).collect())
    }

    /// Accepts a new file next to new columns, if a truncation may explain it. Returns the transaction in which the
    /// stream must then show one.
    pub(super) fn assume_truncation(&mut self, now: &Self) -> Option<u32> {
        let swap = now.swap.filter(|_| self.file != now.file && self.toast == now.toast)?;
        let mut new = now.columns.iter().filter(|(number, _)| !self.columns.contains_key(number)).peekable();
        (new.peek().is_some() && new.all(|(_, (altered, _))| *altered != swap)).then(|| {
            self.file = now.file;
            swap
        })
    }

    /// Whether it has a new file, and whether `ALTER TABLE` may have written that.
    fn rewrite(&self, now: &Self) -> (bool, bool) {
        let has_new_file = self.file.is_some() && self.file != now.file;
        (has_new_file, if self.toast.is_some() { self.toast != now.toast } else { has_new_file })
    }

    /// Whether its primary key was dropped and added again. Targets have one row for a key that several had meanwhile.
    /// A new type of one of its columns also replaces the constraint, without such a gap.
    pub(super) fn had_no_key(&self, now: &Self, table: &Table) -> bool {
        let mut key = table.key().iter().filter_map(|name| table.column(name));
        self.key.zip(now.key).is_some_and(|(before, now)| before != now)
            && key.all(|column| {
                self.columns.get(&column.number).is_some_and(|before| before.1 == column.declared.oid)
            })
    }

    /// The numbers of the columns in which `ALTER TABLE` may have written values.
    pub(super) fn written<'a>(&'a self, now: &'a Self) -> impl Iterator<Item = i16> + 'a {
        let (has_new_file, is_rewritten) = self.rewrite(now);
        let is_written = move |number: &i16| match self.columns.get(number) {
            Some(before) => is_rewritten && *before != now.columns[number],
            None => has_new_file || now.filled.contains(number),
        };
        now.columns.keys().copied().filter(is_written)
    }

    /// Why the rows that were delivered may differ from the table's. With merged columns, new columns and wider
    /// integers are left to `schemaChanges`, and so are all new types unless that is `halt`.
    pub(super) fn difference(&self, now: &Self, table: &Table, session: &Session<'_>) -> Option<String> {
        let is_merged = session.is_merged();
        let accepts = |before: u32, now: u32| {
            let width =
                |oid| [Builtin::INT2, Builtin::INT4, Builtin::INT8].iter().position(|of| of.oid() == oid);
            let is_wider = width(before).is_some() && width(before) < width(now);
            is_merged && (is_wider || before != now && session.settings.schema_changes != SchemaChanges::Halt)
        };
        if self.types.iter().any(|(oid, before)| now.types.get(oid).is_some_and(|now| now != before)) {
            return Some(
                "a label of one of its enums was renamed, or a composite type was altered".to_owned(),
            );
        }
        if self.unsent.zip(now.unsent).is_some_and(|(before, now)| before != now) {
            return Some("it has no replica identity, and rows were updated or deleted".to_owned());
        }
        if is_merged && session.is_applied && self.keyed.is_some() && self.keyed != now.keyed {
            return Some(
                "its primary key has changed, and the targets and their `key` must follow".to_owned(),
            );
        }
        if !is_merged && self.had_no_key(now, table) {
            return Some("its primary key was created again".to_owned());
        }
        // `VACUUM FULL` changes only the file, and a new default only the column.
        let (has_new_file, is_rewritten) = self.rewrite(now);
        let generated = table.columns.iter().filter(|column| column.generated && !is_merged);
        let column = table.replicated().chain(generated).find(|column| {
            match (self.columns.get(&column.number), now.columns.get(&column.number)) {
                // `VACUUM FULL` removes the trace of the default that a column was added with.
                (None, Some(_)) => has_new_file && !is_merged,
                (Some(before), Some(now)) => {
                    let is_sent_again =
                        session.refreshes() && before.1 == now.1 && !table.key().contains(&column.name);
                    is_rewritten && before != now && !accepts(before.1, now.1) && !is_sent_again
                }
                (_, None) => false,
            }
        })?;
        Some(format!("it was rewritten, and its column `{}` was altered", column.name))
    }
}
