//! Keeps the deletes that the sink makes for its own reasons from reaching other rows through foreign keys.
//!
//! A query cannot predict that, because foreign keys ignore row security and privileges. So the statement runs, and the server's
//! counters of this transaction show what it did. After an error, the caller must roll its transaction back.

use conveyor_model::{Error, Result};
use serde::Deserialize;

use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::sql::literal;

/// The rows that a delete is meant for.
#[derive(Clone, Copy)]
pub(super) enum Rows<'a> {
    All,
    /// Those whose keys a rebuild lacks, as a condition in which the table is called `target`.
    Missing(&'a str),
}

/// What is done to the rows that others may refer to.
#[derive(Clone, Copy)]
pub(super) enum Event {
    Delete,
    /// Only keys that lose their value are watched. With `ON UPDATE CASCADE`, a row still refers to the same one.
    Update,
}

/// The counters of a table and of those that refer to it, before a statement.
pub(super) struct Watch<'a> {
    connection: &'a Connection,
    table: &'a Table,
    event: Event,
    before: Vec<Counter>,
}

/// One table or partition.
#[derive(Deserialize)]
struct Counter {
    /// For a partition, that of its table.
    name: String,
    /// It is the sink's table, or a part of it.
    is_own: bool,
    /// It has a foreign key to the sink's table, or to a part of it.
    refers: bool,
    /// Such a key deletes or changes its rows.
    acts: bool,
    /// Deleted and updated rows. They include those of the session's earlier transactions, so only a difference has a meaning.
    changes: u64,
}

/// A few old servers override the setting, because they cannot count.
const COUNT_CHANGES: &str = "BEGIN
    PERFORM set_config(name, 'on', true) FROM pg_settings WHERE name = 'track_counts' AND setting = 'off' AND source <> 'override';
    EXCEPTION WHEN insufficient_privilege THEN END";

/// Whether another table has a foreign key to the table, or to one of its partitions.
pub(super) async fn is_referred_to(connection: &Connection, table: &Table) -> Result<bool> {
    Ok(counters(connection, table, Event::Delete).await?.iter().any(|of| !of.is_own))
}

/// Deletes rows and returns their number. Fails if that deletes or changes any other. A `TRUNCATE` would lock readers out, and show
/// an empty table to older snapshots.
pub(super) async fn delete(connection: &Connection, table: &Table, rows: Rows<'_>) -> Result<u64> {
    Watch::start(connection, table, Event::Delete).await?.delete(rows).await
}

/// Like [`delete`], before the new rows are written. Returns false and deletes nothing if it has to wait for them, because they may
/// give the rows of a tree other parents.
pub(super) async fn delete_early(connection: &Connection, table: &Table, condition: &str) -> Result<bool> {
    let watch = Watch::start(connection, table, Event::Delete).await?;
    let is_tree = watch.before.iter().any(|of| of.is_own && of.refers);
    connection.run("SAVEPOINT early").await?;
    let is_deleted = match watch.delete(Rows::Missing(condition)).await {
        Err(error) if is_tree && error.code() == codes::POSTGRES_TABLE_MISFIT => false,
        deleted => deleted.map(|_| true)?,
    };
    connection.run(if is_deleted { "RELEASE early" } else { "ROLLBACK TO early; RELEASE early" }).await?;
    Ok(is_deleted)
}

impl<'a> Watch<'a> {
    /// Call it within a transaction whose constraints are immediate.
    pub(super) async fn start(connection: &'a Connection, table: &'a Table, event: Event) -> Result<Self> {
        // The lock keeps new foreign keys out.
        connection.run(&format!("LOCK {} IN ROW EXCLUSIVE MODE", table.only())).await?;
        let before = counters(connection, table, event).await?;
        if before.iter().any(|of| of.acts) {
            connection.run(&format!("DO {}", literal(COUNT_CHANGES))).await?;
        }
        Ok(Self { connection, table, event, before })
    }

    /// Fails if rows of another table have changed since the start. `action` says what was done, and `help` how to proceed.
    pub(super) async fn check(&self, action: &str, help: &str) -> Result<()> {
        let Some(other) = self.reached(None).await? else { return Ok(()) };
        let message = format!("{action} `{}` would delete or change rows of `{other}`", self.table.name);
        let clause = match self.event {
            Event::Delete => "ON DELETE",
            Event::Update => "ON UPDATE",
        };
        Err(self
            .refusal(message)
            .because(format!("they refer to its rows by a foreign key with an `{clause}` action"))
            .help(format!("no row was changed. {help}")))
    }

    async fn delete(&self, rows: Rows<'_>) -> Result<u64> {
        let Self { connection, table, .. } = *self;
        let condition = match rows {
            Rows::All => "true",
            Rows::Missing(condition) => condition,
        };
        let statement = format!("DELETE FROM {} target WHERE {condition}", table.only());
        let deleted = match connection.affected(&statement).await {
            Err(fault) if matches!(fault.state(), "23503" | "23001") => {
                return Err(match rows {
                    Rows::All => Error::from(fault).help(format!("no row was changed. {KEEP_ALL}")),
                    Rows::Missing(_) => self.still_referred_to("a row").because(Error::from(fault)),
                });
            }
            deleted => deleted?,
        };
        if deleted == 0 {
            return Ok(0);
        }
        if let Rows::All = rows {
            self.check("replacing the rows of", KEEP_ALL).await?;
            // Without row security, the table has no row left that a key to itself could reach.
            if !connection.is(&format!("row_security_active({}::oid)", table.oid)).await? {
                return Ok(deleted);
            }
        }
        let Some(other) = self.reached(Some(deleted)).await? else { return Ok(deleted) };
        Err(self
            .still_referred_to(&format!("`{other}`"))
            .because("its foreign key would delete or change the rows that refer to that key"))
    }

