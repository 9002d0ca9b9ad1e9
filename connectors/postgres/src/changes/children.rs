//! Watches partitions and inheriting tables, through which a table gains and loses rows that the stream lacks.

use std::collections::BTreeMap;

use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};

use super::fingerprint::Fingerprint;
use super::many::altered;
use super::replication::parse_lsn;
use super::{COPY_AGAIN, Copied, Followed, Progress, Session};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::sql::{any_of, list};

/// A partition or an inheriting table, at any depth, as a position records it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Child {
    name: String,
    /// The transaction that linked it to its parent; 0 if only the stream has shown it.
    link: u32,
    /// Its file, which a truncation replaces. `None` after a truncation that the stream has delivered.
    pub(super) file: Option<u32>,
}

impl Followed {
    /// Records a partition that has changes, so that the next comparison notices if it is gone or truncated by then.
    pub(super) fn saw_partition(&mut self, oid: u32) {
        let file = self.fingerprint.as_ref().and_then(|of| of.file).map(|_| oid);
        if let Some(children) = &mut self.children {
            children.entry(oid).or_insert_with(|| Child { name: format!("object {oid}"), link: 0, file });
        }
    }
}

#[derive(Deserialize)]
struct Found {
    root: u32,
    oid: u32,
    /// It is unlogged or foreign.
    unlogged: bool,
    child: Child,
}

/// The children and fingerprints of all tables at one moment.
pub(super) struct Observation {
    /// The end of the WAL at that moment.
    pub(super) lsn: u64,
    found: Vec<Found>,
    fingerprints: BTreeMap<u32, Fingerprint>,
    /// The new partitions that were attached, not created in place, and are not empty.
    attached: Vec<u32>,
}

