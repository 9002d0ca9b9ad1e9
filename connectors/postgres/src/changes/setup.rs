//! Starts a session: checks the server and the tables, and prepares the slot and the publication.

use std::collections::BTreeSet;

use conveyor_model::changes::{Migration, TABLE};
use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::{Error, Kind, Result};
use serde::Deserialize;
use tokio::sync::watch;

use super::children::{self, Observation};
use super::history::History;
use super::many::{LOCKS, Listing, Purpose};
use super::pattern::Pattern;
use super::reload::Reload;
use super::slot::{Slot, probe_free};
use super::{
    ALL_ROWS, COPY_AGAIN, COPY_ALL_AGAIN, Copied, Progress, Session, Settings, planned_columns, publication,
};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::fault::malformed;
use crate::source::Feed;
use crate::sql::{joined, names};

/// Properties of the server.
#[derive(Deserialize)]
pub(super) struct Facts {
    /// The major version.
    pub(super) version: u32,
    pub(super) standby: bool,
    /// The database's encoding is `SQL_ASCII`, so its text may be any bytes.
    pub(super) any_bytes: bool,
    logical: bool,
}

impl Facts {
    /// Fails if the server cannot do logical replication.
    async fn read(connection: &Connection) -> Result<Self> {
        let query = "SELECT current_setting('server_version_num')::int / 10000 AS version, pg_is_in_recovery() AS standby,
            current_setting('server_encoding') = 'SQL_ASCII' AS any_bytes, current_setting('wal_level') = 'logical' AS logical";
        let facts: Self =
            connection.records(query).await?.pop().ok_or_else(|| malformed("a row is missing"))?;
        if !facts.logical {
            return Err(Error::bad_input(
                codes::POSTGRES_WAL_LEVEL,
                "the server does not log enough for logical replication",
            )
            .in_split(&connection.server.place)
            .help("run `ALTER SYSTEM SET wal_level = logical`, and restart it"));
        }
        Ok(facts)
    }
}

impl<'a> Session<'a> {
    /// Sets up the server on the first start, checks it on later ones, and updates `at` to the settings.
    pub(super) async fn open(
        settings: &'a Settings,
        (connection, listing, mut reload): (Connection, Option<Listing>, Option<Reload>),
        feed: &Feed,
        at: &mut Progress,
        confirmed: watch::Receiver<u64>,
    ) -> Result<(Self, Observation)> {
        let facts = Facts::read(&connection).await?;
        let (_, history) = History::connect(&feed.server).await?;
        let first = at.system.is_empty();
        if first {
            at.slot = settings.slot_of(&feed.context.pipeline, &feed.context.name, &feed.server);
        }
        check_promoted(&connection, &facts, at).await?;
        if !first && reload.is_none() {
            history.check(at, &feed.server)?;
        }
        let is_job = feed.context.mode == Mode::Job;
        let purpose = if first || is_job { Purpose::FirstStart } else { Purpose::Resume };
        let (tables, many) = match &mut reload {
            Some(reload) => (reload.load(&connection, settings).await?, None),
            None => settings.select(&connection, listing, purpose).await?,
        };
        let mut publications = vec![settings.publication.clone().unwrap_or_else(|| at.slot.clone())];
        if many.is_none() {
            check_keys(&connection, &tables).await?;
        } else if settings.publication.is_none() {
            publications.push(inserts_publication(&at.slot));
        }
        let mut session = Self {
            by_oid: tables.iter().enumerate().map(|(at, table)| (table.oid, at)).collect(),
            columns: planned_columns(feed),
            publications,
            many,
            reload,
            is_applied: feed.applied_by.is_some(),
            slot: at.slot.clone(),
            opened: history.flushed,
            settings,
            connection,
            facts,
            tables,
            confirmed,
        };
        let observation = session.prepare(at, feed, &history).await?;
        at.timeline = Some(history.timeline);
        let end = history.flushed.max(observation.lsn);
        at.until = is_job.then(|| end_of_job(feed, at).map_or(end, |until| until.min(end)));
        Ok((session, observation))
    }

    /// Creates or checks the slot and the publication.
    async fn prepare(&mut self, at: &mut Progress, feed: &Feed, history: &History) -> Result<Observation> {
        let first = at.system.is_empty();
        self.follow_renames(at, feed)?;
        self.forget_others(at)?;
        let observation = Observation::take(self, at).await?;
        if !(first && feed.context.mode == Mode::Job) {
            observation.check_logged(self)?;
        }
        if self.reload.is_some() {
            self.prepare_reload(at, history, &observation).await?;
            return self.enable_failover().await.map(|()| observation);
        }
        if first {
            (at.system, at.lsn) = (history.system.clone(), self.create_slot().await?);
        } else {
            self.check_slot(at.lsn).await?;
            self.check_resumable(at).await?;
            self.publish().await?;
        }
        self.enable_failover().await?;
        self.follow_tables(at, &observation, feed, first).await.map(|()| observation)
    }

