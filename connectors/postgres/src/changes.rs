//! Change data capture (CDC): a snapshot of tables, followed by their changes.
//!
//! At every position, the delivered rows add up to the *copied part* of each table as of the position's LSN.
//! A snapshot extends that part; the stream advances the LSN and skips changes outside it. An interrupted
//! snapshot therefore resumes in a new one, once the stream has caught the copied part up to it.

mod batch;
mod children;
mod database;
mod fingerprint;
mod history;
mod lag;
mod many;
mod pattern;
mod pgoutput;
mod progress;
mod publication;
mod queried;
mod recopy;
mod relation;
mod release;
mod reload;
mod replication;
mod selection;
mod setup;
mod slot;
mod snapshot;
mod stream;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array};
use arrow::datatypes::{Field, FieldRef};
use conveyor_connector_sdk::settings::Settings;
pub(super) use conveyor_model::changes::{CHANGE, LSN, MISSING, SEQ, TABLE, TIME};
use conveyor_model::dead_letter::RowError;
use conveyor_model::plan::Mode;
use conveyor_model::results::SourceTable;
use conveyor_model::source::DiscoverRequest;
use conveyor_model::types::type_name;
use conveyor_model::{Error, Kind, Result};
use tokio::sync::watch;

use self::many::{Listing, Many, Purpose};
pub(super) use self::progress::Progress;
use self::progress::{Copied, Followed};
use self::reload::Reload;
use self::setup::Facts;
pub(super) use self::setup::probe;
pub(super) use self::slot::{advance, probe_free};
use self::snapshot::Snapshot;
use super::catalog::Table;
use super::connection::Connection;
use super::rows::Untyped;
use super::source::Feed;
use super::sql::list;
use super::types::{self, Builtin, Type};
use crate::codes;
use crate::fault::Refusal;
use crate::layout::Phase;

/// Columns that the plan does not have, as a JSON object.
pub(super) const EXTRA: &str = "_extra";

/// A row security policy would hide rows that the WAL shows. This makes such a read fail instead.
const ALL_ROWS: &str = "SET LOCAL row_security = off";

/// The end of the WAL that a slot can deliver, as SQL.
const WAL_END: &str =
    "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END";

/// What to do if rows of several tables may be mixed in the targets.
const COPY_ALL_AGAIN: &str =
    "empty the targets, and copy all tables again with `snapshot: true` and `--reset`";
/// What to do about a table whose targets may differ from it.
const COPY_AGAIN: &str = "empty its targets, give them its current types and key, and copy it again with `--reset`; or, if `tables` has others, delete only its rows, and run once without it. Either needs `snapshot: true`";

/// The columns that the source adds to those of the tables.
pub(super) const ADDED: [(&str, Builtin); 7] = [
    (CHANGE, Builtin::TEXT),
    (TABLE, Builtin::TEXT),
    (SEQ, Builtin::INT8),
    (LSN, Builtin::INT8),
    (TIME, Builtin::TIMESTAMPTZ),
    (MISSING, Builtin::TEXT),
    (EXTRA, Builtin::JSONB),
];

/// Whether a column is one of the [`ADDED`].
pub(super) fn is_added(column: &str) -> bool {
    ADDED.iter().any(|(name, _)| *name == column)
}

