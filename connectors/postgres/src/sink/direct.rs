//! `COPY` directly into a table, in binary format where the batches allow it.

use arrow::array::RecordBatch;
use bytes::Bytes;

use super::binary;
use super::lines::Lines;
use super::target::Target;
use crate::connection::{Connection, CopyIn};
use crate::fault::Fault;

pub(super) struct Direct<'a> {
    connection: &'a Connection,
    target: &'a Target,
    /// A `WHERE` clause, or nothing.
    filter: String,
    /// The running statement, and whether it is binary.
    open: Option<(CopyIn<'a>, bool)>,
}

impl<'a> Direct<'a> {
    /// With a `condition`, the server takes only the rows that meet it.
    pub(super) fn new(connection: &'a Connection, target: &'a Target, condition: Option<&str>) -> Self {
        let filter = condition.map(|condition| format!(" WHERE {condition}")).unwrap_or_default();
        Self { connection, target, filter, open: None }
    }

    /// Like [`Direct::send`], then ends the statement.
    pub(super) async fn send_last(mut self, rows: &RecordBatch) -> Result<bool, Fault> {
        let sent = self.send(rows).await?;
        self.finish().await.map(|()| sent)
    }

    /// Returns whether all rows could be sent.
    pub(super) async fn send(&mut self, rows: &RecordBatch) -> Result<bool, Fault> {
        let (data, is_binary) = match binary::encode(self.target, rows, self.connection.is_utc) {
            Some(data) => (data, true),
            None => match Lines::new(self.target, rows, false)? {
                lines if lines.refused.is_empty() => (lines.text, false),
                _ => return Ok(false),
            },
        };
        if let Some((copy, _)) = self.open.as_mut().filter(|(_, format)| *format == is_binary) {
            return copy.send(data).await.map(|()| true);
        }
        self.finish().await?;
        let (format, header) = if is_binary { ("binary", binary::HEADER) } else { ("text", &[][..]) };
        let statement = format!(
            "COPY {} ({}) FROM STDIN (FORMAT {format}){}",
            self.target.table.name.sql(),
            self.target.names(),
            self.filter
        );
        let (copy, _) = self.open.insert((self.connection.copy(&statement).await?, is_binary));
        copy.send(Bytes::from_static(header)).await?;
        copy.send(data).await.map(|()| true)
    }

    pub(super) async fn finish(&mut self) -> Result<(), Fault> {
        let Some((mut copy, is_binary)) = self.open.take() else { return Ok(()) };
        if is_binary {
            copy.send(Bytes::from_static(binary::TRAILER)).await?;
        }
        copy.finish().await
    }
}