    /// Keeps the position of a table with merged columns that is listed under its new name. A new snapshot would skip its deletes.
    fn follow_renames(&self, at: &mut Progress, feed: &Feed) -> Result<()> {
        let delivers_name = feed.context.projection.iter().any(|column| column == TABLE);
        for table in self.tables.iter().filter(|_| self.is_merged() && self.is_applied) {
            let name = table.name.to_string();
            if at.tables.contains_key(&name) {
                continue;
            }
            let Some((old, mut followed)) = at.tables.extract_if(.., |_, of| of.oid == table.oid).next()
            else {
                continue;
            };
            // Any other key may depend on the name.
            let keys = feed.applied_by.as_deref().unwrap_or_default();
            let is_own = |key: &String| table.replicated().any(|column| column.name == *key);
            if delivers_name && (keys.is_empty() || !keys.iter().all(is_own)) {
                let how = format!(
                    "was renamed from `{old}`, and the keys in its targets may depend on that `{TABLE}`"
                );
                return Err(self.lost(table, &how).help(format!(
                    "if a sink has no `key`, give it that of its table. Otherwise {COPY_ALL_AGAIN}"
                )));
            }
            if delivers_name && followed.copied != Copied::Nothing {
                followed.renamed.push(old);
                followed.outdated |= self.refreshes();
            }
            at.tables.insert(name, followed);
        }
        Ok(())
    }

    /// Removes the tables that are no longer read from a position.
    fn forget_others(&self, at: &mut Progress) -> Result<()> {
        let names: BTreeSet<_> = self.tables.iter().map(|table| table.name.to_string()).collect();
        let others;
        (at.tables, others) =
            std::mem::take(&mut at.tables).into_iter().partition(|(name, _)| names.contains(name));
        for (name, followed) in others.into_iter().filter(|_| self.many.is_some()) {
            let (schema, table) = name.split_once('.').unwrap_or_default();
            let has =
                |texts| Pattern::parse_all(texts).map(|all| all.iter().any(|of| of.matches(schema, table)));
            if followed.copied == Copied::All && has(&self.settings.tables)? && !has(&self.settings.exclude)?
            {
                at.former.insert(followed.oid, name.clone());
            }
            at.leave(name);
        }
        Ok(())
    }

    /// Gives each table its place in a position, once it is published.
    async fn follow_tables(
        &mut self,
        at: &mut Progress,
        observation: &Observation,
        feed: &Feed,
        first: bool,
    ) -> Result<()> {
        if self.many.is_some()
            && self.settings.publication.is_none()
            && let Some(table) =
                publication::annotate(&self.connection, &self.publications, &mut self.tables).await?
        {
            let message =
                format!("the server does not publish `{}` under its own name", self.tables[table].name);
            return Err(Error::bad_input(codes::POSTGRES_PUBLICATION, message)
                .help("read a partitioned table or its partitions, not both"));
        }
        for table in &self.tables {
            if let Some(many) = &self.many {
                // Only a fingerprint shows that `ALTER TABLE` has not rewritten the rows.
                let migration =
                    if self.settings.ignore_unsent_changes { Migration::Rebuild } else { feed.migration };
                many.reconcile(table, at, migration);
            }
            let (is_behind, followed) = (at.lsn < observation.lsn, at.of(table));
            if self.many.is_some()
                && is_behind
                && !followed.needs_snapshot()
                && !self.settings.ignore_unsent_changes
            {
                observation.await_truncation(table, followed);
            }
            if self.many.is_some()
                && let Some(why) = observation.difference(self, table, followed)
            {
                followed.copy_again(table, &why, true);
            }
            let is_new = followed.children.is_none() || followed.copied == Copied::Nothing;
            if is_new || self.many.is_some() {
                observation.record(table, followed);
            }
            if followed.numbers.is_empty() {
                followed.number(table);
            }
            if self.refreshes() {
                followed.refresh(table, &feed.context.projection);
            }
            // A table that joins by itself may have got rows before it was published.
            if !self.settings.snapshot && (first || self.many.is_none()) {
                followed.copied = Copied::All;
            }
        }
        Ok(())
    }

    /// Separate tables are copied again where [`Self::check_tables`] would fail.
    async fn check_resumable(&self, at: &Progress) -> Result<()> {
        if self.many.is_none() {
            return self.check_tables(at).await;
        }
        if self.has_publication().await? {
            return Ok(());
        }
        let message = format!(
            "the publication `{}` was dropped, so changes are lost",
            self.publications.join("` or `")
        );
        Err(Error::bad_input(codes::POSTGRES_PUBLICATION, message)
            .in_split(&self.connection.server.place)
            .help("empty the targets and start a new snapshot with `--reset`"))
    }

    /// A table that was replaced, or taken out of the publication, would just seem quiet.
    pub(super) async fn check_tables(&self, at: &Progress) -> Result<()> {
        self.check_names(at).await?;
        let published = publication::published(&self.connection, &self.publications).await?;
        for table in &self.tables {
            let how = match (at.tables.get(&table.name.to_string()), published.get(&table.oid)) {
                (Some(_), None) => "is no longer",
                (Some(before), Some(now)) if before.limits != now.limits => {
                    "has other rows, columns or changes"
                }
                _ => continue,
            };
            return Err(self.lost(table, &format!("{how} in the publication `{}`", self.publications[0])));
        }
        Ok(())
    }

