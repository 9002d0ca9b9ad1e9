//! Stores finished record batches as staged rows, one per row, without copying in either direction.

use std::sync::Arc;

use arrow::array::{
    ArrayRef, AsArray, BinaryViewArray, BinaryViewBuilder, Int32Array, RecordBatch, StringArray,
};
use arrow::datatypes::Int32Type;
use bytes::Bytes;
use conveyor_model::{Error, Result};

use crate::codes;
use crate::wire::PartitionBatch;
use crate::wire::batch::RawBatch;
use conveyor_codecs::internal;

/// The column that holds the batches. Its name carries the format version.
const BATCH: &str = "batch/1";

pub(super) fn rows(all: &[PartitionBatch]) -> Result<RecordBatch> {
    let mut batches = BinaryViewBuilder::with_capacity(all.len());
    for bytes in all.iter().map(|packed| packed.batch.bytes()) {
        let block = batches.append_block(bytes.clone().into());
        batches.try_append_view(block, 0, bytes.len() as u32).map_err(internal)?;
    }
    let columns: [(&str, ArrayRef); 4] = [
        ("topic", Arc::new(StringArray::from_iter_values(all.iter().map(|packed| &*packed.topic)))),
        ("partition", Arc::new(Int32Array::from_iter_values(all.iter().map(|packed| packed.partition)))),
        ("among", Arc::new(Int32Array::from_iter_values(all.iter().map(|packed| packed.among)))),
        (BATCH, Arc::new(batches.finish())),
    ];
    RecordBatch::try_from_iter(columns).map_err(internal)
}

pub(super) fn batches(all: &[RecordBatch]) -> Result<Vec<PartitionBatch>> {
    all.iter().map(read).collect::<Option<Vec<_>>>().map(|all| all.concat()).ok_or_else(|| {
        Error::corrupt(
            codes::STAGED_ROWS,
            "staged rows are not in a record batch format that this release supports",
        )
        .help("publish them with the release that staged them")
    })
}

struct Value(Arc<BinaryViewArray>, usize);

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        self.0.value(self.1)
    }
}

fn read(rows: &RecordBatch) -> Option<Vec<PartitionBatch>> {
    let numbers = |name| rows.column_by_name(name)?.as_primitive_opt::<Int32Type>();
    let (topics, partitions, among) =
        (rows.column_by_name("topic")?.as_string_opt::<i32>()?, numbers("partition")?, numbers("among")?);
    let batches = Arc::new(rows.column_by_name(BATCH)?.as_binary_view_opt()?.clone());
    let packed = |row| {
        let batch = RawBatch::split(&mut Bytes::from_owner(Value(batches.clone(), row))).ok()??;
        Some(PartitionBatch {
            topic: topics.value(row).into(),
            partition: partitions.value(row),
            among: among.value(row),
            batch,
        })
    };
    (0..rows.num_rows()).map(packed).collect()
}
