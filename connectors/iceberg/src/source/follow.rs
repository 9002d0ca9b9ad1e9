//! Reads a table's current snapshot, and then what later ones append.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_connector_sdk::polling::{self, Output, Poll};
use conveyor_connector_sdk::retry::Retry;
use conveyor_connector_sdk::settings::Settings;
use conveyor_formats::read::Piece;
use conveyor_model::plan::Mode;
use conveyor_model::source::{Source, SourceContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};

use super::snapshot::{Projection, tasks};
use crate::catalog::{Catalog, Connection};
use crate::codes;
use crate::errors::unfit;
use crate::scan::{FileRows, Task};
use crate::spec::metadata::Snapshot;
use crate::table::Table;

/// Reads an Iceberg table: its current snapshot with deletes applied, and then the rows that later snapshots append.
#[derive(Settings)]
#[setting(connector = "iceberg", since = 4, validate = Self::validate)]
pub(crate) struct Config {
    /// The table, as `namespace.table`. Required unless `catalog.path` is a metadata file.
    #[setting(default)]
    pub(super) table: String,
    /// At a later snapshot that updates or deletes rows: stop, or skip all its changes, new rows included.
    #[setting(default = "fail", operational)]
    on_overwrite: OnOverwrite,
    /// The pause between two polls of a stream.
    #[setting(default = "5s", operational)]
    poll_interval: Duration,
    #[setting(flatten)]
    pub(super) connection: Connection,
}

impl Config {
    fn validate(&mut self, _: &serde_json::Value) -> Result<()> {
        self.connection.catalog.table(&self.table).map(drop)
    }
}

#[derive(PartialEq, Settings)]
enum OnOverwrite {
    Fail,
    Skip,
}

/// The stored position.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Position {
    /// The table's UUID.
    table: Option<String>,
    /// All rows up to this snapshot are read.
    read: Option<i64>,
    /// The snapshot after it, or the first one; and the path and position of its next row. Files are read in the order of their paths.
    reading: Option<(i64, String, u64)>,
}

struct Follower {
    config: Config,
    catalog: Catalog,
    /// As it was when it was opened.
    opened: Table,
    projection: Projection,
    /// The plan has all columns of the table, and passes them all on.
    reads_all_columns: bool,
    mode: Mode,
    position: Position,
    retry: Retry,
    out: Output<Position>,
}

pub(super) async fn open(config: Config, context: &SourceContext) -> Result<Box<dyn Source>> {
    let catalog = Catalog::new(&config.connection)?;
    let opened = catalog.load(&config.connection.catalog.table(&config.table)?).await?;
    let projection = Projection::new(&opened, &context.full_schema, &context.projection, &context.predicate)?;
    polling::open(context, projection.schema.clone(), |position, out| Follower {
        reads_all_columns: context.projection.len() == opened.metadata.schema().fields.len(),
        retry: config.connection.catalog.retry(),
        mode: context.mode,
        position,
        config,
        catalog,
        opened,
        projection,
        out,
    })
}

fn lost(table: &Table, why: &str) -> Error {
    Error::bad_input(codes::ICEBERG_HISTORY, format!("the source cannot continue in `{}`: {why}", table.name))
        .help("`--reset` reads the table's current rows again, so empty the destinations or let them replace theirs")
}

#[async_trait]
impl Poll for Follower {
    type Position = Position;

    const SPLIT: &str = "table";

    /// Returns the position at which a job ends. An interrupted one ends with its first snapshot too, so that is not sent earlier.
    async fn run(mut self) -> Result<Position> {
        loop {
            match self.poll().await {
                Err(error) => self.retry.pause(error).await?,
                Ok(()) if self.mode == Mode::Job => return Ok(self.position),
                Ok(()) => {
                    self.retry.done();
                    self.send(self.projection.no_rows(0), "".into(), 0).await;
                    tokio::time::sleep(self.config.poll_interval).await;
                }
            }
        }
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.retry.set_waiting(waiting);
    }

    /// The order of its files says nothing about time.
    fn is_in_snapshot(position: &Position) -> bool {
        position.reading.is_some()
    }
}

impl Follower {
    /// `unread` counts the rows of the snapshot that follow, deleted ones included.
    async fn send(&mut self, rows: Piece, file: Arc<str>, unread: u64) {
        self.out.send(rows, file, self.position.clone(), Some(unread)).await;
    }

