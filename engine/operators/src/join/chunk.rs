//! The rows of a join as they are stored: chunks that are sorted by the hash of the key, then by time.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int16Array, RecordBatch, UInt32Array, make_comparator};
use arrow::buffer::ScalarBuffer;
use arrow::compute::{SortOptions, interleave, take};
use arrow::datatypes::{DataType, Field, Int64Type, Schema, SchemaRef, UInt64Type};
use conveyor_model::Result;

use crate::event_time::nanos_at;
use crate::layout::{conform, kernel};
use crate::state::{StateKind, trim};
use crate::window::identity::{self, Identities};

/// The hash of a row's key, and its time.
pub(super) type SortKey = (u64, i64);

pub(super) const HASH: usize = 0;
const TIME: usize = 1;
/// Whether the chunk's pairs were emitted by the time of its checkpoint; the same in all rows.
pub(super) const PAIRED: usize = 2;
/// The last column, if the event time has nanoseconds: how many the row is after its time.
const NANOS: &str = "nanos";

/// The stored columns of one input.
pub(super) struct Shape {
    pub(super) schema: SchemaRef,
    /// The key, in the types that both inputs share.
    pub(super) keys: Range<usize>,
    /// The hash of the identity; in an as-of join the event time and the whole identity.
    pub(super) identity: Range<usize>,
    /// The input's columns that are in the output.
    pub(super) values: Range<usize>,
    pub(super) is_as_of: bool,
}

impl Shape {
    pub(super) fn new(key_types: &[DataType], is_as_of: bool, has_nanos: bool, values: &Schema) -> Self {
        let field = |name: &str, of: &DataType| Field::new(name, of.clone(), true);
        let mut fields = vec![
            field("hash", &DataType::UInt64),
            field("time", &DataType::Int64),
            field("paired", &DataType::Boolean),
        ];
        let mut add = |more: Vec<Field>| {
            let start = fields.len();
            fields.extend(more);
            start..fields.len()
        };
        let keys = add(key_types.iter().enumerate().map(|(n, of)| field(&format!("key.{n}"), of)).collect());
        let identity = add(if is_as_of {
            [field("event_time", &DataType::Int64)].into_iter().chain(identity::fields()).collect()
        } else {
            vec![field("identity", &DataType::UInt64)]
        });
        let values = add(values
            .fields()
            .iter()
            .map(|f| field(&format!("value.{}", f.name()), f.data_type()))
            .collect());
        fields.extend(has_nanos.then(|| field(NANOS, &DataType::Int16)));
        Self { schema: Arc::new(Schema::new(fields)), keys, identity, values, is_as_of }
    }

    pub(super) fn key_names(&self) -> Vec<String> {
        self.keys.clone().map(|column| self.schema.field(column).name().clone()).collect()
    }

    /// A flag names its row by the hash and its number among the chunk's rows of that hash, which a rescale keeps.
    pub(super) fn flags_schema(&self) -> SchemaRef {
        let of_row =
            [HASH].into_iter().chain(self.keys.clone()).map(|column| self.schema.field(column).clone());
        Arc::new(Schema::new(
            of_row.chain([Field::new("number", DataType::UInt32, true)]).collect::<Vec<_>>(),
        ))
    }

    /// The kinds of state for the input's rows and for their flags.
    pub(super) fn kinds(&self, name: &str) -> [StateKind; 2] {
        [(name.to_owned(), self.schema.clone()), (format!("{name}.flags"), self.flags_schema())]
            .map(|(name, schema)| StateKind { name, schema, key: self.key_names() })
    }