/// Settings of `mode: changes`, the required one first.
#[derive(Clone, Settings)]
#[setting(operational)]
pub(super) struct Settings {
    /// With `mode: changes`: the tables, as `schema.table` or patterns such as `public.*`. A query can name them; it then reads only
    /// those that it names, and may name any table without this setting.
    pub(super) tables: Vec<String>,
    /// Tables or patterns to leave out.
    #[setting(default)]
    exclude: Vec<String>,
    /// Each table keeps its own columns, for a sink with `{_table}`. A pattern implies it.
    #[setting(default = false, alters_rows)]
    separate_tables: bool,
    /// With separate tables: columns to read as strings, as `schema.table.column` or patterns.
    #[setting(default, alters_rows)]
    string_columns: Vec<String>,
    /// With `mode: changes`: first reads the existing rows of each table, as inserts.
    #[setting(default = true)]
    pub(crate) snapshot: bool,
    /// With `mode: changes`: name of the replication slot. By default it is derived from the names of the pipeline and the source.
    slot: Option<String>,
    /// With `mode: changes`: an existing publication of the tables. By default one is created with the name of the slot.
    publication: Option<String>,
    /// With `mode: changes`: what to do when a table's columns change: stop (`halt`), continue with new columns in `_extra` (`evolve`),
    /// or turn its changes into dead letters (`dlq`).
    #[setting(default = "halt", alters_rows)]
    schema_changes: SchemaChanges,
    /// With `mode: changes`: what to do when an update omits a large unchanged (TOAST) value: read it from the table (`fetch`), stop
    /// (`halt`), or make a dead letter (`dlq`).
    #[setting(default = "fetch", alters_rows)]
    toast: Toast,
    /// With `mode: changes`: how often the slot advances while the tables do not change, and new tables are found.
    #[setting(default = "10s")]
    heartbeat: Duration,
    /// With `mode: changes`: only warns when rows change without PostgreSQL sending it, as when a partition is dropped. By default a
    /// separate table is then copied again, and a source with merged columns stops.
    #[setting(default = false)]
    ignore_unsent_changes: bool,
}

#[derive(Clone, Copy, PartialEq, Settings)]
enum SchemaChanges {
    Halt,
    Evolve,
    Dlq,
}

#[derive(Clone, Copy, PartialEq, Settings)]
enum Toast {
    Fetch,
    Halt,
    Dlq,
}

impl Settings {
    /// The columns of all tables, warnings about behaviour that a user may not expect, and the tables.
    pub(super) async fn examine(
        &self,
        connection: &Connection,
        request: &DiscoverRequest,
    ) -> Result<(Vec<(String, Type)>, Vec<String>, Vec<Table>)> {
        let tables = self.tables(connection).await?;
        let columns: Vec<_> =
            tables.iter().flat_map(Table::replicated).map(|c| (c.name.clone(), c.base)).collect();
        if let Some((name, _)) = columns.iter().find(|(name, _)| is_added(name)) {
            return Err(Error::bad_input(
                codes::POSTGRES_SETTINGS,
                format!("a table has a column `{name}`, which the source adds itself"),
            )
            .help("rename the column, or read the table with `mode: query`"));
        }
        let mut warnings = warnings(connection, &tables, request).await?;
        for field in types::fields(&columns, &[])? {
            if request.declared.iter().all(|declared| declared.name() != field.name()) {
                warnings.extend(merged_type(&field, &tables));
            }
        }
        Ok((columns, warnings, tables))
    }

    /// The fields that follow them.
    pub(super) fn added_fields(&self) -> Vec<FieldRef> {
        let wanted = ADDED
            .into_iter()
            .filter(|(name, _)| *name != EXTRA || self.schema_changes == SchemaChanges::Evolve);
        wanted.map(|(name, kind)| Arc::new(Type::of(&kind, -1).field(name))).collect()
    }
}

/// The warnings that do not depend on the form of rows.
async fn warnings(
    connection: &Connection,
    tables: &[Table],
    request: &DiscoverRequest,
) -> Result<Vec<String>> {
    let mut warnings = Vec::from_iter((request.mode == Mode::Job).then(|| SLOT_REMAINS.to_owned()));
    warnings.extend(children::warnings(connection, tables).await?);
    if let Some(table) = tables.iter().find(|table| !table.published.omitted.is_empty()) {
        warnings.push(format!(
            "the publication does not send {}, so targets can differ from the tables: to get all changes, set its `publish`",
            list(&table.published.omitted)
        ));
    }
    if connection.is("current_setting('synchronous_standby_names') LIKE '%*%'").await? {
        warnings.push(ANY_STANDBY.to_owned());
    }
    Ok(warnings)
}

const SLOT_REMAINS: &str = "the replication slot remains after the job and makes the server retain its WAL: drop it when it is no longer \
     needed (docs/systems/postgres.md), or copy tables once with `mode: query`";

