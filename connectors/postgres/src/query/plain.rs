//! Reads a query without an incremental column.

use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Result};
use tokio_postgres::SimpleQueryRow;

use super::Query;
use crate::codes;
use crate::rows::Texts;

fn hash_of(row: &SimpleQueryRow) -> u64 {
    (0..row.len()).fold(0, |all: u64, at| fnv1a((all ^ row.get(at).map_or(0, fnv1a)).to_le_bytes()))
}

impl Query<'_> {
    /// Reads the rest of the result. If rows may be repeated, it reads a new result in place of one that has ended or changed.
    pub(super) async fn once(&mut self) -> Result<()> {
        let is_ended = self.at.closed;
        if is_ended && !self.feed.may_repeat {
            return Ok(());
        }
        self.connection
            .set(&[("synchronize_seqscans", "off"), ("max_parallel_workers_per_gather", "0")])
            .await?;
        if !is_ended {
            match self.read_rest().await {
                Err(error) if error.code() == codes::POSTGRES_QUERY_CHANGED && self.feed.may_repeat => {}
                read => return read,
            }
        }
        self.at.closed = false;
        self.at.sum = 0;
        self.at.earlier_rows = Some(self.feed.rows);
        self.read_rest().await
    }

    /// After a restart the rows that were delivered are skipped, provided that they are still the first ones.
    async fn read_rest(&mut self) -> Result<()> {
        let mut rows =
            self.connection.stream(&format!("SELECT {} FROM {}", self.selected, self.from)).await?;
        let mut skipped = 0_u64;
        for _ in self.at.earlier_rows.unwrap_or(0)..self.feed.rows {
            let Some(row) = rows.next().await? else { break };
            skipped = skipped.wrapping_add(hash_of(&row));
        }
        if skipped != self.at.sum {
            return Err(Error::bad_input(
                codes::POSTGRES_QUERY_CHANGED,
                "the query no longer begins with the rows that were read before it was interrupted",
            )
            .help(
                "read it from the beginning with `--reset`; `incremental` lets a query resume while its rows \
                 change",
            ));
        }
        let mut texts = Texts::new(self.columns.len());
        while let Some(row) = rows.next().await? {
            texts.push(|at| row.get(at));
            self.at.sum = self.at.sum.wrapping_add(hash_of(&row));
            if texts.is_full(self.feed.batch_rows()) {
                self.feed.send(texts.take(&self.columns), &self.at).await?;
            }
        }
        self.at.closed = true;
        self.feed.send(texts.take(&self.columns), &self.at).await
    }
}
