//! The subtask of a sink for many tables: creates missing tables, finds the rows that a table rejects, and stages the rest.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use async_trait::async_trait;
use conveyor_connector_sdk::staged::Gathered;
use conveyor_connector_sdk::tables::CHANGE;
use conveyor_model::changes::Op;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::dead_letter::RowError;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::{Refused, Sink, SinkContext, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Error, Result};

use super::commit::{Commit, load};
use super::destination::{Destination, Doubt};
use super::piece::{self, Original, Piece};
use super::record::Records;
use super::{alter, check_rights, create, or_misfit, replica, source, texts};
use crate::codes;
use crate::connection::Connection;
use crate::rows::broken;
use crate::server::Outage;
use crate::sink::ledger::Ledger;
use crate::sink::rejected_keys::RejectedKeys;
use crate::sink::{Settings, replay_order};
use crate::sql::TableName;

/// An epoch is requested after this many dry runs that repeat the unpublished rows.
const REPEATS: usize = 4;

/// The rows of a table that cannot be created become dead letters.
pub(in crate::sink) struct Writer {
    settings: Settings,
    context: SinkContext,
    ledger: Ledger,
    is_replica: bool,
    /// Dropped after any failure, which rolls back its transaction.
    connection: Option<Connection>,
    /// The last definition of each source table.
    known: BTreeMap<TableName, Original>,
    /// For this epoch: what the rows of each table need, or why they cannot be written.
    doubts: BTreeMap<TableName, Result<Doubt, RowError>>,
    rejected: RejectedKeys,
    outage: Outage,
    staging: Arc<dyn Staging>,
    gathered: Gathered,
    /// Parts not known to be published, with the epoch that prepared them.
    parts: VecDeque<(Option<Epoch>, StagedRef)>,
}

impl Writer {
    /// Checks the permissions.
    pub(in crate::sink) async fn open(
        settings: Settings,
        context: &SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Self> {
        let ledger = Ledger::new(&settings, &context.pipeline, &context.name);
        let connection = settings.connect().await?;
        ledger.begin(&connection).await?;
        ledger.create(&connection).await?;
        let is_replica = check_rights(&connection, &settings).await?;
        connection.run("COMMIT").await?;
        Ok(Self {
            rejected: RejectedKeys::read(&connection, &settings).await?,
            connection: Some(connection),
            context: context.clone(),
            known: BTreeMap::new(),
            doubts: BTreeMap::new(),
            outage: Outage::default(),
            gathered: Gathered::new(staging.clone()),
            parts: VecDeque::new(),
            settings,
            staging,
            ledger,
            is_replica,
        })
    }

    /// The rejected rows, and each `create` of a table that cannot be written.
    async fn check(&mut self, pieces: &[Piece], rows: &RecordBatch) -> Result<(Refused, Vec<usize>)> {
        let connection = match self.connection.take().filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => self.settings.connect().await?,
        };
        if self.doubts.is_empty() {
            self.note_published(self.ledger.read(&connection).await?.epoch);
        }
        let (mut refused, mut markers) = (Refused::new(), Vec::new());
        let (mut writable, mut repeated) = (Vec::new(), BTreeSet::new());
        for piece in pieces {
            let table = source(&piece.original.definition);
            match self.doubt(&connection, piece).await? {
                Ok(doubt) => {
                    let is_tried =
                        doubt != Doubt::None && piece.marker.is_none() && !piece.original.is_rebuilt();
                    if is_tried && doubt == Doubt::Conflicts {
                        repeated.insert(table.clone());
                    }
                    writable.push((table, piece, is_tried));
                }
                Err(why) if piece.original.is_rebuilt() => {
                    return Err(alter::stop(&table, super::misfit(why.message)));
                }
                Err(why) => {
                    refused.extend(piece.part.indices.iter().map(|row| (*row, why.clone())));
                    markers.extend(piece.marker);
                }
            }
        }
        writable.retain(|(table, _, is_tried)| *is_tried || repeated.contains(table));
        if !writable.is_empty() {
            let pieces: Vec<_> = writable.into_iter().map(|(_, piece, _)| piece).collect();
            refused.extend(self.dry_run(&connection, &pieces, rows, &repeated).await?);
        }
        if !self.context.pipeline.is_replay() && self.rejected.are_affected(&refused) {
            let changes = piece::changes(&self.settings, pieces)?;
            self.rejected.record(&connection, &self.settings, &changes, &refused).await?;
        }
        if replay_order::is_checked(&self.settings, &self.context) {
            let changes = piece::changes(&self.settings, pieces)?;
            refused.extend(
                replay_order::overtaken(&connection, &self.settings, &self.context, rows, &changes).await?,
            );
        }
        self.connection = Some(connection);
        Ok((refused, markers))
    }

    /// Does what the commit will do, after the unpublished rows of the `repeated` tables, and rolls it back.
    async fn dry_run(
        &mut self,
        connection: &Connection,
        pieces: &[&Piece],
        rows: &RecordBatch,
        repeated: &BTreeSet<TableName>,
    ) -> Result<Refused> {
        if !repeated.is_empty() {
            self.stage().await?;
        }
        self.note_published(self.ledger.begin(connection).await?.epoch);
        let mut commit = Commit::new(connection, &self.settings, &self.context, Epoch(0)).await?;
        for (_, part) in &self.parts {
            if !repeated.is_empty()
                && let Some(rows) = load(&*self.staging, part).await?
            {
                commit.repeat(&rows, repeated).await?;
            }
        }
        let mut refused = Refused::new();
        for piece in pieces {
            refused.extend(commit.take(piece, rows).await?);
        }
        connection.run("ROLLBACK").await?;
        Ok(refused)
    }

