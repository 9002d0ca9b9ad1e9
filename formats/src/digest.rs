//! Hashes of rows, to recognize rows that are sent again. Positions store them, so they must never change.

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::{DataType, Fields};
use arrow::util::display::array_value_to_string;
use conveyor_model::hash::{fnv1a, splitmix64};

use crate::convert::items;

/// A hash of each row. It does not depend on the other rows, the order of columns, or columns that are null.
pub fn row_hashes(rows: &RecordBatch) -> Vec<u64> {
    members(rows.schema_ref().fields(), rows.columns(), rows.num_rows())
}

/// A hash of hashes that depends on their order.
pub fn in_order(hashes: &[u64]) -> u64 {
    hashes.iter().fold(1, |all, hash| splitmix64(all ^ hash))
}

fn members(fields: &Fields, columns: &[ArrayRef], count: usize) -> Vec<u64> {
    let mut sums = vec![1_u64; count];
    for (field, column) in fields.iter().zip(columns) {
        let name = fnv1a(field.name());
        for (sum, hash) in sums.iter_mut().zip(values(column)).filter(|(_, hash)| *hash != 0) {
            *sum = sum.wrapping_add(splitmix64(hash ^ name));
        }
    }
    sums
}

/// A hash of each value; 0 for null.
fn values(column: &ArrayRef) -> Vec<u64> {
    let (kind, rows) = (column.data_type(), 0..column.len());
    let mut hashes: Vec<u64> = if let Some(width) = kind.primitive_width() {
        let data = column.to_data();
        data.buffers()[0].as_slice()[data.offset() * width..]
            .chunks(width)
            .take(data.len())
            .map(bytes)
            .collect()
    } else if let Some((places, items)) = items(column) {
        let items = values(&items);
        rows.map(|row| in_order(&items[places(row)])).collect()
    } else {
        match kind {
            DataType::Utf8View => column.as_string_view().bytes_iter().map(bytes).collect(),
            DataType::Binary => column.as_binary::<i32>().iter().map(|v| v.map_or(0, bytes)).collect(),
            DataType::Boolean => column.as_boolean().values().iter().map(|v| bytes(&[u8::from(v)])).collect(),
            DataType::Struct(fields) => members(fields, column.as_struct().columns(), column.len()),
            _ => rows
                .map(|row| bytes(array_value_to_string(column, row).unwrap_or_default().as_bytes()))
                .collect(),
        }
    };
    if let Some(nulls) = column.logical_nulls() {
        hashes.iter_mut().zip(nulls.iter()).filter(|(_, valid)| !valid).for_each(|(hash, _)| *hash = 0);
    }
    hashes
}

fn bytes(value: &[u8]) -> u64 {
    let (words, rest) = value.as_chunks::<8>();
    let last = rest.iter().fold(1, |word, byte| (word << 8) | u64::from(*byte));
    words.iter().fold(splitmix64(last), |all, word| splitmix64(all ^ u64::from_le_bytes(*word)))
}