    /// Checks that each name still refers to the table that was copied.
    pub(super) async fn check_names(&self, at: &Progress) -> Result<()> {
        let select = |(number, table): (usize, &Table)| {
            let oid = at.tables.get(&table.name.to_string())?.oid;
            Some(format!(
                "SELECT {number} WHERE NOT EXISTS (SELECT {} AND oid = {oid})",
                table.name.in_catalog()
            ))
        };
        let query = joined(self.tables.iter().enumerate().filter_map(select), "; ");
        match self
            .connection
            .value(&query)
            .await?
            .and_then(|number| self.tables.get(number.parse::<usize>().ok()?))
        {
            Some(table) => Err(self.lost(table, "was replaced, renamed or dropped").help(format!(
                "if it was only renamed, write its new name in `tables`. Otherwise {COPY_AGAIN}"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn lost(&self, table: &Table, how: &str) -> Error {
        Error::bad_input(codes::POSTGRES_TABLE_REPLACED, format!("the table `{}` {how}", table.name))
            .in_split(&self.connection.server.place)
            .help(COPY_AGAIN)
    }
}

/// The end that this run has set itself. That of an earlier run, finished or not, would leave out the changes since.
fn end_of_job(feed: &Feed, at: &Progress) -> Option<u64> {
    at.until
        .filter(|until| feed.context.restore.values().all(|state| state.position.0["at"]["until"] != *until))
}

/// The name of the publication for tables without a replica identity.
pub(super) fn inserts_publication(slot: &str) -> String {
    match slot.len() {
        ..=55 => format!("{slot}_inserts"),
        _ => format!("{slot:.46}_{:08x}_inserts", fnv1a(slot) as u32),
    }
}

async fn check_promoted(connection: &Connection, facts: &Facts, at: &Progress) -> Result<()> {
    if facts.standby
        && (facts.version < 16
            || Slot::find(connection, &at.slot).await?.is_some_and(|slot| slot.synced == Some(true)))
    {
        // During a failover, the address may lead to the standby before it is promoted.
        return Err(not_promoted(
            connection,
            if at.system.is_empty() { Kind::BadInput } else { Kind::Unavailable },
        ));
    }
    Ok(())
}

fn not_promoted(connection: &Connection, kind: Kind) -> Error {
    Error::new(
        kind,
        codes::POSTGRES_STANDBY,
        "the server is a standby that cannot send changes until it is promoted",
    )
    .in_split(&connection.server.place)
    .help("set `url` to the primary")
}

async fn check_keys(connection: &Connection, tables: &[Table]) -> Result<()> {
    let omits = |kind: &str| tables.iter().all(|table| table.published.omitted.iter().any(|of| of == kind));
    if omits("updates") && omits("deletes") {
        return Ok(());
    }
    publication::check_identity(connection, tables).await?;
    if let Some(table) = tables.iter().find(|table| table.deferrable_key().is_some()) {
        tracing::warn!(
            "the primary key of `{}` is deferrable, so two rows can have one key for a while, as in `SET id = id + 1`: a \
             reader of its changes must allow for that, as a PostgreSQL sink of this pipeline does",
            table.name
        );
    }
    Ok(())
}

/// Checks the server, permissions and tables, without changing anything. Returns what it has found.
pub(crate) async fn probe(connection: &Connection, settings: &Settings, source: &str) -> Result<String> {
    let (facts, listing) = (Facts::read(connection).await?, settings.listing(connection).await?);
    let (tables, many) = settings.select(connection, listing, Purpose::FirstStart).await?;
    History::connect(&connection.server).await?;
    if facts.standby && facts.version < 16 {
        return Err(not_promoted(connection, Kind::BadInput));
    }
    if many.is_none() {
        check_keys(connection, &tables).await?;
    }
    let begin = format!("BEGIN; {ALL_ROWS}; SET LOCAL lock_timeout = '10s'");
    let select = |table: &Table| {
        format!(
            "SELECT {} FROM {} LIMIT 0",
            names(table.replicated().map(|column| &column.name)),
            table.only()
        )
    };
    for tables in tables.chunks(LOCKS) {
        connection.run(&format!("{begin}; {}; ROLLBACK", joined(tables.iter().map(select), "; "))).await?;
    }
    connection.run(&begin).await?;
    match &settings.publication {
        Some(name) => publication::check(connection, &facts, name, &tables).await?,
        None if many.is_some() => publication::probe(connection, &facts, &[]).await?,
        None => publication::probe(connection, &facts, &tables).await?,
    }
    connection.run("ROLLBACK").await?;
    let free = probe_free(connection, &[(settings, source)]).await?;
    let mut warnings = children::warnings(connection, &tables).await?;
    warnings.extend(super::slot::unread(connection, settings, source).await?);
    warnings.extend(many.into_iter().flat_map(|many| many.warnings));
    Ok(format!(
        "may replicate (free slots: {free}){}",
        joined(warnings.iter().map(|text| format!("; warning: {text}")), "")
    ))
}