    /// Examines a table once in each epoch, and whenever its definition changes.
    async fn doubt(&mut self, connection: &Connection, piece: &Piece) -> Result<Result<Doubt, RowError>> {
        let (original, table) = (&piece.original, source(&piece.original.definition));
        let is_known =
            self.known.get(&table).is_some_and(|known| known.is_like(original)) && piece.marker.is_none();
        if let Some(doubt) = self.doubts.get(&table).filter(|_| is_known) {
            return Ok(doubt.clone());
        }
        if is_known {
            // Without the lock, so that rows can be staged while the previous epoch is written.
            connection.run("BEGIN").await?;
            let examined = self.examine(connection, original).await;
            connection.run("ROLLBACK").await?;
            if let Ok(doubt) = examined {
                self.doubts.insert(table, Ok(doubt));
                return Ok(Ok(doubt));
            }
        }
        // Each table has its own transaction: locks are limited, and a new label of an enum is usable only after a commit.
        self.ledger.begin(connection).await?;
        let doubt = or_misfit(self.create(connection, piece).await)?;
        connection.run(if doubt.is_ok() { "COMMIT" } else { "ROLLBACK" }).await?;
        if let Err(why) = &doubt {
            tracing::warn!("the changes of {table} cannot be written: {}", why.message);
        }
        self.known.insert(table.clone(), original.clone());
        self.doubts.insert(table, doubt.clone());
        Ok(doubt)
    }

    async fn create(&self, connection: &Connection, Piece { original, part, .. }: &Piece) -> Result<Doubt> {
        let records = Records::new(connection, &self.settings, original)?;
        let name = &records.table;
        let gets_all_rows = original.starts_snapshot()
            || original.is_rebuilt()
            || original.phase.is_none()
                && texts(&part.rows, CHANGE)?.iter().next().is_none_or(|first| Op::of(first) == Op::Truncate);
        if !gets_all_rows && !connection.is(&name.exists()).await? && records.read().await?.filled.is_some() {
            let message = format!(
                "`{name}` was dropped or renamed in the destination, and would lack its earlier rows"
            );
            return Err(Error::bad_input(codes::POSTGRES_REBUILD, message).help(
                "restore it, or list it in the source's `exclude`. It is copied again when you remove it from there after a run",
            ));
        }
        if self.settings.create && gets_all_rows && !original.layout.labels.is_empty() {
            create::only_types(connection, &self.settings, original).await?;
            connection.run("COMMIT").await?;
            self.ledger.begin(connection).await?;
        }
        create::missing(connection, &self.settings, original).await?;
        if !self.is_replica {
            replica::check(connection, name).await?;
        }
        self.examine(connection, original).await
    }

    async fn examine(&self, connection: &Connection, original: &Original) -> Result<Doubt> {
        let destination = Destination::open(connection, &self.settings, &original.definition).await?;
        if !self.settings.create {
            destination.target(&original.definition)?;
        }
        if self.context.pipeline.is_replay() {
            return Ok(Doubt::Conflicts);
        }
        let before = Records::new(connection, &self.settings, original)?.read().await?.original();
        destination.doubt(connection, before.as_ref(), original).await
    }

    async fn stage(&mut self) -> Result<()> {
        let parts = self.gathered.finish().await?;
        self.parts.extend(parts.into_iter().map(|part| (None, part)));
        Ok(())
    }

    fn note_published(&mut self, newest: Option<Epoch>) {
        self.parts.retain(|(epoch, _)| epoch.is_none() || *epoch > newest);
    }
}

#[async_trait]
impl Sink for Writer {
    fn gathers(&self) -> usize {
        1024
    }

    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let (pieces, mut refused) = piece::split(batch.rows(), self.context.pipeline.is_replay())?;
        let (rejected, markers) = loop {
            match self.check(&pieces, batch.rows()).await {
                Ok(checked) => break checked,
                Err(error) => tokio::time::sleep(self.outage.pause(&self.settings.server, error)?).await,
            }
        };
        self.outage.end(&self.settings.server);
        refused.extend(rejected);
        refused.cold_sort_by_key(|(row, _)| *row);
        refused.dedup_by_key(|(row, _)| *row);
        let mut kept = vec![true; batch.num_rows()];
        refused.iter().map(|(row, _)| row).chain(&markers).for_each(|row| kept[*row] = false);
        self.gathered
            .push(filter_record_batch(batch.rows(), &BooleanArray::from(kept)).map_err(broken)?)
            .await?;
        Ok(refused)
    }

    async fn prepare(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>> {
        self.stage().await?;
        for (table, _) in std::mem::take(&mut self.doubts).iter().filter(|(_, doubt)| doubt.is_err()) {
            self.known.remove(table);
        }
        let mut staged = Vec::new();
        for (prepared, part) in self.parts.iter_mut().filter(|(prepared, _)| prepared.is_none()) {
            *prepared = Some(epoch);
            staged.push(part.clone());
        }
        Ok(staged)
    }

    fn bytes(&self) -> u64 {
        self.gathered.bytes()
    }

    fn wants_epoch(&mut self) -> bool {
        self.parts.iter().filter(|(epoch, _)| epoch.is_none()).count() >= REPEATS
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.settings.server.set_waiting(waiting);
    }
}
