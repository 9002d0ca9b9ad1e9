//! The last row of each record key, with an index of the columns that rows are looked up by.

use arrow::array::{Array as _, ArrayRef, AsArray as _, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::SchemaRef;
use arrow::row::{RowConverter, SortField};
use conveyor_codecs::internal;
use conveyor_model::Result;
use conveyor_model::batch::record_batch;
use conveyor_model::dead_letter::Rejected;
use conveyor_model::message::{KEY, TOMBSTONE};
use conveyor_model::source::SourceRows;

use super::records::{Found, Identity, Records};
use crate::source::letter;

/// Bad records that are reported one by one.
const REPORTED: u64 = 10;

pub(super) struct Table {
    schema: SchemaRef,
    /// The indices of the indexed columns.
    indexed: Vec<usize>,
    /// Both encode in Arrow's row format.
    key_codec: RowConverter,
    row_codec: RowConverter,
    records: Records,
    rejected: u64,
}

impl Table {
    /// An empty table that is indexed by the columns `keys`, or by all if there are none.
    pub(super) fn new(schema: SchemaRef, keys: &[String]) -> Result<Self> {
        let all = Vec::from_iter(0..schema.fields().len());
        let named =
            keys.iter().map(|name| schema.index_of(name)).collect::<Result<Vec<_>, _>>().map_err(internal)?;
        let indexed = if named.is_empty() { all.clone() } else { named };
        let codec = |columns: &[usize]| {
            let fields = columns.iter().map(|index| SortField::new(schema.field(*index).data_type().clone()));
            RowConverter::new(fields.collect()).map_err(internal)
        };
        let (key_codec, row_codec) = (codec(&indexed)?, codec(&all)?);
        Ok(Self { schema, indexed, key_codec, row_codec, records: Records::default(), rejected: 0 })
    }

    /// Applies the records of one read in their order. They have the table's columns, then their key and whether they are tombstones.
    pub(super) fn apply(&mut self, read: &SourceRows) -> Result<()> {
        let batch = read.batch.rows();
        let columns = &batch.columns()[..self.schema.fields().len()];
        let indexed = Vec::from_iter(self.indexed.iter().map(|index| columns[*index].clone()));
        let keys = self.key_codec.convert_columns(&indexed).map_err(internal)?;
        let rows = self.row_codec.convert_columns(columns).map_err(internal)?;
        let (record_keys, tombstones) = (batch[KEY].as_binary_view(), batch[TOMBSTONE].as_boolean());
        let mut rejected = read.rejected.iter().peekable();
        for row in 0..batch.num_rows() {
            while let Some(bad) =
                rejected.next_if(|bad| bad.row.position < read.batch.origin().get(row).position)
            {
                self.reject(bad);
            }
            let key = keys.row(row).data();
            let identity = match record_keys.is_valid(row) {
                true => Identity::RecordKey(record_keys.value(row)),
                false => Identity::Indexed(key),
            };
            match tombstones.value(row) {
                true => self.records.remove(identity),
                false => self.records.insert(identity, key, rows.row(row).data()),
            }
        }
        rejected.for_each(|bad| self.reject(bad));
        Ok(())
    }

    /// The earlier value of a bad record's key is outdated, so the key has no row until its next record.
    fn reject(&mut self, bad: &Rejected) {
        if let Some(key) = letter::read(&bad.bytes.clone().into()).key {
            self.records.remove(Identity::RecordKey(&key));
        }
        self.rejected += 1;
        if self.rejected <= REPORTED || self.rejected.is_power_of_two() {
            tracing::warn!(
                lookup = %bad.row.source,
                "the record at offset {} of {} cannot be read, so its key has no row until a valid record follows \
                 (bad records so far: {}): {}",
                bad.row.position, bad.row.split, self.rejected, bad.error.message
            );
        }
    }

    /// The rows whose indexed columns equal a row of `keys`.
    pub(super) fn find(&self, keys: &[ArrayRef]) -> Result<RecordBatch> {
        let typed = keys
            .iter()
            .zip(&self.indexed)
            .map(|(key, index)| cast(key, self.schema.field(*index).data_type()));
        let typed: Vec<ArrayRef> = typed.collect::<Result<_, _>>().map_err(internal)?;
        let keys = self.key_codec.convert_columns(&typed).map_err(internal)?;
        self.decode(&self.records.find(keys.iter().map(|key| key.data())))
    }

    pub(super) fn all(&self) -> Result<RecordBatch> {
        self.decode(&self.records.all())
    }

    fn decode(&self, found: &Found) -> Result<RecordBatch> {
        let (parser, count) = (self.row_codec.parser(), found.rows().len());
        let rows = found.rows().map(|row| parser.parse(row));
        record_batch(self.schema.clone(), self.row_codec.convert_rows(rows).map_err(internal)?, count)
            .map_err(internal)
    }
}
