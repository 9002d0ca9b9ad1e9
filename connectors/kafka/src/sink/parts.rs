//! Puts the converted columns of some rows together as records.

use std::io::Write as _;
use std::sync::Arc;

use arrow::array::{
    Array, ArrayAccessor, AsArray, BinaryViewArray, BooleanArray, Int32Array, Int64Array, ListArray,
    StringViewArray,
};
use conveyor_model::RowRef;
use conveyor_model::changes::Op;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;

use super::packer::Packer;
use crate::wire::PartitionBatch;
use crate::wire::batch::{Content, put_field};
use conveyor_codecs::Encoded;
use conveyor_codecs::varint::put_signed;

/// The columns of some rows, converted to the types that records use.
pub(super) struct Parts {
    pub(super) key: Option<BinaryViewArray>,
    /// Whether [`Buffers::keys`] has the keys.
    pub(super) keys_encoded: bool,
    pub(super) headers: Vec<(Arc<str>, BinaryViewArray)>,
    pub(super) header_lists: Option<ListArray>,
    /// The lists are inherited from the source's records, so the sink's own headers replace those of the same name.
    pub(super) inherits_headers: bool,
    pub(super) partition: Option<Int64Array>,
    pub(super) source_partition: Option<Int32Array>,
    pub(super) tombstone: Option<BooleanArray>,
    pub(super) time_ms: Option<Int64Array>,
    pub(super) now_ms: i64,
    /// Set for a change stream.
    pub(super) change: Option<StringViewArray>,
    /// Whether the values are Debezium's events.
    pub(super) are_events: bool,
    /// For events, the columns whose value is unknown.
    pub(super) missing: Option<StringViewArray>,
    /// The values, if they are written without encoding.
    pub(super) raw: Option<BinaryViewArray>,
    /// Rows with a value that cannot be converted, in ascending order.
    pub(super) unfit: Refused,
}

/// Reusable buffers.
#[derive(Default)]
pub(super) struct Buffers {
    pub(super) values: Encoded,
    pub(super) keys: Encoded,
    headers: Vec<u8>,
    id: Vec<u8>,
}

impl Parts {
    /// Packs the record of a row. `id` is a header's name with the row's id.
    pub(super) fn pack(
        &self,
        row: usize,
        id: Option<(&str, RowRef)>,
        buffers: &mut Buffers,
        packer: &mut Packer,
        out: &mut Vec<PartitionBatch>,
    ) -> Result<(), RowError> {
        let unencoded = refusals_before(&buffers.values.refused, row)?;
        refusals_before(&self.unfit, row)?;
        let change = cell(self.change.as_ref(), row);
        // The row was gone when its large values were looked up, so its delete follows.
        if Op::of(change) != Op::Delete
            && cell(self.missing.as_ref(), row).is_some_and(|names| !names.is_empty())
        {
            return Ok(());
        }
        self.write_headers(row, id, buffers);
        let Buffers { values, keys, headers, .. } = buffers;
        let value = match &self.raw {
            _ if cell(self.tombstone.as_ref(), row) == Some(true) => None,
            Some(raw) => cell(Some(raw), row),
            None => Some(values.value(row - unencoded, packer.ids.value)),
        };
        let key = match self.keys_encoded && Op::of(change) != Op::Truncate {
            true => Some(keys.value(row - refusals_before(&keys.refused, row)?, packer.ids.key)),
            false => cell(self.key.as_ref(), row).or(packer.null_key),
        };
        let time_ms = cell(self.time_ms.as_ref(), row)
            .map_or(Ok(self.now_ms), |time| packer.check_time(time, self.now_ms))?;
        // Changes without a key stay in order only within one partition.
        let kept =
            cell(self.source_partition.as_ref().filter(|_| packer.keeps_partitions), row).map(i64::from);
        let partition =
            cell(self.partition.as_ref(), row).or(kept).or((change.is_some() && key.is_none()).then_some(0));
        let record = Content { time_ms, key, value, headers };
        packer.push(record, partition, out)?;
        if self.are_events && Op::of(change) == Op::Delete && key.is_some() {
            packer.push(Content { value: None, ..record }, partition, out)?;
        }
        Ok(())
    }

    fn write_headers(&self, row: usize, id: Option<(&str, RowRef)>, buffers: &mut Buffers) {
        buffers.headers.clear();
        buffers.id.clear();
        if let Some((_, RowRef { source, split, position, sub })) = &id {
            write!(buffers.id, "{source}:{split}:{position}:{sub}").expect("a vector takes all bytes");
        }
        let listed = self.header_lists.iter().filter(|lists| lists.is_valid(row)).flat_map(|lists| {
            let all = lists.values().as_struct();
            let (names, values) = (all.column(0).as_string_view(), all.column(1).as_binary_view());
            let items = (lists.offsets()[row] as usize..lists.offsets()[row + 1] as usize)
                .filter(|at| all.is_valid(*at));
            items.map(move |at| (cell(Some(names), at).unwrap_or_default(), cell(Some(values), at)))
        });
        let columns =
            self.headers.iter().filter_map(|(name, column)| Some((&**name, Some(cell(Some(column), row)?))));
        let own = columns.chain(id.map(|(name, _)| (name, Some(&buffers.id[..]))));
        let is_replaced = |name: &str| self.inherits_headers && own.clone().any(|(other, _)| other == name);
        let headers = listed.filter(|(name, _)| !is_replaced(name)).chain(own.clone());
        put_signed(&mut buffers.headers, headers.clone().count() as i64);
        for (name, value) in headers {
            put_field(&mut buffers.headers, Some(name.as_bytes()));
            put_field(&mut buffers.headers, value);
        }
    }
}

/// Number of rejected rows before this one; `Err` if this row itself is rejected.
fn refusals_before(refused: &Refused, row: usize) -> Result<usize, RowError> {
    match refused.binary_search_by_key(&row, |(row, _)| *row) {
        Ok(at) => Err(refused[at].1.clone()),
        Err(before) => Ok(before),
    }
}

pub(super) fn cell<A: ArrayAccessor>(column: Option<A>, row: usize) -> Option<A::Item> {
    column.filter(|column| column.is_valid(row)).map(|column| column.value(row))
}