const ANY_STANDBY: &str = "`synchronous_standby_names` contains `*`, so the server can choose this source as a synchronous \
     standby, and its commits then wait for the pipeline's checkpoints: list the standbys by name";

/// The warning about a column whose type is not the one that it has in each table.
fn merged_type(field: &Field, tables: &[Table]) -> Option<String> {
    let name = field.name();
    let uses = || {
        tables
            .iter()
            .filter_map(|table| Some((table, table.replicated().find(|column| column.name == *name)?)))
    };
    uses().find(|(_, column)| column.base.field(name) != *field)?;
    let types = list(uses().map(|(table, column)| {
        format!("{} in {}", column.sql.split(" COLLATE ").next().unwrap_or_default(), table.name)
    }));
    Some(format!(
        "`{name}` is {types}, so it is read as {} from all of them, and a sink creates it with that type: to keep \
         each table's type, use a source for each, or cast the column in a step",
        type_name(field.data_type())
    ))
}

/// Names the tables in the server's error about text that is not UTF-8. Other errors stay as they are.
fn name_invalid_text(error: Error, tables: &str) -> Error {
    if error.find_cause::<Refusal>().is_none_or(|refusal| refusal.state != "22021") {
        return error;
    }
    let cause = error.cause_text().unwrap_or_default();
    Error::bad_input(
        codes::POSTGRES_ENCODING,
        format!("a row of `{tables}` has text that is not valid UTF-8"),
    )
    .because(cause)
    .help(
        "correct or delete the row, and run again; a database with the encoding SQL_ASCII accepts any bytes",
    )
}

/// The dead letter of an update that lacks values.
pub(super) fn missing(columns: &str) -> RowError {
    RowError::new(
        codes::POSTGRES_VALUE_MISSING,
        format!(
            "the server has not sent the large unchanged value of {columns}: to replay the record, add the value and remove `_missing`"
        ),
    )
}

/// State that stays constant across restarts of reading.
struct Session<'a> {
    settings: &'a Settings,
    connection: Connection,
    facts: Facts,
    tables: Vec<Table>,
    /// The index in `tables` of each object id.
    by_oid: BTreeMap<u32, usize>,
    /// `None` if the tables' columns are merged.
    many: Option<Many>,
    /// `None` unless `table` steps hold all rows.
    reload: Option<Reload>,
    /// A sink applies the changes to a table.
    is_applied: bool,
    /// The end of the WAL just before `tables` were read from the catalog.
    opened: u64,
    slot: String,
    /// The main one first.
    publications: Vec<String>,
    /// The tables' columns that the plan has.
    columns: Vec<String>,
    confirmed: watch::Receiver<u64>,
}

impl Session<'_> {
    /// Whether a table with merged columns is sent again, as updates, when `ALTER TABLE` has written values.
    fn refreshes(&self) -> bool {
        let Settings { snapshot, ignore_unsent_changes, .. } = *self.settings;
        self.is_merged() && self.is_applied && snapshot && !ignore_unsent_changes
    }

    /// Whether it stops at a change that would need a new snapshot.
    fn is_merged(&self) -> bool {
        self.many.is_none() && self.reload.is_none()
    }

    fn table(&self, oid: u32) -> Option<&Table> {
        self.by_oid.get(&oid).map(|at| &self.tables[*at])
    }
}

/// The tables' columns that the plan has.
fn planned_columns(feed: &Feed) -> Vec<String> {
    let names = feed.context.full_schema.fields().iter().map(|field| field.name().clone());
    names
        .filter(|name| !is_added(name) && (feed.planned.is_empty() || feed.context.projection.contains(name)))
        .collect()
}

/// Delivers the tables' current rows as a snapshot would, without a slot or a publication.
pub(super) async fn preview(settings: &Settings, feed: &mut Feed) -> Result<()> {
    let connection = Connection::open(&feed.server).await?;
    if let Some(mut reload) = Reload::begin(&connection, &SourceTable::all(&feed.context.full_schema)).await?
    {
        let tables = reload.load(&connection, settings).await?;
        return Snapshot::now(connection)
            .await?
            .reload_all(&tables, &reload, feed, &mut Progress::default())
            .await;
    }
    let listing = settings.listing(&connection).await?;
    let (tables, many) = settings.select(&connection, listing, Purpose::Preview).await?;
    Snapshot::now(connection).await?.copy_all(&tables, many.as_ref(), feed, &mut Progress::default()).await
}

