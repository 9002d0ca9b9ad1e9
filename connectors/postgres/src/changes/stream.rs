//! Streams a slot's changes from a position. Batches may end mid-transaction, so its size does not matter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::Result;
use tokio::time::{Instant, sleep, timeout_at};

use super::batch::{Change, Pending, await_visible};
use super::children::Observation;
use super::history::History;
use super::many::{Many, altered};
use super::pgoutput::{self, Attribute, Cell, Message, Transaction};
use super::relation::Relation;
use super::reload::Reload;
use super::replication::{Incoming, Replication};
use super::slot::when_released;
use super::{Copied, Progress, Session};
use crate::catalog::Table;
use crate::fault::{Fault, malformed, unreachable};
use crate::source::Feed;
use crate::sql::{TableName, list};

/// Maximum time that a change waits for others to fill its batch.
const LINGER: Duration = Duration::from_millis(20);
/// The server sends each change separately. Pausing after a read smaller than this saves many system calls.
const SMALL_READ: usize = 16 << 10;

const ALTERED_AGAIN: &str = "it was altered more than once since it was last read";

/// The columns and the key that the server has announced.
type Description = (Vec<Attribute>, Option<Vec<usize>>);

/// Delivers the transactions whose commit record begins before `until`.
pub(super) async fn follow(
    session: &Session<'_>,
    feed: &mut Feed,
    at: &mut Progress,
    observation: &mut Option<Observation>,
    until: u64,
) -> Result<()> {
    let (lsn, server) = (at.lsn, &session.connection.server);
    if lsn >= until && at.tables.values().all(|table| table.truncation.is_none()) {
        return Ok(());
    }
    let saved = &*at;
    let start = || async {
        // The address may lead to another server than when the session began.
        let (mut replication, history) = History::connect(server).await?;
        history.check(saved, server)?;
        if session.facts.any_bytes {
            // Otherwise the server ends the stream at each attempt to pass a value that is not UTF-8.
            replication.command::<0>("SET client_encoding = 'SQL_ASCII'").await?;
        }
        Ok::<_, Fault>((
            replication.start(&session.slot, &session.publications, lsn).await?,
            history.timeline,
        ))
    };
    let started = when_released(start).await;
    // Check here, because only now can no other reader move the slot.
    session.check_slot(lsn).await?;
    let (replication, timeline) = started?;
    at.timeline = Some(timeline);
    let (incoming, _reporter) = replication.report(session.confirmed.clone(), feed.context.clock.clone());
    let standby = if session.facts.standby { Some(Replication::open(server).await?) } else { None };
    server.proceeds();
    let mut stream = Stream {
        session,
        feed,
        at,
        until,
        observation,
        standby,
        renamed: None,
        awaited: None,
        last_described: None,
        announced: BTreeMap::new(),
        outdated: Vec::new(),
        described: BTreeMap::new(),
        relations: BTreeMap::new(),
        transaction: None,
        number: 0,
        pending: Pending::default(),
        sent: lsn,
    };
    // On shutdown the server ends ordinary sessions, then waits for each stream to confirm all or close.
    let shutdown = async {
        while !session.connection.is_closed() {
            sleep(Duration::from_millis(200)).await;
        }
    };
    // Cancelling the stream is safe: the next one starts from the position that the source has consumed.
    tokio::select! {
        ended = stream.run(incoming) => ended,
        () = shutdown => Err(unreachable(&server.place, "the server has closed the connection")),
    }
}

struct Stream<'a> {
    session: &'a Session<'a>,
    feed: &'a mut Feed,
    /// The position after the pending changes.
    at: &'a mut Progress,
    until: u64,
    /// The catalog as of an LSN that the stream has yet to reach.
    observation: &'a mut Option<Observation>,
    /// A second connection to a standby, whose timeline can change while it streams.
    standby: Option<Replication>,
    /// The last transaction among the pending changes in which a table had another name.
    renamed: Option<u32>,
    /// See [`Many::check_all`].
    awaited: Option<String>,
    /// The separate tables that the server has described since the last batch, each with the last such transaction.
    announced: BTreeMap<u32, u32>,
    /// The tables that have turned out to need a new snapshot, each with the reason.
    outdated: Vec<(&'a Table, &'static str)>,
    /// Columns and keys announced by the server. They are checked at the first change that is not skipped.
    described: BTreeMap<u32, (TableName, Description)>,
    /// The table that the previous message has described. A partition is described after its root.
    last_described: Option<u32>,
    relations: BTreeMap<u32, Arc<Relation<'a>>>,
    transaction: Option<Transaction>,
    /// Changes so far in that transaction, across all tables of the publication.
    number: u64,
    pending: Pending<'a>,
    /// The last LSN delivered; 0 if the position has changed in another way since.
    sent: u64,
}

