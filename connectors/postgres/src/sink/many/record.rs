//! What the ledger keeps about a copied table: the definition that it follows, and the rows of an unfinished rebuild.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch, StringViewArray};
use conveyor_connector_sdk::tables::{CHANGE, DEFINITION, Definition, ROW};
use conveyor_model::Result;
use serde::{Deserialize, Serialize};

use super::piece::{Original, Piece};
use super::{naming, source, texts};
use crate::changes::MISSING;
use crate::connection::Connection;
use crate::fault::malformed;
use crate::layout::Partition;
use crate::rows::broken;
use crate::sink::Settings;
use crate::sql::{TableName, literal};

/// The columns of held rows, besides their definition.
const HELD: [&str; 3] = [CHANGE, MISSING, ROW];

/// The state of the source that a table was last adapted to. The default stands for an unknown one.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Record {
    /// A value of `_definition`.
    pub(super) definition: String,
    pub(super) partitions: Vec<Partition>,
    /// The columns that become `NOT NULL` once no older change can follow.
    pub(super) nullable: BTreeSet<String>,
    /// The pipeline that has filled the table, and one of its epochs since the snapshot began.
    pub(super) filled: Option<(String, u64)>,
}

impl Record {
    pub(super) fn original(&self) -> Option<Original> {
        Some(Original::new(&self.definition, Arc::new(Definition::parse(&self.definition).ok()?)))
    }
}

/// The ledger's rows about one destination table and one source.
pub(super) struct Records<'a> {
    connection: &'a Connection,
    pub(super) table: TableName,
    ledger: String,
    origin: u32,
}

impl<'a> Records<'a> {
    pub(super) fn new(connection: &'a Connection, settings: &Settings, of: &Original) -> Result<Self> {
        let table = naming::destination(settings, &source(&of.definition))?;
        Ok(Self { connection, table, ledger: settings.ledger.sql(), origin: of.layout.origin })
    }

    /// The record, unless another table has taken the name since. That of a missing table is returned.
    pub(super) async fn read(&self) -> Result<Record> {
        let (rows, origin, class) = (self.rows(), self.origin, self.table.in_catalog());
        let query = format!(
            "SELECT life {rows} AND sink = 'definition:{origin}' AND start = coalesce((SELECT oid::text {class}), start)"
        );
        let text = self.connection.value(&query).await?;
        text.map_or_else(|| Ok(Record::default()), |text| serde_json::from_str(&text).map_err(malformed))
    }

    pub(super) async fn write(&self, record: &Record) -> Result<()> {
        let text = serde_json::to_string(record).expect("a record is plain data");
        self.put(&format!("definition:{}", self.origin), &text).await
    }

    /// Whether another source writes to the table too.
    pub(super) async fn is_shared(&self) -> Result<bool> {
        let (rows, origin) = (self.rows(), self.origin);
        let others =
            format!("EXISTS (SELECT {rows} AND sink LIKE 'definition:%' AND sink <> 'definition:{origin}')");
        Ok(self.connection.is(&others).await?)
    }

    /// The number of held pieces. A rebuild is unfinished while there are any.
    pub(super) async fn held(&self) -> Result<usize> {
        let count = self.connection.value(&format!("SELECT count(*) {}", self.held_rows())).await?;
        count.unwrap_or_default().parse().map_err(malformed)
    }

    /// Holds a piece of `rows`.
    pub(super) async fn hold(&self, number: usize, piece: &Piece, rows: &RecordBatch) -> Result<()> {
        let columns = HELD.iter().map(|name| texts(rows, name)).collect::<Result<Vec<_>>>()?;
        let indices = || piece.marker.iter().chain(&piece.part.indices);
        let values: Vec<Vec<_>> = columns
            .iter()
            .map(|of| indices().map(|row| of.is_valid(*row).then(|| of.value(*row))).collect())
            .collect();
        let text = serde_json::to_string(&(&piece.original.text, values)).expect("strings are valid JSON");
        self.put(&format!("snapshot:{}:{number}", self.origin), &text).await
    }

    /// The rows of a held piece.
    pub(super) async fn piece(&self, number: usize) -> Result<RecordBatch> {
        let query = format!("SELECT life {} AND sink = 'snapshot:{}:{number}'", self.rows(), self.origin);
        let text = self.connection.value(&query).await?.unwrap_or_default();
        let (definition, values): (String, [Vec<Option<String>>; 3]) =
            serde_json::from_str(&text).map_err(malformed)?;
        let first = arrow::array::UInt32Array::from(vec![0; values[0].len()]);
        let definitions =
            arrow::compute::take(&StringViewArray::from_iter_values([definition]), &first, None)
                .map_err(broken)?;
        let columns = values.map(|of| Arc::new(StringViewArray::from_iter(of)) as ArrayRef);
        RecordBatch::try_from_iter(HELD.into_iter().zip(columns).chain([(DEFINITION, definitions)]))
            .map_err(broken)
    }

    pub(super) async fn discard_held(&self) -> Result<()> {
        Ok(self.connection.run(&format!("DELETE {}", self.held_rows())).await?)
    }

    fn rows(&self) -> String {
        format!("FROM {} WHERE target = {} AND pipeline = ''", self.ledger, literal(&self.table.sql()))
    }

    fn held_rows(&self) -> String {
        format!("{} AND sink LIKE 'snapshot:{}:%'", self.rows(), self.origin)
    }

    async fn put(&self, key: &str, text: &str) -> Result<()> {
        let (ledger, target, class) = (&self.ledger, literal(&self.table.sql()), self.table.in_catalog());
        let upsert = format!(
            "INSERT INTO {ledger} VALUES ({target}, '', '{key}', 1, {}, 0, concat((SELECT oid {class})))
            ON CONFLICT (target, pipeline, sink) DO UPDATE SET life = excluded.life, start = excluded.start",
            literal(text)
        );
        Ok(self.connection.run(&upsert).await?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::layout::Phase;

    #[test]
    fn a_stored_record_keeps_its_form() {
        let layout = json!({
            "oid": 16400, "origin": 7, "width": 2,
            "columns": [{"name": "id", "number": 2, "default": {"identity": {"always": true, "step": 1}}}],
            "constraints": [{"oid": 16403, "name": "t_pkey", "kind": "primary", "digest": "0f"}],
        });
        let definition = json!({
            "phase": "first", "schema": "public", "name": "t", "layout": layout,
            "columns": [{"name": "id", "sql": "integer", "type": "int32"}],
        });
        let stored = json!({
            "definition": definition.to_string(), "nullable": ["id"], "filled": ["default/copy", 3],
            "partitions": [{"oid": 16410, "name": ["public", "t1"], "parent": ["public", "t"], "bounds": "DEFAULT"}],
        });
        let record = Record::deserialize(&stored).unwrap();
        let original = record.original().unwrap();
        assert_eq!(
            (json!(record), json!(original.layout), original.phase),
            (stored, layout, Some(Phase::First))
        );
    }
}