    /// The table whose rows have changed since the start. The sink's own counts only if the number of its `deleted` rows is known.
    async fn reached(&self, deleted: Option<u64>) -> Result<Option<String>> {
        let is_watched = |of: &&Counter| !of.is_own || of.acts && deleted.is_some();
        let watched = Vec::from_iter(self.before.iter().filter(is_watched));
        if watched.is_empty() {
            return Ok(None);
        }
        if let Some(acting) = watched.iter().find(|of| of.acts)
            && !self.connection.is("current_setting('track_counts')::bool").await?
        {
            return Err(self.uncounted(&acting.name).await?);
        }
        let after = counters(self.connection, self.table, self.event).await?;
        Ok(changed(&self.before, &after, deleted).map(str::to_owned))
    }

    async fn uncounted(&self, other: &str) -> Result<Error> {
        let user = self.connection.value("SELECT quote_ident(session_user)").await?.unwrap_or_default();
        let name = &self.table.name;
        Ok(self
            .refusal(format!("replacing rows of `{name}` may delete or change rows of `{other}`"))
            .because("its foreign key has an action, and with `track_counts = off` the server does not say what that does")
            .help(format!("no row was changed. As a superuser, run `ALTER ROLE {user} SET track_counts = on`")))
    }

    fn still_referred_to(&self, by: &str) -> Error {
        self.refusal(format!("the new rows of `{}` lack a key that {by} still refers to", self.table.name))
            .help(
                "no row was changed. Add that row to the input, or delete the rows that refer to it. \
             To keep such rows, remove `existing`, and set `mode: upsert` and `laterRuns: incremental`",
            )
    }

    fn refusal(&self, message: String) -> Error {
        Error::bad_input(codes::POSTGRES_TABLE_MISFIT, message).in_split(&self.connection.server.place)
    }
}

const KEEP_ALL: &str = "Other rows refer to these, so delete them first. \
    To keep them, remove `existing`, and set `mode: upsert` and `laterRuns: incremental`";

/// Those of the table and of all that refer to it, in a fixed order. A longer cascade has to pass one of these.
async fn counters(connection: &Connection, table: &Table, event: Event) -> Result<Vec<Counter>> {
    let (keys, acts) = match event {
        Event::Delete => ("contype = 'f'", "confdeltype IN ('c', 'n', 'd')"),
        Event::Update => ("confupdtype IN ('n', 'd')", "true"),
    };
    let oid = table.oid;
    let query = format!(
        "WITH own (part) AS (SELECT {oid}::oid UNION SELECT relid::oid FROM pg_partition_tree({oid}::oid)),
        referring AS (
            SELECT part, {acts} AS acts
            FROM pg_constraint, LATERAL (SELECT conrelid UNION SELECT relid::oid FROM pg_partition_tree(conrelid)) tree (part)
            WHERE {keys} AND confrelid IN (TABLE own))
        SELECT coalesce(pg_partition_root(part), part::regclass)::text AS name, part IN (TABLE own) AS is_own,
            part IN (SELECT part FROM referring) AS refers, part IN (SELECT part FROM referring WHERE acts) AS acts,
            pg_stat_get_xact_tuples_deleted(part) + pg_stat_get_xact_tuples_updated(part) AS changes
        FROM (TABLE own UNION SELECT part FROM referring) parts ORDER BY part"
    );
    connection.records(&query).await
}

/// The name of a table with changes between two readings, apart from the rows that were `deleted` on purpose.
fn changed<'c>(before: &'c [Counter], after: &[Counter], deleted: Option<u64>) -> Option<&'c str> {
    let changes = |all: &[Counter], is_wanted: &dyn Fn(&Counter) -> bool| -> u64 {
        all.iter().filter(|of| is_wanted(of)).map(|of| of.changes).sum()
    };
    let added =
        |is_wanted: &dyn Fn(&Counter) -> bool| changes(after, is_wanted).abs_diff(changes(before, is_wanted));
    let is_changed = |one: &&Counter| match one.is_own {
        true => one.acts && deleted.is_some_and(|deleted| added(&|of| of.is_own) > deleted),
        false => added(&|of| !of.is_own && of.name == one.name) > 0,
    };
    before.iter().find(is_changed).map(|of| of.name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two partitions of the sink's table, of which the first may refer to it, and a table that does.
    fn reading(is_tree: bool, [first, second, other]: [u64; 3]) -> [Counter; 3] {
        let counter = |name: &str, acts, changes| Counter {
            name: name.to_owned(),
            is_own: name == "own",
            refers: acts,
            acts,
            changes,
        };
        [counter("own", is_tree, first), counter("own", false, second), counter("other", true, other)]
    }

    #[test]
    fn only_changes_beyond_the_deleted_rows_count() {
        let found = |is_tree, after, deleted| {
            changed(&reading(is_tree, [10, 20, 30]), &reading(is_tree, after), deleted).map(str::to_owned)
        };
        assert_eq!(found(true, [11, 22, 30], Some(3)), None, "earlier transactions have left counts");
        assert_eq!(found(true, [11, 22, 31], Some(3)).as_deref(), Some("other"));
        assert_eq!(found(true, [11, 22, 31], None).as_deref(), Some("other"));
        assert_eq!(found(true, [12, 22, 30], Some(3)).as_deref(), Some("own"));
        assert_eq!(found(true, [12, 22, 30], None), None);
        assert_eq!(found(false, [12, 22, 30], Some(3)), None, "a trigger keeps totals in the table");
    }
}