impl<'a> Stream<'a> {
    async fn run(&mut self, mut incoming: Incoming) -> Result<()> {
        let heartbeat = self.session.settings.heartbeat;
        let (mut beat, mut due) = (Instant::now() + heartbeat, None);
        loop {
            while let Some(data) = incoming.arrived()? {
                let bytes = data.len();
                self.take(pgoutput::parse(data)?)?;
                self.pending.count(bytes);
                if self.at.lsn >= self.until {
                    self.catch_up()?;
                    return self.flush().await;
                }
                // A checkpoint may be waiting for the end of this transaction.
                let has_ended = self.feed.is_between_commits && self.at.skip == 0 && self.session.is_applied;
                if self.pending.is_full(self.feed.batch_rows()) || self.needs_snapshot() || has_ended {
                    self.flush().await?;
                    due = None;
                }
            }
            let now = Instant::now();
            self.catch_up()?;
            // Commit the new position even without rows, or the slot would retain other tables' WAL.
            // A result always gets a checkpoint, which checks its catalog and its target.
            if self.needs_snapshot()
                || due.is_some_and(|due| now >= due)
                || now >= beat && (self.at.lsn > self.sent || self.session.reload.is_some())
            {
                self.flush().await?;
                due = None;
            }
            if now >= beat {
                self.check_tables().await?;
                if self.observation.is_none()
                    && self.session.reload.is_none()
                    && (self.session.many.is_none() || self.until == u64::MAX)
                {
                    *self.observation = Some(Observation::take(self.session, self.at).await?);
                }
                self.feed.quiet().await;
                beat = Instant::now() + heartbeat;
            }
            let received = match self.pending.is_empty() {
                true => incoming.receive().await?,
                false => {
                    timeout_at(*due.get_or_insert(now + LINGER), incoming.receive()).await.unwrap_or(Ok(0))?
                }
            };
            if received < SMALL_READ {
                sleep(Duration::from_millis(1)).await;
            }
        }
    }

    async fn check_tables(&mut self) -> Result<()> {
        match &self.session.many {
            None if self.session.reload.is_some() => self.session.check_published().await,
            None => self.session.check_tables(self.at).await,
            Some(many) if self.until == u64::MAX => many.check_all(self.session, &mut self.awaited).await,
            // New tables must not keep a job or a snapshot from ending.
            Some(_) => Ok(()),
        }
    }

    /// Ends the session if the pending changes may be newer than their tables' definitions.
    async fn check_definitions(&mut self, many: &Many) -> Result<()> {
        let (connection, announced) = (&self.session.connection, std::mem::take(&mut self.announced));
        if !announced.is_empty() {
            await_visible(connection, &list(announced.values())).await?;
            many.check(connection, &announced.into_keys().collect()).await?;
        }
        if self.pending.has_labels(many) {
            many.check_labels(connection).await?;
            let tables = self.pending.mark_unknown_labels(many);
            self.outdated.extend(tables.into_values().map(|table| (table, ALTERED_AGAIN)));
        }
        for (table, why) in &self.outdated {
            self.at.of(table).copy_again(table, why, true);
        }
        Ok(())
    }

    /// The same for the tables of a result, before a checkpoint can follow.
    async fn check_planned(&mut self, reload: &Reload) -> Result<()> {
        if !self.needs_snapshot() && (self.feed.in_snapshot || self.at.skip > 0) {
            return Ok(());
        }
        let (connection, announced) = (&self.session.connection, std::mem::take(&mut self.announced));
        if !announced.is_empty() {
            await_visible(connection, &list(announced.values())).await?;
        }
        reload.check(connection).await?;
        for (table, why) in &self.outdated {
            self.at.of(table).reload(table, why);
            self.feed.in_snapshot = true;
        }
        Ok(())
    }

