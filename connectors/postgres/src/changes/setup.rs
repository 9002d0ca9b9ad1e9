//! Starts a session: checks the server and the tables, and prepares the slot and the publication.

use conveyor_model::plan::Mode;
use conveyor_model::{Error, Kind, Result};
use serde::Deserialize;
use tokio::sync::watch;

use super::children::{self, Observation};
use super::history::History;
use super::slot::{Slot, probe_free, slot_name};
use super::{ALL_ROWS, COPY_AGAIN, Copied, Progress, Session, Settings, is_added, publication};
use crate::catalog::Table;
use crate::codes;
use crate::connection::Connection;
use crate::fault::malformed;
use crate::source::Feed;
use crate::sql::{joined, list};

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
        feed: &Feed,
        at: &mut Progress,
        confirmed: watch::Receiver<u64>,
    ) -> Result<(Self, Observation)> {
        let connection = Connection::open(&feed.server).await?;
        let facts = Facts::read(&connection).await?;
        let (_, history) = History::connect(&feed.server).await?;
        let first = at.system.is_empty();
        if first {
            at.slot = settings.slot.clone().unwrap_or_else(|| slot_name(&feed.context, &feed.server));
        }
        if facts.standby
            && (facts.version < 16
                || Slot::find(&connection, &at.slot).await?.is_some_and(|slot| slot.synced == Some(true)))
        {
            // During a failover, the address may lead to the standby before it is promoted.
            return Err(not_promoted(&connection, if first { Kind::BadInput } else { Kind::Unavailable }));
        }
        if !first {
            history.check(at, &feed.server)?;
        }
        let tables = settings.tables(&connection).await?;
        check_keys(&connection, &tables).await?;
        let planned = feed.context.full_schema.fields().iter().map(|field| field.name().clone());
        let session = Self {
            publication: settings.publication.clone().unwrap_or_else(|| at.slot.clone()),
            columns: planned.filter(|name| !is_added(name)).collect(),
            slot: at.slot.clone(),
            opened: history.flushed,
            settings,
            connection,
            facts,
            tables,
            confirmed,
        };
        at.tables.retain(|name, _| session.tables.iter().any(|table| table.name.to_string() == *name));
        at.timeline = Some(history.timeline);
        let observation = Observation::take(&session, at).await?;
        if first {
            (at.system, at.lsn) = (history.system, session.create_slot().await?);
        } else {
            session.check_slot(at.lsn).await?;
            session.check_tables(at).await?;
            session.publish().await?;
        }
        session.enable_failover().await?;
        for table in &session.tables {
            let followed = at.of(table);
            if followed.children.is_none() || followed.copied == Copied::Nothing {
                observation.record(table, followed);
            }
            if followed.numbers.is_empty() {
                followed.number(table);
            }
            if !settings.snapshot {
                followed.copied = Copied::All;
            }
        }
        // A finished job that is run again reads the changes since then.
        let ended = feed.context.restore.values().any(|state| state.done);
        let end = history.flushed.max(observation.lsn);
        at.until = (feed.context.mode == Mode::Job)
            .then(|| at.until.filter(|until| !ended || *until > at.lsn).map_or(end, |until| until.min(end)));
        Ok((session, observation))
    }

    /// A table that was replaced, or taken out of the publication, would just seem quiet.
    pub(super) async fn check_tables(&self, at: &Progress) -> Result<()> {
        self.check_names(at).await?;
        let published = publication::published(&self.connection, &self.publication).await?;
        let is_followed = |table: &&Table| at.tables.contains_key(&table.name.to_string());
        match self.tables.iter().filter(is_followed).find(|table| !published.contains(&table.oid)) {
            Some(table) => {
                Err(self.lost(table, &format!("is no longer in the publication `{}`", self.publication)))
            }
            None => Ok(()),
        }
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
            Some(table) => Err(self.lost(table, "was replaced, renamed or dropped")),
            None => Ok(()),
        }
    }

    fn lost(&self, table: &Table, how: &str) -> Error {
        Error::bad_input(codes::POSTGRES_TABLE_REPLACED, format!("the table `{}` {how}", table.name))
            .in_split(&self.connection.server.place)
            .help(COPY_AGAIN)
    }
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
    publication::check_identity(connection, tables).await?;
    let deferrable = format!(
        "SELECT indrelid::regclass FROM pg_index WHERE indrelid IN ({}) AND indisprimary AND NOT indimmediate",
        list(tables.iter().map(|table| table.oid))
    );
    if let Some(table) = connection.value(&deferrable).await? {
        tracing::warn!(
            "the primary key of `{table}` is deferrable: while two rows have one key, as in `SET id = id + 1`, a sink that applies changes by \
             that key loses one of them"
        );
    }
    Ok(())
}

/// Checks the server, permissions and tables, without changing anything. Returns what it has found.
pub(crate) async fn probe(connection: &Connection, settings: &Settings, source: &str) -> Result<String> {
    let (facts, tables) = (Facts::read(connection).await?, settings.tables(connection).await?);
    History::connect(&connection.server).await?;
    if facts.standby && facts.version < 16 {
        return Err(not_promoted(connection, Kind::BadInput));
    }
    check_keys(connection, &tables).await?;
    let selects = joined(tables.iter().map(|table| format!("SELECT * FROM {} LIMIT 0", table.only())), "; ");
    connection.run(&format!("BEGIN; {ALL_ROWS}; SET LOCAL lock_timeout = '10s'; {selects}")).await?;
    match &settings.publication {
        Some(name) => publication::check(connection, &facts, name, &tables).await?,
        None => publication::probe(connection, &facts, &tables).await?,
    }
    connection.run("ROLLBACK").await?;
    let free = probe_free(connection, settings, source).await?;
    let warnings = children::warnings(connection, &tables).await?;
    Ok(format!(
        "may replicate (free slots: {free}){}",
        joined(warnings.iter().map(|text| format!("; warning: {text}")), "")
    ))
}