impl Observation {
    pub(super) async fn take(session: &Session<'_>, at: &Progress) -> Result<Self> {
        let connection = &session.connection;
        let found = find(connection, &session.tables).await?;
        let fingerprints = Fingerprint::read(session).await?;
        let end = format!("SELECT {}", super::WAL_END);
        let lsn = parse_lsn(&connection.value(&end).await?.unwrap_or_default())?;
        let is_new = |found: &&Found| {
            let followed = session.table(found.root).and_then(|table| at.tables.get(&table.name.to_string()));
            followed
                .and_then(|of| of.children.as_ref())
                .is_some_and(|known| known.get(&found.oid).is_none_or(|child| child.link == 0))
        };
        let (new, mut attached) = (list(found.iter().filter(is_new).map(|found| found.oid)), Vec::new());
        if !new.is_empty() {
            // Attaching a table updates the catalog rows of all its columns, except those of the system columns.
            let query = format!(
                "SELECT oid FROM pg_class c WHERE oid IN ({new}) AND NOT EXISTS (
                    SELECT FROM pg_attribute own JOIN pg_attribute sys USING (attrelid)
                    WHERE attrelid = c.oid AND own.attnum > 0 AND NOT own.attisdropped AND sys.attnum = -1
                        AND own.xmin = sys.xmin AND own.cmin = sys.cmin)
                AND EXISTS (SELECT FROM pg_partition_tree(c.oid) WHERE pg_relation_size(relid) > 0)"
            );
            attached =
                connection.rows(&query).await?.iter().filter_map(|row| row.get(0)?.parse().ok()).collect();
        }
        Ok(Self { lsn, found, fingerprints, attached })
    }

    /// Fails for a partition whose changes PostgreSQL does not send, unless the user accepts that.
    pub(super) fn check_logged(&self, session: &Session<'_>) -> Result<()> {
        let mut tables = session.tables.iter().filter(|_| !session.settings.ignore_unsent_changes);
        let Some(message) = tables.find_map(|table| unlogged(&self.found, table)) else { return Ok(()) };
        Err(Error::bad_input(codes::POSTGRES_UNSENT_CHANGES, message)
            .in_split(&session.connection.server.place)
            .help("if the targets need not follow them, set `ignoreUnsentChanges: true` in the source"))
    }

    /// Leaves a new file of a table to be explained by the stream; see [`Fingerprint::assume_truncation`].
    pub(super) fn await_truncation(&self, table: &Table, followed: &mut Followed) {
        let both = followed.fingerprint.as_mut().zip(self.fingerprints.get(&table.oid));
        followed.truncation =
            both.and_then(|(before, now)| before.assume_truncation(now)).or(followed.truncation);
    }

    /// Makes these the known children and fingerprint of a table.
    pub(super) fn record(&self, table: &Table, followed: &mut Followed) {
        followed.fingerprint = self.fingerprints.get(&table.oid).cloned();
        followed.children =
            Some(below(&self.found, table).map(|found| (found.oid, found.child.clone())).collect());
    }

    /// Fails if rows have changed outside the stream, and records the new state otherwise. Call once the stream has
    /// reached [`Self::lsn`], so that it has shown whether a whole table was truncated. Returns the tables with merged columns
    /// that the next session may have to send again.
    pub(super) fn compare<'a>(&self, session: &'a Session<'_>, at: &mut Progress) -> Result<Vec<&'a Table>> {
        let mut changed = Vec::new();
        if at.until.is_none() {
            self.check_logged(session)?;
        }
        for table in &session.tables {
            let followed = at.of(table);
            let why = self.difference(session, table, followed);
            if session.many.is_some() && (why.is_some() || self.has_other_columns(table, followed)) {
                return Err(altered());
            }
            if let Some(why) = why {
                let message = format!(
                    "rows of `{}` may have changed in a way that PostgreSQL does not send: {why}",
                    table.name
                );
                return Err(Error::bad_input(codes::POSTGRES_UNSENT_CHANGES, message).in_split(&session.connection.server.place).help(format!(
                    "{COPY_AGAIN}. If the targets need not follow, set `ignoreUnsentChanges: true` in the source"
                )));
            }
            if let Some(known) = followed.children.as_ref().filter(|_| !table.partitioned) {
                let new = below(&self.found, table).filter(|found| !known.contains_key(&found.oid));
                if let Some(warning) = inheritance(table, new, &session.tables) {
                    tracing::warn!("{warning}");
                }
            }
            if session.refreshes()
                && followed.copied != Copied::Nothing
                && let Some((before, now)) =
                    followed.fingerprint.as_ref().zip(self.fingerprints.get(&table.oid))
            {
                // An update cannot give a row another key.
                let key: Vec<_> =
                    table.key().iter().filter_map(|name| Some(table.column(name)?.number)).collect();
                followed.stale.extend(before.written(now).filter(|number| !key.contains(number)));
                followed.stale.extend(key.iter().filter(|_| before.had_no_key(now, table)));
                changed.extend(
                    (before.columns != now.columns || before.had_no_key(now, table)).then_some(table),
                );
            }
            self.record(table, followed);
        }
        Ok(changed)
    }

    /// Why the rows that were delivered may differ from the table's, unless the user accepts that.
    pub(super) fn difference(
        &self,
        session: &Session<'_>,
        table: &Table,
        followed: &Followed,
    ) -> Option<String> {
        let is_merged = session.is_merged();
        let now = self.fingerprints.get(&table.oid).filter(|_| followed.copied != Copied::Nothing)?;
        let mut reasons =
            Vec::from_iter(followed.fingerprint.as_ref().and_then(|of| of.difference(now, table, session)));
        if table.partitioned {
            reasons.extend(self.partition_changes(table, followed, is_merged));
        }
        let why = Some(reasons.join(". ")).filter(|why| !why.is_empty())?;
        if session.settings.ignore_unsent_changes {
            tracing::warn!(
                "the targets of `{}` may differ from it: {why}. For an exact copy, {COPY_AGAIN}",
                table.name
            );
            return None;
        }
        Some(why)
    }

    fn has_other_columns(&self, table: &Table, followed: &Followed) -> bool {
        let both = followed.fingerprint.as_ref().zip(self.fingerprints.get(&table.oid));
        both.is_some_and(|(before, now)| before.columns != now.columns)
    }

    fn partition_changes(&self, table: &Table, followed: &Followed, is_merged: bool) -> Vec<String> {
        let Some(known) = &followed.children else { return Vec::new() };
        let (mut gone, mut attached, mut rewritten) = (known.clone(), Vec::new(), Vec::new());
        for Found { oid, child, .. } in below(&self.found, table) {
            match gone.remove(oid) {
                None | Some(Child { link: 0, .. }) if self.attached.contains(oid) => attached.push(child),
                // A table's first file has its object id, and a partitioned one has none.
                None if !is_merged && ![Some(*oid), Some(0)].contains(&child.file) => rewritten.push(child),
                Some(before) if ![0, child.link].contains(&before.link) => attached.push(child),
                Some(before) if before.file.is_some() && before.file != child.file => rewritten.push(child),
                _ => {}
            }
        }
        [
            (attached, "attached"),
            (gone.values().collect(), "detached or dropped"),
            (rewritten, "truncated or rewritten"),
        ]
        .into_iter()
        .filter(|(children, _)| !children.is_empty())
        .map(|(children, what)| {
            format!("partitions of `{}` were {what}: {}", table.name, names(children.into_iter()))
        })
        .collect()
    }
}

