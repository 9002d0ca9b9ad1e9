//! The [trash](conveyor_model::trash) of a sink that writes tables. The sink stores the rows; this has the records and the messages.

use std::fmt::Display;

use async_trait::async_trait;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::sink::SinkContext;
use conveyor_model::trash::{Cause, Entry, LOG_TARGET, Record, Retention, Rows, Trash, has_no_files};
use conveyor_model::{Error, Result, nested};
use serde::{Deserialize, Serialize};

use crate::codes;

/// The start of the name of a table that holds an entry. Its id follows.
pub const TABLE_PREFIX: &str = "conveyor_ledger_trash_";

/// The record of rows that were removed from a table.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TableRecord {
    /// The part that all targets have.
    #[serde(flatten)]
    pub removal: Record,
    /// The table that had the rows.
    pub table: String,
    /// Their number.
    pub rows: u64,
}

impl TableRecord {
    /// Reads the result of [`Self::to_text`]; `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        nested::from_json::<Self>(text.as_bytes())
            .ok()
            .filter(|found| found.removal.is_valid(&found.removal.id))
    }

    /// The text that the target stores.
    pub fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// The name of the table that holds the entry.
    pub fn table_name(&self) -> String {
        format!("{TABLE_PREFIX}{}", self.removal.id)
    }

    /// Tells the user of the entry. `query` returns its rows.
    pub fn announce(&self, query: &str, advice: &str) {
        let plural = if self.rows == 1 { "" } else { "s" };
        let moved = self.removal.announcement(&format!("{} row{plural} from {}", self.rows, self.table));
        let id = &self.removal.id;
        tracing::warn!(
            target: LOG_TARGET,
            "{moved}. `{query}` returns them, and `conveyorctl trash purge {id}` deletes them{advice}"
        );
    }
}

/// The entries in a database, a schema or a table.
#[async_trait]
pub trait TableTrash: Send + Sync {
    /// See [`Trash::place`].
    fn place(&self) -> String;

    /// The record of each entry, with the SQL that returns its rows.
    ///
    /// # Errors
    /// If the target cannot be read.
    async fn records(&self) -> Result<Vec<(TableRecord, String)>>;

    /// Deletes the entry with this id, if it exists.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn purge(&self, id: &str) -> Result<()>;
}

/// Opens such a trash for `conveyorctl trash`.
pub fn open(trash: impl TableTrash + 'static) -> Box<dyn Trash> {
    Box::new(Opened(trash))
}

struct Opened<T>(T);

#[async_trait]
impl<T: TableTrash> Trash for Opened<T> {
    fn place(&self) -> String {
        self.0.place()
    }

    async fn list(&self) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for (record, query) in self.0.records().await? {
            let mut entry = record.removal.entry();
            entry.rows = Some(Rows::new(record.table, record.rows, query));
            entries.push(entry);
        }
        entries.cold_sort_by_key(|entry| entry.at_us);
        Ok(entries)
    }

    async fn restore(&self, _: &Entry, _: &str) -> Result<()> {
        Err(has_no_files())
    }

    async fn purge(&self, entry: &Entry) -> Result<()> {
        self.0.purge(&entry.id).await
    }
}

/// What a committer was told about the trash.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Policy {
    /// See [`EarlierOutput::trash_retention`](conveyor_model::rebuild::EarlierOutput::trash_retention).
    pub retention: Retention,
}

impl Policy {
    /// That of a sink's pipeline.
    pub fn of(context: &SinkContext) -> Self {
        Self { retention: context.earlier_output.trash_retention }
    }

    /// The record of a new entry whose rows are not counted yet; `None` if they are to be deleted.
    pub fn record(
        self,
        context: &SinkContext,
        life: &str,
        cause: Cause,
        table: impl Display,
    ) -> Option<TableRecord> {
        let (unique, now_us) = (uuid::Uuid::new_v4().to_string(), context.clock.wall_us());
        let removal = Record::new((&context.pipeline, life), cause, &unique, self.retention, now_us)?;
        Some(TableRecord { removal, table: table.to_string(), rows: 0 })
    }

    /// Lets a removal proceed with a warning although the target cannot keep the rows, as it did before there was a trash.
    ///
    /// # Errors
    /// `trash-unavailable` if the manifest asks for a trash.
    pub fn proceed_without(self, record: &TableRecord, why: &str, remedy: &str) -> Result<()> {
        let table = &record.table;
        if self.retention.is_explicit() {
            let message = format!("the earlier rows of {table} cannot be moved to the trash");
            return Err(Error::bad_input(codes::TRASH_UNAVAILABLE, message).because(why.to_owned()).help(
                format!(
                    "no row was removed. To keep a trash, {remedy}; `trash: {{keep: 0s}}` deletes the rows"
                ),
            ));
        }
        tracing::warn!(
            target: LOG_TARGET,
            "the earlier rows of {table} are deleted permanently, because {why}. To keep such rows in a trash, {remedy}; \
             `trash: {{keep: 0s}}` turns this warning off"
        );
        Ok(())
    }

    /// Deletes the entries whose retention has ended. A failure does not stop the pipeline.
    pub async fn expire(self, trash: &dyn TableTrash, context: &SinkContext, life: &str) {
        // The plan of a replay lacks its pipeline's retention.
        if context.pipeline.is_replay() {
            return;
        }
        let purged = async {
            let now_us = context.clock.wall_us();
            for (TableRecord { removal, .. }, _) in trash.records().await? {
                if removal.has_expired_for((&context.pipeline, life), self.retention, now_us) {
                    trash.purge(&removal.id).await?;
                }
            }
            Ok::<(), Error>(())
        };
        if let Err(error) = purged.await {
            tracing::warn!(%error, "old entries of the trash could not be deleted; the next start will retry");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_written() {
        let golden = r#"{"format":1,"id":"00ff","pipeline":{"namespace":"default","name":"p"},"life":"ours","cause":"reset","atUs":1000000,"keepMs":5000,"table":"public.t","rows":3}"#;
        let record = TableRecord::parse(golden).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), golden);
        assert!(TableRecord::parse(&golden.replace(r#""format":1"#, r#""format":2"#)).is_none());
        assert!(TableRecord::parse("a comment of the user").is_none());
    }
}
