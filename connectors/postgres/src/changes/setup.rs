//! Creates the slot and publication, and checks that they still hold every change since a position.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::hash::fnv1a;
use conveyor_model::plan::Mode;
use conveyor_model::source::SourceContext;
use conveyor_model::{Error, Kind, Result};
use serde::Deserialize;
use tokio::sync::watch;

use super::replication::{IN_USE, Replication, lsn_text, parse_lsn};
use super::{Copied, Progress, Session, Settings, is_added};
use crate::catalog::Table;
use crate::connection::Connection;
use crate::fault::Fault;
use crate::server::Server;
use crate::source::Feed;
use crate::sql::{list, literal, quoted};
use crate::{codes, query};

#[derive(Deserialize)]
struct Slot {
    /// It is of this database, and for `pgoutput`.
    fits: bool,
    /// The server has removed log that it needs.
    lost: bool,
    active_pid: Option<u32>,
    confirmed: u64,
}

impl<'a> Session<'a> {
    /// Sets up the server on the first start, checks it on later ones, and updates `at` to the settings.
    pub(super) async fn open(
        settings: &'a Settings,
        feed: &Feed,
        at: &mut Progress,
        confirmed: watch::Receiver<u64>,
    ) -> Result<Self> {
        let connection = Connection::open(&feed.server).await?;
        // A row security policy would hide rows that the WAL shows. This makes such a read fail instead.
        connection.run("SET row_security = off").await?;
        let tables = settings.tables(&connection).await?;
        let (system, flushed) = check_server(&connection, &tables).await?;
        let first = at.system.is_empty();
        if first {
            at.slot = settings.slot.clone().unwrap_or_else(|| slot_name(&feed.context, &feed.server));
        } else if at.system != system || at.lsn > flushed {
            return Err(Error::bad_input(
                codes::POSTGRES_OTHER_SERVER,
                "the saved position is not in this server's WAL: it is another server, or was restored from a \
                 backup",
            )
            .in_split(&feed.server.place)
            .help("check `url`, or empty the targets and start a new snapshot with `--reset`"));
        }
        let publication = settings.publication.clone().unwrap_or_else(|| at.slot.clone());
        let columns = feed
            .context
            .full_schema
            .fields()
            .iter()
            .map(|f| f.name().clone())
            .filter(|name| !is_added(name))
            .collect();
        let session =
            Self { settings, connection, tables, slot: at.slot.clone(), publication, columns, confirmed };
        at.tables.retain(|name, _| session.tables.iter().any(|table| table.name.to_string() == *name));
        if first {
            (at.system, at.lsn) = (system, session.create_slot().await?);
        } else {
            session.check_slot(at.lsn).await?;
            session.check_tables(at).await?;
            session.publish().await?;
        }
        for table in &session.tables {
            let followed = at.of(table);
            if !settings.snapshot {
                followed.copied = Copied::All;
            }
        }
        // A finished job that is run again reads the changes since then.
        let ended = feed.context.restore.values().any(|state| state.done);
        at.until = (feed.context.mode == Mode::Job)
            .then(|| at.until.filter(|until| !ended || *until > at.lsn).unwrap_or(flushed));
        Ok(session)
    }

    async fn slot(&self) -> Result<Option<Slot>> {
        let query = format!(
            "SELECT (plugin = 'pgoutput' AND database = current_database()) IS TRUE AS fits, (wal_status = 'lost') IS TRUE AS lost, active_pid,
                coalesce(confirmed_flush_lsn - '0/0', 0) AS confirmed FROM pg_replication_slots WHERE slot_name = {}",
            literal(&self.slot)
        );
        Ok(self.connection.records(&query).await?.pop())
    }

    /// Returns the slot's LSN. An existing slot, from a run that was reset or never committed, is reused.
    async fn create_slot(&self) -> Result<u64> {
        let (name, found) = (&self.slot, self.slot().await?);
        if found.as_ref().is_some_and(|slot| !slot.fits) {
            return Err(Error::bad_input(
                codes::POSTGRES_SETTINGS,
                format!("the slot `{name}` belongs to another database or does not use pgoutput"),
            )
            .help("name another one in `slot`"));
        }
        if let Some(process) = found.as_ref().and_then(|slot| slot.active_pid) {
            return Err(Error::new(
                Kind::Unavailable,
                codes::POSTGRES_SLOT_IN_USE,
                format!("the server process {process} is reading the slot `{name}`"),
            )
            .in_split(&self.connection.server.place)
            .help("stop the other reader, or give this source its own `slot`"));
        }
        // The server cannot decode changes that are older than their publication.
        let is_new = !self.has_publication().await?;
        if is_new && found.is_some() && self.settings.slot.is_some() {
            return Err(Error::bad_input(
                codes::POSTGRES_PUBLICATION,
                format!("the slot `{name}` exists, but the publication `{}` does not", self.publication),
            )
            .help("name the slot's publication in `publication`, or drop the slot"));
        }
        if found.is_some() && self.settings.slot.is_none() {
            tracing::warn!(
                "the slot `{name}` exists and is taken over. That is expected after a reset; if another \
                 installation of this pipeline uses it, that one now needs a new snapshot, and each needs its own \
                 `slot`"
            );
        }
        self.publish().await?;
        match found {
            Some(slot) if !slot.lost && !is_new => return Ok(slot.confirmed),
            Some(_) => {
                self.connection.run(&format!("SELECT pg_drop_replication_slot({})", literal(name))).await?
            }
            None => {}
        }
        let create =
            format!("SELECT lsn FROM pg_create_logical_replication_slot({}, 'pgoutput')", literal(name));
        parse_lsn(&self.connection.value(&create).await?.unwrap_or_default())
    }

