//! The trash of a table: earlier snapshots. The snapshot that has removed their rows has the record in its summary (ADR 55).
//!
//! A tag would also hold off the expiry of other engines, but some catalogs stop all maintenance of a table that has one.

use std::collections::HashSet;

use async_trait::async_trait;
use conveyor_connector_sdk::settings::ConnectorSettings as _;
use conveyor_connector_sdk::trash::{self, TableRecord, TableTrash};
use conveyor_model::Result;
use conveyor_model::trash::Trash;
use serde_json::Value;

use super::config::Config;
use super::{expire, purge};
use crate::catalog::Catalog;
use crate::snapshot::{Edit, rows_of};
use crate::table::Table;

struct SnapshotTrash {
    config: Config,
    catalog: Catalog,
}

pub(super) fn open(config: &Value) -> Result<Box<dyn Trash>> {
    let config = Config::from_config(config)?;
    Ok(trash::open(SnapshotTrash { catalog: Catalog::new(&config.connection)?, config }))
}

/// Makes the rows that an edit removes an entry. Returns its record, unless there are none.
pub(super) fn keep(record: Option<TableRecord>, edit: &mut Edit) -> Option<TableRecord> {
    let mut record = record?;
    record.rows = Some(rows_of(&edit.removed)).filter(|rows| *rows > 0)?;
    edit.summary.insert(expire::TRASH_RECORD.to_owned(), record.to_text());
    Some(record)
}

/// Tells the user of an entry, after the commit of an edit of `base`.
pub(super) fn announce(record: &TableRecord, base: &Table, advice: &str) {
    if let Some(earlier) = base.metadata.current() {
        let advice = format!(
            ". That is Spark's SQL; in PyIceberg, pass the number to `scan(snapshot_id=…)`. \
 Other engines may expire the snapshot earlier{advice}"
        );
        record.announce(&query(base, earlier.snapshot_id), &advice);
    }
}

/// The SQL of Spark that returns the rows of a snapshot.
fn query(table: &Table, snapshot: i64) -> String {
    format!("SELECT * FROM {} VERSION AS OF {snapshot}", table.name)
}

impl SnapshotTrash {
    async fn table(&self) -> Result<Option<Table>> {
        if self.config.has_many() { Ok(None) } else { self.catalog.find(&self.config.name()?).await }
    }
}

#[async_trait]
impl TableTrash for SnapshotTrash {
    fn place(&self) -> String {
        self.config
            .name()
            .map_or_else(|_| self.config.table.clone(), |name| self.config.connection.product(&name))
    }

    async fn records(&self) -> Result<Vec<(TableRecord, String)>> {
        let Some(table) = self.table().await? else { return Ok(Vec::new()) };
        // An entry has two records if a purge has moved one, and a new reference has then kept its snapshot.
        let mut listed = HashSet::new();
        Ok(expire::trashed(&table.metadata)
            .filter(|entry| listed.insert(entry.record.removal.id.clone()))
            .map(|entry| (entry.record, query(&table, entry.earlier.snapshot_id)))
            .collect())
    }

    async fn purge(&self, id: &str) -> Result<()> {
        let Some(table) = self.table().await? else { return Ok(()) };
        purge::run(&self.catalog, table, id).await
    }
}