/// Reads from a position. `confirmed` is the LSN up to which the pipeline has committed.
pub(super) async fn read(
    settings: &Settings,
    feed: &mut Feed,
    at: Progress,
    confirmed: watch::Receiver<u64>,
) -> Result<()> {
    let connection = Connection::open(&feed.server).await?;
    let listing = settings.listing(&connection).await?;
    let reload = Reload::begin(&connection, &feed.planned).await?;
    match Box::pin(read_listed(settings, (connection, listing.clone(), reload.clone()), feed, at, confirmed))
        .await
    {
        // Any statement can fail because a table has just been altered or dropped.
        Err(error) if listing.is_some() && error.kind() != Kind::Unavailable => {
            let now = settings.listing(&Connection::open(&feed.server).await?).await?;
            Err(if now == listing { error } else { many::altered() })
        }
        Err(error)
            if let Some(reload) = &reload
                && error.kind() != Kind::Unavailable =>
        {
            Err(if reload.may_recover(&feed.server, &error).await? { many::altered() } else { error })
        }
        ended => ended,
    }
}

async fn read_listed(
    settings: &Settings,
    listed: (Connection, Option<Listing>, Option<Reload>),
    feed: &mut Feed,
    mut at: Progress,
    confirmed: watch::Receiver<u64>,
) -> Result<()> {
    let saved = at.clone();
    let (session, observation) = Session::open(settings, listed, feed, &mut at, confirmed).await?;
    feed.warn(session.many.as_ref().map_or(&[], |many| &many.warnings));
    at.touched.clear();
    let (observed, mut observation) = (observation.lsn, session.reload.is_none().then_some(observation));
    (feed.in_snapshot, feed.is_between_commits) = (at.in_snapshot(), at.skip > 0);
    if at != saved || session.reload.is_some() {
        feed.send(Untyped::default(), &at).await?;
    }
    let is_altered = snapshot::announce(&session, feed, &mut at, Phase::Altered).await?;
    if feed.in_snapshot {
        let snapshot = Snapshot::take(&session, &at).await?;
        if !at.former.is_empty() || at.tables.values().any(|table| table.copied != Copied::Nothing) {
            stream::follow(&session, feed, &mut at, &mut observation, snapshot.lsn).await?;
        }
        at.reach(snapshot.lsn);
        if let Some(reload) = &session.reload {
            snapshot.reload_all(&session.tables, reload, feed, &mut at).await?;
            // The server writes the current labels of enums, whatever the snapshot.
            reload.check(&session.connection).await?;
        } else {
            snapshot.copy_all(&session.tables, session.many.as_ref(), feed, &mut at).await?;
        }
        feed.in_snapshot = false;
        feed.send(Untyped::default(), &at).await?;
    }
    if is_altered {
        stream::follow(&session, feed, &mut at, &mut observation, observed).await?;
        snapshot::announce(&session, feed, &mut at, Phase::Settled).await?;
    }
    let until = at.until.unwrap_or(u64::MAX);
    // Not before, because the slot's lag says nothing about what is left of a snapshot.
    let lag = lag::measure(&session, feed.backlog.clone());
    // Only the measurement is ever cancelled, and it has no state.
    tokio::select! {
        ended = stream::follow(&session, feed, &mut at, &mut observation, until) => ended?,
        never = lag => match never {},
    }
    feed.is_between_commits = false;
    feed.send(Untyped::default(), &at).await
}

/// Numbers rows and hands them over.
async fn send(feed: &mut Feed, mut rows: Untyped, at: &mut Progress) -> Result<()> {
    let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values((feed.rows as i64..).take(rows.rows)));
    rows.columns.push((SEQ.to_owned(), numbers));
    feed.is_between_commits = at.skip > 0;
    feed.send_changed(rows, &at.take_changed()).await
}