    /// The server would silently start a slot that is ahead at the slot's own position.
    pub(super) async fn check_slot(&self, lsn: u64) -> Result<()> {
        let name = &self.slot;
        let error = match self.slot().await?.filter(|slot| slot.fits && !slot.lost) {
            Some(slot) if slot.confirmed <= lsn => return Ok(()),
            Some(slot) => {
                let message = format!(
                    "the slot `{name}` is at {}, ahead of the saved position {}",
                    lsn_text(slot.confirmed),
                    lsn_text(lsn)
                );
                Error::new(Kind::Fenced, codes::POSTGRES_SLOT_AHEAD, message).help(
                    "another reader has used it, or this data directory is an old copy: use the newest one, or \
                     empty the targets and start a new snapshot with `--reset`",
                )
            }
            None => Error::bad_input(
                codes::POSTGRES_SLOT_GONE,
                format!("the slot `{name}` was dropped or has lost its WAL, so changes are lost"),
            )
            .help("empty the targets and start a new snapshot with `--reset`"),
        };
        Err(error.in_split(&self.connection.server.place))
    }

    /// A table that was dropped and created again, or taken out of the publication, would just seem quiet.
    pub(super) async fn check_tables(&self, at: &Progress) -> Result<()> {
        let published = published(&self.connection, &self.publication).await?;
        for table in &self.tables {
            let oid = at.tables.get(&table.name.to_string()).map(|followed| followed.oid);
            if oid.is_some_and(|oid| oid != table.oid || !published.contains(&oid)) {
                let message = format!(
                    "the table `{}` was replaced, or is no longer in the publication `{}`",
                    table.name, self.publication
                );
                return Err(Error::bad_input(codes::POSTGRES_TABLE_REPLACED, message)
                    .in_split(&self.connection.server.place)
                    .help("empty its targets and copy it again: with `--reset`, or by running once without it in \
                     `tables`"));
            }
        }
        Ok(())
    }

    async fn has_publication(&self) -> Result<bool, Fault> {
        self.connection
            .is(&format!(
                "EXISTS (SELECT FROM pg_publication WHERE pubname = {})",
                literal(&self.publication)
            ))
            .await
    }

    /// Creates or extends the source's own publication, and checks a user's.
    async fn publish(&self) -> Result<()> {
        let (connection, name) = (&self.connection, &self.publication);
        if self.settings.publication.is_some() {
            return check_publication(connection, name, &self.tables).await;
        }
        let exists = self.has_publication().await?;
        let published = published(connection, name).await?;
        if !exists {
            connection.run(&create_publication(name, &self.tables)).await?;
        }
        // Never remove tables: the run that drops one may not commit, and an earlier plan may be restored.
        for table in self.tables.iter().filter(|table| exists && !published.contains(&table.oid)) {
            connection.run(&format!("ALTER PUBLICATION {} ADD TABLE {}", quoted(name), table.only())).await?;
        }
        check_publication(connection, name, &self.tables).await
    }
}

/// Slot names are server-wide and restricted, so a hash distinguishes what the readable part cannot.
fn slot_name(context: &SourceContext, server: &Server) -> String {
    let whole =
        format!("{}/{}/{}", server.config.get_dbname().unwrap_or_default(), context.pipeline, context.name);
    let readable = format!("{}_{}", context.pipeline.name, context.name).to_ascii_lowercase();
    format!(
        "conveyor_{:.45}_{:08x}",
        readable.replace(|c: char| !c.is_ascii_alphanumeric(), "_"),
        fnv1a(whole) as u32
    )
}

fn create_publication(name: &str, tables: &[Table]) -> String {
    format!(
        "CREATE PUBLICATION {} FOR TABLE {} WITH (publish_via_partition_root = true)",
        quoted(name),
        list(tables.iter().map(Table::only))
    )
}