    /// The event times of an as-of join's rows. A late row is sorted by its mark instead.
    pub(super) fn event_times<'c>(&self, chunk: &'c Chunk) -> &'c [i64] {
        chunk.rows.column(self.identity.start).as_primitive::<Int64Type>().values()
    }

    /// The nanoseconds that order a version among those of its [`SortKey`]. A mark has none.
    #[inline]
    pub(super) fn sort_nanos(&self, chunk: &Chunk, row: usize) -> i16 {
        match chunk.nanos(row) {
            nanos if nanos != 0 && self.is_as_of && self.event_times(chunk)[row] == chunk.times[row] => nanos,
            _ => 0,
        }
    }

    /// The identity columns of an as-of join's rows.
    pub(super) fn identities<'c>(&self, chunk: &'c Chunk) -> &'c [ArrayRef] {
        &chunk.rows.columns()[self.identity.start + 1..self.identity.end]
    }

    /// Whether an as-of join prefers the first row to the second.
    pub(super) fn is_newer(&self, a: &Chunk, a_row: usize, b: &Chunk, b_row: usize) -> bool {
        let by_identity = || {
            let (a, b) = (Identities::new(self.identities(a)), Identities::new(self.identities(b)));
            a.get(a_row).cmp(&b.get(b_row))
        };
        let time = |of: &Chunk, row: usize| (self.event_times(of)[row], of.nanos(row));
        time(a, a_row).cmp(&time(b, b_row)).then_with(by_identity).is_gt()
    }

    /// Compares the keys of rows of two chunks, of either input: equal hashes are not enough.
    pub(super) fn same_key(&self, a: &Chunk, b: &Chunk) -> Result<impl Fn(usize, usize) -> bool + use<>> {
        let comparator =
            |key| make_comparator(a.rows.column(key), b.rows.column(key), SortOptions::default());
        let comparators = self.keys.clone().map(comparator).collect::<Result<Vec<_>, _>>().map_err(kernel)?;
        Ok(move |a, b| comparators.iter().all(|compare| compare(a, b).is_eq()))
    }
}

/// Rows in a [`Shape`].
#[derive(Clone)]
pub(super) struct Chunk {
    pub(super) rows: RecordBatch,
    pub(super) hashes: ScalarBuffer<u64>,
    pub(super) times: ScalarBuffer<i64>,
    nanos: Option<Int16Array>,
}

impl Chunk {
    pub(super) fn new(rows: RecordBatch) -> Self {
        let hashes = rows.column(HASH).as_primitive::<UInt64Type>().values().clone();
        let times = rows.column(TIME).as_primitive::<Int64Type>().values().clone();
        let nanos = rows.column_by_name(NANOS).map(|nanos| nanos.as_primitive().clone());
        Self { rows, hashes, times, nanos }
    }

    /// Copies rows, given as `(chunk, row)`, so that they keep no other rows' memory alive.
    pub(super) fn copy(chunks: &[Chunk], rows: &[(usize, usize)]) -> Result<Self> {
        let schema = chunks[0].rows.schema_ref();
        let columns = gather(chunks, 0..schema.fields().len(), rows)?;
        trim(&conform(schema, columns, rows.len())?).map(Self::new)
    }

    pub(super) fn len(&self) -> usize {
        self.hashes.len()
    }

    /// The nanoseconds of a row's event time.
    #[inline]
    pub(super) fn nanos(&self, row: usize) -> i16 {
        nanos_at(self.nanos.as_ref(), row)
    }

    pub(super) fn has_nanos(&self) -> bool {
        self.nanos.is_some()
    }

    pub(super) fn sort_key(&self, row: usize) -> SortKey {
        (self.hashes[row], self.times[row])
    }

    /// The first row from `from` on that is not before `target`. The cost is logarithmic in the distance.
    pub(super) fn seek(&self, from: usize, target: SortKey) -> usize {
        let (mut low, mut high, mut stride) = (from, from, 1);
        while high < self.len() && self.sort_key(high) < target {
            (low, high, stride) = (high + 1, high + stride, stride * 2);
        }
        high = high.min(self.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.sort_key(middle) < target { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// These columns of these rows.
    pub(super) fn take(
        &self,
        columns: impl Iterator<Item = usize>,
        rows: impl Iterator<Item = usize>,
    ) -> Result<Vec<ArrayRef>> {
        let rows = UInt32Array::from_iter_values(rows.map(|row| row as u32));
        columns.map(|column| take(self.rows.column(column), &rows, None).map_err(kernel)).collect()
    }
}

/// These columns of rows that are given as `(chunk, row)`.
pub(super) fn gather(
    chunks: &[Chunk],
    columns: Range<usize>,
    rows: &[(usize, usize)],
) -> Result<Vec<ArrayRef>> {
    if let [chunk] = chunks {
        return chunk.take(columns, rows.iter().map(|&(_, row)| row));
    }
    let one = |column| {
        let arrays: Vec<&dyn Array> = chunks.iter().map(|chunk| chunk.rows.column(column).as_ref()).collect();
        interleave(&arrays, rows).map_err(kernel)
    };
    columns.map(one).collect()
}