/// Warnings about the tables' current children.
pub(super) async fn warnings(connection: &Connection, tables: &[Table]) -> Result<Vec<String>> {
    let (found, mut warnings) = (find(connection, tables).await?, Vec::new());
    for table in tables {
        let name = &table.name;
        if !table.partitioned {
            warnings.extend(inheritance(table, below(&found, table), tables));
            continue;
        }
        warnings.extend(unlogged(&found, table));
        if !table.indexes.iter().any(|index| index.primary && index.key.is_some()) {
            warnings.push(format!(
                "`{name}` has no primary key for new partitions to inherit: give each a primary key or `REPLICA \
                 IDENTITY FULL` when you create it, or the server refuses its updates and deletes"
            ));
        }
        if table.partition_keys.differ {
            warnings.push(format!(
                "the partitions of `{name}` have different replica identities, so large unchanged values cannot be \
                 fetched, and an interrupted snapshot can miss changes: give all the same primary key, or `REPLICA \
                 IDENTITY FULL`"
            ));
        }
    }
    Ok(warnings)
}

/// The message about a table's partitions that are not in the WAL.
fn unlogged(found: &[Found], table: &Table) -> Option<String> {
    let unlogged = names(below(found, table).filter(|found| found.unlogged).map(|found| &found.child));
    (table.partitioned && !unlogged.is_empty()).then(|| {
        format!(
            "PostgreSQL sends no changes of the unlogged or foreign partitions of `{}`: {unlogged}. Make them \
             logged tables, or read the table with `mode: query`",
            table.name
        )
    })
}

/// The warning about those of a table's children that are not read.
fn inheritance<'a>(
    table: &Table,
    children: impl Iterator<Item = &'a Found>,
    tables: &[Table],
) -> Option<String> {
    let unread = children.filter(|found| tables.iter().all(|table| table.oid != found.oid));
    let unread = Some(names(unread.map(|found| &found.child))).filter(|names| !names.is_empty())?;
    Some(format!(
        "the rows of tables that inherit from `{}` are not read; to read them, add to `tables`: {unread}. \
         A PostgreSQL target that receives several of them needs a text column `_table`, or truncating one deletes \
         the rows of all",
        table.name
    ))
}

fn names<'a>(children: impl Iterator<Item = &'a Child>) -> String {
    list(children.map(|child| &child.name))
}

fn below<'a>(found: &'a [Found], table: &'a Table) -> impl Iterator<Item = &'a Found> {
    let start = found.partition_point(|found| found.root < table.oid);
    found[start..].iter().take_while(move |found| found.root == table.oid)
}

/// Unlike `pg_partition_tree`, this takes no locks on the tables.
async fn find(connection: &Connection, tables: &[Table]) -> Result<Vec<Found>> {
    let query = format!(
        "WITH RECURSIVE below (root, oid, link) AS (
            SELECT inhparent, inhrelid, xmin::text::int8 FROM pg_inherits WHERE inhparent = {}
            UNION SELECT root, inhrelid, i.xmin::text::int8 FROM below JOIN pg_inherits i ON inhparent = below.oid)
        SELECT DISTINCT ON (root, c.oid) root::int8, c.oid::int8, relkind = 'f' OR relkind = 'r' AND relpersistence = 'u' AS unlogged,
            json_build_object('name', format('%I.%I', nspname, relname), 'link', link, 'file', relfilenode::int8) AS child
        FROM below JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace WHERE relpersistence <> 't'",
        any_of(tables.iter().map(|table| table.oid))
    );
    let mut found: Vec<Found> = connection.records(&query).await?;
    found.cold_sort_by_key(|found| found.root);
    Ok(found)
}