/// The tables that a publication covers completely: every change, row and column.
async fn published(connection: &Connection, publication: &str) -> Result<Vec<u32>> {
    // Row filters and column lists were added in version 15; querying as JSON works on any version.
    let query = format!(
        "SELECT c.oid FROM pg_publication p JOIN pg_publication_tables USING (pubname)
            JOIN pg_namespace n ON nspname = schemaname JOIN pg_class c ON relnamespace = n.oid AND relname = tablename
        WHERE pubname = {} AND pubinsert AND pubupdate AND pubdelete AND pubtruncate AND NOT EXISTS (
            SELECT FROM pg_publication_rel r WHERE prpubid = p.oid AND prrelid = c.oid
                AND jsonb_strip_nulls(to_jsonb(r)) ?| ARRAY['prqual', 'prattrs'])",
        literal(publication)
    );
    Ok(connection.rows(&query).await?.iter().filter_map(|row| row.get(0)?.parse().ok()).collect())
}

async fn check_publication(connection: &Connection, name: &str, tables: &[Table]) -> Result<()> {
    let published = published(connection, name).await?;
    let Some(table) = tables.iter().find(|table| !published.contains(&table.oid)) else { return Ok(()) };
    Err(Error::bad_input(
        codes::POSTGRES_PUBLICATION,
        format!("the publication `{name}` does not include all changes of `{}`", table.name),
    )
    .in_split(&connection.server.place)
    .help(format!("create it without filters: {}", create_publication(name, tables))))
}

/// Checks that the tables can be replicated. Returns the server's identifier and the end of its WAL.
async fn check_server(connection: &Connection, tables: &[Table]) -> Result<(String, u64)> {
    let place = &connection.server.place;
    if !connection.is("current_setting('wal_level') = 'logical'").await? {
        return Err(Error::bad_input(
            codes::POSTGRES_WAL_LEVEL,
            "the server does not log enough for logical replication",
        )
        .in_split(place)
        .help("run `ALTER SYSTEM SET wal_level = logical`, and restart it"));
    }
    let oids = list(tables.iter().map(|table| table.oid));
    let without_identity = format!(
        "SELECT c.oid::regclass FROM pg_class c
        WHERE (c.oid IN ({oids}) OR c.oid IN (SELECT relid FROM unnest(ARRAY[{oids}]::oid[]) root, pg_partition_tree(root)))
            AND relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate
                AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident))"
    );
    if let Some(table) = connection.value(&without_identity).await? {
        let message = format!(
            "the table `{table}` has no replica identity: once it is published, the server refuses its updates and deletes"
        );
        return Err(Error::bad_input(codes::POSTGRES_REPLICA_IDENTITY, message)
            .in_split(place)
            .help(format!("give it a primary key, or run `ALTER TABLE {table} REPLICA IDENTITY FULL`")));
    }
    let deferrable = format!(
        "SELECT indrelid::regclass FROM pg_index WHERE indrelid IN ({oids}) AND indisprimary AND NOT indimmediate"
    );
    if let Some(table) = connection.value(&deferrable).await? {
        tracing::warn!(
            "the primary key of `{table}` is deferrable: while two rows have one key, as in `SET id = id + 1`, a sink that applies changes by \
             that key loses one of them"
        );
    }
    let [system, _timeline, flushed] =
        Replication::open(&connection.server).await?.command("IDENTIFY_SYSTEM").await?;
    Ok((system, parse_lsn(&flushed)?))
}

/// Checks the server, permissions and tables, without changing anything.
pub(crate) async fn probe(connection: &Connection, settings: &Settings) -> Result<()> {
    let tables = settings.tables(connection).await?;
    check_server(connection, &tables).await?;
    connection.run("SET row_security = off; SET lock_timeout = '10s'").await?;
    for table in &tables {
        query::probe(connection, &table.only()).await?;
    }
    match &settings.publication {
        Some(name) => check_publication(connection, name, &tables).await,
        None => Ok(connection
            .run(&format!("BEGIN; {}; ROLLBACK", create_publication("conveyor probe", &tables)))
            .await?),
    }
}

/// Advances the slot to a committed position when no stream is left to do so.
pub(crate) async fn advance(server: &Arc<Server>, to: &Progress) -> Result<()> {
    let connection = Connection::open(server).await?;
    let (slot, lsn) = (literal(&to.slot), lsn_text(to.lsn));
    let sql = format!(
        "SELECT pg_replication_slot_advance(slot_name, '{lsn}') FROM pg_replication_slots WHERE slot_name = {slot} AND confirmed_flush_lsn < '{lsn}'"
    );
    server.connecting(when_released(|| connection.run(&sql))).await?
}

/// Runs an operation on a slot, retrying while a just-closed session still holds it.
pub(super) async fn when_released<T, F: Future<Output = Result<T, Fault>>>(
    take: impl Fn() -> F,
) -> Result<T> {
    for pause_ms in [10, 40, 150, 500, 1500, 5000] {
        match take().await {
            Err(fault) if fault.state() == IN_USE => {}
            taken => return Ok(taken?),
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
    Ok(take().await?)
}