    /// Updates the position from the catalog, once all changes from before it was read have been taken.
    fn catch_up(&mut self) -> Result<()> {
        let lsn = self.at.lsn;
        if let Some(observation) = self.observation.take_if(|observation| observation.lsn <= lsn) {
            let before = self.at.tables.clone();
            for table in observation.compare(self.session, self.at)? {
                self.outdated.push((table, "it was altered"));
            }
            for table in &self.session.tables {
                self.at.of(table).number(table);
                if self.at.of(table).truncation.is_some() {
                    self.outdated.push((table, "it was rewritten, and has a new column"));
                }
            }
            self.at.former.clear();
            if self.at.tables != before {
                self.sent = 0;
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<()> {
        if let Some(many) = &self.session.many {
            self.check_definitions(many).await?;
        } else if let Some(reload) = &self.session.reload {
            self.check_planned(reload).await?;
        } else if let Some(xid) = self.renamed.take() {
            // The changes of a table that was renamed to make room for another must not reach the targets. The
            // server announces a new name before the next change, but not always that of a partitioned table.
            await_visible(&self.session.connection, &xid.to_string()).await?;
            self.session.check_names(self.at).await?;
        } else if !self.pending.is_empty() && self.session.tables.iter().any(|table| table.partitioned) {
            self.session.check_names(self.at).await?;
        }
        if let Some(standby) = &mut self.standby {
            self.at.timeline = Some(History::read(standby).await?.timeline);
        }
        let rows = std::mem::take(&mut self.pending).into_rows(self.session).await?;
        self.sent = self.at.lsn;
        super::send(self.feed, rows, self.at).await?;
        if self.needs_snapshot() { Err(altered()) } else { Ok(()) }
    }

    fn needs_snapshot(&self) -> bool {
        !self.outdated.is_empty()
    }

    fn take(&mut self, message: Message) -> Result<()> {
        match message {
            Message::Keepalive(lsn) if self.transaction.is_none() => self.at.reach(lsn.min(self.until)),
            Message::Begin(transaction) => {
                self.at.reach(transaction.lsn.min(self.until));
                (self.transaction, self.number) = (Some(transaction), 0);
            }
            Message::Commit(end) => {
                self.at.reach(end);
                self.transaction = None;
            }
            Message::Relation { oid, name, columns, key } => {
                if self.session.table(oid).is_some_and(|table| table.name != name) {
                    self.renamed = self.transaction.map(|transaction| transaction.xid);
                }
                self.described.insert(oid, (name, (columns, key)));
                self.last_described = Some(oid);
            }
            Message::Row { tag, oid, old, new } => {
                let partition = self.last_described.take().filter(|last| *last != oid);
                if let Some(transaction) = self.unread()?
                    && let Some(relation) = self.relation(oid, partition)?
                    && (tag == b'I'
                        || relation.former.is_some()
                        || self.session.many.as_ref().is_none_or(|many| many.has_identity(relation.table)))
                {
                    for (kind, cells) in rows(tag, &relation.key, old, new).into_iter().flatten() {
                        self.pending.push(Change { kind, transaction, relation: relation.clone(), cells });
                    }
                }
            }
            Message::Truncate(oids) => {
                self.last_described = None;
                let Some(transaction) = self.unread()? else { return Ok(()) };
                self.catch_up()?;
                for oid in oids {
                    let Some(relation) = self.relation(oid, None)? else { continue };
                    if relation.former.is_none() {
                        self.at.of(relation.table).truncation.take_if(|xid| *xid == transaction.xid);
                    }
                    // A later truncation of one partition then goes unnoticed, so a separate table is copied again instead.
                    if self.session.is_merged() {
                        let name = relation.table.name.to_string();
                        if !self.at.of(relation.table).renamed.is_empty()
                            || self.at.tables.values().any(|of| of.renamed.contains(&name))
                        {
                            return Err(self.session.lost(
                                relation.table,
                                "was truncated while its targets have a table's rows under its former name").help(super::COPY_ALL_AGAIN));
                        }
                        let followed = self.at.of(relation.table);
                        followed.children.iter_mut().flatten().for_each(|(_, child)| child.file = None);
                        followed.fingerprint.iter_mut().for_each(|fingerprint| fingerprint.file = None);
                    }
                    self.pending.push(Change { kind: "truncate", transaction, relation, cells: Vec::new() });
                }
            }
            Message::Keepalive(_) | Message::Other => {}
        }
        Ok(())
    }

    /// Counts a change, and returns its transaction unless the change was read before a restart.
    fn unread(&mut self) -> Result<Option<Transaction>> {
        let transaction = self.transaction.ok_or_else(|| malformed("a change is outside a transaction"))?;
        self.number += 1;
        if (transaction.lsn, self.number) <= (self.at.lsn, self.at.skip) {
            return Ok(None);
        }
        self.at.skip = self.number;
        Ok(Some(transaction))
    }

    /// `None` for a table whose changes are not needed.
    fn relation(&mut self, oid: u32, partition: Option<u32>) -> Result<Option<Arc<Relation<'a>>>> {
        if let Some((name, described)) = self.described.remove(&oid) {
            let session = self.session;
            let table = session.table(oid).filter(|table| self.at.of(table).copied != Copied::Nothing);
            let relation = match (&session.many, table) {
                (Some(many), Some(table)) => self.separate(many, table, described, partition)?,
                (Some(many), None) if self.at.former.get(&oid) == Some(&name.to_string()) => {
                    Some(Relation::former(many, &name, None, described))
                }
                (None, Some(table)) if let Some(reload) = &session.reload => {
                    self.planned(reload, table, described, partition)?
                }
                (None, Some(table)) => {
                    if let Some(partition) = partition.filter(|_| table.partitioned) {
                        self.catch_up()?;
                        self.at.of(table).saw_partition(partition);
                    }
                    let (context, is_past) = (&self.feed.context, self.at.lsn < session.opened);
                    Some(Relation::new(session, context, table, self.at.of(table), described, is_past)?)
                }
                (_, None) => None,
            };
            self.relations.remove(&oid);
            self.relations.extend(relation.map(|relation| (oid, Arc::new(relation))));
        }
        Ok(self.relations.get(&oid).cloned())
    }

    /// The same for a table of a result, which may turn out to need a new snapshot.
    fn planned(
        &mut self,
        reload: &Reload,
        table: &'a Table,
        (columns, key): Description,
        partition: Option<u32>,
    ) -> Result<Option<Relation<'a>>> {
        self.announced.extend(self.transaction.map(|transaction| (table.oid, transaction.xid)));
        let followed = self.at.of(table);
        let is_known = |partition| {
            !table.partitioned || followed.children.as_ref().is_some_and(|all| all.contains_key(&partition))
        };
        if partition.is_none_or(is_known) && reload.explains(table, &columns, key.as_deref()) {
            return Relation::planned(self.session, table, reload.prefix(table), followed, columns).map(Some);
        }
        self.outdated.push((table, "it had other columns, partitions or another key meanwhile"));
        Ok(None)
    }

    /// The same for a separate table, which may turn out to need a new snapshot.
    fn separate(
        &mut self,
        many: &Many,
        table: &'a Table,
        (mut columns, key): Description,
        partition: Option<u32>,
    ) -> Result<Option<Relation<'a>>> {
        self.announced.extend(self.transaction.map(|transaction| (table.oid, transaction.xid)));
        let followed = self.at.of(table);
        followed.shape.iter().for_each(|shape| shape.update(table, &mut columns));
        let fits =
            followed.shape.as_ref().is_some_and(|shape| shape.explains(table, &columns, key.as_deref()));
        let is_gone = partition.is_some_and(|partition| !many.has_partition(table, partition))
            && !self.session.settings.ignore_unsent_changes;
        if !followed.outdated && (!fits || is_gone) {
            self.outdated
                .push((table, if fits { "a partition was detached or dropped" } else { ALTERED_AGAIN }));
            if followed.copied != Copied::All {
                return Ok(None);
            }
            followed.outdated = true;
        }
        let has_all = table.replicated().all(|now| columns.iter().any(|column| column.name == now.name));
        if followed.outdated && !(fits && has_all) {
            return Ok(Some(Relation::former(many, &table.name, Some(table), (columns, key))));
        }
        Relation::separate(table, many.described[&table.oid].name.clone(), followed, columns).map(Some)
    }
}

/// The rows of one change. An update of the key is a delete and an insert, so that each row concerns one key.
fn rows(
    tag: u8,
    key: &[usize],
    old: Option<Vec<Cell>>,
    mut new: Option<Vec<Cell>>,
) -> [Option<(&'static str, Vec<Cell>)>; 2] {
    let mut same_key = tag == b'U';
    if let (Some(old), Some(new)) = (&old, &mut new) {
        for (new, old) in
            new.iter_mut().zip(old).filter(|(new, old)| **new == Cell::Unchanged && **old != Cell::Null)
        {
            *new = old.clone();
        }
        same_key = !key.is_empty() && key.iter().all(|at| old.get(*at) == new.get(*at));
    }
    match same_key {
        true => [None, new.map(|cells| ("update", cells))],
        false => [old.map(|cells| ("delete", cells)), new.map(|cells| ("insert", cells))],
    }
}