    async fn poll(&mut self) -> Result<()> {
        let table = self.catalog.load(&self.opened.name).await?;
        let metadata = &table.metadata;
        if *self.position.table.get_or_insert_with(|| self.opened.metadata.table_uuid.clone())
            != metadata.table_uuid
        {
            return Err(lost(&table, "another table has taken its name"));
        }
        self.check_columns(&table)?;
        let Some(read) = self.position.read else {
            let first = match &self.position.reading {
                Some((id, ..)) => Some(
                    metadata
                        .snapshot(*id)
                        .ok_or_else(|| lost(&table, "the snapshot that it was reading has expired"))?,
                ),
                None => metadata.current(),
            };
            return self.read(&table, first, false).await;
        };
        let mut newer =
            Vec::from_iter(metadata.ancestors(metadata.current()).take_while(|of| of.snapshot_id != read));
        if newer
            .last()
            .map_or(metadata.current().map(|of| of.snapshot_id), |oldest| oldest.parent_snapshot_id)
            != Some(read)
            || self
                .position
                .reading
                .as_ref()
                .is_some_and(|(id, ..)| newer.last().is_none_or(|next| next.snapshot_id != *id))
        {
            return Err(lost(
                &table,
                "snapshots after its position have expired, or the table was rolled back",
            ));
        }
        while let Some(snapshot) = newer.pop() {
            match snapshot.summary.get("operation").map(String::as_str) {
                Some("append") => self.read(&table, Some(snapshot), true).await?,
                Some("replace") => {}
                _ if self.config.on_overwrite == OnOverwrite::Skip => {}
                _ => {
                    let error = lost(
                        &table,
                        &format!("its snapshot {} updates or deletes rows", snapshot.snapshot_id),
                    );
                    let help = format!(
                        "{}; `onOverwrite: skip` ignores such snapshots",
                        error.help_text().unwrap_or_default()
                    );
                    return Err(error.help(help));
                }
            }
            self.position.read = Some(snapshot.snapshot_id);
        }
        Ok(())
    }

    /// The plan would leave out the values of a new column or member.
    fn check_columns(&self, table: &Table) -> Result<()> {
        let (before, now) = (self.opened.metadata.schema(), table.metadata.schema());
        let is_changed =
            now.fields.iter().find(|field| match before.fields.iter().find(|old| old.id == field.id) {
                Some(old) => {
                    old.kind != field.kind && self.projection.fields.iter().any(|read| read.id == field.id)
                }
                None => self.reads_all_columns,
            });
        is_changed.map_or(Ok(()), |field| {
            Err(unfit(&table.name, format!("its column `{}` is new or has another type", field.name))
                .help("run or apply the manifest again: the source continues from here"))
        })
    }

    async fn read(&mut self, table: &Table, snapshot: Option<&Snapshot>, only_added: bool) -> Result<()> {
        let Some(id) = snapshot.map(|snapshot| snapshot.snapshot_id) else { return Ok(()) };
        let (_, first, start) = self.position.reading.clone().unwrap_or_default();
        let mut tasks = tasks(table, snapshot, only_added).await?;
        if tasks.windows(2).any(|pair| pair[0].data.file.path == pair[1].data.file.path) {
            return Err(unfit(&table.name, "a snapshot lists a file twice").help("rewrite its data files"));
        }
        tasks.retain(|task| task.data.file.path >= first);
        let mut unread: u64 = tasks.iter().map(|task| task.data.file.rows as u64).sum();
        for task in &tasks {
            unread -= task.data.file.rows as u64;
            self.read_file(table, task, id, if task.data.file.path == first { start } else { 0 }, unread)
                .await?;
        }
        (self.position.read, self.position.reading) = (Some(id), None);
        Ok(())
    }

    /// `later` counts the rows of the files after it.
    async fn read_file(
        &mut self,
        table: &Table,
        task: &Task,
        snapshot: i64,
        from: u64,
        later: u64,
    ) -> Result<()> {
        let (file, deleted) = (&task.data.file, task.deleted(table).await?);
        let (path, end) = (Arc::<str>::from(file.path.as_str()), file.rows as u64);
        if !self.projection.may_match(file) {
            let pruned = end - from - deleted.iter().filter(|at| (from..end).contains(at)).count() as u64;
            self.position.reading = Some((snapshot, file.path.clone(), end));
            self.send(self.projection.no_rows(pruned), path, later).await;
            return Ok(());
        }
        let mut rows = FileRows::open(table, &task.data, &self.projection.fields, from).await?;
        while let Some((start, rows)) = rows.next().await? {
            let (count, next) = (rows.num_rows() as u64, start + rows.num_rows() as u64);
            let piece = Piece {
                bytes: file.bytes as u64 * count / end,
                ..self.projection.piece(&deleted, start, rows)?
            };
            self.position.reading = Some((snapshot, file.path.clone(), next));
            self.retry.done();
            self.send(piece, path.clone(), later + end - next).await;
        }
        Ok(())
    }
}
