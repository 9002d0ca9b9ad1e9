//! Encodes rows in the binary `COPY` format, which saves the server from parsing numbers and times.

use arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, RecordBatch};
use arrow::buffer::ScalarBuffer;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float32Type, Float64Type, Int64Type, TimeUnit};
use bytes::Bytes;

use super::target::Target;
use super::validation::always_fits;
use crate::types::{Builtin, MILLENNIUM_US, Type};

/// The header: signature, no flags, no extension.
pub(super) const HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
/// The end-of-data marker.
pub(super) const TRAILER: &[u8] = b"\xff\xff";

enum Values {
    /// This many low bytes of each number.
    Fixed(ScalarBuffer<i64>, usize),
    Bytes(BinaryViewArray),
}

impl Values {
    fn new(array: &ArrayRef, to: Type) -> Option<Self> {
        let numbers = |array: &ArrayRef, less: i64, width| {
            let numbers = cast(array, &DataType::Int64).ok()?;
            Some(Self::Fixed(
                numbers.as_primitive::<Int64Type>().values().iter().map(|n| n.wrapping_sub(less)).collect(),
                width,
            ))
        };
        match always_fits(array, to).then(|| to.builtin())? {
            Builtin::BOOL => numbers(array, 0, 1),
            Builtin::INT2 => numbers(array, 0, 2),
            Builtin::INT4 => numbers(array, 0, 4),
            Builtin::INT8 => numbers(array, 0, 8),
            Builtin::DATE => numbers(array, MILLENNIUM_US / 86_400_000_000, 4),
            Builtin::TIMESTAMP | Builtin::TIMESTAMPTZ => numbers(
                &cast(array, &DataType::Timestamp(TimeUnit::Microsecond, None)).ok()?,
                MILLENNIUM_US,
                8,
            ),
            Builtin::FLOAT4 => Some(Self::Fixed(
                array.as_primitive::<Float32Type>().values().iter().map(|n| i64::from(n.to_bits())).collect(),
                4,
            )),
            Builtin::FLOAT8 => {
                Some(Self::Fixed(array.as_primitive::<Float64Type>().values().inner().clone().into(), 8))
            }
            Builtin::TEXT | Builtin::VARCHAR | Builtin::BYTEA => {
                Some(Self::Bytes(cast(array, &DataType::BinaryView).ok()?.as_binary_view().clone()))
            }
            _ => None,
        }
    }
}

/// Encodes the rows; `None` if a column must be sent as text.
pub(super) fn encode(target: &Target, rows: &RecordBatch, is_utc: bool) -> Option<Bytes> {
    let mut columns = Vec::new();
    for (field, column) in &target.columns {
        // The server reads a local time in the session's zone only from text.
        let is_local = matches!(rows.column(*field).data_type(), DataType::Timestamp(_, None));
        if is_local && !is_utc && column.base.builtin() == Builtin::TIMESTAMPTZ {
            return None;
        }
        columns.push((Values::new(rows.column(*field), column.base)?, rows.column(*field).nulls()));
    }
    let mut data = Vec::with_capacity(rows.num_rows() * columns.len() * 16);
    for row in 0..rows.num_rows() {
        data.extend_from_slice(&(columns.len() as u16).to_be_bytes());
        for (values, nulls) in &columns {
            match values {
                _ if nulls.is_some_and(|nulls| nulls.is_null(row)) => {
                    data.extend_from_slice(&(-1_i32).to_be_bytes())
                }
                Values::Fixed(numbers, width) => put(&numbers[row].to_be_bytes()[8 - width..], &mut data),
                Values::Bytes(values) => put(values.value(row), &mut data),
            }
        }
    }
    Some(data.into())
}

fn put(value: &[u8], data: &mut Vec<u8>) {
    data.extend_from_slice(&(value.len() as u32).to_be_bytes());
    data.extend_from_slice(value);
}
